//! Permissions, expiry and renewal of node certificates.

use common::command::{Command, Risks};
use std::time::Duration;

use crate::inprocess::{Answer, Cluster, Node};
use common::WallTime;
use common::cluster::CertificateAuthority;
use manager::features::ca::Subject;
use proto::v1::{self, control_client::ControlClient};
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use runtime::identity::{Identity, node_name, request_certificate, role_name};
use runtime::net::ConnectError;
use runtime::tls::{Credentials, Expect};
use tonic::transport::Channel;
use tonic::{Code, Status};

const CONNECT_LIMIT: Duration = Duration::from_secs(10);
const DAY_MS: u64 = 24 * 3_600 * 1_000;

pub(crate) async fn connect(
    to: &Node,
    identity: Option<&Identity>,
) -> Result<Channel, ConnectError> {
    let credentials =
        identity.map(|it| Credentials::new(it.clone()).expect("the identity is valid"));
    let expect = match identity {
        Some(_) => Expect::Manager,
        None => Expect::AuthorityDigest(digest(to)),
    };
    runtime::net::connect(
        &to.address().to_string(),
        expect,
        credentials.as_ref(),
        CONNECT_LIMIT,
    )
    .await
}

fn digest(manager: &Node) -> [u8; 32] {
    manager::features::ca::digest(&authority(manager))
}

pub(crate) fn authority(manager: &Node) -> CertificateAuthority {
    let authority = |it: &manager::cluster::ClusterHandle| {
        it.state()
            .cluster()
            .expect("the manager has the cluster's state")
            .authority
            .clone()
    };
    manager.manager(authority).expect("the node is a manager")
}

pub(crate) fn identity(node: &Node) -> Identity {
    node.identities()
        .load()
        .expect("the identity is valid")
        .expect("the node is a member")
}

/// Calls each gRPC method of a manager, and returns the results.
async fn call_all(channel: &Channel) -> Vec<(&'static str, Answer<()>)> {
    use v1::{ca_client, dispatcher_client, local_client, raft_client};
    let channel = || channel.clone();
    let mut control = ControlClient::new(channel());
    let mut raft = raft_client::RaftClient::new(channel());
    let mut local = local_client::LocalClient::new(channel());
    let mut dispatcher = dispatcher_client::DispatcherClient::new(channel());
    let mut ca = ca_client::CaClient::new(channel());
    let csr_der = request_certificate()
        .expect("a key can be generated")
        .csr_der;
    let no_agent = tokio_stream::empty::<v1::AgentMessage>();
    let token = v1::GetJoinTokenRequest {
        role: v1::Role::Manager.into(),
    };
    let remove = Command::RemoveNode {
        node: "n1".to_owned(),
        force: true,
    };
    let remove = v1::ExecuteRequest::new(&remove, Risks::Refuse);
    let learner = v1::AddLearnerRequest {
        address: "127.0.0.1:1".to_owned(),
        ..Default::default()
    };
    vec![
        (
            "list nodes",
            control
                .list_nodes(v1::ListNodesRequest::default())
                .await
                .map(drop),
        ),
        (
            "read a token",
            control.get_join_token(token).await.map(drop),
        ),
        (
            "remove a node",
            Box::pin(control.execute(remove)).await.map(drop),
        ),
        (
            "append",
            raft.append(v1::RaftMessage::default()).await.map(drop),
        ),
        (
            "vote",
            raft.vote(v1::RaftMessage::default()).await.map(drop),
        ),
        (
            "snapshot",
            raft.install_snapshot(tokio_stream::once(v1::RaftMessage::default()))
                .await
                .map(drop),
        ),
        (
            "pre-vote",
            raft.pre_vote(v1::RaftMessage::default()).await.map(drop),
        ),
        ("add a learner", raft.add_learner(learner).await.map(drop)),
        (
            "transfer the leadership",
            raft.transfer_leadership(v1::RaftMessage::default())
                .await
                .map(drop),
        ),
        (
            "create a cluster",
            local.init(v1::InitRequest::default()).await.map(drop),
        ),
        (
            "leave",
            local
                .leave(v1::LeaveRequest { force: true })
                .await
                .map(drop),
        ),
        ("session", dispatcher.session(no_agent).await.map(drop)),
        (
            "renew",
            ca.renew(v1::RenewRequest {
                csr_der,
                membership_version: None,
            })
            .await
            .map(drop),
        ),
    ]
}

