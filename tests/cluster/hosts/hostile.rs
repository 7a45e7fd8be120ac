//! A hostile worker and a caller without a certificate flood a manager.
//!
//! `SKEP_HOSTILE_SECONDS` sets the duration.

use common::cluster::token::JoinToken;
use futures_util::future::{join_all, pending};
use proto::v1::agent_message::Of;
use proto::v1::{self, ca_client::CaClient, dispatcher_client::DispatcherClient};
use runtime::net::connect;
use runtime::tls::{Credentials, Expect};
use std::time::{Duration, Instant};
use tests::torture::{LoopbackCluster, WAIT_LIMIT, number};
use tokio::time::{sleep, timeout};

const PAUSE: Duration = Duration::from_millis(50);
const CALL_LIMIT: Duration = Duration::from_secs(2);

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn floods_neither_stop_nor_fill_a_manager() {
    let mut cluster = LoopbackCluster::new(1);
    cluster.form();
    let manager = &cluster.daemons()[0];
    let seconds = number("SKEP_HOSTILE_SECONDS", 5);
    let address = manager.address();
    let socket = manager.socket();
    let memory = manager.peak_memory_bytes();
    let stored = manager.stored_bytes();
    let mut times = Vec::new();
    std::thread::scope(|scope| {
        let attack = scope.spawn(|| attack(address, &socket, Duration::from_secs(seconds)));
        while !attack.is_finished() {
            let started = Instant::now();
            manager
                .client()
                .put_label(manager.name(), "count", times.len() as u32)
                .expect("commands work");
            times.push(started.elapsed());
            std::thread::sleep(10 * PAUSE);
        }
    });
    let memory = (manager.peak_memory_bytes() - memory) >> 20;
    let stored = manager.stored_bytes().saturating_sub(stored) >> 20;
    times.sort_unstable();
    eprintln!(
        "{memory} MiB more memory, {stored} MiB more data, {} bytes of log",
        manager.log().len()
    );
    eprintln!(
        "commands: median {:.0?}, longest {:.0?}",
        times[times.len() / 2],
        times[times.len() - 1]
    );
    assert!(manager.log().len() < 1 << 20);
    assert!(memory < 128 && stored < 8 + seconds / 4);
    assert_eq!(
        manager
            .client()
            .nodes()
            .expect("the manager answers")
            .rows
            .len(),
        2
    );
}

#[tokio::main(flavor = "current_thread")]
async fn attack(manager: &str, socket: &std::path::Path, duration: Duration) {
    let token = crate::inprocess::Client::of(socket)
        .token(v1::Role::Worker)
        .await;
    let token: JoinToken = token
        .expect("the manager answers")
        .parse()
        .expect("it is a token");
    let v1::Hello { address, kind, .. } = hello();
    let request = v1::JoinRequest {
        address,
        kind,
        ..Default::default()
    };
    let joined = agent::node::join::join(&token, manager.to_owned(), request).await;
    let worker =
        Credentials::new(joined.expect("the token is valid").identity).expect("it is valid");
    let silent = join_all((0..16).map(|_| async {
        let _open = tokio::net::TcpStream::connect(manager).await;
        pending::<()>().await;
    }));
    let all = async {
        tokio::join!(
            flood_sessions(manager, &worker),
            flood_joins(manager, &token),
            silent
        )
    };
    drop(timeout(duration, Box::pin(all)).await);
}

async fn flood_joins(manager: &str, token: &JoinToken) {
    loop {
        sleep(PAUSE).await;
        let expect = Expect::AuthorityDigest(token.authority_digest);
        let Ok(channel) = connect(manager, expect, None, WAIT_LIMIT).await else {
            continue;
        };
        let join = async |_| {
            let request = v1::JoinRequest {
                csr_der: vec![0; 1 << 20],
                ..Default::default()
            };
            assert!(CaClient::new(channel.clone()).join(request).await.is_err());
        };
        drop(timeout(CALL_LIMIT, join_all((0..16).map(join))).await);
    }
}

async fn flood_sessions(manager: &str, worker: &Credentials) {
    for round in 0..u64::MAX {
        sleep(PAUSE).await;
        let Ok(channel) = connect(manager, Expect::Manager, Some(worker), WAIT_LIMIT).await else {
            continue;
        };
        let session = async |_| {
            let messages = [Of::Hello(hello())]
                .into_iter()
                .chain((0..).map(move |it| message(round, it)));
            let messages = tokio_stream::iter(messages.map(|it| v1::AgentMessage { of: Some(it) }));
            let mut answers = DispatcherClient::new(channel.clone())
                .session(messages)
                .await?;
            while answers.get_mut().message().await?.is_some() {}
            Ok::<(), tonic::Status>(())
        };
        let count = if round % 31 == 30 { 100 } else { 1 };
        drop(timeout(CALL_LIMIT, join_all((0..count).map(session))).await);
    }
}

fn message(round: u64, number: u64) -> Of {
    match round % 6 {
        0 => Of::Description(description(number, 3 << 20)),
        1 => Of::Description(description(number, 400 << 10)),
        2 => Of::Images(v1::Images {
            images: vec![v1::NodeImage::default(); 200_000],
        }),
        3 => Of::Description(description(number, 20 << 10)),
        4 => Of::Volumes(v1::Volumes {
            volumes: Vec::from_iter((0..50_000).map(|it| v1::NamedVolume {
                name: it.to_string(),
                ..v1::NamedVolume::default()
            })),
        }),
        _ => Of::Heartbeat(v1::Heartbeat {
            number,
            engine_failure: "x".repeat(400 << 10),
            ..Default::default()
        }),
    }
}

fn description(number: u64, bytes: usize) -> v1::NodeDescription {
    let hostname = number.to_string() + &"x".repeat(bytes);
    (&common::node::NodeDescription {
        hostname,
        ..Default::default()
    })
        .into()
}

fn hello() -> v1::Hello {
    let address = "127.0.0.9:7373".to_owned();
    let kind = v1::NodeKind::AgentOnly.into();
    v1::Hello {
        description: Some(description(0, 1)),
        address,
        kind,
        ..Default::default()
    }
}
