//! A bug in one part of a manager must not leave the cluster without a working leader.

use crate::inprocess::{Cluster, Node, init_request};
use manager::cluster::ClusterHandle;
use manager::cluster::leader::LeaderHandle;
use manager::raft::log_store::LogStore;
use manager::raft::types::{Command, Entry, LogId};
use manager::store::Store;
use openraft::EntryPayload;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use proto::v1;
use runtime::autolock::KeyFiles;

async fn leader_loop(cluster: &mut Cluster) -> LeaderHandle {
    let find =
        |cluster: &Cluster| cluster.nodes()[cluster.leader()?].manager(ClusterHandle::leader)?;
    cluster
        .wait_for("a leader loop runs", async |it| find(it).is_some())
        .await;
    find(cluster).expect("a leader loop runs")
}

#[tokio::test]
async fn a_panic_in_a_query_fails_only_that_query() {
    let mut cluster = Cluster::formed(1, 0).await;
    let leader = leader_loop(&mut cluster).await;

    let failed = leader.query::<()>(|_| panic!("a planted bug")).await;

    let nodes = leader.query(|it| it.state().node_count()).await;
    assert_eq!(nodes, Ok(1), "the same loop still answers");
    let error = failed.expect_err("the query has no result").to_string();
    assert!(error.contains("a planted bug"), "{error}");
}

/// The loop catches a query's panic and drops its value. With this value, the loop itself panics.
struct PanicsWhenDropped;

impl Drop for PanicsWhenDropped {
    fn drop(&mut self) {
        panic!("a planted bug");
    }
}

async fn make_the_leader_loop_panic(cluster: &mut Cluster) {
    let leader = leader_loop(cluster).await;
    drop(
        leader
            .query::<()>(|_| std::panic::panic_any(PanicsWhenDropped))
            .await,
    );
    assert!(leader.query(|_| ()).await.is_err(), "the loop has ended");
}

#[tokio::test]
async fn another_manager_leads_after_a_panic_in_the_leader_loop() {
    let mut cluster = Cluster::formed(3, 0).await;
    let failed = cluster.wait_leader().await;

    make_the_leader_loop_panic(&mut cluster).await;

    let has_moved = async |it: &Cluster| it.leader().is_some_and(|it| it != failed);
    cluster.wait_for("another manager leads", has_moved).await;
    cluster.wait_healthy().await;
    cluster
        .client(failed)
        .create("web", 3)
        .await
        .expect("the leader accepts a write");
    cluster.wait_running(failed, "web", 3).await;
}

#[tokio::test]
async fn the_only_manager_starts_a_new_leader_loop_after_a_panic() {
    let mut cluster = Cluster::formed(1, 0).await;

    make_the_leader_loop_panic(&mut cluster).await;

    cluster
        .client(0)
        .create("web", 1)
        .await
        .expect("the manager accepts a write");
    cluster.wait_running(0, "web", 1).await;
}

/// Appends three entries that no manager can apply. Returns the index of the first one.
async fn append_bad_entries(node: &Node) -> u64 {
    let opened = Store::open(node.data_dir(), &KeyFiles::default());
    let (store, writer) = opened.expect("the daemon has closed the database");
    let mut log = LogStore::open(store).expect("the log is intact");
    let last = log
        .get_log_state()
        .await
        .expect("the log is intact")
        .last_log_id;
    let last = last.expect("the log has entries");

    let entries = (1..=3).map(|offset| Entry {
        log_id: LogId::new(last.leader_id, last.index + offset),
        payload: EntryPayload::Normal(Command::from(b"not a batch".to_vec())),
    });
    log.blocking_append(entries)
        .await
        .expect("the log can be written");

    drop(log);
    writer.stop().await.expect("the database can be closed");
    last.index + 1
}

async fn recover(cluster: &Cluster, before_entry: Option<u64>) -> Result<(), tonic::Status> {
    let init = Some(init_request(&cluster.nodes()[0]));
    let request = v1::RecoverRequest {
        init,
        before_entry,
        ..Default::default()
    };
    cluster
        .client(0)
        .local()
        .await?
        .recover(request)
        .await
        .map(drop)
}

#[tokio::test]
async fn a_cluster_continues_before_an_entry_that_cannot_be_applied() {
    let mut cluster = Cluster::formed(1, 0).await;
    cluster
        .client(0)
        .create("web", 1)
        .await
        .expect("the manager accepts a write");
    cluster.wait_running(0, "web", 1).await;
    let containers = cluster.containers("web");
    let refused = recover(&cluster, Some(1))
        .await
        .expect_err("the entry is applied");
    assert!(
        refused.message().contains("without an error"),
        "{refused:?}"
    );

    cluster.node(0).kill();
    let bad_entry = append_bad_entries(&cluster.nodes()[0]).await;
    cluster.start(0).await;
    let has_stopped = async |it: &Cluster| {
        let services = it.client(0).services().await;
        services.is_err_and(|it| it.message().contains("this manager has stopped"))
    };
    cluster.wait_for("the manager fails", has_stopped).await;
    recover(&cluster, None)
        .await
        .expect_err("the whole log cannot be applied");

    recover(&cluster, Some(bad_entry))
        .await
        .expect("the earlier entries can be applied");
    cluster.wait_running(0, "web", 1).await;
    assert_eq!(cluster.containers("web"), containers);

    // The discarded entries must not come back with a restart.
    cluster
        .client(0)
        .create("later", 1)
        .await
        .expect("the manager accepts a write");
    cluster.node(0).kill();
    cluster.start(0).await;
    cluster.wait_healthy().await;
    cluster.wait_running(0, "later", 1).await;
}
