//! Copies of a large image between nodes: failures in the middle of a copy, and how many bytes the
//! source sends.

use std::time::Duration;

use tests::cluster::{WAIT_LIMIT, boot, containers, form, running, skep, wait_error};
use tests::hosts::{Daemon, Host, Lab, Signal};
use tests::images::{Image, large, testbox};
use tests::registry::{ADDRESS, Registry};

const IMAGE: &str = "app:1";
const LAYERS: usize = 5;
const LAYER_BYTES: usize = 4 << 20;
/// Creates a service with one task on each node that matches the constraint.
const CREATE: [&str; 8] = [
    "service",
    "create",
    "-dq",
    "--name",
    "web",
    "--mode",
    "global",
    "--constraint",
];
/// The speed of a Raspberry Pi's Wi-Fi. So a copy takes more than 5 s.
const SPEED: &str = "40mbit";
const COPY_LIMIT: Duration = Duration::from_secs(120);
const CUT: Duration = Duration::from_secs(3);
/// Long enough for the data in flight to arrive.
const PAUSE: Duration = Duration::from_secs(1);
/// More than the changed layer and the messages between the managers and nodes need.
const UPDATE_BYTES_MAX: u64 = 1_000_000;

fn cluster(name: &str, hosts: usize) -> Lab {
    let lab = boot(name, hosts);
    form(&lab, 1);
    for host in lab.hosts() {
        host.limit_speed(SPEED);
    }
    lab
}

fn image() -> Image {
    large(IMAGE, LAYERS, LAYER_BYTES)
}

/// Loads a new image on some hosts. Returns the size of its archive.
fn load(lab: &Lab, hosts: &[usize]) -> u64 {
    let archive = image().archive();
    for host in hosts {
        lab.host(*host).load_image(&archive);
    }
    archive.len() as u64
}

/// Waits for the service. Engines that load a large image at the same time share one disk.
fn wait_copied(lab: &Lab, manager: &Host, tasks: usize) {
    lab.wait_for("the tasks run", COPY_LIMIT, || {
        running(manager, "web").len() == tasks
    });
}

fn create(lab: &Lab, options: &[&str]) {
    lab.host(1)
        .skep(&[&CREATE[..], options, &[IMAGE]].concat())
        .ok();
}

/// Waits until one of the hosts has sent half of the image, and returns its number.
fn wait_half_sent(lab: &Lab, hosts: &[usize], size: u64) -> usize {
    let mut source = None;
    lab.wait_for("half of the image was sent", WAIT_LIMIT, || {
        source = hosts
            .iter()
            .copied()
            .find(|it| lab.host(*it).sent_bytes() > size / 2);
        source.is_some()
    });
    source.expect("the condition was true")
}

