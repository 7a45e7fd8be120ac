//! The real command line, in cases that need neither Docker Engine nor the kernel's networks.

use crate::inprocess::{Cluster, Node};
use common::command::{Command, NodeUpdate, Risks};
use common::node::Availability;
use serde_json::Value;
use std::path::Path;
use tests::cluster::text;

#[tokio::test]
async fn invalid_commands_report_the_cause() {
    let mut cluster = Cluster::new(1);
    cluster.start_all().await;
    let node = &cluster.nodes()[0];
    let expect_error = |command: &str, code: i32, words: &str| {
        let output = node.skep(command);
        assert_eq!(output.code, code, "{output:?}");

        let error = output.refused();
        assert!(error.contains(words), "`{command}` prints {error:?}");
    };

    expect_error("service ls", 1, "not a member");
    expect_error("join --token nonsense 10.1.1.1", 2, "not a join token");
    expect_error(
        "init --advertise-addr 198.51.100.3",
        2,
        "not an address of this machine",
    );
    expect_error(
        "init --advertise-addr ::1",
        2,
        "tunnels between nodes need IPv4",
    );

    node.skep(&format!("init --advertise-addr {}", node.address()))
        .ok();
    expect_error("init", 1, "already in a cluster");

    for (flags, words) in [
        ("--constraint zone==west", "constraint key"),
        ("--limit-memory lots", "lots"),
        ("--replicas -3", "-3"),
        ("--name a/b", "a/b"),
        ("--hostname {{.Node.Name}}", "host name: {{.Node.Name}} is"),
    ] {
        expect_error(&format!("service create -d {flags} box:1"), 2, words);
    }

    node.skep("service create -d --name web --replicas 0 box:1")
        .ok();
    expect_error("service create -d --name web box:1", 1, "already exists");
    expect_error("service rm nosuch", 1, "no such service");
    expect_error("service scale web=x", 2, "x");
    expect_error("node demote self", 1, "only manager");
    expect_error("leave", 1, "--force");
    assert_eq!(column(node, "service ls", "Name"), ["web"]);
}

#[tokio::test]
async fn a_task_stays_pending_without_enough_memory() {
    let mut cluster = Cluster::formed(1, 1).await;

    // A fake engine has 1 GiB, so each node has room for one of these tasks.
    let create = "service create -d --name big --replicas 3 --reserve-memory 700m box:1";
    cluster.node(0).skep(create).ok();
    cluster.wait_running(0, "big", 2).await;
    wait_for_task_error(&mut cluster, "big", "2 lacking memory (need").await;

    let nodes = Vec::from_iter(cluster.containers("big").into_iter().map(|(_, node)| node));
    assert_ne!(nodes[0], nodes[1]);

    cluster
        .node(0)
        .skep("service create --name small box:1")
        .ok();
}

#[tokio::test]
async fn a_task_stays_pending_until_a_node_matches_its_constraint() {
    let mut cluster = Cluster::formed(1, 1).await;

    let create = "service create -d --name pin --constraint node.labels.zone==west box:1";
    cluster.node(0).skep(create).ok();
    wait_for_task_error(&mut cluster, "pin", "2 not matching node.labels.zone==west").await;

    cluster
        .node(0)
        .skep("node update --label-add zone=west n2")
        .ok();
    cluster.wait_running(0, "pin", 1).await;
    assert_eq!(column(cluster.node(0), "service ps pin", "Node"), ["n2"]);
}

#[tokio::test]
async fn a_drained_leader_stops_its_tasks_but_stays_the_leader() {
    let mut cluster = Cluster::formed(3, 0).await;
    let leader = cluster.wait_leader().await;
    cluster
        .node(0)
        .skep("service create --name web --replicas 6 box:1")
        .ok();

    cluster
        .node(leader)
        .skep("node update --availability drain self")
        .ok();
    let has_moved = async |it: &Cluster| {
        let containers = it.containers("web");
        containers.len() == 6 && containers.iter().all(|(_, node)| *node != leader)
    };
    cluster
        .wait_for("all tasks run on other nodes", has_moved)
        .await;
    assert_eq!(cluster.leader(), Some(leader));

    let name = cluster.nodes()[leader].name();
    let create = format!("service create -d --name pin --constraint node.hostname=={name} box:1");
    cluster.node(leader).skep(&create).ok();
    wait_for_task_error(&mut cluster, "pin", "1 draining").await;

    cluster
        .node(leader)
        .skep("node update --availability active self")
        .ok();
    cluster.wait_running(leader, "pin", 1).await;
}

