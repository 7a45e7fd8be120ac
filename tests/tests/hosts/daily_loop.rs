//! Edit, deploy, look and roll back, as a user does in the directory of a project.

use tests::cluster::{WAIT_LIMIT, boot, form};
use tests::hosts::Host;

const COMPOSE: &str = "
secrets:
  key: {content: swordfish}
services:
  web:
    build: web
    stop_grace_period: 1s
    secrets: [key]
    deploy: {replicas: 3, update_config: {monitor: '${MONITOR:-2s}', parallelism: 0}}
";

/// The image prints its page, or crashes if there is none.
const DOCKERFILE: &str = r#"
FROM scratch
COPY busybox site /
CMD ["/busybox", "sh", "-c", "/busybox cat /page && exec /busybox sleep 9999"]
"#;

fn create_project(host: &Host) {
    host.shell("mkdir -p /root/notes/web/site; cp /bin/busybox /root/notes/web")
        .ok();
    host.write_file("/root/notes/compose.yml", COMPOSE.as_bytes());
    host.write_file("/root/notes/web/Dockerfile", DOCKERFILE.as_bytes());
    host.write_file("/root/notes/web/site/page", b"one\n");
}

fn in_project(host: &Host, script: &str) -> tests::hosts::Output {
    host.shell(&format!("cd /root/notes\n{script}"))
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn edits_are_deployed_and_a_failed_image_stays_away() {
    let lab = boot("daily", 3);
    form(&lab, 1);
    let host = lab.host(1);
    let run = |script: &str| in_project(host, script);

    create_project(host);
    assert_eq!(run("skep stack plan").stderr, "");
    run("skep stack deploy").ok();

    let limit = "docker inspect -f '{{.HostConfig.LogConfig.Config}}' $(docker ps -q)";
    assert!(run(limit).ok().contains("max-size:10m"));

    // Without a change nothing is built, and a change outside the image replaces nothing.
    let tasks = run("skep ps -q").ok();
    let output = run("touch web/site/page; skep stack deploy").ok();
    assert!(!output.contains("Built"), "{output}");
    let output = run("echo draft > web/notes.txt; skep stack deploy").ok();
    assert!(output.contains("Built notes-web"), "{output}");
    assert_eq!(run("skep ps -q").ok(), tasks);
    assert!(!run("skep stack plan").ok().contains("is built"));

    let plan = run("echo two > web/site/page; skep stack plan").ok();
    assert!(plan.contains("notes-web: image is built"), "{plan}");
    run("skep stack deploy").ok();
    let pages = "for n in 1 2 3; do skep logs --raw web.$n; done";
    assert_eq!(run(pages).ok(), "two\ntwo\ntwo");

    assert_eq!(run("skep logs --raw -n 5 web").ok(), "two\ntwo\ntwo");

    // A busy engine may report the crash late.
    let failed = run("mv web/site/page web/site/other; MONITOR=1m skep stack deploy").refused();
    assert!(failed.contains("can't open '/page'"), "{failed}");
    assert!(run("skep stack ls").ok().ends_with("failed: notes_web"));
    assert!(run("skep service ls").ok().contains("(update failed)"));
    let status = run("skep status").stdout;
    assert!(
        status.contains("The update of service notes_web has failed"),
        "{status}"
    );

    run("skep stack rollback").ok();
    let history = run("skep stack history").lines();
    let is_failed = |line: &String| line.ends_with("failed: notes_web");
    assert_eq!(history.iter().position(is_failed), Some(2), "{history:?}");

    let refusal = run("skep stack deploy").refused();
    assert!(
        refusal.contains("has failed or was rolled back"),
        "{refusal}"
    );
    run("skep stack deploy --resolve-image changed").ok();

    // With the old files, the tag means the old image again.
    let tasks = run("skep ps -q").ok();
    let plan = run("mv web/site/other web/site/page; skep stack plan");
    assert_eq!(plan.stderr, "");
    run("skep stack deploy").ok();
    assert_eq!(run("skep ps -q").ok(), tasks);

    // This version runs, but is wrong, and a restart does not help.
    run("echo wrong > web/site/page; skep stack deploy").ok();
    let tasks = run("skep ps -q").ok();
    run("skep restart web").ok();
    assert_ne!(run("skep ps -q").ok(), tasks);
    run("skep stack rollback").ok();
    assert!(run("skep stack deploy").refused().contains("rolled back"));

    run("skep node drain rasp3").ok();
    assert_eq!(run(pages).ok(), "two\ntwo\ntwo");

    run("skep stack stop").ok();
    assert!(
        lab.hosts()
            .all(|it| it.docker(&["ps", "-q"]).ok().is_empty())
    );
    assert!(run("skep stack ls").ok().ends_with("stopped"));
    let status = run("skep status").ok();
    assert!(!status.contains("notes_web"), "{status}");
    assert!(run("skep scale web=2").refused().contains("is stopped"));
    assert!(run("skep stack watch").refused().contains("is stopped"));
    run("skep stack start").ok();
    assert_eq!(run(pages).ok(), "two\ntwo\ntwo");

    let deployed = host.shell("skep stack config notes").ok();
    assert!(deployed.contains("context: "), "{deployed}");
    assert!(deployed.contains("notes_key") && !deployed.contains("swordfish"));

    run("skep volume create notes_data").ok();
    assert_eq!(
        run("skep volume inspect -f '{{.Name}}' data").ok(),
        "notes_data"
    );
    run("echo row >../row && skep cp ../row data:/").ok();
    assert_eq!(
        run("skep cp notes_data:/row ../copy && cat ../copy").ok(),
        "row"
    );
    let refusal = run("skep volume rm data").refused();
    assert!(refusal.contains("notes_data"), "{refusal}");

    // Elsewhere, a short name is good enough to look, but not to remove.
    assert_eq!(host.shell("skep exec web /busybox cat /page").ok(), "two");
    let refusal = host.shell("skep service rm web").refused();
    assert!(refusal.contains("did you mean notes_web?"), "{refusal}");
    run("skep stack rm").refused();
    run("skep stack rm --yes").ok();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_deployment_names_the_node_on_which_its_port_is_taken() {
    let lab = boot("taken", 2);
    form(&lab, 1);
    lab.host(2)
        .start_script("other", "busybox httpd -f -p 8080");
    lab.wait_for("the other program listens", WAIT_LIMIT, || {
        lab.host(2).shell("curl -s localhost:8080").is_ok()
    });

    let compose = "services: {web: {image: 'box:1', command: http 80, ports: ['8080:80']}}";
    lab.host(1)
        .write_file("/root/compose.yml", compose.as_bytes());
    let output = lab.host(1).shell("skep stack deploy -q shop 2>&1").ok();
    assert!(
        output.contains("shop_web is not reachable at port 8080 of rasp2"),
        "{output}"
    );
}
