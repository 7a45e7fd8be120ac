//! A thief uses the keys of a manager or a worker, during and after their replacement.

use crate::certificates::{authority, ca_status, connect, identity};
use crate::inprocess::{Cluster, Node, join_request};
use common::NodeId;
use common::cluster::Cluster as Keys;
use common::cluster::token::JoinToken;
use common::command::{Command, NodeUpdate, Risks};
use manager::features::ca::{self, Subject};
use proto::v1::{self, ca_client::CaClient, control_client::ControlClient};
use runtime::identity::{Identity, member_of, request_certificate};
use runtime::net::ConnectError;
use runtime::supervisor::Scope;
use runtime::tls::{Credentials, Expect};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_stream::StreamExt as _;
use tonic::transport::Channel;

const CONNECT_LIMIT: Duration = Duration::from_secs(10);

fn keys(manager: &Node) -> Arc<Keys> {
    let keys = manager.manager(|it| it.state().cluster().cloned());
    keys.flatten().expect("the manager has the state")
}

async fn control(cluster: &Cluster) -> ControlClient<Channel> {
    cluster.client(0).control().await.expect("the daemon runs")
}

/// Signs a certificate for a key of the thief, with a serial number that no revocation covers.
fn forge(stolen: &Keys, victim: &Identity, node: NodeId) -> Identity {
    let request = request_certificate().expect("a key can be generated");
    let subject = Subject {
        node,
        serial: 1 << 62,
        ..member_of(&victim.certificate_pem).expect("it is valid")
    };
    let signed = ca::sign(
        &stolen.authority,
        &request.csr_der,
        subject,
        runtime::clock::wall(),
    );

    Identity {
        certificate_pem: signed.expect("it can be signed"),
        key_pem: request.key_pem,
        ..victim.clone()
    }
}

/// Whether the channel gives a new certificate, or the key for secrets.
async fn gives_access(channel: Channel) -> bool {
    let request = v1::RenewRequest {
        csr_der: request_certificate()
            .expect("a key can be generated")
            .csr_der,
        membership_version: None,
    };
    let renewal = CaClient::new(channel.clone()).renew(request).await;
    let key = ControlClient::new(channel)
        .get_sealing_key(v1::Empty {})
        .await;
    renewal.is_ok() || key.is_ok()
}

/// Connects like a thief, who trusts whatever CA the manager has.
async fn connect_as(thief: &Identity, manager: &Node) -> Result<Channel, ConnectError> {
    let thief = Identity {
        authority_pem: identity(manager).authority_pem,
        pinned_keys: BTreeSet::new(),
        ..thief.clone()
    };
    connect(manager, Some(&thief)).await
}

/// Whether a node with this identity completes a handshake with a server of the thief.
async fn takes_for_a_manager(victim: Identity, thief: &Identity) -> bool {
    let credentials = |it| Credentials::new(it).expect("the identity is valid");
    let listener = TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a port is free");
    let address = listener.local_addr().expect("it listens").to_string();

    let scope = Scope::root("thief");
    let incoming =
        runtime::net::tls_incoming(&scope, listener, credentials(thief.clone()), |_| true);
    let mut incoming = Box::pin(incoming);

    let victim = credentials(victim);
    let connecting = runtime::net::connect(&address, Expect::Manager, Some(&victim), CONNECT_LIMIT);
    tokio::select! {
        Some(_) = incoming.next() => true,
        result = connecting => !matches!(result, Err(ConnectError::OtherCluster(_))),
    }
}

/// Sends the secret of the token, whatever CA the manager has. Returns the refusal.
async fn try_to_join(manager: &Node, token: &str) -> String {
    let token: JoinToken = token.parse().expect("it is a token");
    let request = v1::JoinRequest {
        secret: token.secret.to_vec(),
        ..Default::default()
    };

    let channel = connect(manager, None)
        .await
        .expect("a join needs no certificate");
    let refusal = CaClient::new(channel).join(request).await.map(drop);
    refusal
        .expect_err("the token is stolen")
        .message()
        .to_owned()
}

async fn switch_off(cluster: &mut Cluster, position: usize) {
    let node = identity(&cluster.nodes()[position]).node;
    cluster.node(position).kill();

    let is_down =
        async |it: &Cluster| it.nodes()[0].manager(|it| it.state().is_up(node)) == Some(false);
    cluster.wait_for("the node is down", is_down).await;
}

/// Makes the node hang without counting as down, so that a rotation waits for it.
async fn hold_up(cluster: &mut Cluster, position: usize) {
    let update = NodeUpdate {
        down_after: Some(Duration::from_mins(10)),
        ..NodeUpdate::default()
    };
    let command = Command::UpdateNode {
        node: cluster.nodes()[position].name().to_owned(),
        update,
    };
    Box::pin(
        control(cluster)
            .await
            .execute(v1::ExecuteRequest::new(&command, Risks::Refuse)),
    )
    .await
    .expect("it is a node");
    cluster.node(position).hang();
}

async fn report(cluster: &Cluster, node: &str) {
    let command = Command::ReportTheft {
        nodes: vec![node.to_owned()],
        force: false,
    };
    Box::pin(
        control(cluster)
            .await
            .execute(v1::ExecuteRequest::new(&command, Risks::AcceptAll)),
    )
    .await
    .expect("the node is down");
}

