//! A cluster of managers on loopback addresses.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use proto::v1;
use proto::v1::node_status::State;
use proto::v1::node_view::ManagerStatus;

use tempfile::TempDir;

use super::client::{Listing, RequestError};
use super::daemon::Daemon;
use super::ledger::{Kind, Ledger};

/// Much longer than anything takes that works.
pub const WAIT_LIMIT: Duration = Duration::from_secs(60);
/// The node whose labels the writers change.
pub(super) const LABELLED: &str = "m1";
const POLL_PERIOD: Duration = Duration::from_millis(10);
const LOG_LINES: usize = 60;

static CREATED: AtomicU32 = AtomicU32::new(0);

#[derive(Debug)]
pub struct LoopbackCluster {
    daemons: Vec<Daemon>,
    /// Deleted with the cluster, after the daemons have ended.
    folder: TempDir,
}

impl LoopbackCluster {
    /// Creates daemons named `m1`, `m2`, …, but does not start them.
    pub fn new(count: usize) -> LoopbackCluster {
        let process = std::process::id();
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        // By default a real disk, because syncs have no effect on a tmpfs.
        let parent = std::env::var_os("SKEP_TORTURE_DIR").map(PathBuf::from);
        let parent = parent.unwrap_or_else(std::env::temp_dir);
        let folder = tempfile::Builder::new()
            .prefix("skep-torture-")
            .tempdir_in(&parent);
        let folder = folder.unwrap_or_else(|error| panic!("{}: {error}", parent.display()));
        // Each cluster has its own network, so that tests can run in parallel.
        let network = process.wrapping_mul(16).wrapping_add(number);
        let high = 1 + network / 254 % 254;
        let middle = 1 + network % 254;
        let daemons = (1..=count).map(|number| {
            Daemon::new(
                &format!("m{number}"),
                &format!("127.{high}.{middle}.{number}"),
                folder.path(),
            )
        });
        LoopbackCluster {
            daemons: daemons.collect(),
            folder,
        }
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Starts all daemons and creates a cluster. All nodes are managers.
    pub fn form(&mut self) {
        for position in 0..self.daemons.len() {
            self.start(position);
        }
        let first = &self.daemons[0];
        let failed =
            |error: RequestError| -> String { panic!("cannot get the join token: {error}") };
        let created = first.client().init(first.name(), first.address());
        created.unwrap_or_else(|error| panic!("cannot create the cluster: {error}"));
        let token = first.client().manager_token().unwrap_or_else(failed);
        for daemon in &self.daemons[1..] {
            let name = daemon.name();
            let address = daemon.address();
            let joined = daemon.client().join(name, address, &token, first.address());
            joined.unwrap_or_else(|error| panic!("{name} cannot join: {error}"));
        }
        self.wait_healthy();
    }

    pub fn daemons(&self) -> &[Daemon] {
        &self.daemons
    }

    pub fn daemon(&mut self, position: usize) -> &mut Daemon {
        &mut self.daemons[position]
    }

    pub fn sockets(&self) -> Vec<PathBuf> {
        self.daemons.iter().map(Daemon::socket).collect()
    }

    /// Starts a daemon and waits until it answers.
    pub fn start(&mut self, position: usize) {
        self.daemons[position].start();
        self.wait("the daemon listens", |daemons| {
            let daemon = &mut daemons[position];
            assert!(
                daemon.exit_status().is_none(),
                "{} has exited",
                daemon.name()
            );
            daemon.listens()
        });
    }

    /// Waits until all nodes are ready, connected and reachable, according to every daemon.
    #[track_caller]
    pub fn wait_healthy(&mut self) {
        let count = self.daemons.len();
        for position in 0..count {
            self.wait("the cluster is healthy", |daemons| {
                let nodes = daemons[position].client().nodes();
                nodes.is_ok_and(|it| it.rows.len() == count && is_healthy(&it))
            });
        }
    }

    #[track_caller]
    pub fn wait(&mut self, what: &str, condition: impl FnMut(&mut [Daemon]) -> bool) {
        self.wait_at_most(WAIT_LIMIT, what, condition);
    }

    #[track_caller]
    pub fn wait_at_most(
        &mut self,
        limit: Duration,
        what: &str,
        mut condition: impl FnMut(&mut [Daemon]) -> bool,
    ) {
        let deadline = Instant::now() + limit;
        while !condition(&mut self.daemons) {
            assert!(
                Instant::now() < deadline,
                "timed out after {limit:?}: {what}"
            );
            std::thread::sleep(POLL_PERIOD);
        }
    }

    /// The position of the leader, according to the daemon `observer`.
    pub fn leader(&self, observer: usize) -> Option<usize> {
        let nodes = self.daemons[observer].client().nodes().ok()?;
        let leader = nodes
            .rows
            .iter()
            .find(|it| it.manager_status() == ManagerStatus::Leader)?;
        let name = &leader.node.as_ref()?.name;
        self.daemons.iter().position(|it| it.name() == name)
    }

    /// The acknowledged writes that are missing in the leader's state, which is read through the
    /// daemon `observer`. An error if there is no leader.
    pub fn check(&self, observer: usize, ledger: &Ledger) -> Result<Vec<String>, RequestError> {
        self.compare(observer, ledger, Source::Leader)
    }

    /// The same for the daemon's own copy of the state, which it returns if there is no leader.
    pub fn check_own(&self, observer: usize, ledger: &Ledger) -> Result<Vec<String>, RequestError> {
        self.compare(observer, ledger, Source::Local)
    }

    fn compare(
        &self,
        observer: usize,
        ledger: &Ledger,
        source: Source,
    ) -> Result<Vec<String>, RequestError> {
        let client = self.daemons[observer].client();
        let services = || -> Result<BTreeMap<String, u32>, RequestError> {
            Ok(source.rows(client.services()?)?.into_iter().collect())
        };
        let mut missing = ledger.check(Kind::Service, services)?;
        let labels = || -> Result<BTreeMap<String, u32>, RequestError> {
            Ok(labels(&source.rows(client.nodes()?)?))
        };
        missing.extend(ledger.check(Kind::Label, labels)?);
        Ok(missing)
    }
}

impl Drop for LoopbackCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for daemon in &self.daemons {
                let log = daemon.log();
                let lines: Vec<&str> = log.lines().collect();
                let last = &lines[lines.len().saturating_sub(LOG_LINES)..];
                eprintln!(
                    "--- last log lines of {}:\n{}",
                    daemon.name(),
                    last.join("\n")
                );
            }
        }
    }
}

