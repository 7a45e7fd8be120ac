//! The commands of Docker Compose, and the mistakes of a first deployment.

use tests::cluster::{WAIT_LIMIT, boot, containers, form};
use tests::hosts::{Host, Output};

const COMPOSE: &str = "
services:
  web:
    image: box:1
    command: http 80
    ports: ['8080:80']
    depends_on: [db]
  db:
    image: box:1
    command: http 81
    volumes: [rows:/rows, shared:/shared, theirs:/theirs, ./files:/files]
volumes:
  rows: {}
  shared: {name: shared}
  theirs: {external: true}
";

fn in_shop(host: &Host, script: &str) -> Output {
    host.shell(&format!("cd /root/shop\n{script}"))
}

fn create_shop(host: &Host, compose: &str) {
    host.shell("mkdir -p /root/shop/files").ok();
    host.write_file("/root/shop/compose.yml", compose.as_bytes());
}

#[track_caller]
fn assert_has(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "`{part}` is missing:\n{output}");
    }
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_commands_of_compose_act_on_services_and_delete_data_only_after_a_question() {
    let lab = boot("verbs", 1);
    form(&lab, 1);
    let host = lab.host(1);
    let run = |script: &str| in_shop(host, script);
    let running = || ["shop_db", "shop_web"].map(|it| containers(host, it).len());

    create_shop(host, COMPOSE);
    run("skep volume create theirs").ok();

    assert_has(&run("skep stack up db").refused(), &["skep up db"]);
    run("skep up db").ok();
    assert_eq!(running(), [1, 0]);

    let output = run("skep up -d");
    assert_eq!(output.stderr, "");
    let address = format!("shop is running at {}:8080", host.address());
    assert_has(&output.ok(), &["✓ db   1/1  rasp1", &address]);
    run("curl -sf localhost:8080").ok();
    assert_has(&run("skep ps").ok(), &["web.1", "Up ", "*:8080->80/tcp"]);
    assert_has(&run("skep ls").ok(), &["shop", "running"]);

    // Colors are only for a terminal.
    let on_terminal = "TERM=xterm script -qec 'skep ps' /dev/null";
    assert!(run(on_terminal).ok().contains('\x1b'));
    assert!(
        !run(&format!("NO_COLOR=1 {on_terminal}"))
            .ok()
            .contains('\x1b')
    );

    run("skep stop web").ok();
    assert_eq!(running(), [1, 0]);
    host.shell("skep -p shop stop").ok();
    assert_eq!(running(), [0, 0]);
    host.shell("skep -f shop/compose.yml start web").ok();
    assert_eq!(running(), [1, 1]);
    assert_has(&run("skep stop wep").refused(), &["It has db, web"]);

    let database = containers(host, "shop_db");
    let before = containers(host, "shop_web");
    run("skep up --force-recreate web").ok();
    assert_eq!(containers(host, "shop_db"), database);
    assert_ne!(containers(host, "shop_web"), before);

    let has_row = "skep exec db /testbox exists /rows/first";
    run("skep exec db /testbox touch /rows/first; touch files/photo").ok();
    run("skep down; skep down").ok();
    assert_eq!(running(), [0, 0]);
    run("skep up").ok();
    run(has_row).ok();

    run("skep service create -q --name other --mount source=shared,target=/a,readonly box:1 http 80").ok();
    let question = run("skep down -v").refused();
    assert_has(&question, &["volume shop_rows on rasp1", "shared stays"]);
    run(has_row).ok();

    run("skep down -v --yes").ok();
    assert_eq!(
        host.docker(&["volume", "ls", "-q"]).lines(),
        ["shared", "theirs"]
    );
    run("test -e files/photo").ok();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_first_deployment_that_cannot_work_says_why_and_fails() {
    let lab = boot("mistakes", 1);
    form(&lab, 1);
    let host = lab.host(1);
    let up_with = |settings: &str| {
        create_shop(host, &format!("services: {{web: {{{settings}}}}}"));
        in_shop(host, "skep up")
    };

    let needs_file = "image: box:1, command: cat /files/key, volumes: ['/srv:/files']";
    let crash = up_with(&format!("{needs_file}, restart: on-failure"));
    assert_eq!(crash.code, 1);
    assert_has(&crash.stdout, &["✗ web  0/1"]);
    assert_has(
        &crash.stderr,
        &["No such file", "failed to start (exited with code 1)"],
    );

    // The file is the same, and the service is still in its crash loop.
    in_shop(host, "echo found >/srv/key; skep up").ok();
    assert_has(
        &in_shop(host, "skep logs --tail 1").stdout,
        &["web.1 | found"],
    );

    in_shop(host, "skep down").ok();
    assert_has(&up_with(needs_file).refused(), &["keeps exiting with 0"]);

    in_shop(host, "skep down").ok();
    let missing = up_with("image: box:2, pull_policy: never").refused();
    assert_has(&missing, &["no node has the image box:2"]);

    in_shop(host, "skep down").ok();
    host.start_script("other", "busybox httpd -f -p 8080");
    lab.wait_for("the other program listens", WAIT_LIMIT, || {
        host.shell("curl -s localhost:8080").is_ok()
    });
    let taken = up_with("image: box:1, command: http 80, ports: ['8080:80']").refused();
    assert_has(&taken, &["another program uses it"]);
}
