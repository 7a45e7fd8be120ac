//! Measures how long an image of 300 MB in eight layers takes from one node to another one, and to
//! four others at once, until its containers run. Compares this with `docker save | docker load`
//! for one node after another, and with four pulls at once from a registry on the first node.
//!
//! `deploy/dev/bench image_copies` runs it. `SKEP_BENCH_MBIT` sets the speed
//! of the network (default: that of a Raspberry Pi 3 B+), `SKEP_BENCH_ROUNDS` the repetitions.
//! `SKEP_BENCH_OTHERS=0` leaves out the comparisons.

use std::time::{Duration, Instant};

use tests::cluster::{WAIT_LIMIT, assert_no_errors, boot, form_with, skep};
use tests::hosts::{Daemon, Host, Lab};
use tests::images::{Image, large};
use tests::registry::{ADDRESS, Registry};
use tests::torture::number;

const LAYERS: usize = 8;
const LAYER_BYTES: usize = 37_500_000;
const ONE: &str = "node.hostname==rasp2";
const FOUR: &str = "node.hostname!=rasp1";

fn main() {
    for _ in 0..number("SKEP_BENCH_ROUNDS", 3) {
        let lab = boot("image-bench", 5);
        form_with(&lab, 1, Daemon::Worker);
        for host in lab.hosts() {
            host.limit_speed(&format!("{}mbit", number("SKEP_BENCH_MBIT", 300)));
        }
        copy(
            &lab,
            "skep, 10 MB to one node",
            &large("small:1", 1, 10_000_000),
            ONE,
        );
        copy(&lab, "skep, to one node", &image("one:1"), ONE);
        let four = image("four:1");
        copy(&lab, "skep, to four nodes", &four, FOUR);
        copy(
            &lab,
            "skep, one new layer to four",
            &four.layer("version", "2"),
            FOUR,
        );
        load_locally(&lab, "local load, on one node", 1);
        load_locally(&lab, "local load, on four nodes", 4);
        if number("SKEP_BENCH_OTHERS", 1) > 0 {
            pull(&lab);
            save_and_load(&lab);
        }
    }
}

/// Each measurement needs a new image, because nodes keep the layers.
fn image(name: &str) -> Image {
    large(name, LAYERS, LAYER_BYTES)
}

/// Prints the time, what the first node has sent, and the largest growth of a daemon's memory.
fn measure(lab: &Lab, what: &str, work: impl FnOnce() + Send) {
    lab.run_outside(&["sync"]).ok();
    let before: Vec<u64> = lab.hosts().map(memory_bytes).collect();
    let sent = lab.host(1).sent_bytes();
    let started = Instant::now();
    let mut growth = 0;
    std::thread::scope(|scope| {
        let work = scope.spawn(work);
        while !work.is_finished() {
            let grown = lab
                .hosts()
                .zip(&before)
                .map(|(it, old)| memory_bytes(it).saturating_sub(*old));
            growth = grown.fold(growth, u64::max);
            std::thread::sleep(Duration::from_millis(50));
        }
    });
    let seconds = started.elapsed().as_secs_f64();
    let [sent, growth] = [lab.host(1).sent_bytes() - sent, growth].map(|it| it as f64 / 1e6);
    eprintln!("{what:<28} {seconds:5.1} s {sent:7.1} MB sent {growth:5.1} MB more memory");
}

fn memory_bytes(host: &Host) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", host.daemon_process()));
    let status = status.expect("the daemon runs");
    let number = status
        .split_whitespace()
        .skip_while(|it| *it != "VmRSS:")
        .nth(1);
    number
        .and_then(|it| it.parse::<u64>().ok())
        .expect("the kernel prints KiB")
        << 10
}

fn copy(lab: &Lab, what: &str, image: &Image, constraint: &str) {
    lab.host(1).load_image(&image.archive());
    let name = format!("web{:x}", runtime::clock::seed());
    let image = image.reference();
    let create = format!("service create -q --mode global --name {name} --constraint {constraint}");
    measure(lab, what, || {
        drop(skep(lab, &format!("{create} {image}")).ok())
    });
    assert_no_errors(lab.host(1), &name);
}

/// Simulated hosts share the cores and the disk. This shows what that costs, without a network.
fn load_locally(lab: &Lab, what: &str, hosts: usize) {
    let name = format!("local:{hosts}");
    let archive = image(&name).archive();
    measure(lab, what, || {
        std::thread::scope(|scope| {
            for host in lab.hosts().skip(1).take(hosts) {
                scope.spawn(|| {
                    host.load_image(&archive);
                    host.docker(&["run", "-d", &name]).ok()
                });
            }
        });
    });
}

/// Without the time for the push.
fn pull(lab: &Lab) {
    let registry = Registry::new(lab);
    let name = format!("{ADDRESS}/pulled:1");
    registry.push(&image(&name));
    lab.hosts()
        .for_each(|it| drop(registry.docker_login(it).ok()));
    measure(lab, "registry, to four nodes", || {
        std::thread::scope(|scope| {
            for host in lab.hosts().skip(1) {
                scope.spawn(|| host.run(&["docker", "run", "-d", &name]).ok());
            }
        });
    });
}

fn save_and_load(lab: &Lab) {
    lab.host(1).load_image(&image("saved:1").archive());
    for host in lab.hosts().skip(1) {
        host.start_program(
            "load",
            &["sh", "-c", "busybox nc -l -p 9000 -e docker load"].map(str::to_owned),
        );
    }
    measure(lab, "save | load, to four nodes", || {
        for host in lab.hosts().skip(1) {
            let send = format!("docker save saved:1 | busybox nc {} 9000", host.address());
            lab.host(1).run(&["sh", "-c", &send]).ok();
            lab.wait_for("it runs", WAIT_LIMIT, || {
                host.docker(&["run", "-d", "saved:1"]).is_ok()
            });
        }
    });
}
