//! Tests of TLS connections between nodes.

use crate::ca::Subject;
use crate::world::{LIMIT, TestCluster, ask, days_ago, days_ahead, outcome, serve};
use common::node::Role::{Manager, Worker};
use common::{ClusterId, NodeId};
use runtime::identity::Identity;
use runtime::net::{connect, may_have_arrived};
use runtime::supervisor::Scope;
use runtime::tls::{Credentials, Expect};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

const GRACE: Duration = Duration::from_secs(5);

struct Case {
    what: &'static str,
    server: Identity,
    client: Option<Identity>,
    expect: Expect,
    outcome: &'static str,
}

async fn check(case: Case) {
    let scope = Scope::root("test");
    let address = serve(&scope, &Credentials::new(case.server).unwrap()).await;
    let client = case.client.map(|it| Credentials::new(it).unwrap());
    let connected = connect(&address.to_string(), case.expect, client.as_ref(), LIMIT).await;
    assert_eq!(outcome(connected).await, case.outcome, "{}", case.what);
    assert_eq!(scope.stop(GRACE).await, Ok(()), "{}", case.what);
}

#[tokio::test]
async fn only_members_of_the_same_cluster_can_connect() {
    let cluster = TestCluster::new(7, days_ago(200));
    let other = TestCluster::new(8, days_ago(1));
    let manager = || cluster.identity(1, Manager, days_ago(0));
    let worker = || cluster.identity(2, Worker, days_ago(0));
    let foreign_manager = || other.identity(3, Manager, days_ago(0));
    let foreign = Identity {
        authority_pem: manager().authority_pem,
        ..foreign_manager()
    };
    let mixed = Subject {
        node: NodeId(4),
        cluster: ClusterId(8),
        role: Worker,
        serial: 0,
    };
    let mixed = cluster.identity_for(mixed, days_ago(0));
    let token = Expect::AuthorityDigest(cluster.digest());
    let other_token = Expect::AuthorityDigest(other.digest());
    let node_1 = Expect::Node(NodeId(1));
    for (what, server, client, expect, outcome) in [
        (
            "a worker",
            manager(),
            Some(worker()),
            Expect::Manager,
            "worker 2 of 7",
        ),
        (
            "another manager",
            manager(),
            Some(manager()),
            node_1,
            "manager 1 of 7",
        ),
        ("a joining node", manager(), None, token, "unknown"),
        (
            "a member that joins again",
            manager(),
            Some(worker()),
            token,
            "unknown",
        ),
        (
            "a token of another cluster",
            manager(),
            None,
            other_token,
            "OtherToken",
        ),
        (
            "a joining node at a worker",
            worker(),
            None,
            token,
            "NotAManager",
        ),
        (
            "a worker at a worker",
            worker(),
            Some(worker()),
            Expect::Manager,
            "NotAManager",
        ),
        (
            "a known worker",
            worker(),
            Some(manager()),
            Expect::Node(NodeId(2)),
            "manager 1 of 7",
        ),
        (
            "an address that moved",
            manager(),
            Some(worker()),
            Expect::Node(NodeId(9)),
            "OtherNode",
        ),
        (
            "a different cluster",
            foreign_manager(),
            Some(worker()),
            Expect::Manager,
            "OtherCluster",
        ),
        (
            "another CA",
            manager(),
            Some(foreign),
            Expect::Manager,
            "CertificateRejected",
        ),
        (
            "a wrong cluster ID",
            manager(),
            Some(mixed),
            Expect::Manager,
            "CertificateRejected",
        ),
        ("no certificate", manager(), None, Expect::Manager, "Tls"),
    ] {
        check(Case {
            what,
            server,
            client,
            expect,
            outcome,
        })
        .await;
    }
}

