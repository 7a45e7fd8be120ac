//! The cluster finishes a deployment, whatever happens to the client and to the leader.

use client::stack::{ComposeFiles, DeployOptions, Deployment, Purpose, StackBuildOptions};
use client::{Address, Client, Error, Risks};
use nix::sys::signal::Signal;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use tests::cluster::{WAIT_LIMIT, boot, form, leader, running, tasks, text};
use tests::hosts::{Host, Lab};

const JOB: &str = "shop_web-before-update";
/// The environment variable that makes a test act as the client of this socket.
const CLIENT_SOCKET: &str = "SKEP_TEST_CLIENT_SOCKET";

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
    if let Some(socket) = std::env::var_os(CLIENT_SOCKET) {
        return act_as_client(socket.into());
    }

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

    let client = ClientProcess::start(survivor, project.path());
    lab.wait_for("the migration", WAIT_LIMIT, || is_migrating(survivor));
    drop(client);
    assert!(running(survivor, "shop_web").is_empty());
    lab.host(1).kill_daemon(Signal::SIGKILL);

    // No client watches until the rollout has happened.
    lab.wait_for("the rollout", WAIT_LIMIT, || {
        running(survivor, "shop_web").len() == 1
    });
    with_client(socket_of(survivor), async |client| {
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
        status.contains("Stack shop runs its old version"),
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
            .contains("shop is running")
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

/// A second process of the current test, which acts as the client. Dropping it sends SIGKILL.
struct ClientProcess(Child);

impl ClientProcess {
    fn start(host: &Host, project: &Path) -> ClientProcess {
        let program = std::env::current_exe().expect("the test program has a path");
        let thread = std::thread::current();
        let test = thread.name().expect("the thread has the name of its test");

        let child = Command::new(program)
            .args(["--exact", "--ignored", test])
            .env(CLIENT_SOCKET, socket_of(host))
            .current_dir(project)
            .spawn()
            .expect("the test program can be started again");
        ClientProcess(child)
    }
}

impl Drop for ClientProcess {
    fn drop(&mut self) {
        // Both fail only if the process has ended already.
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// Deploys the project in the current directory, and watches it until the process is killed.
fn act_as_client(socket: PathBuf) {
    let project = std::env::current_dir().expect("the project exists");

    with_client(socket, async |client| {
        let deployment = deploy(client, &project).await?;
        client.finish_deployment(&deployment).await
    })
    .expect("the deployment is accepted");
}

fn socket_of(host: &Host) -> PathBuf {
    format!("/proc/{}/root/run/skep/skep.sock", host.daemon_process()).into()
}

/// Runs calls with a client in this process.
fn with_client<T>(socket: PathBuf, calls: impl AsyncFnOnce(&Client) -> T) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime can be created");

    runtime.block_on(calls(&Client::new(Address::Socket(socket))))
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