/// Asserts that all calls fail with `code`, except the allowed ones.
async fn assert_refused(channel: &Channel, allowed: &[&str], code: Code) {
    for (call, answer) in call_all(channel).await {
        match (allowed.contains(&call), answer) {
            (true, Ok(())) => {}
            (true, Err(status)) => assert!(!is_denied(&status), "{call}: {status:?}"),
            (false, Ok(())) => panic!("{call} is allowed"),
            (false, Err(status)) => assert_eq!(status.code(), code, "{call}: {status:?}"),
        }
    }
}

fn is_denied(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::PermissionDenied | Code::Unauthenticated
    )
}

#[tokio::test]
async fn workers_and_clients_without_a_certificate_cannot_change_the_cluster() {
    let cluster = Cluster::formed(2, 1).await;
    for manager in &cluster.nodes()[..2] {
        let client = connect(manager, None)
            .await
            .expect("a join starts without a certificate");
        let codes = call_all(&client).await.into_iter().map(|(call, answer)| {
            let status = answer.expect_err("without a certificate, a client may only join");
            assert!(is_denied(&status), "{call}: {status:?}");
        });
        assert_eq!(codes.count(), 13);
        let worker = connect(manager, Some(&identity(&cluster.nodes()[2]))).await;
        let worker = worker.expect("the worker's certificate is accepted");
        assert_refused(&worker, &["session", "renew"], Code::PermissionDenied).await;
    }
    let rows = cluster
        .client(0)
        .nodes()
        .await
        .expect("the manager answers")
        .rows;
    assert_eq!(rows.len(), 3, "refused calls changed the nodes: {rows:?}");
}

#[tokio::test]
async fn the_certificate_of_a_removed_node_is_refused() {
    for role in [v1::Role::Worker, v1::Role::Manager] {
        let mut cluster = Cluster::formed(2, 1).await;
        cluster
            .client(0)
            .set_role("n3", role)
            .await
            .expect("the role is changed");
        let has_role = async |it: &Cluster| {
            identity(&it.nodes()[2]).role
                == common::node::Role::try_from(role).expect("the role is valid")
        };
        cluster
            .wait_for("the node has its new role", has_role)
            .await;
        cluster.wait_healthy().await;
        let removed = identity(&cluster.nodes()[2]);
        // So it does not notice its removal.
        cluster.node(2).kill();
        cluster
            .client(0)
            .set_role("n3", v1::Role::Worker)
            .await
            .expect("the role is changed");
        cluster
            .client(1)
            .remove_node("n3", true)
            .await
            .expect("the node is removed");
        let has_removed_it =
            |node: &Node| node.manager(|it| !it.raft_node().is_member(removed.node)) == Some(true);
        cluster
            .wait_for("the removed node is no longer a voter", async |it| {
                it.nodes()[..2].iter().all(has_removed_it)
            })
            .await;
        for manager in &cluster.nodes()[..2] {
            let channel = connect(manager, Some(&removed))
                .await
                .expect("the certificate has not expired");
            // A session tells the node that it was removed.
            assert_refused(&channel, &["session"], Code::PermissionDenied).await;
        }
        cluster.start(2).await;
        cluster
            .wait_for("the node notices its removal", async |it| {
                it.client(2).status().await.is_ok_and(|it| !it.member)
            })
            .await;
        assert_eq!(
            cluster.nodes()[2]
                .identities()
                .load()
                .expect("the identity can be read"),
            None
        );
    }
}

/// Signs another certificate with other dates for the same node and role.
fn dated(
    authority: &CertificateAuthority,
    of: &Identity,
    (from, to): (WallTime, WallTime),
) -> Identity {
    let authority_key = std::str::from_utf8(authority.key_pem.reveal()).expect("PEM is text");
    let authority_key = KeyPair::from_pem(authority_key).expect("the authority's key is valid");
    let issuer = Issuer::from_ca_cert_pem(&authority.certificate_pem, authority_key);
    let issuer = issuer.expect("the authority's certificate is valid");
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key can be generated");
    let names = vec![node_name(of.node), role_name(of.role)];
    let mut params = CertificateParams::new(names).expect("the names are valid host names");
    params.distinguished_name = DistinguishedName::new();
    let unit = format!("skep-{}", of.role);
    let subject = [
        (DnType::CommonName, of.node.to_string()),
        (DnType::OrganizationName, of.cluster.to_string()),
        (DnType::OrganizationalUnitName, unit),
    ];
    subject
        .into_iter()
        .for_each(|(kind, value)| params.distinguished_name.push(kind, value));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    params.not_before = date(from);
    params.not_after = date(to);
    let certificate = params
        .signed_by(&key, &issuer)
        .expect("the certificate can be signed");
    Identity {
        certificate_pem: certificate.pem(),
        key_pem: common::secret::Secret::new(key.serialize_pem().into_bytes()),
        ..of.clone()
    }
}