async fn wait_for_new_keys(cluster: &mut Cluster) {
    let is_done = |node: &Node| node.manager(|it| it.state().is_replacing_keys()) != Some(true);
    cluster
        .wait_for("the keys are replaced", async |it| {
            it.nodes().iter().all(is_done)
        })
        .await;
}

async fn must_rejoin(cluster: &Cluster) -> bool {
    let status = control(cluster).await.list_problems(v1::Empty {}).await;
    let problems = status.expect("there is a leader").into_inner().problems;
    problems
        .iter()
        .any(|it| it.summary.starts_with("node n6 has missed"))
}

#[tokio::test]
async fn the_stolen_ca_cannot_pose_as_any_node() {
    let mut cluster = Cluster::formed(3, 3).await;
    let token = cluster
        .client(0)
        .token(v1::Role::Manager)
        .await
        .expect("there is a leader");
    let stolen = keys(&cluster.nodes()[2]);
    let [manager, card, worker, offline] = [1, 2, 3, 5].map(|it| identity(&cluster.nodes()[it]));

    let false_manager = forge(&stolen, &manager, manager.node);
    let mut disguises = vec![
        false_manager.clone(),
        forge(&stolen, &worker, worker.node),
        forge(&stolen, &offline, offline.node),
        card,
    ];
    let mut open = Vec::new();
    for thief in &disguises {
        let channel = connect_as(thief, &cluster.nodes()[0])
            .await
            .expect("the CA is trusted");
        assert!(gives_access(channel.clone()).await);
        open.push(channel);
    }
    assert!(takes_for_a_manager(worker, &false_manager).await);
    disguises.push(forge(&stolen, &manager, NodeId(7)));

    let assert_locked_out = async |cluster: &Cluster| {
        for thief in &disguises {
            for manager in &cluster.nodes()[..2] {
                let refusal = connect_as(thief, manager)
                    .await
                    .expect_err("TLS refuses it");
                assert!(
                    !matches!(refusal, ConnectError::OtherCluster(_)),
                    "{refusal}"
                );
            }
        }
        for position in [0, 1, 3] {
            let victim = identity(&cluster.nodes()[position]);
            assert!(!takes_for_a_manager(victim, &false_manager).await);
        }
    };

    switch_off(&mut cluster, 2).await;
    switch_off(&mut cluster, 5).await;
    hold_up(&mut cluster, 4).await;
    report(&cluster, "n3").await;
    let is_reported = async |it: &Cluster| {
        it.nodes()[0].manager(|it| it.state().is_replacing_keys()) == Some(true)
    };
    cluster
        .wait_for("the first manager has the report", is_reported)
        .await;
    for channel in open {
        assert!(!gives_access(channel).await);
    }

    // All nodes still trust the stolen CA, and there is no new key to steal.
    let is_held_up = async |it: &Cluster| ca_status(it).await.waiting_for == ["n5"];
    cluster
        .wait_for("the rotation waits for one node", is_held_up)
        .await;
    assert_eq!(keys(&cluster.nodes()[0]), stolen);
    assert_locked_out(&cluster).await;
    let refusal = try_to_join(&cluster.nodes()[0], &token).await;
    assert!(refusal.contains("is replacing stolen keys"), "{refusal}");

    // The operation outlives its leader.
    let leader = cluster.wait_leader().await;
    cluster.node(leader).kill();
    cluster.start(leader).await;
    cluster.node(4).resume();
    let has_new_ca = |node: &Node| {
        !identity(node)
            .authority_pem
            .contains(&stolen.authority.certificate_pem)
    };
    cluster
        .wait_for("the old CA is gone", async |it| {
            it.nodes()[..2].iter().all(has_new_ca)
        })
        .await;
    wait_for_new_keys(&mut cluster).await;

    assert_ne!(authority(&cluster.nodes()[0]), stolen.authority);
    assert_locked_out(&cluster).await;
    let refusal = try_to_join(&cluster.nodes()[0], &token).await;
    assert!(refusal.contains("no longer valid"), "{refusal}");

    cluster.start(5).await;
    assert!(must_rejoin(&cluster).await);
    let new_token = cluster
        .client(0)
        .token(v1::Role::Manager)
        .await
        .expect("there is a leader");
    let request = join_request(&cluster.nodes()[5], &cluster.nodes()[0], &new_token);
    let mut local = cluster.client(5).local().await.expect("the daemon runs");
    local.rejoin(request).await.expect("the node is down");

    cluster.wait_healthy().await;
    assert!(!must_rejoin(&cluster).await);
}

#[tokio::test]
async fn a_stolen_worker_can_neither_return_nor_join() {
    let mut cluster = Cluster::formed(1, 1).await;
    let token = cluster
        .client(0)
        .token(v1::Role::Worker)
        .await
        .expect("there is a leader");
    let card = identity(&cluster.nodes()[1]);
    let before = keys(&cluster.nodes()[0]);
    let channel = connect_as(&card, &cluster.nodes()[0])
        .await
        .expect("it is a member");
    assert!(gives_access(channel.clone()).await);

    switch_off(&mut cluster, 1).await;
    report(&cluster, "n2").await;
    wait_for_new_keys(&mut cluster).await;

    let manager = &cluster.nodes()[0];
    assert!(!gives_access(channel).await);
    assert_ne!(keys(manager).peer_key, before.peer_key);
    let refusal = try_to_join(manager, &token).await;
    assert!(refusal.contains("no longer valid"), "{refusal}");
}
