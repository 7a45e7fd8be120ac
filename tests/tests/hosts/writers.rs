//! No task starts beside another writer of its data, unless the user has asked for that.

use tests::cluster::{WAIT_LIMIT, boot, containers, form, skep, wait_running};
use tests::hosts::Lab;

const COMPOSE: &str = "
services:
  NAME:
    image: box:1
    command: [ignore-term]
    stop_grace_period: 2s
    volumes: [rows:/data]
volumes:
  rows:
";
const DEPLOY: &str = "stack deploy -c /root/app.yml app";

fn write_file(lab: &Lab, service: &str) {
    let compose = COMPOSE.replace("NAME", service);
    lab.host(1).write_file("/root/app.yml", compose.as_bytes());
}

fn assert_waits_for(lab: &Lab, container: &str) {
    let reason = format!("the container {container} writes to volume app_rows");
    lab.wait_for("the task says what it waits for", WAIT_LIMIT, || {
        skep(lab, "service ps --no-trunc app_db")
            .stdout
            .contains(&reason)
    });
    assert_eq!(containers(lab.host(1), "app_db"), [""; 0]);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_second_writer_is_never_a_surprise() {
    let lab = boot("writers", 1);
    form(&lab, 1);
    let host = lab.host(1);
    write_file(&lab, "db");

    // Docker Compose still runs the database. Not even `--yes` starts a second one.
    // The tag of its image is gone, as after a pull.
    host.shell("docker tag box:1 box:old").ok();
    host.shell("docker run -d --name app-db-1 -v app_rows:/data box:old sleep")
        .ok();
    host.shell("docker rmi box:old").ok();

    let question = skep(&lab, DEPLOY).refused();
    assert!(
        question.contains("app-db-1 on rasp1 runs the same program"),
        "{question}"
    );

    skep(&lab, &format!("{DEPLOY} --yes --detach")).ok();
    assert_waits_for(&lab, "app-db-1");

    // Another program appears after the deployment, and is asked about once.
    host.shell("docker run -d --name backup -v app_rows:/source box:1 sleep")
        .ok();
    host.shell("docker run -d --name browser -v /var/lib:/all box:1 sleep")
        .ok();
    host.shell("docker rm -f app-db-1").ok();
    assert_waits_for(&lab, "backup");

    let question = skep(&lab, DEPLOY).refused();
    assert!(question.contains("would both write"), "{question}");
    skep(&lab, &format!("{DEPLOY} --yes")).ok();
    wait_running(&lab, host, "app_db", 1);
    skep(&lab, "service update --force app_db").ok();

    // Docker starts a second instance beside the task. The accepted container is no problem.
    let status = || skep(&lab, "status").stdout;
    host.shell("docker run -d --name late -v app_rows:/data box:1 sleep")
        .ok();
    lab.wait_for("the status names it", WAIT_LIMIT, || {
        status().contains("docker stop late")
    });
    host.shell("docker rm -f late").ok();
    lab.wait_for("the problem ends", WAIT_LIMIT, || {
        !status().contains("docker stop")
    });
    host.shell("docker rm -f backup").ok();

    // Another program may be meant to run beside it.
    host.shell("docker tag box:1 other:1").ok();
    let compose = COMPOSE.replace("NAME", "other").replace("box:1", "other:1");
    host.write_file("/root/app.yml", compose.as_bytes());
    let refusal = skep(&lab, &format!("{DEPLOY} --resolve-image never")).refused();
    assert!(refusal.contains("use --prune"), "{refusal}");

    // A renamed service replaces the old one, also without `--prune`.
    write_file(&lab, "postgres");
    skep(&lab, DEPLOY).ok();
    wait_running(&lab, host, "app_postgres", 1);
    assert_eq!(containers(host, "app_db"), [""; 0]);

    let question = skep(
        &lab,
        "service create --name other --mount src=app_rows,dst=/data box:1",
    )
    .refused();
    assert!(
        question.contains("the service app_postgres would both write"),
        "{question}"
    );
}
