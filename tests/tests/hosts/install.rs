//! Packages, `deploy/install.sh`, `skep add` and `skep upgrade`, all from a laptop with SSH. The hosts
//! have a real dpkg, but a script stands in for systemd.

use tests::calls::{under_load, wait_answering};
use tests::cluster::{WAIT_LIMIT, containers, reachable_managers};
use tests::hosts::{Daemon, Host, Lab, binary};
use tests::images::testbox;
use tests::terminal::Terminal;

const STACK: &str = "services: {web: {image: 'box:1', command: [http, '80'], ports: ['8080:80'], \
    deploy: {replicas: 3}}}";
/// It has the shape of WordPress with MariaDB, and the two lines that the README adds.
const BLOG: &str = "
x-standby: {failover: auto}
services:
  web:
    x-domain: blog.local:80
    image: box:1
    command: [http, '80']
    volumes: ['uploads:/uploads']
    depends_on: [db]
  db:
    image: box:1
    command: [write, /data/row, '1']
    volumes: ['rows:/data']
volumes: {uploads: {}, rows: {}}";

/// Gives the host its own copy of what dpkg changes, and the script that stands in for systemd.
pub(super) fn isolate_dpkg(lab: &Lab, host: &Host) {
    host.write_file("/usr/local/bin/systemctl", include_bytes!("systemctl.sh"));
    let layers = lab.folder().join(host.name()).display().to_string();
    let script = format!(
        "for path in /usr/bin /usr/lib/systemd /usr/share /var/cache; do
            mkdir -p {layers}$path/upper {layers}$path/work
            mount -t overlay -o lowerdir=$path,upperdir={layers}$path/upper,workdir={layers}$path/work - $path
        done
        rm -rf /var/lib/man-db/auto-update /usr/local/bin/skep* /etc/systemd/system/skep*.service
        chmod 755 /usr/local/bin/systemctl; mkdir -p /run/systemd/system"
    );
    host.shell(&script).ok();
}

/// Makes the host ready for an installation over SSH.
pub(super) fn prepare(lab: &Lab, host: &Host, key: &str) {
    isolate_dpkg(lab, host);

    let script = format!(
        "rm -rf .ssh; mkdir -p /etc/dropbear .ssh
        echo '{key}' >.ssh/authorized_keys; echo 'PATH=/usr/local/bin:/usr/bin' >.bashrc"
    );
    host.shell(&script).ok();
    host.start_program("sshd", &["dropbear", "-FER"].map(str::to_owned));
}

/// Returns the public key.
pub(super) fn create_ssh_key(laptop: &Host) -> String {
    let script = "rm -rf .ssh .config/skep; mkdir .ssh
        printf 'StrictHostKeyChecking no\nLogLevel ERROR' >.ssh/config
        ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/id_ed25519.pub";
    laptop.shell(script).ok()
}

