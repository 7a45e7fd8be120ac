//! Measures the failover time: how long three managers have no leader, and accept no write, after
//! the leader has failed. The logs of the two remaining managers are equal.
//!
//! `cargo bench --profile fast -p tests --bench elections` fails 20 leaders. `SKEP_ELECTIONS`
//! changes this number. Half of the leaders are killed, the others hang.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use common::IdGen;
use tests::inprocess::{Client, Cluster};
use tests::torture::number;
use tokio::time::Instant;

const ELECTIONS: u64 = 20;
const MANAGERS: u8 = 3;
/// The leader fails at a random time between two heartbeats.
const HEARTBEAT_MILLIS: u64 = 400;
const POLL_PERIOD: Duration = Duration::from_millis(2);
/// The longest election timeout. A longer failover needed more than one election.
const ELECTION_TIMEOUT_MAX: Duration = Duration::from_millis(2_000);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Failure {
    Killed,
    Hangs,
}

/// The result of one failure.
struct Failover {
    leader_after: Duration,
    write_after: Duration,
    terms: u64,
    errors: Vec<String>,
}

fn main() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.expect("a runtime can be created");
    runtime.block_on(measure(number("SKEP_ELECTIONS", ELECTIONS)));
}

async fn measure(count: u64) {
    let mut cluster = Cluster::formed(MANAGERS, 0).await;
    let mut rng = IdGen::from_seed(runtime::clock::seed());
    let mut failovers: BTreeMap<Failure, Vec<Failover>> = BTreeMap::new();
    for number in 0..count {
        let failure = if number % 2 == 0 {
            Failure::Killed
        } else {
            Failure::Hangs
        };
        tokio::time::sleep(Duration::from_millis(rng.below(HEARTBEAT_MILLIS))).await;
        let failover = fail_leader(&mut cluster, failure, number).await;
        failovers.entry(failure).or_default().push(failover);
    }
    for (failure, failovers) in &failovers {
        eprintln!("{}", report(*failure, failovers));
    }
}

async fn fail_leader(cluster: &mut Cluster, failure: Failure, number: u64) -> Failover {
    let failed = cluster.wait_leader().await;
    let (_, term) = cluster.leader_in_term().expect("there is a leader");
    let follower = (failed + 1 + usize::from(number % 4 < 2)) % usize::from(MANAGERS);
    let started = Instant::now();
    match failure {
        Failure::Killed => cluster.node(failed).kill(),
        Failure::Hangs => cluster.node(failed).hang(),
    }
    let client = cluster.client(follower);
    let ((errors, write_after), (leader_after, next_term)) = tokio::join!(
        write(&client, number, started),
        next_leader(cluster, started)
    );
    match failure {
        Failure::Killed => cluster.start(failed).await,
        Failure::Hangs => cluster.node(failed).resume(),
    }
    cluster.wait_healthy().await;
    Failover {
        leader_after,
        write_after,
        terms: next_term - term,
        errors,
    }
}

/// Repeats a write until the cluster accepts it.
async fn write(client: &Client, number: u64, started: Instant) -> (Vec<String>, Duration) {
    let mut errors = Vec::new();
    loop {
        match client
            .put_label("n1", "election", &number.to_string())
            .await
        {
            Ok(()) => return (errors, started.elapsed()),
            Err(status) => {
                errors.push(format!("{:.2?}: {}", started.elapsed(), status.message()));
                tokio::time::sleep(POLL_PERIOD).await;
            }
        }
    }
}

async fn next_leader(cluster: &Cluster, started: Instant) -> (Duration, u64) {
    loop {
        if let Some((_, term)) = cluster.leader_in_term() {
            return (started.elapsed(), term);
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

fn report(failure: Failure, failovers: &[Failover]) -> String {
    let mut text = format!("{failure:?}, {} times", failovers.len());
    let leaders: Vec<Duration> = failovers.iter().map(|it| it.leader_after).collect();
    let writes = failovers.iter().map(|it| it.write_after).collect();
    for (what, mut sorted) in [("new leader", leaders), ("accepted write", writes)] {
        sorted.sort();
        let at = |share: usize| sorted[(sorted.len() - 1) * share / 100];
        let longest: Vec<_> = sorted.iter().rev().take(5).collect();
        let median = at(50);
        let most = at(90);
        write_line(
            &mut text,
            &format!("{what}: median {median:.2?}, 90 % {most:.2?}"),
        );
        write_line(&mut text, &format!("    longest {longest:.2?}"));
    }
    let mut terms = BTreeMap::<u64, usize>::new();
    failovers
        .iter()
        .for_each(|it| *terms.entry(it.terms).or_default() += 1);
    let late = failovers
        .iter()
        .filter(|it| it.leader_after > ELECTION_TIMEOUT_MAX)
        .count();
    write_line(
        &mut text,
        &format!("terms per failover: {terms:?}; {late} had several elections"),
    );
    for error in failovers.iter().flat_map(|it| &it.errors) {
        write_line(&mut text, &format!("write failed after {error}"));
    }
    text
}

fn write_line(text: &mut String, line: &str) {
    write!(text, "\n    {line}").expect("writing to a string does not fail");
}
