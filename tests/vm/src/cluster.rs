//! The cluster that most scenarios share: the manager `rasp1` with the package `skep`, the worker
//! `rasp2` with `skep-agent`, and the stack in `shop.yml`.

use crate::disk::Engine;
use crate::lab::{Lab, Layout, random_text, wait_for};
use crate::machine::Machine;
use crate::release::install_command;

pub(crate) const LAYOUT: Layout = Layout {
    name: "cluster",
    machines: 2,
    engine: Engine::Installed,
    is_shared: true,
    needs_same_processor: false,
};

/// Each platform gets the busybox of the node that has its architecture.
const DOCKERFILE: &str = r#"FROM scratch
ARG TARGETARCH
COPY busybox-$TARGETARCH /bin/busybox
RUN ["/bin/busybox", "sh", "-c", "/bin/busybox --install -s /bin && uname -m >/built-on"]
"#;

/// A board with a worn card needs this long for the modules of skep's first network.
const SLOW_MODULES: &str = "\
install vxlan /bin/sleep 15; /sbin/modprobe --ignore-install vxlan
install wireguard /bin/sleep 15; /sbin/modprobe --ignore-install wireguard
";

pub(crate) fn manager<'a>(lab: &'a Lab<'_>) -> &'a Machine {
    &lab.machines[0]
}

pub(crate) fn worker<'a>(lab: &'a Lab<'_>) -> &'a Machine {
    &lab.machines[1]
}

/// The value of the stack's secret.
pub(crate) fn secret(lab: &Lab<'_>) -> String {
    lab.remember("secret", random_text)
}

/// What `inventory.sh` has printed on a machine before the installation.
pub(crate) fn first_inventory(lab: &Lab<'_>, machine: &Machine) -> String {
    let name = format!("{}-inventory", machine.name());
    lab.remember(&name, || inventory(machine))
}

pub(crate) fn inventory(machine: &Machine) -> String {
    machine.shell(include_str!("inventory.sh")).ok()
}

/// Does whatever is missing, so a scenario may remove a node or the stack.
pub(crate) fn ensure(lab: &Lab<'_>) {
    let manager = manager(lab);
    let worker = worker(lab);
    for (machine, options) in [(manager, ""), (worker, "--agent")] {
        first_inventory(lab, machine);
        machine.write_file("/run/modprobe.d/slow.conf", SLOW_MODULES);
        if !machine.shell("command -v skep skep-agent").is_ok() {
            machine.shell(&install_command(options)).ok();
        }
    }

    if !is_member(manager) {
        manager.shell("skep init").ok();
    }
    if !is_member(worker) {
        let join = format!("skep-agent join --token $token {}", manager.address());
        let script = format!("token=$(skep join-token -q worker); ssh rasp2 {join}");
        manager.shell(&script).ok();
    }

    wait_ready(lab);
    if !manager.shell("skep service inspect shop_web").is_ok() {
        build_box(lab);
        deploy_shop(lab);
        assert_eq!(nodes_that_were_down(lab), "");
    }
    wait_working(lab);
}

fn is_member(machine: &Machine) -> bool {
    machine.shell("test -e /var/lib/skep/member.json").is_ok()
}

fn build_box(lab: &Lab<'_>) {
    let manager = manager(lab);
    manager.write_file("box/Dockerfile", DOCKERFILE);
    for machine in &lab.machines {
        let source = format!("{}:/bin/busybox", machine.name());
        let architecture = machine.qemu.architecture.docker_name();
        let copy = format!("scp {source} box/busybox-{architecture}");
        manager.shell(&copy).ok();
    }

    // Unless it is named, skep does not build on a node with 512 MB.
    let builder = if lab.platform.is_mixed() {
        ""
    } else {
        "--build-on rasp1"
    };
    let build = format!("skep image build {builder} -t box:1 box");
    manager.shell(&build).ok();
}

fn deploy_shop(lab: &Lab<'_>) {
    let manager = manager(lab);
    manager.write_file("shop/compose.yml", include_str!("shop.yml"));
    manager.write_file("shop/password.txt", &secret(lab));
    manager.shell("cd shop; skep stack deploy").ok();
    manager.shell("rm shop/password.txt").ok();
}

pub(crate) fn nodes_that_were_down(lab: &Lab<'_>) -> String {
    let list = "skep events --filter type=node --filter event=down";
    let with_reasons = format!("{list} --format '{{{{.Time}}}} {{{{.Name}}}}: {{{{.Detail}}}}'");
    manager(lab).shell(&with_reasons).ok()
}

/// An emulated machine is often `Ready (overloaded)`, which counts too.
pub(crate) fn wait_ready(lab: &Lab<'_>) {
    wait_for("all nodes are ready", || {
        let nodes = manager(lab).shell("skep node ls --format '{{.Status}}'");
        nodes.stdout.matches("Ready").count() == lab.machines.len()
    });
}

/// Waits until all tasks run, and until traffic passes between the nodes on both networks.
pub(crate) fn wait_working(lab: &Lab<'_>) {
    let manager = manager(lab);
    wait_ready(lab);
    wait_for("all tasks run", || {
        let list = "skep service ls --format '{{.Name}} {{.Replicas}}' | grep ^shop";
        manager.shell(list).stdout == "shop_store 1/1\nshop_web 2/2\n"
    });

    for machine in &lab.machines {
        let request = format!("curl -sS -m 10 {}:8080", machine.address());
        wait_for("the published port leads to both nodes", || {
            let answers = manager.shell(&format!("for _ in 1 2 3 4; do {request}; done"));
            answers.stdout.contains("rasp1") && answers.stdout.contains("rasp2")
        });
    }

    wait_for("the store answers on the encrypted network", || {
        let request = "skep exec shop_web.rasp1 timeout 20 wget -qO- store";
        manager.shell(request).stdout == "store\n"
    });
}

/// The IDs of the running containers on all nodes.
pub(crate) fn containers(lab: &Lab<'_>) -> Vec<String> {
    let list = |machine: &Machine| machine.shell("docker ps --quiet | sort").ok();
    lab.machines.iter().map(list).collect()
}
