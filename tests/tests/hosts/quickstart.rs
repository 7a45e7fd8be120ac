//! `deploy/quickstart` on a machine with only Docker Engine: it works, can be repeated and can be
//! reverted.

use std::path::Path;

use tests::hosts::{Host, Lab, Output, binary};

/// The target of `/run/skep` at first: a folder on a disk, as on machines whose `/run` is no tmpfs.
const RUN_DIR: &str = "/var/lib/run-on-disk";

fn quickstart_path() -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the crate has a parent folder");
    root.join("deploy/quickstart").display().to_string()
}

fn quickstart(host: &Host, arguments: &[&str]) -> Output {
    let program = format!("SKEP_BIN={}", binary("skep").display());
    host.run(&[&["env", &program, &quickstart_path()][..], arguments].concat())
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn quickstart_can_be_repeated_and_reverted() {
    let lab = Lab::new("quickstart", 1);
    let host = lab.host(1);
    let refused = quickstart_beside_a_listener(host);
    assert!(
        refused.contains("port 8000 is used by testbox"),
        "{refused}"
    );
    assert!(refused.contains("PORT=8080 deploy/quickstart"), "{refused}");
    host.run(&["mkdir", RUN_DIR]).ok();
    host.run(&["ln", "-s", RUN_DIR, "/run/skep"]).ok();
    // Counted, so the web server and the store have read the same secret.
    let answer = "on rasp1, container";
    let runs = [
        (
            &[][..],
            &[
                "skep init",
                "2 to create",
                "example is running",
                answer,
                "requests: ",
            ][..],
        ),
        (
            &[],
            &[
                "is up to date",
                "is running",
                "a member already",
                "2 unchanged",
                answer,
            ],
        ),
        (
            &["--down"],
            &["Removing service example_web", "stopping skep"],
        ),
        (&["--down"], &["there is none"]),
        (
            &[],
            &[
                "skep init",
                "2 to create",
                answer,
                "open http://localhost:8000",
            ],
        ),
    ];
    let mut before = Vec::new();
    for (number, (arguments, expected)) in runs.into_iter().enumerate() {
        let output = quickstart(host, arguments).ok();
        for words in expected {
            assert!(
                output.contains(words),
                "run {number} does not print {words:?}:\n{output}"
            );
        }
        let containers = host
            .docker(&["ps", "-aq", "-f", "label=skep.stack=example"])
            .lines();
        // Three replicas of the web server, and the store.
        let expected_count = if arguments.is_empty() { 4 } else { 0 };
        assert_eq!(
            containers.len(),
            expected_count,
            "containers after run {number}:\n{output}"
        );
        if number == 1 {
            assert_eq!(
                containers, before,
                "running it again has changed the containers"
            );
        }
        before = containers;
        // The daemon mounts a tmpfs for secrets where it needs one.
        let is_mounted = host
            .run(&["mountpoint", &format!("{RUN_DIR}/files")])
            .is_ok();
        assert_eq!(
            is_mounted,
            number < 2,
            "the tmpfs after run {number}:\n{output}"
        );
        if arguments == ["--down"] {
            let left = |path| host.run(&["test", "-e", path]).is_ok();
            assert!(
                !left("/var/lib/skep") && !left("/usr/local/bin/skep"),
                "{output}"
            );
            assert!(
                host.docker(&["volume", "ls", "-q"]).lines().is_empty(),
                "{output}"
            );
        }
    }
}

/// Runs the quick start while another program listens on the example's port.
fn quickstart_beside_a_listener(host: &Host) -> String {
    let script = r#"
        "$1" http 8000 & listener=$!
        until ss -Hltn "sport = :8000" | grep -q .; do sleep 0.1; done
        SKEP_BIN=$2 "$3"; code=$?
        kill "$listener"; exit "$code""#;
    let [testbox, skep] = ["testbox", "skep"].map(|name| binary(name).display().to_string());
    host.run(&[
        "sh",
        "-c",
        script,
        "sh",
        &testbox,
        &skep,
        &quickstart_path(),
    ])
    .refused()
}