fn date(time: WallTime) -> time::OffsetDateTime {
    let seconds = i64::try_from(time.0 / 1_000).expect("the time is in range");
    time::OffsetDateTime::from_unix_timestamp(seconds).expect("the time is in range")
}

fn days_from_now(days: i64) -> WallTime {
    WallTime(
        runtime::clock::wall()
            .0
            .saturating_add_signed(days * DAY_MS as i64),
    )
}

#[tokio::test]
async fn a_certificate_is_renewed_before_it_expires() {
    let mut cluster = Cluster::formed(2, 1).await;
    // One of two managers, so that there is no leader while it is down. Then a worker.
    for position in [1, 2] {
        let old = identity(&cluster.nodes()[position]);
        cluster.node(position).kill();
        let authority = authority(&cluster.nodes()[0]);
        let expiring = dated(&authority, &old, (days_from_now(-80), days_from_now(10)));
        let node = &cluster.nodes()[position];
        node.identities()
            .save(&expiring)
            .expect("the identity can be replaced");
        cluster.start(position).await;
        cluster
            .wait_for("the certificate is renewed", async |it| {
                let now = identity(&it.nodes()[position]);
                let validity = runtime::identity::validity(&now.certificate_pem);
                let (_, to) = validity.expect("a certificate has dates");
                to > days_from_now(80) && now.key_pem.reveal() != expiring.key_pem.reveal()
            })
            .await;
        let renewed = identity(&cluster.nodes()[position]);
        assert_eq!((renewed.node, renewed.role), (old.node, old.role));
        let is_revoked =
            |it: &manager::cluster::ClusterHandle| it.state().certificate_serial_min(old.node) > 0;
        cluster
            .wait_for("the old certificate is revoked", async |it| {
                it.nodes()[0].manager(is_revoked) == Some(true)
            })
            .await;
        let channel = connect(&cluster.nodes()[0], Some(&old))
            .await
            .expect("it has not expired");
        assert_refused(&channel, &[], Code::PermissionDenied).await;
        cluster.wait_healthy().await;
    }
}

#[tokio::test]
async fn an_expired_certificate_is_only_accepted_for_its_renewal() {
    let mut cluster = Cluster::formed(1, 1).await;
    let authority = authority(&cluster.nodes()[0]);
    let own = identity(&cluster.nodes()[1]);
    let manager = &cluster.nodes()[0];
    // A certificate from the future is accepted, because this manager's clock may be slow.
    let early = dated(&authority, &own, (days_from_now(5), days_from_now(95)));
    connect(manager, Some(&early))
        .await
        .expect("a certificate from the future is accepted");
    let expired = dated(&authority, &own, (days_from_now(-91), days_from_now(-1)));
    let channel = connect(manager, Some(&expired))
        .await
        .expect("an expired certificate is accepted for a connection");
    assert_refused_as_expired(&channel).await;
    cluster.wait_healthy().await;
}

async fn assert_refused_as_expired(channel: &Channel) {
    for (call, answer) in call_all(channel).await {
        match (call, answer) {
            ("renew", answer) => answer.expect("an expired certificate can be renewed"),
            ("create a cluster" | "leave", answer) => {
                assert!(
                    answer.is_err_and(|it| it.code() == Code::PermissionDenied),
                    "{call}"
                );
            }
            (_, answer) => {
                assert!(
                    answer.is_err_and(|it| it.code() == Code::Unauthenticated),
                    "{call}"
                );
            }
        }
    }
}