/// Waits until no host has an image without a name, or temporary files of its engine.
fn wait_clean(lab: &Lab) {
    let is_clean = |host: &Host| {
        let unnamed = host
            .docker(&["image", "ls", "-q", "--filter", "dangling=true"])
            .lines();
        let files = host.run(&["ls", "-A", "/var/lib/docker/tmp"]).lines();
        unnamed.is_empty() && files.is_empty()
    };
    lab.wait_for("nothing is left behind", WAIT_LIMIT, || {
        lab.hosts().filter(|it| it.is_on()).all(is_clean)
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn another_node_continues_the_copy_of_a_failed_source() {
    let lab = cluster("image-sources", 3);
    let size = load(&lab, &[2, 3]);
    create(&lab, &["node.hostname==rasp1"]);
    let failed = wait_half_sent(&lab, &[2, 3], size);

    // After a pause, the receiver has nothing more to send, so only its pings reveal the failure.
    lab.host(failed).kill_daemon(Signal::SIGSTOP);
    std::thread::sleep(PAUSE);
    lab.power_off(failed);

    wait_copied(&lab, lab.host(1), 1);
    let other = if failed == 2 { 3 } else { 2 };
    let sent = lab.host(other).sent_bytes();
    assert!(
        sent < size * 3 / 4,
        "the other node has sent {sent} of {size} bytes"
    );
    wait_clean(&lab);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_copy_succeeds_after_its_only_source_is_back() {
    let lab = cluster("image-source", 2);
    let size = load(&lab, &[2]);
    create(&lab, &["node.hostname==rasp1", "--image-share", "only"]);
    wait_half_sent(&lab, &[2], size);
    lab.host(2).kill_daemon(Signal::SIGKILL);
    wait_error(
        &lab,
        "web",
        "cannot copy it from other nodes (rasp2: nothing listens on ",
    );
    wait_clean(&lab);
    lab.host(2).start_daemon(Daemon::Full);
    wait_copied(&lab, lab.host(1), 1);
    wait_clean(&lab);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_copy_continues_after_a_network_failure() {
    let lab = cluster("image-link", 2);
    let size = load(&lab, &[1]);
    create(&lab, &["node.hostname==rasp2"]);
    wait_half_sent(&lab, &[1], size);
    lab.cut(2);
    std::thread::sleep(CUT);
    lab.heal(2);
    wait_copied(&lab, lab.host(1), 1);
    let sent = lab.host(1).sent_bytes();
    assert!(
        sent < size * 5 / 4,
        "the source has sent {sent} bytes for {size}: it started again"
    );
    wait_clean(&lab);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_copy_succeeds_after_a_restart_of_the_receiver_s_engine() {
    let lab = cluster("image-engine", 2);
    let size = load(&lab, &[1]);
    create(&lab, &["node.hostname==rasp2"]);
    wait_half_sent(&lab, &[1], size);
    lab.host(2).kill_engine(Signal::SIGTERM);
    lab.host(2).start_engine();
    wait_copied(&lab, lab.host(1), 1);
    wait_clean(&lab);
}

/// A source runs two exports at a time.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_third_receiver_waits_for_its_turn() {
    let lab = cluster("image-queue", 4);
    load(&lab, &[1]);
    create(&lab, &["node.hostname!=rasp1"]);
    wait_copied(&lab, lab.host(1), 3);
    wait_clean(&lab);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_update_sends_only_the_changed_layer() {
    let lab = cluster("image-update", 2);
    let source = lab.host(1);
    let receiver = lab.host(2);
    let image = image();
    source.load_image(&image.clone().layer("version", "1").archive());
    create(&lab, &["node.hostname==rasp2"]);
    wait_copied(&lab, source, 1);
    source.load_image(&image.layer("version", "2").archive());
    let before = source.sent_bytes();
    source
        .skep(&["service", "update", "-q", "--image", IMAGE, "web"])
        .ok();
    let sent = source.sent_bytes() - before;
    let running = containers(receiver, "web");
    let version = receiver
        .docker(&["exec", &running[0], "/testbox", "cat", "/version"])
        .ok();
    assert_eq!(version, "2");
    assert!(sent < UPDATE_BYTES_MAX, "the source has sent {sent} bytes");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_copy_continues_after_a_changed_byte() {
    let lab = cluster("image-byte", 2);
    let source = lab.host(1);
    let size = load(&lab, &[1]);
    create(&lab, &["node.hostname==rasp2"]);
    wait_half_sent(&lab, &[1], size);
    // Changes one packet. Virtual cables do not verify TCP's checksum.
    let rule = "tcp sport 7374 meta length > 1000 limit rate 1/day burst 1 packets counter @th,4000,32 set 0";
    let chain = format!("chain out {{ type filter hook output priority 0; {rule}; }}");
    source
        .run(&["nft", &format!("table ip noise {{ {chain}; }}")])
        .ok();
    wait_copied(&lab, source, 1);
    let log = lab.host(2).daemon_log(100);
    assert!(
        log.contains("the copy of an image was interrupted"),
        "{log}"
    );
    assert!(
        source.sent_bytes() < size * 5 / 4,
        "the source has started again"
    );
    wait_clean(&lab);
}

/// Gives the engine of the second host a small disk.
fn cluster_with_small_disk(name: &str) -> Lab {
    let lab = Lab::new(name, 2);
    let host = lab.host(2);
    host.kill_engine(Signal::SIGTERM);
    host.run(&[
        "mount",
        "-t",
        "tmpfs",
        "-o",
        "size=2g",
        "disk",
        "/var/lib/docker",
    ])
    .ok();
    host.start_engine();
    form(&lab, 1);
    lab
}

/// Resizes the small disk.
fn set_free_space(lab: &Lab, mebibytes: u64) {
    let used = "$(df -m --output=used /var/lib/docker | tail -n 1)";
    let script = format!("mount -o remount,size=$(({used} + {mebibytes}))m /var/lib/docker");
    lab.host(2).run(&["sh", "-c", &script]).ok();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_copy_succeeds_after_the_receiver_s_disk_was_full() {
    let lab = cluster_with_small_disk("image-full");
    lab.host(1).limit_speed(SPEED);
    let size = load(&lab, &[1]);
    create(&lab, &["node.hostname==rasp2"]);
    wait_half_sent(&lab, &[1], size);
    set_free_space(&lab, 4);
    wait_error(&lab, "web", "no space left on device");
    wait_clean(&lab);
    skep(&lab, "service update -d --force web").ok();
    wait_error(&lab, "web", "not enough free space in /var/lib/docker");
    set_free_space(&lab, 500);
    wait_copied(&lab, lab.host(1), 1);
    wait_clean(&lab);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_pull_is_cancelled_before_the_disk_is_full() {
    let lab = cluster_with_small_disk("pull-full");
    let registry = Registry::new(&lab);
    let image = format!("{ADDRESS}/{IMAGE}");
    registry.push(&large(&image, LAYERS, LAYER_BYTES));
    registry.skep_login(lab.host(1)).ok();
    lab.host(1).limit_speed(SPEED);
    // Enough for the image, but not for the reserve too.
    set_free_space(&lab, 70);
    skep(
        &lab,
        &format!("service create -d --name web --constraint node.role==worker {image}"),
    )
    .ok();
    wait_error(&lab, "web", "not enough free space in /var/lib/docker");
    assert!(!registry.downloads().is_empty(), "the pull has not begun");
    set_free_space(&lab, 500);
    wait_copied(&lab, lab.host(1), 1);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_oldest_unused_copy_is_removed_when_space_is_low() {
    let lab = cluster_with_small_disk("image-space");
    let run = |image: Image| {
        lab.host(1).load_image(&image.archive());
        let name = image.reference().trim_end_matches(":1");
        skep(
            &lab,
            &format!("service create -q --name {name} --constraint node.role==worker {name}:1"),
        )
        .ok();
    };
    for name in ["needed:1", "older:1", "newer:1"] {
        run(large(name, 2, LAYER_BYTES));
    }
    skep(&lab, "service scale needed=0").ok();
    skep(&lab, "service rm older newer").ok();
    let worker = lab.host(2);
    lab.wait_for("no container is left", WAIT_LIMIT, || {
        worker.docker(&["ps", "-aq"]).ok().is_empty()
    });
    // Just below the default of `--min-free-space`.
    set_free_space(&lab, 1_020);
    run(testbox("next:1").env("A=1"));
    let mut left = worker
        .docker(&["image", "ls", "--format", "{{.Repository}}"])
        .lines();
    left.sort();
    left.dedup();
    assert_eq!(left, ["box", "needed", "newer", "next"]);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_image_that_a_node_has_reported_survives_a_power_cut() {
    let lab = Lab::with_cards("image-flush", 2, 400);
    form(&lab, 1);

    // The user loads the image on one node, and the other copies it for a build without steps. No
    // container may get it, because Docker's unmount of its files would flush the disk.
    let first = lab.host(1);
    first.load_image(&testbox(IMAGE).file("version", "1").archive());
    first.write_file("/root/app/Dockerfile", format!("FROM {IMAGE}").as_bytes());
    skep(&lab, "image build -t built:1 --build-on rasp2 /root/app").ok();

    for index in [1, 2] {
        lab.power_off(index);
    }
    lab.power_on_all();

    let version_on = |host: &Host| {
        let read = ["run", "--rm", "--pull", "never", IMAGE, "cat", "/version"];
        host.docker(&read).stdout.trim().to_owned()
    };
    assert_eq!(Vec::from_iter(lab.hosts().map(version_on)), ["1", "1"]);
}
