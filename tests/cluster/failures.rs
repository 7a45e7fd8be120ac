//! Daemons fail and restart.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::inprocess::{Client, Cluster, Node, WAIT_LIMIT};
use agent::engine::fake::Call;
use agent::node::ShutdownReason;
use proto::v1;
use proto::v1::node_status::State;

/// How a daemon fails.
#[derive(Debug, Clone, Copy)]
enum Failure {
    Killed,
    Hangs,
}

#[tokio::test]
async fn a_leader_that_is_killed_is_replaced() {
    replace_leader(Failure::Killed).await;
}

#[tokio::test]
async fn a_leader_that_hangs_is_replaced_and_becomes_a_follower() {
    replace_leader(Failure::Hangs).await;
}

async fn replace_leader(failure: Failure) {
    let mut cluster = Cluster::formed(3, 0).await;
    let failed = cluster.wait_leader().await;
    let observer = (failed + 1) % 3;
    cluster
        .client(failed)
        .create("web", 6)
        .await
        .expect("the leader accepts a write");
    cluster.wait_running(failed, "web", 6).await;
    match failure {
        Failure::Killed => cluster.node(failed).kill(),
        Failure::Hangs => {
            cluster.node(failed).hang();
            calls_to_a_hanging_leader_fail(&cluster.client(observer)).await;
        }
    }
    let next = cluster.wait_leader().await;
    assert_ne!(next, failed, "the failed manager is still the leader");
    cluster
        .client(observer)
        .create("later", 2)
        .await
        .expect("the new leader accepts a write");
    cluster.wait_running(observer, "web", 6).await;
    cluster.wait_running(observer, "later", 2).await;
    match failure {
        Failure::Killed => cluster.start(failed).await,
        Failure::Hangs => cluster.node(failed).resume(),
    }
    cluster.wait_healthy().await;
    // The resumed node stops the tasks that were replaced.
    cluster
        .wait_for("no task runs twice", async |it| {
            it.containers("web").len() == 6
        })
        .await;
    cluster.wait_running(failed, "web", 6).await;
    let leaders = leading(&cluster);
    assert_eq!(leaders.len(), 1, "{failure:?}: {leaders:?} are all leaders");
}

/// Longer than the timeout of a heartbeat, but shorter than the election timeout.
#[tokio::test]
async fn a_manager_that_hangs_for_a_second_reconnects() {
    let mut cluster = Cluster::formed(3, 0).await;
    for follows_leader_by in [0, 1] {
        let paused = (cluster.wait_leader().await + follows_leader_by) % 3;
        cluster.node(paused).hang();
        tokio::time::sleep(Duration::from_millis(1_200)).await;
        cluster.node(paused).resume();
        cluster.wait_healthy().await;
        let name = cluster.nodes()[paused].name().to_owned();

        // An election that the pause has caused may still be running.
        let can_write = async |it: &Cluster| {
            it.client(paused)
                .put_label(&name, "paused", "once")
                .await
                .is_ok()
        };
        cluster
            .wait_for("the resumed manager forwards a write", can_write)
            .await;
    }
}

/// openraft accepts no write while it waits for the next leader.
#[tokio::test]
async fn a_transfer_to_a_manager_that_has_just_died_is_given_up() {
    let mut cluster = Cluster::formed(2, 0).await;
    let leader = cluster.wait_leader().await;
    let handle = cluster.nodes()[leader]
        .manager(Clone::clone)
        .expect("it is a manager");

    cluster.node(1 - leader).kill();
    let transfer = tokio::time::timeout(WAIT_LIMIT, handle.transfer_leadership());
    transfer.await.expect("the transfer ends");
    cluster.start(1 - leader).await;

    let can_write = async |it: &Cluster| {
        it.client(leader)
            .put_label("n1", "zone", "north")
            .await
            .is_ok()
    };
    cluster.wait_for("a write is confirmed", can_write).await;
}

