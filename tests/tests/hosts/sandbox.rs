//! The daemon in a mount namespace of its own, as the systemd units run it, on a host whose `/run`
//! has the option `noexec`, as on Debian.

use tests::cluster::{WAIT_LIMIT, containers, form_started, skep};
use tests::hosts::{Daemon, Engine, Host, Lab, Signal};
use tests::images::testbox;

const SCRIPT: &str = "#!/testbox cat";

/// `/srv` is read-only for the daemon, and `/opt` is another folder than the host's.
pub(super) fn start_in_sandbox(host: &Host) {
    host.shell("mount -o remount,noexec /run; mount --make-shared /run")
        .ok();

    let protect = r#"mount -o remount,bind,ro /srv; mount -t tmpfs private /opt; exec "$@""#;
    let wrapper = [
        "unshare",
        "--mount",
        "--propagation=slave",
        "sh",
        "-ec",
        protect,
        "sh",
    ];
    host.start_daemon_through(&wrapper, Daemon::Full, &[]);
}

/// Older engines happen to clear `noexec` when they make a bind mount read-only.
fn boot_in_sandbox(name: &str) -> Lab {
    let lab = Lab::with_engines(name, &[Engine::ClassicStore]);
    lab.load_image(&testbox("box:1").archive());
    start_in_sandbox(lab.host(1));
    form_started(&lab, 1, Daemon::Full);
    lab
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_config_can_be_executed() {
    let lab = boot_in_sandbox("noexec");
    let host = lab.host(1);
    host.shell(&format!(
        "echo '{SCRIPT}' | skep config create script -; echo word | skep secret create password -"
    ))
    .ok();

    // The tmpfs is mounted, used by the next daemon, unmounted, and mounted again.
    check_script(&lab, "first");
    host.kill_daemon(Signal::SIGTERM);
    start_in_sandbox(host);
    check_script(&lab, "second");
    skep(&lab, "service rm first second").ok();
    lab.wait_for("the tmpfs is unmounted", WAIT_LIMIT, || {
        !host.run(&["mountpoint", "/run/skep/files"]).is_ok()
    });
    check_script(&lab, "third");
}

fn check_script(lab: &Lab, service: &str) {
    let create = format!(
        "service create -q --name {service} --secret password \
         --config source=script,target=/script,mode=0555 box:1 sleep"
    );
    skep(lab, &create).ok();

    let host = lab.host(1);
    let container = containers(host, service).remove(0);
    assert_eq!(host.docker(&["exec", &container, "/script"]).ok(), SCRIPT);

    let mounts = host.docker(&["exec", &container, "/testbox", "cat", "/proc/mounts"]);
    let mounts = mounts.ok();
    assert!(mounts.contains(" /run/secrets/password tmpfs "), "{mounts}");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn folders_of_bind_mounts_are_those_of_the_host() {
    let lab = boot_in_sandbox("folders");
    let host = lab.host(1);

    host.write_file("/opt/old/file", b"content");

    // The engine does not create the folder of a mount that is not recursive, so skep does.
    let create = "service create -q --name box \
        --mount type=bind,src=/srv/new,dst=/a,bind-create-src,bind-nonrecursive \
        --mount type=bind,src=/opt/new,dst=/b,bind-create-src,bind-nonrecursive \
        --mount type=bind,src=/opt/old,dst=/c box:1 sleep";
    skep(&lab, create).ok();

    host.shell("test -d /srv/new && test -d /opt/new").ok();
}