#[tokio::test]
async fn a_confirmation_covers_only_the_risks_that_were_shown() {
    let cluster = Cluster::formed(1, 1).await;
    let client = cluster.client(0);
    let pin = |service: &str| {
        let create =
            format!("service create --name {service} --constraint node.hostname==n2 box:1");
        cluster.nodes()[0].skep(&create).ok();
    };

    let drain = Command::UpdateNode {
        node: "n2".to_owned(),
        update: NodeUpdate {
            availability: Some(Availability::Drain),
            ..NodeUpdate::default()
        },
    };
    let ask = async |risks| {
        let refusal = client
            .execute_with(&drain, risks)
            .await
            .expect_err("it has risks");
        assert_eq!(refusal.code(), proto::NEEDS_CONFIRMATION);
        Vec::from_iter(refusal.message().lines().map(str::to_owned))
    };

    pin("cache");
    let first = ask(Risks::Refuse).await;
    pin("db");
    let second = ask(Risks::Accept(first)).await;
    assert!(
        second.iter().any(|it| it.starts_with("db.1 would not run")),
        "{second:?}"
    );

    let confirmed = client.execute_with(&drain, Risks::Accept(second)).await;
    confirmed.expect("the user has seen each risk");
}

#[tokio::test]
async fn nodes_can_be_promoted_demoted_and_removed() {
    let mut cluster = Cluster::formed(1, 2).await;

    let output = cluster.node(0).skep("node demote n2").ok();
    assert!(output.contains("Node n2 is already a worker."), "{output}");

    cluster.node(0).skep("node promote n2 n3").ok();
    let output = cluster.node(0).skep("node promote n2").ok();
    assert!(output.contains("Node n2 is already a manager."), "{output}");
    wait_for_managers(&mut cluster, 2, 3).await;

    cluster.node(0).skep("node demote n3").ok();
    wait_for_managers(&mut cluster, 1, 2).await;
    let refuses = async |it: &Cluster| {
        let output = it.nodes()[2].skep("service ls");
        !output.is_ok() && output.refused().contains("worker")
    };
    cluster
        .wait_for("the worker refuses commands", refuses)
        .await;

    leave_and_remove(&mut cluster, 2).await;
    assert_eq!(column(cluster.node(0), "node ls", "Hostname"), ["n1", "n2"]);
}

#[tokio::test]
async fn a_node_joins_only_with_a_free_and_valid_name() {
    let mut cluster = Cluster::formed(1, 2).await;
    leave_and_remove(&mut cluster, 2).await;

    let join = join_command(&cluster, 2, "worker");
    let join_as = |name: &str| cluster.nodes()[2].skep(&format!("{join} --name {name}"));

    let error = join_as("n2").refused();
    for words in ["a node named n2 already exists", "--name", "skep node rm"] {
        assert!(error.contains(words), "{error}");
    }
    let error = join_as("a/b").refused();
    assert!(error.contains("a/b"), "{error}");

    join_as("kitchen").ok();
    cluster.wait_healthy().await;
    assert_eq!(
        column(cluster.node(0), "node ls", "Hostname"),
        ["kitchen", "n1", "n2"]
    );
}

/// A manager that leaves with `--force` is no longer a voter, so the next one can leave too.
#[tokio::test]
async fn managers_can_leave_and_join_again_one_after_another() {
    let mut cluster = Cluster::formed(3, 0).await;

    for position in [1, 2, 1] {
        cluster.node(position).skep("leave --force").ok();
        wait_for_managers(&mut cluster, 0, 2).await;

        let join = join_command(&cluster, position, "manager");
        cluster.node(position).skep(&join).ok();
        wait_for_managers(&mut cluster, 0, 3).await;
    }

    cluster.node(2).kill();
    cluster
        .node(0)
        .skep("service create -d --name web --replicas 2 box:1")
        .ok();
    cluster.wait_running(0, "web", 2).await;
}

#[tokio::test]
async fn five_managers_tolerate_two_failures() {
    let mut cluster = Cluster::formed(5, 0).await;
    cluster
        .node(0)
        .skep("service create --name web --replicas 5 box:1")
        .ok();

    let leader = cluster.wait_leader().await;
    let [second, third, observer] = [1, 2, 3].map(|it| (leader + it) % 5);
    let scale = |cluster: &Cluster, replicas: u32| {
        cluster.nodes()[observer].skep(&format!("service scale -d web={replicas}"))
    };

    cluster.node(leader).kill();
    cluster.node(second).kill();
    cluster.wait_leader().await;

    // A task that went to one of them before that would wait a minute, as in a network outage.
    let are_both_down = async |it: &Cluster| {
        let listed = it.nodes()[observer].skep("node ls");
        listed.stdout.matches(" Down ").count() == 2
    };
    cluster.wait_for("both nodes are down", are_both_down).await;

    scale(&cluster, 7).ok();
    let has_new_task = async |it: &Cluster| {
        let mut containers = it.nodes().iter().flat_map(|it| it.engine().running());
        containers.any(|it| it.name.starts_with("web.7."))
    };
    cluster.wait_for("the new task runs", has_new_task).await;

    let running = cluster.containers("web");
    cluster.node(third).kill();
    let is_refused = async |it: &Cluster| scale(it, 9).stderr.contains("no quorum");
    cluster.wait_for("writes are refused", is_refused).await;

    let error = scale(&cluster, 9).refused();
    assert!(error.contains("Start the missing"), "{error}");
    let listed = cluster.node(observer).skep("node ls -q");
    assert!(
        listed.stderr.contains("this data may be out of date"),
        "{listed:?}"
    );
    assert_eq!(listed.lines().len(), 5);
    assert!(cluster.containers("web").is_superset(&running));

    cluster.start(third).await;
    let is_accepted = async |it: &Cluster| scale(it, 6).is_ok();
    cluster
        .wait_for("three managers accept writes", is_accepted)
        .await;

    cluster.start_all().await;
    cluster.wait_healthy().await;
    cluster.wait_running(observer, "web", 6).await;
}

