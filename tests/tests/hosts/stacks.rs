//! Deploying, updating and removing stacks with `skep stack`.

use std::collections::BTreeSet;
use tests::cluster::{WAIT_LIMIT, boot, containers, form, rows, running, tasks, text};
use tests::hosts::{Host, Lab, binary};

const FILE: &str = "/root/shop.yml";
/// Services with dependencies, a config and a secret.
const SHOP: &str = r#"
services:
  web:
    image: box:${TAG:-1}
    command: [http, "8080"]
    depends_on: {migrate: {condition: service_completed_successfully}, db: {condition: service_healthy}}
    configs: [{source: page, target: /page.txt}]
    deploy: {replicas: 3, update_config: {parallelism: 0, monitor: 500ms}}
  migrate:
    image: box:1
    command: [exit, "${MIGRATE_CODE:-0}", "300"]
    depends_on: {db: {condition: service_healthy}}
    deploy: {mode: replicated-job, restart_policy: {condition: none}}
  db:
    image: box:1
    command: [http, "5432"]
    secrets: [password]
    volumes: [data:/data]
    healthcheck:
      test: [CMD, /testbox, get, "127.0.0.1:5432"]
      interval: 30s
      start_period: 30s
      start_interval: 200ms
configs:
  page: {content: "${PAGE:-hello}"}
secrets:
  password: {environment: DB_PASSWORD}
volumes:
  data: {}
"#;

/// Each service runs on another node, and becomes healthy when the test creates a file.
const CHAIN: &str = "
x-link: &link
  image: box:1
  healthcheck:
    {test: [CMD, /testbox, exists, /tmp/healthy], interval: 30s, start_period: 30s,
     start_interval: 200ms}
services:
  third:
    <<: *link
    depends_on: {second: {condition: service_healthy}}
    deploy: {placement: {constraints: [node.hostname == rasp3]}}
  second:
    <<: *link
    depends_on: {first: {condition: service_healthy}}
    deploy: {placement: {constraints: [node.hostname == rasp2]}}
  first:
    <<: *link
    deploy: {placement: {constraints: [node.hostname == rasp1]}}
";

fn deploy(host: &Host, variables: &str, flags: &str) -> String {
    shell(
        host,
        &format!("DB_PASSWORD=$(hostname)-0 {variables} skep stack {flags} -c {FILE} shop"),
    )
}

fn shell(host: &Host, line: &str) -> String {
    let program = binary("skep");
    let folder = program
        .parent()
        .expect("a program has a parent folder")
        .display();
    host.run(&["sh", "-c", &format!("PATH=$PATH:{folder}; {line}")])
        .ok()
}

