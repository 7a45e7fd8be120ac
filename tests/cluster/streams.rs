//! Streams between clients and nodes: service logs and network checks.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::inprocess::{Cluster, WAIT_LIMIT};
use agent::node::ShutdownReason;
use common::TaskId;
use proto::v1;
use proto::v1::log_chunk::Stream;
use tonic::{Status, Streaming};

async fn next(lines: &mut Streaming<v1::LogChunk>) -> Result<v1::LogChunk, Status> {
    let next = tokio::time::timeout(WAIT_LIMIT, lines.message()).await;
    next.expect("a line arrives")
        .map(|it| it.expect("the log continues"))
}

#[tokio::test]
async fn a_client_of_any_manager_follows_logs_to_other_nodes() {
    let mut cluster = Cluster::formed(3, 1).await;
    let leader = cluster.wait_leader().await;
    let client = cluster.client((leader + 1) % 3);
    client
        .create("web", 4)
        .await
        .expect("the service is created");
    cluster.wait_running(leader, "web", 4).await;
    let mut lines = client
        .follow_logs("web")
        .await
        .expect("the logs are available");
    let before = cluster.containers("web");
    let positions: BTreeSet<usize> = before.iter().map(|(_, position)| *position).collect();
    assert_eq!(positions.len(), 4, "each node runs a task: {before:?}");
    for (task, position) in &before {
        let node = &cluster.nodes()[*position];
        node.engine().write_log(*task, "hello");
        let line = next(&mut lines).await.expect("the leader runs");
        assert_eq!((line.task, line.node_name.as_str()), (task.0, node.name()));
        assert_eq!(line.line, b"hello");
    }
    cluster.node(3).kill();
    let is_new = |it: &(TaskId, usize)| !before.contains(it);
    let has_moved = async |it: &Cluster| it.containers("web").iter().any(is_new);
    cluster.wait_for("the task has moved", has_moved).await;
    let containers = cluster.containers("web");
    let (task, position) = *containers
        .iter()
        .find(|it| is_new(it))
        .expect("the task has moved");
    cluster.nodes()[position].engine().write_log(task, "moved");
    let missing = next(&mut lines).await.expect("the leader runs");
    assert_eq!(
        (missing.stream(), missing.node_name.as_str()),
        (Stream::Notice, "n4")
    );
    let line = next(&mut lines).await.expect("the leader runs");
    assert_eq!(
        (line.task, line.line.as_slice()),
        (task.0, b"moved".as_slice())
    );
    cluster.node(leader).kill();
    next(&mut lines)
        .await
        .expect_err("without an error, the log would seem complete");
}

/// Each line is a small frame of HTTP/2, and thousands of them wait in each connection on the way.
#[tokio::test]
async fn a_client_that_pauses_gets_every_line_of_a_log() {
    const LINES: usize = 4_000;

    let mut cluster = Cluster::formed(1, 1).await;
    let client = cluster.client(0);
    client.create("web", 1).await.expect("the leader runs");
    cluster.wait_running(0, "web", 1).await;
    let (task, position) = cluster.containers("web").pop_first().expect("it runs");

    let mut lines = client.follow_logs("web").await.expect("the leader runs");
    for number in 0..LINES {
        let engine = cluster.nodes()[position].engine();
        engine.write_log(task, &number.to_string());
        // Otherwise many lines would share a frame.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    for number in 0..LINES {
        let line = next(&mut lines).await.expect("the connection stays open");
        assert_eq!(String::from_utf8_lossy(&line.line), number.to_string());
    }
}

#[tokio::test]
async fn followed_logs_continue_after_a_daemon_has_restarted() {
    let mut cluster = Cluster::formed(1, 1).await;
    let client = cluster.client(0);
    client
        .create("web", 4)
        .await
        .expect("the service is created");
    cluster.wait_running(0, "web", 4).await;
    let mut lines = client
        .follow_logs("web")
        .await
        .expect("the logs are available");
    let on_worker = cluster
        .containers("web")
        .into_iter()
        .filter(|(_, position)| *position == 1);
    let tasks: Vec<TaskId> = on_worker.map(|(task, _)| task).collect();
    let [first, second] = tasks[..] else {
        panic!("not two tasks on each node: {tasks:?}")
    };
    cluster.nodes()[1].engine().write_log(first, "before");
    assert_eq!(
        next(&mut lines).await.expect("the leader runs").line,
        b"before"
    );
    cluster.node(1).stop(ShutdownReason::Restart).await;
    cluster.start(1).await;
    // All lines of the fake engine have the same timestamp, so the first task has no new ones.
    cluster.nodes()[1].engine().write_log(second, "after");
    let mut line = next(&mut lines).await.expect("the leader runs");
    while line.stream() == Stream::Notice {
        line = next(&mut lines).await.expect("the leader runs");
    }
    assert_eq!(
        (line.task, line.line.as_slice()),
        (second.0, b"after".as_slice())
    );
}

#[tokio::test]
async fn doctor_has_a_report_for_each_node_even_if_it_does_not_answer() {
    let mut cluster = Cluster::formed(2, 2).await;
    cluster.node(3).kill();

    for position in 0..2 {
        let response = cluster.client(position).examine_nodes().await;
        let reports = response.expect("a manager answers").reports;

        let has_answered = |it: &v1::MachineReport| !it.checks[0].text.starts_with("no report");
        let answers: Vec<(&str, bool)> = reports
            .iter()
            .map(|it| (it.name.as_str(), has_answered(it)))
            .collect();
        assert_eq!(
            answers,
            [("n1", true), ("n2", true), ("n3", true), ("n4", false)]
        );
    }
}