#[tokio::test]
async fn a_stack_is_deployed_only_in_its_context() {
    let cluster = Cluster::formed(1, 0).await;
    let node = &cluster.nodes()[0];

    let file = node.run_dir().join("compose.yml");
    let content = "{name: blog, x-context: home, services: {web: {image: 'box:1'}}}";
    std::fs::write(&file, content).expect("the file can be written");
    let deploy = || node.skep(&format!("stack deploy -c {}", file.display()));

    assert!(deploy().refused().contains("skep context create home"));
    node.skep("context create home ssh://other").ok();
    assert!(deploy().refused().contains("skep --context home"));

    node.skep("context rm home").ok();
    node.skep(&format!("context create home {}", node.socket().display()))
        .ok();
    deploy().ok();
    assert_eq!(cluster.containers("blog_web").len(), 1);
}

/// Their images cannot be pulled here, so the plan is as far as they get.
#[tokio::test]
async fn each_example_is_planned_without_a_warning() {
    let cluster = Cluster::formed(3, 0).await;
    let node = &cluster.nodes()[0];

    let variables = node.run_dir().join("example.env");
    std::fs::write(&variables, "GRAFANA_PASSWORD=example\n").expect("the file can be written");

    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/examples");
    let files: Vec<_> = std::fs::read_dir(examples)
        .expect("the examples can be listed")
        .map(|it| {
            it.expect("the entry can be read")
                .path()
                .join("compose.yml")
        })
        .filter(|it| it.exists())
        .collect();
    assert_eq!(files.len(), 5, "{files:?}");

    for file in files {
        let flags = format!("--env-file {} -c {}", variables.display(), file.display());
        let plan = node.skep(&format!("stack plan --strict {flags}")).ok();
        assert!(plan.contains("to create"), "{file:?}: {plan}");
    }
}

/// Returns one field of each row that a command lists. A failed command has no rows.
fn column(node: &Node, command: &str, key: &str) -> Vec<String> {
    let output = node.skep(&format!("{command} --format json"));
    let field = |line: &str| {
        let row: Value = serde_json::from_str(line).expect("each line is JSON");
        text(&row, key).to_owned()
    };
    output.stdout.lines().map(field).collect()
}

fn join_command(cluster: &Cluster, position: usize, role: &str) -> String {
    let manager = &cluster.nodes()[0];
    let token = manager.skep(&format!("join-token -q {role}")).ok();
    let address = cluster.nodes()[position].address();

    format!(
        "join --token {token} --advertise-addr {address} {}",
        manager.address()
    )
}

async fn leave_and_remove(cluster: &mut Cluster, position: usize) {
    let name = cluster.nodes()[position].name().to_owned();
    cluster.node(position).skep("leave").ok();

    let has_left = async |it: &Cluster| {
        let shown = it.nodes()[0].skep(&format!("node inspect {name}")).ok();
        shown.contains("it left the cluster")
    };
    cluster.wait_for("the node has left", has_left).await;
    cluster.node(0).skep(&format!("node rm {name}")).ok();
}

async fn wait_for_managers(cluster: &mut Cluster, observer: usize, count: usize) {
    let has_managers = async |it: &Cluster| {
        let mut states = column(&it.nodes()[observer], "node ls", "ManagerStatus");
        states.retain(|it| it == "Leader" || it == "Reachable");
        states.len() == count
    };
    cluster
        .wait_for(format!("{count} managers are reachable"), has_managers)
        .await;
}

async fn wait_for_task_error(cluster: &mut Cluster, service: &str, words: &str) {
    let command = format!("service ps --no-trunc {service}");
    let has_error = async |it: &Cluster| {
        let errors = column(&it.nodes()[0], &command, "Error");
        errors.iter().any(|it| it.contains(words))
    };
    cluster
        .wait_for(format!("a task shows `{words}`"), has_error)
        .await;
}
