//! A password from `.env` or from a secret reaches its container, and no output of skep.

use tests::cluster::{WAIT_LIMIT, boot, containers, form};
use tests::hosts::Host;

const COMPOSE: &str = r#"
secrets:
  token: {file: token}
services:
  web:
    image: box:1
    command: http 80 --password=${PASSWORD}
    env_file: web.env
    environment:
      URL: db://shop:${PASSWORD}@db
      HEADER: 'Bearer {{secret "token"}}!'
    secrets: [token]
    x-before-update: touch /${PASSWORD}
    deploy:
      placement: {constraints: [node.hostname == rasp2]}
      update_config: {monitor: 1s}
      rollback_config: {monitor: 1s}
"#;

/// All passwords of the test begin with this word.
const MARKER: &str = "planted";

const OUTPUTS: &str = "
    skep stack config; skep stack config --format json; skep stack config shop
    skep stack history --format json; skep service history --format json web
    skep service inspect web; skep service inspect --pretty web; skep ps --no-trunc
    skep why web; skep status --format json; timeout 2 skep events --since 1h
    docker -H unix:///run/skep/docker.sock service inspect shop_web";

/// Runs the script in the project, and returns all that it has printed.
fn run(host: &Host, script: &str) -> String {
    let prefix = "cd /root/shop; export SOPS_AGE_KEY_FILE=/root/keys; exec 2>&1
        encrypt() { echo $2 | age -a -r $(age-keygen -y /root/keys) >$1; }";
    let printed = host.shell(&format!("{prefix}\n{script}")).ok();

    assert!(!printed.contains(MARKER), "a password is in the output");
    printed
}

fn assert_container_has(worker: &Host, password: &str) {
    let settings = "docker inspect -f '{{.Config.Env}} {{.Config.Cmd}}' $(docker ps -q)";
    let settings = worker.shell(settings).ok();

    assert!(settings.contains(&format!("URL=db://shop:{password}@db")));
    assert!(settings.contains(&format!("--password={password}")));
    assert!(settings.contains("KEY=planted-key"));
    assert!(settings.contains("HEADER=Bearer planted-token!"));
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn passwords_reach_the_container_and_no_output() {
    let lab = boot("passwords", 2);
    form(&lab, 1);
    let [manager, worker] = [1, 2].map(|it| lab.host(it));

    manager
        .shell("mkdir shop; age-keygen -o keys; age-keygen -o other")
        .ok();
    manager.write_file("/root/shop/compose.yml", COMPOSE.as_bytes());
    run(manager, "echo PASSWORD=planted-1 >.env");
    run(
        manager,
        "encrypt web.env KEY=planted-key; encrypt token planted-token",
    );

    let refusal = run(manager, "! SOPS_AGE_KEY_FILE=/root/other skep stack deploy");
    assert!(refusal.contains("cannot decrypt it"), "{refusal}");
    assert_eq!(run(manager, "skep service ls -q"), "");

    run(manager, "skep stack deploy");
    assert_container_has(worker, "planted-1");
    assert!(run(manager, "skep stack plan").contains("1 unchanged"));

    run(
        manager,
        "encrypt .env PASSWORD=planted-2; skep stack plan --format json",
    );
    let changes = run(manager, "skep up");
    assert!(
        changes.contains("PASSWORD") && changes.contains("has a new value"),
        "{changes}"
    );
    assert_eq!(changes.matches("has a new value").count(), 1, "{changes}");
    assert_container_has(worker, "planted-2");

    run(manager, "skep stack rollback");
    assert_container_has(worker, "planted-1");

    let outputs = run(manager, &format!("set +e; {OUTPUTS}"));
    assert!(
        outputs.contains(r#"{{variable \"PASSWORD\"}}"#),
        "{outputs}"
    );
    assert!(
        lab.hosts()
            .all(|it| !it.daemon_log(10_000).contains(MARKER))
    );

    let asked = manager.shell("skep stack config --show-values shop").ok();
    assert!(asked.contains("planted-1"));

    // The node has not stored the variables, and needs them for no restart.
    lab.power_off(1);
    lab.shut_down(2);
    lab.power_on(2);
    lab.wait_for("the task runs without a leader", 2 * WAIT_LIMIT, || {
        containers(worker, "shop_web").len() == 1
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_error_of_the_engine_does_not_quote_a_password() {
    let lab = boot("pwerror", 1);
    form(&lab, 1);
    let host = lab.host(1);

    let file = r#"services: {web: {image: "box:1", entrypoint: ["serve -p ${PASSWORD}"]}}"#;
    host.shell("mkdir shop").ok();
    host.write_file("/root/shop/compose.yml", file.as_bytes());
    run(host, r#"PASSWORD='planted"1' skep stack deploy --detach"#);

    lab.wait_for("the task fails", WAIT_LIMIT, || {
        run(host, "skep ps --no-trunc shop_web").contains("serve -p ***")
    });
}
