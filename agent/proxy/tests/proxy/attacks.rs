//! Measures the memory of the proxy under the attacks of `attacks.py`.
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
use tokio::process::Command;

const MACHINE_BYTES: u64 = 512 << 20;
/// The documentation promises a quarter of the machine's memory.
const ANONYMOUS_KIB_MAX: u64 = MACHINE_BYTES / 4 / 1_024;
const ATTACKS_DEFAULT: &str =
    "split_headers,busy_uploads,refused_trailers,trailers,fields,closed_window,mixture";

fn script(arguments: &str) -> Command {
    let mut command = Command::new("python3");
    command.args(["-c", include_str!("attacks.py")]);
    command.args(arguments.split(' '));
    command.kill_on_drop(true);
    command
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
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).unwrap();

    let mut application = script("application")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut output = BufReader::new(application.stdout.take().unwrap()).lines();
    let task_port = output.next_line().await.unwrap().unwrap().parse().unwrap();

    for attack in attacks.split(',') {
        let world = start_proxy(task_port).await;
        let port = world.https.port();

        let run = format!("run {attack} {seconds} 1 127.0.0.1 {port} {NAME} 127.0.1 127.0.0.1");
        let output = script(&run).output().await.unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stderr), "");

        let counts: BTreeMap<String, u64> = serde_json::from_slice(&output.stdout).unwrap();
        let peak_kib = status_kib("VmHWM:") - status_kib("RssFile:");
        println!("{attack}: {peak_kib} KiB so far, {counts:?}");

        assert!(counts["attacks"] > 0);
        assert!(peak_kib < ANONYMOUS_KIB_MAX);
        assert_eq!(counts["visitor_lost"] + counts["local_lost"], 0);
        world.scope.stop(Duration::from_secs(60)).await.unwrap();
    }
}
