//! The cluster finishes a deployment, whatever happens to the client and to the leader.

use client::stack::{ComposeFiles, DeployOptions, Deployment, Purpose, StackBuildOptions};
use client::{Address, Client, Error, Risks};
use nix::sys::signal::Signal;
use std::path::Path;
use tests::cluster::{WAIT_LIMIT, boot, form, leader, running, tasks, text};
use tests::hosts::{Host, Lab};

const JOB: &str = "shop_web-before-update";

/// The tasks avoid the first leader, because a migration waits for a node that has failed.
const BUILT_SHOP: &str = r#"
name: shop
services:
  web:
    build: .
    x-before-update: exit 0 8000
    secrets: [password]
    deploy: {placement: {constraints: [node.hostname==rasp3]}}
secrets:
  password: {file: ./password}
"#;

const SLOW_SHOP: &str = r#"
name: shop
services:
  web:
    image: box:1
    x-before-update: exit 0 ${MILLIS:-0}
    environment: {VERSION: "${VERSION:-1}"}
    deploy: {update_config: {monitor: 200ms}}
"#;

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_deployment_survives_its_client_and_its_leader() {
    let lab = boot("deployment", 3);
    form(&lab, 3);
    let survivor = lab.host(2);
    assert_eq!(leader(survivor), Some(1));

    let project = tempfile::tempdir().unwrap();
    for (name, content) in [
        ("compose.yml", BUILT_SHOP),
        ("Dockerfile", "FROM box:1\nCOPY page /page\n"),
        ("page", "built"),
        ("password", "not a real one"),
    ] {
        std::fs::write(project.path().join(name), content).unwrap();
    }

    // The end of the runtime closes all connections of the client, as its death would.
    with_client(survivor, async |client| {
        deploy(client, project.path()).await
    })
    .unwrap();
    lab.wait_for("the migration", WAIT_LIMIT, || is_migrating(survivor));
    assert!(running(survivor, "shop_web").is_empty());
    lab.host(1).kill_daemon(Signal::SIGKILL);

    // No client watches until the rollout has happened.
    lab.wait_for("the rollout", WAIT_LIMIT, || {
        running(survivor, "shop_web").len() == 1
    });
    with_client(survivor, async |client| {
        let deployment = client.deployment(&"shop".parse().unwrap()).await?;
        client.finish_deployment(&deployment).await
    })
    .unwrap();

    let read = |path| {
        survivor
            .shell(&format!("skep exec shop_web /testbox cat {path}"))
            .ok()
    };
    assert_eq!(read("/page"), "built");
    assert!(read("/run/secrets/password") == "not a real one");
    assert_eq!(migrations_started(&lab), 1);
    assert_eq!(
        survivor
            .shell("skep stack services --format {{.Name}} shop")
            .ok(),
        "shop_web"
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_interrupted_deployment_can_be_watched_or_cancelled() {
    let lab = boot("deployment-cancel", 1);
    form(&lab, 1);
    let host = lab.host(1);
    let has_version = |version| {
        let environment = host.shell("skep exec shop_web /testbox env").ok();
        environment.contains(&format!("VERSION={version}"))
    };
    host.write_file("/root/compose.yml", SLOW_SHOP.as_bytes());
    host.shell("skep stack deploy").ok();

    // The signal comes when the command has begun to wait.
    let interrupted = host.shell(
        "export VERSION=2 MILLIS=600000
        (until grep -qs before-update.1 out; do sleep 0.1; done; kill -INT $(cat pid)) >/dev/null 2>&1 &
        sh -c 'echo $$ >pid; exec skep stack deploy' >out 2>&1 || echo exit code $?; cat out",
    );
    let interrupted = interrupted.ok();
    for part in [
        "exit code 130",
        "skep stack watch shop",
        "skep stack cancel shop",
    ] {
        assert!(interrupted.contains(part), "{interrupted}");
    }

    lab.wait_for("the migration", WAIT_LIMIT, || is_migrating(host));
    for command in ["VERSION=3 skep stack deploy", "skep stack rollback shop"] {
        let refusal = host.shell(command).refused();
        assert!(refusal.contains("another deployment of shop"), "{refusal}");
    }

    host.shell("skep stack cancel shop").ok();
    assert!(is_migrating(host), "a migration is not interrupted");
    assert!(
        host.shell("skep stack watch shop")
            .refused()
            .contains("cancelled")
    );
    let status = host.shell("skep status").stdout;
    assert!(
        status.contains("stack shop runs its old version"),
        "{status}"
    );
    assert!(has_version(1));

    host.shell(&format!(
        "skep service rm {JOB}; VERSION=3 skep stack deploy --detach"
    ))
    .ok();
    assert!(
        host.shell("skep stack watch shop")
            .ok()
            .contains("Stack shop converged")
    );
    assert!(has_version(3));
}

async fn deploy(client: &Client, project: &Path) -> Result<Deployment, Error> {
    let loaded = client.load_compose_files(&ComposeFiles {
        files: vec![project.join("compose.yml")],
        ..ComposeFiles::default()
    })?;

    for image in client
        .due_builds(&loaded, &StackBuildOptions::default())
        .await?
    {
        client.build_image(image).await?.finish().await?;
    }

    let stack = client
        .prepare_stack(&loaded, DeployOptions::default(), Purpose::Deploy)
        .await?;
    Ok(stack.deploy(Risks::Refuse).await?.deployment)
}

/// Runs calls with a client in this process, which uses the socket of the host's daemon.
fn with_client<T>(host: &Host, calls: impl AsyncFnOnce(&Client) -> T) -> T {
    let socket = format!("/proc/{}/root/run/skep/skep.sock", host.daemon_process());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime can be created");

    runtime.block_on(calls(&Client::new(Address::Socket(socket.into()))))
}

fn is_migrating(host: &Host) -> bool {
    let tasks = tasks(host, JOB);
    tasks
        .iter()
        .any(|task| text(task, "CurrentState").starts_with("Running"))
}

/// Asks the engines, which do not depend on skep's own records.
fn migrations_started(lab: &Lab) -> usize {
    let events = "events --since 0 --until 0s --filter event=start \
        --format {{.Actor.Attributes.name}}";
    let arguments: Vec<&str> = events.split_whitespace().collect();

    lab.hosts()
        .flat_map(|host| host.docker(&arguments).lines())
        .filter(|container| container.starts_with(JOB))
        .count()
}
