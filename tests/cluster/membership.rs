//! Promoting, demoting and removing nodes, and leaving the cluster.

use std::collections::BTreeSet;

use crate::inprocess::Cluster;
use common::NodeId;
use manager_core::leader::membership::MembershipChange;
use proto::v1;
use tonic::Code;

/// The positions of the Raft voters, according to the leader. It is `None` while they change.
fn voters(cluster: &Cluster) -> Option<BTreeSet<usize>> {
    let leader = &cluster.nodes()[cluster.leader()?];
    let voters = leader.manager(|it| it.raft_node().voters().voters)?;
    leader.manager(|it| it.raft_node().committed_membership_version())??;
    let position = |node: &NodeId| {
        let is_it = |it: &&crate::inprocess::Node| it.id() == Some(*node);
        cluster
            .nodes()
            .iter()
            .enumerate()
            .find(|(_, it)| is_it(it))
            .map(|(at, _)| at)
    };
    voters.iter().map(position).collect()
}

async fn wait_voters(cluster: &mut Cluster, expected: &[usize]) {
    wait_voters_of(cluster, expected).await;
    cluster.wait_healthy().await;
}

async fn wait_voters_of(cluster: &mut Cluster, expected: &[usize]) {
    let expected: BTreeSet<usize> = expected.iter().copied().collect();
    let what = format!("voters: {expected:?}");
    cluster
        .wait_for(what, async |it| voters(it).as_ref() == Some(&expected))
        .await;
}

/// Repeats the request, because it fails during an election.
async fn wait_role_set(cluster: &mut Cluster, via: usize, name: &str, role: v1::Role) {
    let is_set = async |it: &Cluster| it.client(via).set_role(name, role).await.is_ok();
    cluster
        .wait_for(format!("{name} has its new role"), is_set)
        .await;
}

/// Repeats the request. One that has failed during an election may still have had its effect.
async fn wait_created(cluster: &mut Cluster, via: usize, service: &str) {
    let exists = async |it: &Cluster| match it.client(via).create(service, 1).await {
        Ok(_) => true,
        Err(status) => status.code() == Code::AlreadyExists,
    };
    cluster
        .wait_for("a quorum commits a new service", exists)
        .await;
}

#[tokio::test]
async fn promoted_workers_become_voters_and_demoted_managers_do_not_vote() {
    use v1::Role::{Manager, Worker};
    let mut cluster = Cluster::formed(2, 1).await;
    cluster
        .client(0)
        .create("web", 3)
        .await
        .expect("the leader accepts a write");
    let steps: [(usize, v1::Role, &[usize]); 5] = [
        (2, Manager, &[0, 1, 2]),
        (1, Worker, &[0, 2]),
        (1, Manager, &[0, 1, 2]),
        (0, Worker, &[1, 2]),
        (2, Worker, &[1]),
    ];
    let mut via = 1;
    for (position, role, expected) in steps {
        let name = cluster.nodes()[position].name().to_owned();
        // Some managers are asked to demote themselves.
        cluster
            .client(via)
            .set_role(&name, role)
            .await
            .expect("the role is changed");
        via = expected[0];
        wait_voters(&mut cluster, expected).await;
        cluster
            .wait_for(format!("{name} has its new role"), async |it| {
                it.nodes()[position].manager(|_| ()).is_some() == (role == Manager)
            })
            .await;
        cluster.wait_running(via, "web", 3).await;
    }
    let refused = cluster
        .client(1)
        .set_role("n2", Worker)
        .await
        .expect_err("the last manager cannot be demoted");
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");
    let refused = cluster
        .client(0)
        .services()
        .await
        .expect_err("the node is a worker now");
    assert!(
        refused.message().contains("run the command on a manager"),
        "{refused:?}"
    );
}

/// That happens if it is promoted again before it notices its demotion. Its own log then still
/// lists it as a voter.
#[tokio::test]
async fn a_manager_that_raft_has_removed_without_its_knowledge_votes_again() {
    let mut cluster = Cluster::formed(3, 0).await;
    let leader = cluster.wait_leader().await;
    let changed = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let id = cluster.nodes()[changed].id().expect("it has joined");

    cluster.node(changed).kill();
    let is_removed = async |it: &Cluster| {
        let raft_node = |leader: usize| it.nodes()[leader].manager(|it| it.raft_node().clone());
        let Some(raft_node) = it.leader().and_then(raft_node) else {
            return false;
        };
        let removal = raft_node.change_membership(MembershipChange::RemoveVoter(id));
        removal.await.is_ok()
    };
    cluster.wait_for("Raft has removed it", is_removed).await;
    wait_voters_of(&mut cluster, &[leader, other]).await;

    cluster.start(changed).await;
    wait_voters(&mut cluster, &[0, 1, 2]).await;

    cluster.node(other).kill();
    wait_created(&mut cluster, leader, "web").await;
}

