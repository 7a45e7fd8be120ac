//! Missing, forbidden and outdated Docker Engines: skep reports the cause, and continues by itself
//! once the engine works.

use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tests::cluster::{WAIT_LIMIT, boot, form, ready, reason, running, status, tasks, text, token};
use tests::hosts::{Daemon, Host, Lab, Signal};

const SOCKET: &str = "/run/docker.sock";
/// How often the fake engine checks for a connection.
const POLL_PERIOD: Duration = Duration::from_millis(10);
const READ_LIMIT: Duration = Duration::from_secs(1);
/// Requests are shorter, and arrive in one piece.
const REQUEST_BYTES_MAX: usize = 4_096;

fn join(host: &Host, manager: &Host) {
    let address = format!("{}:7373", manager.address());
    host.skep(&["join", "--token", &token(manager, "worker"), &address])
        .ok();
}

/// Only the first host has a working engine. Each of the others has another problem.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn node_inspect_shows_why_docker_engine_cannot_be_used() {
    let lab = Lab::new("engines", 4);
    let manager = lab.host(1);
    let absent = lab.host(2);
    let killed = lab.host(3);
    let forbidden = lab.host(4);
    manager.start_daemon(Daemon::Full);
    manager
        .skep(&["init", "--advertise-addr", manager.address()])
        .ok();
    absent.kill_engine(Signal::SIGTERM);
    killed.kill_engine(Signal::SIGKILL);
    absent.start_daemon(Daemon::Full);
    killed.start_daemon(Daemon::Full);
    // On this host, skep runs as a user without permissions for the engine's socket.
    let folders = "mkdir -p /var/lib/skep /run/skep && chown 65534 /var/lib/skep /run/skep";
    forbidden.run(&["sh", "-c", folders]).ok();
    let as_user = [
        "setpriv",
        "--reuid=65534",
        "--regid=65534",
        "--clear-groups",
    ];
    forbidden.start_daemon_through(&as_user, Daemon::Full, &[]);
    let expected = [
        (
            absent,
            "not running or not installed",
            "apt install docker.io",
        ),
        (
            killed,
            "nothing listens on unix:///var/run/docker.sock",
            "systemctl start docker",
        ),
        (
            forbidden,
            "no permission to use unix:///var/run/docker.sock",
            "usermod -aG docker",
        ),
    ];
    for (host, cause, remedy) in expected {
        join(host, manager);
        lab.wait_for("the node is down", WAIT_LIMIT, || {
            status(manager, host.name()) == "Down"
        });
        let message = reason(manager, host.name());
        assert!(
            message.contains(cause) && message.contains(remedy),
            "{}: {message}",
            host.name()
        );
        let log = host.daemon_log(40);
        assert!(
            log.contains(cause) && log.contains(remedy),
            "{}: {log}",
            host.name()
        );
    }

    manager.load_image(&tests::images::testbox("box:1").archive());
    let create = [
        "service",
        "create",
        "-d",
        "-q",
        "--name",
        "pin",
        "--constraint",
    ];
    manager
        .skep(&[&create[..], &["node.hostname!=rasp1", "box:1"]].concat())
        .ok();
    lab.wait_for("the pending task shows the reason", WAIT_LIMIT, || {
        tasks(manager, "pin")
            .iter()
            .any(|it| text(it, "Error").contains("3 down"))
    });

    let before: Vec<i32> = lab.hosts().map(Host::daemon_process).collect();
    absent.start_engine();
    killed.start_engine();
    forbidden.run(&["chmod", "666", SOCKET]).ok();
    lab.load_image(&tests::images::testbox("box:1").archive());
    lab.wait_for("all nodes are ready", WAIT_LIMIT, || ready(manager) == 4);
    lab.wait_for("the pending task runs", WAIT_LIMIT, || {
        running(manager, "pin").len() == 1
    });
    assert!(lab.hosts().all(|it| reason(manager, it.name()).is_empty()));
    let after: Vec<i32> = lab.hosts().map(Host::daemon_process).collect();
    assert_eq!(after, before, "a daemon has restarted");
}

/// The engine of 2018 is later replaced by a new one.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_node_with_an_outdated_engine_shows_the_required_version() {
    let lab = boot("old-engine", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    let host = lab.host(2);
    let socket = lab.folder().join("old.sock");
    let address = format!("unix://{}", socket.display());
    let is_stopping = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let engine = scope.spawn(|| run_old_engine(&socket, &is_stopping));
        // Also stop the engine after a failed assertion. Otherwise the scope would wait forever.
        let _stop = OnDrop(|| is_stopping.store(true, Ordering::Relaxed));
        lab.wait_for("the old engine listens", WAIT_LIMIT, || socket.exists());
        host.kill_daemon(Signal::SIGTERM);
        host.start_daemon_with(Daemon::Full, &["--docker", &address]);
        lab.wait_for("the node is down", WAIT_LIMIT, || {
            status(manager, host.name()) == "Down"
        });
        let message = reason(manager, host.name());
        assert!(
            message.contains("Docker Engine 18.03.1-ce is too old"),
            "{message}"
        );
        assert!(message.contains("19.03 or newer is required"), "{message}");
        assert!(host.daemon_log(40).contains("18.03.1-ce is too old"));
        is_stopping.store(true, Ordering::Relaxed);
        engine.join().expect("the fake engine does not panic");
    });
    let before = host.daemon_process();
    host.run(&["ln", "-sf", SOCKET, &socket.display().to_string()])
        .ok();
    lab.wait_for("the node is ready with a new engine", WAIT_LIMIT, || {
        ready(manager) == 2
    });
    assert_eq!(host.daemon_process(), before, "the daemon has restarted");
}

struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// A fake engine that answers every request with its version.
fn run_old_engine(socket: &Path, is_stopping: &AtomicBool) {
    const BODY: &str = r#"{"Version":"18.03.1-ce","ApiVersion":"1.37","MinAPIVersion":"1.12"}"#;
    let listener = UnixListener::bind(socket).expect("the test can write to the lab's folder");
    listener
        .set_nonblocking(true)
        .expect("the listener can be non-blocking");
    while !is_stopping.load(Ordering::Relaxed) {
        let mut caller = match listener.accept() {
            Ok((caller, _)) => caller,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                std::thread::sleep(POLL_PERIOD);
                continue;
            }
            Err(error) => panic!("{}: {error}", socket.display()),
        };
        let length = BODY.len();
        let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close";
        let answer = format!("{head}\r\nContent-Length: {length}\r\n\r\n{BODY}");
        // Ignores errors: the client may have disconnected, and will try again.
        let limited = caller.set_read_timeout(Some(READ_LIMIT));
        let request = limited.and_then(|()| caller.read(&mut [0; REQUEST_BYTES_MAX]));
        drop(request.and_then(|_| caller.write_all(answer.as_bytes())));
    }
}