#[tokio::test]
async fn expired_servers_are_rejected_and_expired_clients_can_renew() {
    let old = TestCluster::new(7, days_ago(200));
    let manager = |days| old.identity(1, Manager, days_ago(days));
    let worker = |days| old.identity(2, Worker, days_ago(days));
    let future = TestCluster::new(8, days_ahead(400));
    let ahead = |role| future.identity(3, role, days_ahead(500));
    let digest = Expect::AuthorityDigest(future.digest());
    let expect = Expect::Manager;
    for (what, server, client, expect, outcome) in [
        (
            "88 days",
            manager(88),
            Some(worker(88)),
            expect,
            "worker 2 of 7",
        ),
        (
            "expired server",
            manager(90),
            Some(worker(0)),
            expect,
            "Expired",
        ),
        (
            "expired client",
            manager(0),
            Some(worker(90)),
            expect,
            "expired 2 of 7",
        ),
        (
            "not valid yet",
            ahead(Manager),
            Some(ahead(Worker)),
            expect,
            "worker 3 of 8",
        ),
        (
            "not valid yet, joining",
            ahead(Manager),
            None,
            digest,
            "unknown",
        ),
    ] {
        check(Case {
            what,
            server,
            client,
            expect,
            outcome,
        })
        .await;
    }
}

#[tokio::test]
async fn new_connections_use_the_new_certificate() {
    let cluster = TestCluster::new(7, days_ago(1));
    let scope = Scope::root("test");
    let server = Credentials::new(cluster.identity(1, Manager, days_ago(0))).unwrap();
    let client = Credentials::new(cluster.identity(2, Worker, days_ago(0))).unwrap();
    let address = serve(&scope, &server).await.to_string();
    let before = connect(&address, Expect::Manager, Some(&client), LIMIT)
        .await
        .unwrap();
    assert_eq!(ask(before.clone()).await.unwrap(), "worker 2 of 7");

    let mut changed = client.changed();
    client
        .replace(cluster.identity(2, Manager, days_ago(0)))
        .unwrap();
    server
        .replace(cluster.identity(5, Manager, days_ago(0)))
        .unwrap();
    changed.changed().await.unwrap();
    assert_eq!(changed.borrow().role, Manager);
    assert_eq!(client.current().role, Manager);

    let renewed = connect(&address, Expect::Node(NodeId(5)), Some(&client), LIMIT).await;
    assert_eq!(outcome(renewed).await, "manager 2 of 7");
    assert_eq!(
        ask(before).await.unwrap(),
        "worker 2 of 7",
        "the old connection changed"
    );

    // An invalid identity is rejected, and the old one stays in use.
    let mut mixed = cluster.identity(2, Worker, days_ago(0));
    mixed.certificate_pem = client.current().certificate_pem.clone();
    client.replace(mixed).unwrap_err();
    assert_eq!(client.current().role, Manager);
}

#[tokio::test]
async fn requests_on_a_closed_connection_cannot_have_arrived() {
    let cluster = TestCluster::new(7, days_ago(1));
    let scope = Scope::root("test");
    let server = Credentials::new(cluster.identity(1, Manager, days_ago(0))).unwrap();
    let client = Credentials::new(cluster.identity(2, Worker, days_ago(0))).unwrap();
    let address = serve(&scope, &server).await.to_string();
    let channel = connect(&address, Expect::Manager, Some(&client), LIMIT)
        .await
        .unwrap();
    ask(channel.clone()).await.unwrap();
    assert_eq!(scope.stop(GRACE).await, Ok(()));
    // The first request can be sent before the client notices that the connection is closed.
    let mut failures = Vec::new();
    for _ in 0..10 {
        failures.push(ask(channel.clone()).await.unwrap_err());
    }
    let arrived = failures.iter().map(|it| may_have_arrived(it));
    assert_eq!(
        arrived.skip(1).collect::<Vec<_>>(),
        [false; 9],
        "{failures:?}"
    );
}