/// It depends on the timing whether the manager stays a voter, or leaves Raft and joins it again.
#[tokio::test]
async fn a_manager_that_is_demoted_and_promoted_at_once_follows_the_leader() {
    let mut cluster = Cluster::formed(3, 0).await;
    let leader = cluster.wait_leader().await;
    let changed = (leader + 1) % 3;
    let name = cluster.nodes()[changed].name().to_owned();

    wait_role_set(&mut cluster, leader, &name, v1::Role::Worker).await;
    wait_role_set(&mut cluster, leader, &name, v1::Role::Manager).await;
    wait_created(&mut cluster, leader, "web").await;

    let has_the_service =
        |it: &Cluster| it.nodes()[changed].manager(|it| it.state().services().count()) == Some(1);
    cluster
        .wait_for("the manager has the service", async |it| {
            has_the_service(it)
        })
        .await;
    wait_voters(&mut cluster, &[0, 1, 2]).await;
}

/// In its outdated state, the leader is a worker.
#[tokio::test]
async fn a_manager_that_was_offline_follows_a_leader_that_was_promoted_since() {
    use v1::Role::{Manager, Worker};
    let mut cluster = Cluster::formed(3, 2).await;
    cluster.node(0).kill();
    let steps: [(&str, v1::Role, &[usize]); 4] = [
        ("n4", Manager, &[0, 1, 2, 3]),
        ("n5", Manager, &[0, 1, 2, 3, 4]),
        ("n2", Worker, &[0, 2, 3, 4]),
        ("n3", Worker, &[0, 3, 4]),
    ];
    for (name, role, expected) in steps {
        wait_role_set(&mut cluster, 2, name, role).await;
        wait_voters_of(&mut cluster, expected).await;
    }
    cluster.start(0).await;
    let has_voters = |it: &crate::inprocess::Node| it.manager(|it| it.raft_node().voters().voters);
    let has_caught_up =
        async |it: &Cluster| has_voters(&it.nodes()[0]) == has_voters(&it.nodes()[3]);
    cluster
        .wait_for("the manager has the current voters", has_caught_up)
        .await;
}

#[tokio::test]
async fn a_demotion_that_would_lose_the_quorum_is_refused() {
    let mut cluster = Cluster::formed(3, 0).await;
    let leader = cluster.wait_leader().await;
    let failed = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let name = |it: &Cluster, position: usize| it.nodes()[position].name().to_owned();
    let failed_name = name(&cluster, failed);
    let other_name = name(&cluster, other);
    cluster.node(failed).kill();
    let has_noticed = async |it: &Cluster| {
        let rows = it
            .client(leader)
            .nodes()
            .await
            .expect("the leader answers")
            .rows;
        let is_down = |it: &v1::NodeView| {
            let status = it.node.as_ref().and_then(|it| it.status.as_ref());
            status.is_some_and(|it| it.state() == v1::node_status::State::Down)
        };
        rows.iter().any(is_down)
    };
    cluster
        .wait_for("the leader notices the failure", has_noticed)
        .await;
    let client = cluster.client(leader);
    let refused = client
        .set_role(&other_name, v1::Role::Worker)
        .await
        .expect_err("the manager is needed for a majority");
    assert!(refused.message().contains("no quorum"), "{refused:?}");
    client
        .set_role(&failed_name, v1::Role::Worker)
        .await
        .expect("the failed manager can be demoted");
    wait_voters_of(&mut cluster, &[leader, other]).await;
    cluster
        .client(other)
        .create("web", 2)
        .await
        .expect("two managers accept a write");
}

