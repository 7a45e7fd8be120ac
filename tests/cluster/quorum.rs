//! Without a quorum, managers answer reads with a warning, and refuse writes.

use crate::inprocess::{Client, Cluster, Node, WAIT_LIMIT};
use agent::node::ShutdownReason;

#[tokio::test]
async fn one_of_three_managers_answers_reads_but_refuses_writes() {
    let mut cluster = Cluster::formed(3, 0).await;
    cluster
        .client(0)
        .create("web", 3)
        .await
        .expect("the leader accepts a write");
    cluster.wait_running(0, "web", 3).await;
    // The remaining manager may be the leader or a follower.
    for stopped in [[1, 2], [0, 1], [0, 2]] {
        let remaining = 3 - stopped[0] - stopped[1];
        for position in stopped {
            cluster.node(position).kill();
        }
        let client = cluster.client(remaining);
        an_early_write_fails(&client).await;
        reads_are_stale(&mut cluster, remaining).await;
        writes_are_refused(&client).await;
        for position in stopped {
            cluster.start(position).await;
        }
        cluster.wait_healthy().await;
        let name = format!("after-{remaining}");
        client
            .create(&name, 1)
            .await
            .expect("a write succeeds with a quorum");
    }
    let services = cluster
        .client(0)
        .services()
        .await
        .expect("the manager answers")
        .rows;
    assert_eq!(services.len(), 4, "a refused write was made: {services:?}");
}

async fn reads_are_stale(cluster: &mut Cluster, remaining: usize) {
    cluster
        .wait_for("reads warn that the data may be out of date", async |it| {
            let services = it
                .client(remaining)
                .services()
                .await
                .expect("reads are answered");
            let count = services.rows.len();
            let stale = services.stale.unwrap_or_default();
            assert!(count >= 1, "the manager returns its own copy of the state");
            stale.contains("may be out of date")
        })
        .await;
}

/// The cluster has not noticed yet that managers are missing.
async fn an_early_write_fails(client: &Client) {
    // A new value: an earlier write may have been committed after the managers were back.
    let written = client
        .put_label("n1", "zone", &runtime::clock::seed().to_string())
        .await;
    let status = written.expect_err("there is no quorum");
    let causes = ["no quorum", "the leader did not confirm the change"];
    assert!(
        causes.iter().any(|it| status.message().starts_with(it)),
        "{status:?}"
    );
}

async fn writes_are_refused(client: &Client) {
    let refused = tokio::time::timeout(WAIT_LIMIT, async {
        (
            client.create("never", 1).await,
            client.scale("web", 9).await,
        )
    });
    let (created, scaled) = refused.await.expect("writes are refused");
    for answer in [created.map(drop), scaled] {
        let status = answer.expect_err("there is no quorum");
        assert_eq!(status.code(), tonic::Code::Unavailable, "{status:?}");
        assert!(status.message().starts_with("no quorum"), "{status:?}");
        assert!(
            status.message().contains("Start the missing"),
            "no remedy: {status:?}"
        );
    }
}

#[tokio::test]
async fn the_quorum_is_also_lost_when_followers_shut_down() {
    let mut cluster = Cluster::formed(3, 0).await;
    cluster
        .client(0)
        .create("web", 1)
        .await
        .expect("the leader accepts a write");
    let leader = cluster.wait_leader().await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for position in followers {
        cluster.node(position).stop(ShutdownReason::Restart).await;
    }
    reads_are_stale(&mut cluster, leader).await;
    writes_are_refused(&cluster.client(leader)).await;
    cluster.start(followers[1]).await;
    cluster
        .wait_for("two managers have a quorum", async |it| {
            it.client(leader)
                .services()
                .await
                .is_ok_and(|it| it.stale.is_none())
        })
        .await;
    cluster
        .client(leader)
        .create("more", 1)
        .await
        .expect("two of three are a quorum");
}

/// SD cards can lose writes that they have confirmed.
#[tokio::test]
async fn the_newest_log_wins_if_a_majority_has_lost_its_last_entries() {
    let mut cluster = Cluster::formed(3, 0).await;
    let stores = [0, 1].map(|it| cluster.nodes()[it].data_dir().join("store"));
    let copies = stores.each_ref().map(|it| it.with_extension("old"));
    (0..3).for_each(|it| cluster.node(it).kill());
    for (store, copy) in stores.iter().zip(&copies) {
        let copied = std::process::Command::new("cp")
            .arg("-a")
            .args([store, copy])
            .status();
        assert!(copied.expect("cp runs").success());
    }
    cluster.start_all().await;
    cluster.wait_healthy().await;
    cluster
        .client(0)
        .create("web", 1)
        .await
        .expect("the leader accepts a write");
    let has_service = |it: &Node| it.manager(|it| it.state().services().count()) == Some(1);
    cluster
        .wait_for("all managers have it", async |it| {
            it.nodes().iter().all(has_service)
        })
        .await;
    (0..3).for_each(|it| cluster.node(it).kill());
    for (store, copy) in stores.iter().zip(&copies) {
        std::fs::remove_dir_all(store).expect("the store can be removed");
        std::fs::rename(copy, store).expect("the copy can be renamed");
    }
    cluster.start(2).await;
    cluster.start_all().await;
    cluster.wait_healthy().await;
    cluster
        .wait_for("all have it again", async |it| {
            it.nodes().iter().all(has_service)
        })
        .await;
}
