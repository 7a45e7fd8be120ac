//! Many concurrent writes during a change of the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::inprocess::{Client, Cluster};
use agent::node::ShutdownReason;
use runtime::supervisor::{OnFailure, Scope};
use tokio::sync::mpsc;
use tonic::Code;

const SERVICES: usize = 30;
/// The leader stops after this many services have been created.
const CREATED_BEFORE: usize = 5;
const ATTEMPTS_MAX: usize = 200;
const STOP_LIMIT: Duration = Duration::from_secs(1);

/// How the leader stops.
#[derive(Debug, Clone, Copy)]
enum Stop {
    Killed,
    ShutDown,
}

#[tokio::test]
async fn services_created_while_the_leader_is_killed_exist_once() {
    create_many(Stop::Killed).await;
}

#[tokio::test]
async fn services_created_while_the_leader_shuts_down_exist_once() {
    create_many(Stop::ShutDown).await;
}

async fn create_many(how: Stop) {
    let mut cluster = Cluster::formed(3, 0).await;
    let leader = cluster.wait_leader().await;
    let scope = Scope::root("writers");
    let (report, mut made) = mpsc::channel(SERVICES);
    for number in 0..SERVICES {
        // Each writer starts with another manager.
        let clients = [1, 2, 0].map(|it| cluster.client((leader + it + number) % 3));
        let report = report.clone();
        let name = format!("s{number}");
        scope.spawn("writer", OnFailure::StopScope, async move {
            create_with_retries(&clients, &name).await;
            report.send(name).await
        });
    }
    drop(report);
    let mut names = Vec::new();
    while let Some(name) = made.recv().await {
        names.push(name);
        if names.len() == CREATED_BEFORE {
            match how {
                Stop::Killed => cluster.node(leader).kill(),
                Stop::ShutDown => cluster.node(leader).stop(ShutdownReason::Restart).await,
            }
        }
    }
    scope.stop(STOP_LIMIT).await.expect("no writer fails");
    assert_eq!(names.len(), SERVICES, "some services were not created");
    cluster.start(leader).await;
    cluster.wait_healthy().await;
    for via in 0..3 {
        assert_eq!(
            counts(&cluster.client(via)).await,
            once(names.iter().cloned())
        );
    }
    for name in &names {
        cluster.wait_running(leader, name, 1).await;
        assert_eq!(
            cluster.containers(name).len(),
            1,
            "{name} does not run once"
        );
    }
}

/// After an error, tries another manager. The service may exist then.
async fn create_with_retries(clients: &[Client], name: &str) {
    for attempt in 0..ATTEMPTS_MAX {
        match clients[attempt % clients.len()].create(name, 1).await {
            Ok(_) => return,
            Err(status) if status.code() == Code::FailedPrecondition => {
                assert!(attempt > 0, "{name} already exists: {status:?}");
                return;
            }
            Err(status) => eprintln!("{name}: {}", status.message()),
        }
    }
    panic!("{name} was never created");
}

async fn counts(client: &Client) -> BTreeMap<String, usize> {
    let services = client.services().await.expect("the manager answers");
    assert_eq!(services.stale, None);
    let mut counts = BTreeMap::new();
    for view in services.rows {
        let spec = view
            .service
            .and_then(|it| it.spec)
            .expect("a service has a spec");
        *counts.entry(spec.name).or_default() += 1;
    }
    counts
}

fn once(names: impl Iterator<Item = String>) -> BTreeMap<String, usize> {
    names.map(|it| (it, 1)).collect()
}
