//! The steps of background work that need IO or randomness, and their results.

use crate::features::backups::Assignment;
use crate::features::compose_takeovers::NodeRequest;
use crate::features::domains::{Import, next_import};
use crate::features::git::Look;
use crate::features::spare_copies::ImageCopy;
use crate::state::State;
use crate::state::backups::PartResult;
use crate::state::change::Change;
use crate::state::compose_takeovers::ComposeTakeover;
use crate::state::domains::Domains;
use crate::state::git::Repository;
use common::cluster::alert::{Notification, Receiver};
use common::domains::DomainName;
use common::node::Role;
use common::stack::git::{GitSource, RepositoryCheck};
use common::status::image::NewerImage;
use common::{Name, NodeId};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// Work for the leader's machine, or for a node that it asks. Each names its [`JobResult`].
#[derive(Debug, Clone)]
pub enum Job {
    /// Asks the node of a Compose project. Ends with `Answer`.
    Takeover {
        stack: Name,
        takeover: Box<ComposeTakeover>,
        request: NodeRequest,
    },
    /// Ends with `Done`, whether or not it has succeeded.
    CopyImage(ImageCopy),
    /// Ends with `Backup`.
    Backup(Box<Assignment>),
    /// Ends with `Changes`.
    Certificates {
        work: CertificateWork,
        /// The settings with which the job began.
        domains: Box<Domains>,
    },
    /// Draws the keys that replace those of a stolen node with this role. Ends with `Changes`.
    ReplaceKeys(Role),
    /// Connects to floating addresses. Ends with `Undelivered`.
    ProbeAddresses(Vec<Ipv4Addr>),
    /// Asks nodes whether they are managers with a quorum. Ends with `WithQuorum`.
    AskForQuorum(Vec<NodeId>),
    /// Sends a notification, or without one a heartbeat. Ends with `Answer`.
    Notify {
        name: Name,
        receiver: Receiver,
        notification: Option<Box<Notification>>,
    },
    /// Asks the registries for the newest images of all services. Ends with `NewerImages`.
    FindNewerImages,
    /// Deploys the newest commit of a repository. Ends with `Look`.
    LookAtRepository {
        source: GitSource,
        repository: Box<Repository>,
        look: Look,
    },
}

#[derive(Debug, Clone)]
pub enum CertificateWork {
    Import(Import),
    SignLocally(DomainName),
    Order(DomainName),
    /// Asks the CA when the certificates should be renewed.
    AskForRenewals,
}

/// An error is a text for the user.
#[derive(Debug)]
pub enum JobResult {
    Done,
    Answer(Result<(), String>),
    Backup(Box<PartResult>),
    Changes(Vec<Change>),
    /// The addresses that didn't answer.
    Undelivered(BTreeSet<Ipv4Addr>),
    WithQuorum(BTreeSet<NodeId>),
    NewerImages(Vec<NewerImage>),
    Look(Result<RepositoryCheck, String>),
}

impl Job {
    /// Whether a long job would only delay what has become due since it began.
    pub(super) fn is_obsolete(&self, state: &State) -> bool {
        match self {
            // A cancellation must not wait for a long pull.
            Job::Takeover {
                stack, takeover, ..
            } => state.compose_takeover(stack) != Some(takeover),
            // A user has started another run, or has chosen another repository.
            Job::Backup(assignment) => !assignment.is_pending(state),
            // An order can take minutes, and is continued later.
            Job::Certificates {
                work: CertificateWork::Order(_) | CertificateWork::AskForRenewals,
                domains,
            } => {
                let current = state.domains();
                current.acme != domains.acme
                    || current.stolen_keys != domains.stolen_keys
                    || next_import(state).is_some()
            }
            Job::Certificates { .. }
            | Job::CopyImage(_)
            | Job::ReplaceKeys(_)
            | Job::ProbeAddresses(_)
            | Job::AskForQuorum(_)
            | Job::Notify { .. }
            | Job::FindNewerImages
            | Job::LookAtRepository { .. } => false,
        }
    }
}
