//! Joining a cluster, and the errors of refused joins.

use crate::inprocess::{Cluster, join_request};
use common::cluster::token::JoinToken;
use proto::v1;

/// A join that fails, and parts of its error message: the cause and the remedy.
struct Refusal {
    what: &'static str,
    token: String,
    manager: String,
    message: [&'static str; 2],
}

#[tokio::test]
async fn a_failed_join_reports_the_cause_and_the_remedy() {
    let mut cluster = Cluster::new(3);
    cluster.start_all().await;
    cluster.init(0).await;
    let client = cluster.client(0);
    let address = cluster.nodes()[0].address().to_string();
    let old = client
        .token(v1::Role::Worker)
        .await
        .expect("the manager returns the token");
    let good = client
        .rotated_token(v1::Role::Worker)
        .await
        .expect("the token is rotated");
    assert_ne!(old, good);
    // Another cluster has its own tokens and its own certificate authority.
    cluster.init(1).await;
    let foreign = cluster
        .client(1)
        .token(v1::Role::Worker)
        .await
        .expect("the manager returns the token");
    let other = cluster.nodes()[1].address().to_string();
    let refusals = refusals(
        &Tokens {
            old,
            good: good.clone(),
            foreign,
        },
        &address,
        &other,
    );
    for Refusal {
        what,
        token,
        manager,
        message,
    } in refusals
    {
        let node = &cluster.nodes()[2];
        let request = v1::LocalJoinRequest {
            manager,
            ..join_request(node, &cluster.nodes()[0], &token)
        };
        let refused = node.client().join(request).await.expect_err(what);
        for words in message {
            assert!(
                refused.message().contains(words),
                "{what}: {}",
                refused.message()
            );
        }
        assert!(
            !refused.message().contains('\n'),
            "{what}: the message has several lines"
        );
        let status = node.client().status().await.expect("the daemon answers");
        assert!(!status.member, "{what}: the node has joined");
        assert_eq!(
            node.identities().load().expect("the identity can be read"),
            None,
            "{what}"
        );
    }
    let rows = cluster
        .client(0)
        .nodes()
        .await
        .expect("a manager answers")
        .rows;
    assert_eq!(rows.len(), 1, "a node has joined: {rows:?}");
    let node = &cluster.nodes()[2];
    let joined = node
        .client()
        .join(join_request(node, &cluster.nodes()[0], &good))
        .await;
    joined.expect("the new token is valid");
}

struct Tokens {
    old: String,
    good: String,
    foreign: String,
}

fn refusals(tokens: &Tokens, address: &str, other: &str) -> Vec<Refusal> {
    let mut altered: JoinToken = tokens.good.parse().expect("the token is valid");
    altered.secret[0] ^= 1;
    let to = |manager: &str, what, token: &str, message| {
        let token = token.to_owned();
        let manager = manager.to_owned();
        Refusal {
            what,
            token,
            manager,
            message,
        }
    };
    let not_valid = ["no longer valid", "skep join-token worker"];
    let damaged = &tokens.good[..tokens.good.len() - 1];
    vec![
        to(
            address,
            "no token",
            "",
            ["not a join token", "skep join-token worker"],
        ),
        to(
            address,
            "a token of Docker Swarm",
            "SWMTKN-1-3pu6",
            ["Docker Swarm", "skep join-token worker"],
        ),
        to(
            address,
            "an incomplete token",
            damaged,
            ["incomplete", "join token"],
        ),
        to(address, "a wrong secret", &altered.to_string(), not_valid),
        to(address, "a rotated token", &tokens.old, not_valid),
        to(
            address,
            "a token of another cluster",
            &tokens.foreign,
            ["a different cluster", "use a token"],
        ),
        to(
            other,
            "a manager of another cluster",
            &tokens.good,
            ["a different cluster", "the address"],
        ),
        to(
            "127.0.0.1:9",
            "an unused port",
            &tokens.good,
            ["nothing listens", "check that skep is running"],
        ),
    ]
}

#[tokio::test]
async fn the_join_token_determines_the_role() {
    let mut cluster = Cluster::new(3);
    cluster.start_all().await;
    cluster.init(0).await;
    for (position, role) in [(1, v1::Role::Worker), (2, v1::Role::Manager)] {
        cluster.join(position, role).await;
        let status = cluster
            .client(position)
            .status()
            .await
            .expect("the daemon answers");
        assert_eq!(status.role(), role);
    }
    cluster.wait_healthy().await;
    let node = &cluster.nodes()[1];
    let again = node
        .client()
        .join(join_request(node, &cluster.nodes()[0], "SKEP-1-"))
        .await;
    let refused = again.expect_err("the node is already a member");
    assert!(
        refused.message().contains("already in a cluster"),
        "{refused:?}"
    );
}