fn ids(host: &Host, service: &str) -> BTreeSet<String> {
    running(host, service)
        .iter()
        .map(|it| text(it, "ID").to_owned())
        .collect()
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn stack_deploy_starts_services_in_the_order_of_their_dependencies() {
    let lab = boot("stack", 3);
    form(&lab, 1);
    let manager = lab.host(1);
    manager.write_file(FILE, SHOP.as_bytes());
    let planned = deploy(manager, "", "plan");
    assert!(
        planned.contains("+ shop_web") && planned.contains("3 to create"),
        "{planned}"
    );
    assert!(
        rows(manager, &["service", "ls"]).is_empty(),
        "`stack plan` has created services"
    );

    let output = deploy(manager, "", "deploy");
    assert!(output.contains("shop is running"), "{output}");
    assert_eq!(running(manager, "shop_web").len(), 3);
    assert_eq!(text(&rows(manager, &["stack", "ls"])[0], "Services"), "3");
    assert_eq!(rows(manager, &["stack", "services", "shop"]).len(), 3);
    assert!(rows(manager, &["stack", "ps", "shop"]).len() >= 5);
    let job = rows(manager, &["service", "ls"]);
    let job = job
        .iter()
        .find(|it| text(it, "Name") == "shop_migrate")
        .expect("the job is listed");
    assert_eq!(text(job, "Replicas"), "0/1 (1/1 completed)");

    let before = (ids(manager, "shop_web"), ids(manager, "shop_db"));
    let again = deploy(manager, "", "deploy");
    assert!(again.contains("3 unchanged"), "{again}");
    assert_eq!(
        before,
        (ids(manager, "shop_web"), ids(manager, "shop_db")),
        "an unchanged deployment has restarted tasks"
    );

    let planned = deploy(manager, "PAGE=bye", "plan");
    assert!(planned.contains("shop_page: new content"), "{planned}");
    assert!(
        planned.contains("configs[/page.txt]: content -> new content"),
        "{planned}"
    );
    assert!(
        planned.contains("~ shop_web") && planned.contains("replaces shop_web.1"),
        "{planned}"
    );
    deploy(manager, "PAGE=bye", "deploy");
    assert!(
        ids(manager, "shop_web").is_disjoint(&before.0),
        "a task still uses the old config"
    );
    assert_eq!(
        ids(manager, "shop_db"),
        before.1,
        "a task without the config was restarted"
    );

    manager.skep(&["stack", "rm", "shop"]).ok();
    lab.wait_for("all containers are removed", WAIT_LIMIT, || {
        lab.hosts()
            .all(|it| it.docker(&["ps", "-aq"]).lines().is_empty())
    });
    lab.wait_for("its configs and secrets are removed", WAIT_LIMIT, || {
        ["config", "secret"]
            .iter()
            .all(|it| rows(manager, &[it, "ls"]).is_empty())
    });
    assert!(rows(manager, &["stack", "ls"]).is_empty());
    dependent_services_start_one_by_one(&lab);
}

fn dependent_services_start_one_by_one(lab: &Lab) {
    let manager = lab.host(1);
    let file = "/root/chain.yml";
    manager.write_file(file, CHAIN.as_bytes());
    manager
        .skep(&["stack", "deploy", "-d", "-c", file, "chain"])
        .ok();
    let links = ["first", "second", "third"].map(|it| format!("chain_{it}"));
    for (index, link) in links.iter().enumerate() {
        let host = lab.host(index + 1);
        lab.wait_for("its container starts", WAIT_LIMIT, || {
            !containers(host, link).is_empty()
        });
        for (later, before) in links[index + 1..].iter().zip(&links[index..]) {
            let reason = format!("waits for {before} to be healthy");
            lab.wait_for(&format!("{later} {reason}"), WAIT_LIMIT, || {
                tasks(manager, later)
                    .iter()
                    .any(|it| text(it, "Error").contains(&reason))
            });
        }
        let started: Vec<bool> = links
            .iter()
            .zip(lab.hosts())
            .map(|(it, at)| !containers(at, it).is_empty())
            .collect();
        let expected: Vec<bool> = (0..links.len()).map(|it| it <= index).collect();
        assert_eq!(
            started, expected,
            "services have started before their dependencies"
        );
        assert!(
            running(manager, link).is_empty(),
            "the service runs before it is healthy"
        );
        let container = containers(host, link).pop().expect("the container runs");
        host.docker(&["exec", &container, "/testbox", "touch", "/tmp/healthy"])
            .ok();
        lab.wait_for("the service is healthy", WAIT_LIMIT, || {
            running(manager, link).len() == 1
        });
    }
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn stack_deploy_reports_errors() {
    let lab = boot("bad-stack", 1);
    form(&lab, 1);
    let manager = lab.host(1);
    manager.write_file(FILE, SHOP.as_bytes());
    let line =
        "DB_PASSWORD=x MIGRATE_CODE=7 skep stack deploy -c /root/shop.yml shop; echo code=$?";
    let output = shell(manager, line);
    assert!(
        output.contains("code=7"),
        "the exit code must be that of the failed job: {output}"
    );
    let waits = tasks(manager, "shop_web");
    assert!(
        waits
            .iter()
            .any(|it| text(it, "Error").contains("waits for shop_migrate to complete")),
        "{waits:?}"
    );
    manager.skep(&["stack", "rm", "shop"]).ok();

    let bound = "printf 'services: {web: {image: box:1, volumes: [./data:/data]}}' | \
                 skep stack plan -c - bound";
    let output = shell(manager, bound);
    let primary = "on rasp1, where the Compose file with the relative path was deployed";
    assert!(
        output.contains(primary),
        "a relative path needs this node: {output}"
    );

    let bad = "printf 'services:\\n  web:\\n    imag: box:1\\n' | skep stack deploy -c - bad 2>&1";
    let output = shell(manager, &format!("{bad}; echo code=$?"));
    assert!(
        output.contains("imag") && output.contains("image") && output.contains("code=2"),
        "{output}"
    );
    assert!(
        rows(manager, &["stack", "ls"]).is_empty(),
        "an invalid stack was deployed"
    );
}