/// Returns the folder of the packages.
pub(super) fn package(lab: &Lab) -> String {
    let output = lab.folder().join("packages").display().to_string();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/release");

    let done = std::process::Command::new(script)
        .args(["--fast", "--output", &output, "--programs"])
        .arg(binary("skep").with_file_name(""))
        .output()
        .expect("the script runs");
    assert!(done.status.success(), "{done:?}");
    output
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_laptop_installs_and_upgrades_a_cluster() {
    let lab = Lab::new("install", 4);
    let laptop = lab.host(4);
    let nodes = [1, 2, 3].map(|it| lab.host(it));
    let packages = package(&lab);
    let key = create_ssh_key(laptop);
    nodes.iter().for_each(|it| prepare(&lab, it, &key));
    nodes[0].load_image(&testbox("box:1").archive());
    laptop.write_file("/root/shop/compose.yml", STACK.as_bytes());
    lab.wait_for("SSH", WAIT_LIMIT, || {
        laptop
            .shell("for i in 1 2 3; do ssh rasp$i true; done")
            .is_ok()
    });

    let install = format!(
        "cd {packages}; sha256sum -c SHA256SUMS; ssh rasp1 $PWD/install.sh $PWD/skep_*.deb"
    );
    assert!(
        laptop
            .shell(&install)
            .ok()
            .ends_with("To create a cluster: sudo skep init")
    );
    laptop
        .shell("skep context create home ssh://rasp1; skep context use home; skep init")
        .ok();
    assert!(laptop.shell("skep add rasp2").refused().contains("--yes"));
    assert!(
        laptop
            .shell("skep add -y rasp2 rasp1")
            .refused()
            .contains("nothing was changed: rasp1")
    );
    for without_address in ["skep add -y --agent rasp2", "skep upgrade -y"] {
        let refusal = laptop.shell(without_address).refused();
        assert!(refusal.contains("not from a release"), "{refusal}");
    }
    laptop.shell("skep add -y --role manager rasp2").ok();
    laptop
        .shell(&format!(
            "skep add -y --package {packages}/skep-agent_*.deb rasp3"
        ))
        .ok();
    laptop.shell("cd shop; skep stack deploy").ok();
    wait_answering(&lab, 3, 8080, 3);
    let files = "cd /usr/share; ls man/man1/skep-service-create.1.gz bash-completion/completions/skep \
        zsh/vendor-completions/_skep fish/vendor_completions.d/skep.fish /etc/skep/skep.env";
    nodes[0].shell(files).ok();

    let before = nodes.map(|it| containers(it, "shop_web"));
    let daemons = || nodes.map(|it| it.read_file("/run/unit.pid"));
    let old_daemons = daemons();
    let (calls, output) = under_load(&lab, &[1, 2, 3], 8080, 100, || {
        laptop.shell(&format!("skep upgrade -y {packages}/*.deb"))
    });
    let order: Vec<String> = output
        .lines()
        .into_iter()
        .filter(|it| it.ends_with("ready"))
        .collect();
    assert_eq!(order, ["rasp3: ready", "rasp2: ready", "rasp1: ready"]);
    assert_eq!(calls.failed, 0, "{}", calls.output);
    assert_eq!(nodes.map(|it| containers(it, "shop_web")), before);
    assert!(
        daemons()
            .iter()
            .zip(old_daemons)
            .all(|(new, old)| *new != old)
    );
    nodes[1].shell("test ! -e /usr/local/bin/skep; grep -q ^/usr/bin/skep /proc/$(cat /run/unit.pid)/cmdline").ok();

    let broken = format!(
        "mkdir broken; for it in {packages}/*.deb; do echo >broken/${{it##*/}}; done; skep upgrade -y --ssh-user root broken/*"
    );
    let refusal = laptop.shell(&broken).refused();
    assert!(
        refusal.contains("To go back: skep upgrade --ssh-user root --node rasp3 PREVIOUS"),
        "{refusal}"
    );
    nodes[2]
        .shell(
            "dpkg -r skep-agent; test -e /var/lib/skep/member.json; test ! -e /usr/bin/skep-agent",
        )
        .ok();
    nodes[2]
        .shell("dpkg -P skep-agent; test ! -e /var/lib/skep; test ! -e /etc/skep")
        .ok();

    // That is as good as a new card.
    let rasp3 = || laptop.shell("skep node ls --filter name=rasp3").stdout;
    lab.wait_for("the node is down", WAIT_LIMIT, || rasp3().contains("Down"));

    let terminal = Terminal::open(&lab, laptop, (300, 80));
    terminal.enter(&format!(
        "skep add --package {packages}/skep-agent_*.deb rasp3"
    ));
    terminal.wait_for("the offer", |it| {
        it.contains("replace the worker rasp3") && it.contains("[y/N]")
    });
    terminal.enter("y");
    lab.wait_for("the node is back", 4 * WAIT_LIMIT, || {
        rasp3().contains("Ready")
    });
}

/// Returns three hosts. The first one has a new cluster, and can log in to the others.
fn first_of_three_boards(name: &str) -> Lab {
    let lab = Lab::with_image(name, 3, &testbox("box:1").archive());
    let first = lab.host(1);
    let key = create_ssh_key(first);
    prepare(&lab, lab.host(2), &key);
    prepare(&lab, lab.host(3), &key);

    first.start_daemon(Daemon::Full);
    lab.wait_for("SSH and the daemon", WAIT_LIMIT, || {
        first
            .shell("ssh rasp2 true; ssh rasp3 true; skep init")
            .is_ok()
    });
    lab
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_readme_leads_to_a_site_that_outlasts_any_board() {
    let lab = first_of_three_boards("add-three");
    let first = lab.host(1);
    let address = first.address_beside(50);

    let added = first.shell("skep add -y --role manager rasp2 rasp3").ok();
    lab.wait_for("three managers", WAIT_LIMIT, || {
        reachable_managers(first) == 3
    });
    assert!(added.contains("IF THIS FAILS"), "{added}");
    first.shell(&format!("skep address add {address}")).ok();

    first.write_file("/root/blog/compose.yml", BLOG.as_bytes());
    first.shell("cd /root/blog; skep stack deploy").ok();
    lab.wait_for("nothing stays down", 2 * WAIT_LIMIT, || {
        let status = first.shell("skep status").stdout;
        status.contains("blog_db is back within") && !status.contains("stays down")
    });
}