/// Whose copy of the state a check needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Leader,
    Local,
}

impl Source {
    fn rows<T>(self, listing: Listing<T>) -> Result<Vec<T>, RequestError> {
        let matches = listing.is_stale == (self == Source::Local);
        let other = || RequestError::Other(format!("the answer is not from {self:?}"));
        matches.then_some(listing.rows).ok_or_else(other)
    }
}

fn labels(nodes: &[v1::NodeView]) -> BTreeMap<String, u32> {
    let nodes = nodes.iter().filter_map(|it| it.node.as_ref());
    let labelled = nodes
        .filter(|it| it.name == LABELLED)
        .filter_map(|it| it.spec.as_ref());
    let labels = labelled.flat_map(|it| &it.labels);
    labels
        .map(|(name, value)| (name.clone(), value.parse().expect("the value is a stage")))
        .collect()
}

/// There is a leader, which has a session with every node and reaches every manager.
fn is_healthy(nodes: &Listing<v1::NodeView>) -> bool {
    let is_ready = |view: &v1::NodeView| {
        let node = view.node.as_ref();
        let status = node
            .and_then(|it| it.status.as_ref())
            .map(v1::NodeStatus::state);
        let is_reachable = matches!(
            view.manager_status(),
            ManagerStatus::Leader | ManagerStatus::Reachable
        );
        status == Some(State::Ready) && view.clock_offset_millis.is_some() && is_reachable
    };
    !nodes.is_stale && nodes.rows.iter().all(is_ready)
}