/// Without tasks, which would delay the leaving manager.
#[tokio::test]
async fn either_of_two_managers_can_leave() {
    for follows_leader_by in [0, 1] {
        let mut cluster = Cluster::formed(2, 0).await;
        let leaves = (cluster.wait_leader().await + follows_leader_by) % 2;
        cluster
            .client(leaves)
            .leave(true)
            .await
            .expect("a manager can leave with --force");
        let stays = 1 - leaves;
        wait_voters_of(&mut cluster, &[stays]).await;
        cluster
            .client(stays)
            .create("web", 1)
            .await
            .expect("one manager accepts a write");
        cluster.wait_running(stays, "web", 1).await;
        let refused = cluster
            .client(leaves)
            .services()
            .await
            .expect_err("the node is no longer a member");
        assert!(refused.message().contains("not a member"), "{refused:?}");
    }
}

/// The demotion comes before the cluster has noticed that another manager has failed.
#[tokio::test]
async fn a_demotion_right_after_a_failure_keeps_the_quorum() {
    let mut cluster = Cluster::formed(3, 0).await;
    let leader = cluster.wait_leader().await;
    let failed = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let other_name = cluster.nodes()[other].name().to_owned();
    cluster.node(failed).kill();
    // May succeed or fail. The test only checks the result.
    drop(
        cluster
            .client(leader)
            .set_role(&other_name, v1::Role::Worker)
            .await,
    );
    for attempt in 0..10 {
        let client = cluster.client(leader);
        let value = attempt.to_string();
        let written = client.put_label(&other_name, "n", &value).await;
        written.expect("two managers accept a write");
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    }
    cluster.start(failed).await;
    cluster
        .client(leader)
        .set_role(&other_name, v1::Role::Worker)
        .await
        .expect("with three managers, one can be demoted");
    wait_voters_of(&mut cluster, &[leader, failed]).await;
}

/// Removes the leader while tasks run.
#[tokio::test]
async fn a_manager_must_be_demoted_before_it_can_be_removed() {
    let mut cluster = Cluster::formed(3, 0).await;
    cluster
        .client(0)
        .create("web", 3)
        .await
        .expect("the leader accepts a write");
    cluster.wait_running(0, "web", 3).await;
    let leader = cluster.wait_leader().await;
    let via = (leader + 1) % 3;
    let name = cluster.nodes()[leader].name().to_owned();
    let other = (leader + 2) % 3;
    let client = cluster.client(via);
    let refused = client
        .remove_node(&name, true)
        .await
        .expect_err("a manager cannot be removed");
    assert!(refused.message().contains("demote it first"), "{refused:?}");
    client
        .set_role(&name, v1::Role::Worker)
        .await
        .expect("the manager is demoted");
    wait_voters(&mut cluster, &[via, other]).await;
    let refused = client
        .remove_node(&name, false)
        .await
        .expect_err("a running node cannot be removed without --force");
    assert!(refused.message().contains("is not down"), "{refused:?}");
    client
        .remove_node(&name, true)
        .await
        .expect("the node is removed");
    cluster
        .wait_for("the node notices its removal", async |it| {
            it.client(leader).status().await.is_ok_and(|it| !it.member)
        })
        .await;
    cluster.wait_running(via, "web", 3).await;
    let left = cluster
        .containers("web")
        .into_iter()
        .map(|(_, position)| position);
    assert!(
        left.into_iter().all(|it| it != leader),
        "a removed node runs tasks"
    );
    let rows = client.nodes().await.expect("the manager answers").rows;
    assert_eq!(rows.len(), 2, "{rows:?}");
}

#[tokio::test]
async fn a_node_that_has_left_can_join_again() {
    let mut cluster = Cluster::formed(1, 1).await;
    let refused = cluster
        .client(0)
        .leave(false)
        .await
        .expect_err("the last manager cannot leave without --force");
    assert!(
        refused.message().contains("the whole cluster ends"),
        "{refused:?}"
    );
    cluster
        .client(1)
        .leave(false)
        .await
        .expect("a worker can leave");
    assert!(
        !cluster
            .client(1)
            .status()
            .await
            .expect("the daemon answers")
            .member
    );
    cluster
        .client(0)
        .remove_node("n2", false)
        .await
        .expect("a node that has left can be removed");
    cluster.join(1, v1::Role::Worker).await;
    cluster.wait_healthy().await;
    let rows = cluster
        .client(0)
        .nodes()
        .await
        .expect("the manager answers")
        .rows;
    assert_eq!(rows.len(), 2, "{rows:?}");
}
