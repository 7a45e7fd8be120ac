//! The examples in `docs/examples`.

use std::path::Path;
use tests::cluster::{boot, form};

/// Their images cannot be pulled here, so the plan is as far as they get.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn each_example_is_planned_without_a_warning() {
    let lab = boot("examples", 3);
    form(&lab, 3);
    let host = lab.host(1);

    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples");
    let archive = std::process::Command::new("tar")
        .args(["-c", "."])
        .current_dir(examples)
        .output()
        .expect("tar runs");
    host.run_with_input(&["tar", "-x", "-C", "/srv"], &archive.stdout)
        .ok();

    let files = host.shell("ls /srv/*/compose.yml").lines();
    assert_eq!(files.len(), 5, "{files:?}");

    for file in files {
        let command = format!("GRAFANA_PASSWORD=example skep stack plan --strict -c {file}");
        let plan = host.shell(&command).ok();
        assert!(plan.contains("to create"), "{file}: {plan}");
    }
}