/// The connection to the leader stays open, but the leader does not respond.
async fn calls_to_a_hanging_leader_fail(client: &Client) {
    let written = client.put_label("n1", "zone", "north").await;
    let status = written.expect_err("the leader hangs");
    assert!(
        status.message().contains("it stopped responding"),
        "{status:?}"
    );
    let read = client
        .services()
        .await
        .expect("reads are sent to the next leader");
    assert_eq!(read.rows.len(), 1);
}

fn leading(cluster: &Cluster) -> Vec<&str> {
    use manager::raft::Leadership;
    let is_leader = |node: &&Node| {
        let leadership = node.manager(|it| it.raft_node().leadership());
        matches!(leadership, Some(Leadership::Mine { .. }))
    };
    cluster
        .nodes()
        .iter()
        .filter(is_leader)
        .map(Node::name)
        .collect()
}

#[tokio::test]
async fn tasks_of_a_failed_worker_move_and_the_worker_can_return() {
    let mut cluster = Cluster::formed(1, 2).await;
    cluster
        .client(0)
        .create("web", 6)
        .await
        .expect("the leader accepts a write");
    cluster.wait_running(0, "web", 6).await;
    cluster.node(2).kill();
    cluster
        .wait_for("the worker is down", async |it| {
            let Ok(nodes) = it.client(0).nodes().await else {
                return false;
            };
            nodes
                .rows
                .iter()
                .filter(|it| state_of(it) == State::Down)
                .count()
                == 1
        })
        .await;
    cluster.wait_running(0, "web", 6).await;
    cluster.start(2).await;
    cluster.wait_healthy().await;
    cluster
        .wait_for("no task runs twice", async |it| {
            it.containers("web").len() == 6
        })
        .await;
}

fn state_of(view: &v1::NodeView) -> State {
    let node = view.node.as_ref().expect("each row has a node");
    node.status
        .as_ref()
        .map(v1::NodeStatus::state)
        .unwrap_or_default()
}

/// How all daemons are stopped, and in which order they start.
struct Restart {
    /// `None`: they are killed.
    reason: Option<ShutdownReason>,
    order: [usize; 3],
}

#[tokio::test]
async fn a_cluster_recovers_from_a_full_restart_in_any_order() {
    let mut cluster = Cluster::formed(3, 0).await;
    cluster
        .client(0)
        .create("web", 6)
        .await
        .expect("the leader accepts a write");
    cluster.wait_running(0, "web", 6).await;
    let before = cluster.containers("web");
    let restarts = [
        Restart {
            reason: Some(ShutdownReason::Restart),
            order: [0, 1, 2],
        },
        Restart {
            reason: None,
            order: [2, 0, 1],
        },
        Restart {
            reason: Some(ShutdownReason::Restart),
            order: [1, 2, 0],
        },
        Restart {
            reason: None,
            order: [2, 1, 0],
        },
    ];
    for Restart { reason, order } in restarts {
        for position in 0..3 {
            match reason {
                Some(reason) => cluster.node(position).stop(reason).await,
                None => cluster.node(position).kill(),
            }
        }
        for position in order {
            cluster.start(position).await;
        }
        cluster.wait_healthy().await;
        cluster.wait_running(order[0], "web", 6).await;
        assert_eq!(
            cluster.containers("web"),
            before,
            "{reason:?}, {order:?}: containers were not adopted"
        );
    }
    let created: usize = cluster.nodes().iter().map(created).sum();
    assert_eq!(created, 6, "a container was created twice");
    let services = cluster
        .client(1)
        .services()
        .await
        .expect("the manager answers")
        .rows;
    assert_eq!(services.len(), 1);
}

fn created(node: &Node) -> usize {
    let calls = node.engine().calls().into_iter();
    let names: BTreeSet<_> = calls.filter(|(call, _)| *call == Call::Create).collect();
    names.len()
}
