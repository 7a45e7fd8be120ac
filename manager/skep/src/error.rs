//! Why the manager of a full node cannot be started, recovered or removed.

use common::Version;
use common::name::BadName;
use manager::cluster::ClusterError;
use manager::features::ca::CaError;
use manager::raft::RaftNodeError;
use manager::raft::log_store::LogError;
use manager::raft::snapshot_store::SnapshotError;
use manager::store::StoreError;
use manager_core::requests::RequestError;
use runtime::codec::CodecError;
use runtime::identity::{BadCertificate, IdentityError};
use runtime::tls::TlsError;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub(crate) enum LifecycleError {
    #[error(
        "port {port} is in use on this machine: another program, or another skep daemon, listens \
         there (`ss -ltnp` shows which); choose another port with --listen-addr"
    )]
    PortInUse { port: u16 },
    #[error("cannot listen on {address}: {source}")]
    Listen {
        address: SocketAddr,
        source: io::Error,
    },
    #[error(
        "this machine still has the services of a cluster: `skep recover` \
         continues with them. To discard them, stop skep and delete {}",
        folder.display()
    )]
    HasServices { folder: PathBuf },
    #[error("this machine has no cluster state: use a manager, or `skep restore`")]
    NoClusterState,
    #[error("the backup is {0}")]
    UnreadableBackup(#[source] CodecError),
    #[error(
        "this manager has applied entry {entry} without an error: take the number from the \
         error of `skep status`, or use `skep restore` to go back to an earlier state"
    )]
    EntryApplied { entry: Version },
    #[error(
        "the manager at {address} has a leader, and would continue as a second cluster: \
         use `skep rejoin` instead, or stop the other managers"
    )]
    HasQuorum { address: String },
    #[error("this manager's state has no certificate authority yet")]
    NoAuthority,
    #[error("the first manager did not become the leader; see its log")]
    NotElected,
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The state cannot be read or written during a recovery. The cause is an error of openraft,
    /// on which this crate does not depend.
    #[error(transparent)]
    RaftStorage(Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    InvalidName(#[from] BadName),
    #[error(transparent)]
    Recovery(#[from] RequestError),
    #[error(transparent)]
    Authority(#[from] CaError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Certificate(#[from] BadCertificate),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Raft(#[from] RaftNodeError),
    #[error(transparent)]
    Io(#[from] io::Error),
}
