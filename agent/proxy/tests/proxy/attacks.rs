//! A proxy with 512 MB, under the attacks of `attacks.py` and the honest load of `crowd.py`.
//!
//! The attackers and the application are other processes, so the memory of this one is that of the
//! proxy. `SKEP_ATTACKS` chooses attacks, with commas, and `SKEP_ATTACK_SECONDS` the time of each.

use crate::http2::add_certificate;
use crate::world::{NAME, World};
use proxy::limits::Limits;
use rustix::process::{Resource, getrlimit, setrlimit};
use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

const MACHINE_BYTES: u64 = 512 << 20;
/// The documentation promises a third of the machine's memory.
const ANONYMOUS_KIB_MAX: u64 = MACHINE_BYTES / 3 / 1_024;
const ATTACKS_DEFAULT: &str =
    "split_headers,busy_uploads,refused_trailers,trailers,fields,closed_window,mixture";
const ATTACKS: &str = include_str!("attacks.py");
const CROWD: &str = include_str!("crowd.py");

fn python(script: &str, arguments: &str) -> Command {
    let mut command = Command::new("python3");
    command.args(["-c", script]);
    command.args(arguments.split(' '));
    command.kill_on_drop(true);
    command
}

/// Returns the application's process and its port.
async fn start_application(script: &str, arguments: &str) -> (Child, u16) {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).expect("the limit is allowed");

    let mut command = python(script, arguments);
    let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut application = started.expect("python3 is installed");

    let output = application.stdout.as_mut().expect("it is a pipe");
    let line = BufReader::new(output).lines().next_line().await;
    let port = line.ok().flatten().and_then(|it| it.parse().ok());
    (application, port.expect("it prints its port"))
}

async fn counts_of(script: &str, arguments: &str) -> BTreeMap<String, f64> {
    let output = python(script, arguments).output().await;
    let output = output.expect("python3 is installed");

    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    serde_json::from_slice(&output.stdout).expect("it prints JSON")
}

fn status_kib(field: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("this is Linux");
    let mut words = status.split_whitespace().skip_while(|it| *it != field);
    let value = words.nth(1).expect("the field exists");
    value.parse().expect("it is a number")
}

async fn start_proxy(task_port: u16) -> World {
    let mut world = World::with_limits(Limits::for_machine(MACHINE_BYTES)).await;
    add_certificate(&mut world);
    world.edit_site(|site| {
        for target in &mut site.routes[0].targets {
            target.address.set_port(task_port);
        }
    });

    // On loopback, only a trusted proxy is not local.
    let strangers = "127.0.1.0/24".parse().expect("it is a subnet");
    world.edit_config(|it| it.settings.trusted_proxies.push(strangers));
    world
}

#[tokio::test]
#[ignore = "needs python3 and a process of its own: run deploy/test"]
async fn attacks_neither_exhaust_the_memory_nor_keep_a_visitor_out() {
    let attacks = std::env::var("SKEP_ATTACKS").unwrap_or(ATTACKS_DEFAULT.to_owned());
    let seconds = std::env::var("SKEP_ATTACK_SECONDS").unwrap_or("5".to_owned());
    let (_application, task_port) = start_application(ATTACKS, "application").await;

    for attack in attacks.split(',') {
        let world = start_proxy(task_port).await;
        let port = world.https.port();

        let run = format!("run {attack} {seconds} 1 127.0.0.1 {port} {NAME} 127.0.1 127.0.0.1");
        let counts = counts_of(ATTACKS, &run).await;
        let peak_kib = status_kib("VmHWM:") - status_kib("RssFile:");
        println!("{attack}: {peak_kib} KiB so far, {counts:?}");

        assert!(counts["attacks"] > 0.0);
        assert!(peak_kib < ANONYMOUS_KIB_MAX);
        assert_eq!(counts["visitor_lost"] + counts["local_lost"], 0.0);
        world.scope.stop(Duration::from_secs(60)).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs python3 and a process of its own: run deploy/test"]
async fn a_crowd_of_visitors_cuts_off_no_upload_and_no_websocket() {
    let (_application, task_port) = start_application(CROWD, "application 0").await;
    let world = start_proxy(task_port).await;

    let port = world.https.port();
    let counts = counts_of(
        CROWD,
        &format!("run 8 5 500 127.0.0.1 {port} {NAME} 127.0.1"),
    )
    .await;
    for kind in ["pages", "transfers", "websockets"] {
        assert!(counts[kind] > 0.0);
        assert_eq!(counts[&format!("{kind}_lost")], 0.0, "{counts:?}");
    }
}