#[tokio::test]
async fn a_bad_client_does_not_affect_others() {
    let cluster = TestCluster::new(7, days_ago(1));
    let scope = Scope::root("test");
    let server = Credentials::new(cluster.identity(1, Manager, days_ago(0))).unwrap();
    let client = Credentials::new(cluster.identity(2, Worker, days_ago(0))).unwrap();
    let address = serve(&scope, &server).await;
    let mut idle = Vec::new();
    for round in 0..20 {
        idle.push(TcpStream::connect(address).await.unwrap());
        let mut http = TcpStream::connect(address).await.unwrap();
        http.write_all(b"GET / HTTP/1.1\r\nHost: skep\r\n\r\n")
            .await
            .unwrap();
        // The server answers with a TLS alert and closes the connection.
        let mut answer = Vec::new();
        http.read_to_end(&mut answer).await.unwrap();
        drop(TcpStream::connect(address).await.unwrap());
        let good = connect(&address.to_string(), Expect::Manager, Some(&client), LIMIT).await;
        assert_eq!(outcome(good).await, "worker 2 of 7", "round {round}");
    }
    // Handshakes of idle clients time out.
    for mut stream in idle {
        let mut answer = Vec::new();
        let ended = tokio::time::timeout(LIMIT, stream.read_to_end(&mut answer)).await;
        assert!(ended.is_ok(), "an idle client is never disconnected");
    }
    assert_eq!(scope.stop(GRACE).await, Ok(()));
}

#[tokio::test]
async fn idle_connections_from_many_addresses_do_not_keep_nodes_out() {
    let cluster = TestCluster::new(7, days_ago(1));
    let scope = Scope::root("test");
    let server = Credentials::new(cluster.identity(1, Manager, days_ago(0))).unwrap();
    let client = Credentials::new(cluster.identity(2, Worker, days_ago(0))).unwrap();
    let address = serve(&scope, &server).await;
    let mut idle = Vec::new();
    for number in 0..300_u16 {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket
            .bind(([127, 0, 1, 1 + (number % 20) as u8], 0).into())
            .unwrap();
        idle.push(socket.connect(address).await.unwrap());
    }
    let node = connect(&address.to_string(), Expect::Manager, Some(&client), LIMIT).await;
    assert_eq!(outcome(node).await, "worker 2 of 7");
    // The node did not have to wait until their handshakes timed out.
    let first = idle[0].try_read(&mut [0]).map_err(|it| it.kind());
    assert_eq!(first, Err(std::io::ErrorKind::WouldBlock));
    assert_eq!(scope.stop(GRACE).await, Ok(()));
}

#[tokio::test]
async fn connection_errors_are_distinguished() {
    let cluster = TestCluster::new(7, days_ago(1));
    let client = Credentials::new(cluster.identity(2, Worker, days_ago(0))).unwrap();
    let scope = Scope::root("test");
    let closed = TcpListener::bind("127.0.0.1:0")
        .await
        .unwrap()
        .local_addr()
        .unwrap();
    let unresponsive = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for (address, outcome) in [
        (closed.to_string(), "Refused"),
        (unresponsive.local_addr().unwrap().to_string(), "TimedOut"),
        (
            answers_with(&scope, b"HTTP/1.1 400 Bad Request\r\n\r\n")
                .await
                .to_string(),
            "NotSkep",
        ),
        (answers_with(&scope, b"").await.to_string(), "Broken"),
        ("127.0.0.1".to_owned(), "NoAddress"),
        ("no host has spaces:7373".to_owned(), "Unresolved"),
    ] {
        let limit = Duration::from_secs(1);
        let connected = connect(&address, Expect::Manager, Some(&client), limit).await;
        assert_eq!(self::outcome(connected).await, outcome, "{address}");
    }
}

/// Accepts one connection, reads a request, sends `answer` and closes the connection.
async fn answers_with(scope: &Scope, answer: &'static [u8]) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    scope.spawn(
        "other program",
        runtime::supervisor::OnFailure::Log,
        async move {
            let (mut stream, _) = listener.accept().await?;
            let mut request = [0; 4_096];
            assert_ne!(stream.read(&mut request).await?, 0);
            stream.write_all(answer).await?;
            stream.shutdown().await
        },
    );
    address
}
