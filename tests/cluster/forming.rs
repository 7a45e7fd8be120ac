//! Creating clusters, and services through any manager.

use std::collections::BTreeMap;

use crate::inprocess::{Cluster, init_request, join_request};
use proto::v1;

#[tokio::test]
async fn clusters_can_have_one_three_or_five_managers() {
    for managers in [1, 3, 5] {
        let mut cluster = Cluster::formed(managers, 1).await;
        let leader = cluster.wait_leader().await;
        let voters = cluster.nodes()[leader].manager(|it| it.raft_node().voters().voters.len());
        assert_eq!(voters, Some(usize::from(managers)));
    }
}

#[tokio::test]
async fn a_service_created_through_a_follower_is_spread_over_all_nodes() {
    let mut cluster = Cluster::formed(3, 0).await;
    let leader = cluster.wait_leader().await;
    let follower = (leader + 1) % 3;
    cluster
        .client(follower)
        .create("web", 6)
        .await
        .expect("a follower forwards a write");
    for via in 0..3 {
        cluster.wait_running(via, "web", 6).await;
    }
    let mut on_node = BTreeMap::<usize, usize>::new();
    for (_, position) in cluster.containers("web") {
        *on_node.entry(position).or_default() += 1;
    }
    assert_eq!(on_node, BTreeMap::from([(0, 2), (1, 2), (2, 2)]));
}

/// All nodes in one process have the same host name.
#[tokio::test]
async fn nodes_with_the_same_host_name_get_different_names() {
    let mut cluster = Cluster::new(3);
    cluster.start_all().await;
    let first = v1::InitRequest {
        name: String::new(),
        ..init_request(&cluster.nodes()[0])
    };
    let host = cluster
        .client(0)
        .init(first)
        .await
        .expect("the cluster is created")
        .name;
    let token = cluster
        .client(0)
        .token(v1::Role::Worker)
        .await
        .expect("the manager returns the token");
    for (position, suffix) in [(1, "-2"), (2, "-3")] {
        let node = &cluster.nodes()[position];
        let manager = &cluster.nodes()[0];
        let nameless = v1::LocalJoinRequest {
            name: String::new(),
            ..join_request(node, manager, &token)
        };
        let joined = node
            .client()
            .join(nameless)
            .await
            .expect("a node with the same host name may join");
        assert_eq!(joined.name, format!("{host}{suffix}"));
    }
    cluster.wait_healthy().await;
    let node = &cluster.nodes()[2];
    let manager = &cluster.nodes()[0];
    node.client()
        .leave(false)
        .await
        .expect("a worker may leave");
    let taken = v1::LocalJoinRequest {
        name: host.clone(),
        ..join_request(node, manager, &token)
    };
    let refused = node
        .client()
        .join(taken)
        .await
        .expect_err("an explicit name is not changed");
    assert!(
        refused
            .message()
            .contains(&format!("a node named {host} already exists"))
    );
}