/// All nodes were off for longer than certificates are valid, so all certificates have expired.
#[tokio::test]
async fn a_cluster_recovers_after_all_certificates_have_expired() {
    let mut cluster = Cluster::formed(3, 1).await;
    let authority = authority(&cluster.nodes()[0]);
    for position in 0..4 {
        let old = identity(&cluster.nodes()[position]);
        cluster.node(position).kill();
        let expired = dated(&authority, &old, (days_from_now(-91), days_from_now(-1)));
        cluster.nodes()[position]
            .identities()
            .save(&expired)
            .expect("the identity can be replaced");
    }
    for position in 0..4 {
        cluster.start(position).await;
    }
    cluster
        .wait_for("all certificates are renewed", async |it| {
            it.nodes().iter().all(|node| {
                let validity = runtime::identity::validity(&identity(node).certificate_pem);
                validity.expect("a certificate has dates").1 > days_from_now(80)
            })
        })
        .await;
    cluster.wait_healthy().await;
    let nodes = cluster
        .client(0)
        .nodes()
        .await
        .expect("the manager answers")
        .rows;
    assert_eq!(nodes.len(), 4);
}

pub(crate) async fn ca_status(cluster: &Cluster) -> v1::CaStatus {
    let status = async {
        cluster
            .client(0)
            .control()
            .await?
            .get_ca(v1::Empty {})
            .await
    };
    status
        .await
        .expect("the cluster stays available")
        .into_inner()
}

#[tokio::test]
async fn after_a_rotation_the_old_authority_is_worthless() {
    let mut cluster = Cluster::formed(3, 2).await;
    let manager = &cluster.nodes()[0];
    // A thief signs a certificate that no revocation covers, and keeps a connection open.
    let stolen = authority(manager);
    let own = identity(manager);
    let subject = runtime::identity::member_of(&own.certificate_pem).expect("it is valid");
    let request = request_certificate().expect("a key can be generated");
    let subject = Subject {
        serial: u64::MAX,
        ..subject
    };
    let signed = manager::features::ca::sign(&stolen, &request.csr_der, subject, days_from_now(0));
    let certificate_pem = signed.expect("it can be signed");
    let mut forged = Identity {
        certificate_pem,
        key_pem: request.key_pem,
        ..own
    };
    let open = connect(manager, Some(&forged))
        .await
        .expect("the authority is trusted");
    let list = async |it| {
        ControlClient::new(it)
            .list_nodes(v1::ListNodesRequest::default())
            .await
    };
    list(open.clone()).await.expect("the thief has full access");
    let token = cluster
        .client(0)
        .token(v1::Role::Worker)
        .await
        .expect("the manager answers");

    cluster.node(3).kill();
    cluster.node(4).kill();
    let client = cluster.client(0);
    client
        .execute(Command::RotateCa { is_dry_run: false })
        .await
        .expect("the rotation starts");
    client
        .execute(Command::RotateCa { is_dry_run: false })
        .await
        .expect_err("one at a time");
    let waits_for =
        |count| async move |it: &Cluster| ca_status(it).await.waiting_for.len() == count;
    cluster
        .wait_for("it waits for the nodes that are down", waits_for(2))
        .await;
    cluster.start(3).await;
    cluster
        .wait_for("it waits for one node", waits_for(1))
        .await;
    assert_eq!(
        ca_status(&cluster).await.step(),
        v1::ca_status::Step::TrustNew
    );
    cluster
        .client(0)
        .remove_node("n5", true)
        .await
        .expect("the node is removed");
    cluster
        .wait_for("the rotation is complete", waits_for(0))
        .await;

    let new = ca_status(&cluster).await.certificate_pem;
    assert_ne!(new, stolen.certificate_pem);
    assert!(
        cluster.nodes()[..4]
            .iter()
            .all(|it| identity(it).authority_pem == new)
    );
    assert_ne!(
        cluster
            .client(0)
            .token(v1::Role::Worker)
            .await
            .expect("it answers"),
        token
    );
    list(open).await.expect_err("the open connection is closed");
    forged.authority_pem = new;
    for manager in &cluster.nodes()[..3] {
        // With TLS 1.3, a client notices the refusal only at its first call.
        if let Ok(channel) = connect(manager, Some(&forged)).await {
            list(channel)
                .await
                .expect_err("the old authority is not trusted");
        }
    }
    // All nodes work after a restart, and new ones can join.
    (0..4).for_each(|it| cluster.node(it).kill());
    cluster.nodes()[4]
        .identities()
        .erase()
        .expect("the identity can be erased");
    cluster.start_all().await;
    cluster.wait_healthy().await;
    cluster.join(4, v1::Role::Worker).await;
    cluster.wait_healthy().await;
}
