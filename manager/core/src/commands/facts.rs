//! What a decision needs from outside the cluster state: the questions, and the answers so far.
//!
//! Each method of [`Facts`] returns an answer, or stops the decision with the question for it. The
//! answers last as long as one command, so nothing is asked twice.

use super::{Decided, Undecided};
use crate::requests::RequestError;
use crate::requests::image_versions::RegistryAnswers;
use crate::state::change::Change;
use common::cluster::CertificateAuthority;
use common::cluster::alert::{Receiver, ReceiverKind};
use common::command::NewVolume;
use common::image::ImageRef;
use common::network::floating::FloatingAddress;
use common::node::Role;
use common::secret::Secret;
use common::stack::compose_project::ComposeProject;
use common::time::cron::TimeZone;
use common::volume::writers::RunningWriter;
use common::{Name, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// Something that takes IO or randomness to find out. Each has its field in [`Facts`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    /// The time zone with this name on the leader's machine. An empty name means its own zone.
    TimeZone(String),
    /// Waits until the nodes have reported the images that they have now.
    ImageReports,
    /// What the registries have under these names.
    Registries(BTreeSet<ImageRef>),
    /// Which of these nodes have a project of Docker Compose with this name.
    ComposeProjects {
        name: Name,
        nodes: Vec<NodeId>,
    },
    /// The containers on these nodes that write to data, and aren't tasks.
    Writers(BTreeSet<NodeId>),
    /// Has a node create a volume, unless it exists.
    CreateVolume {
        node: NodeId,
        volume: Box<NewVolume>,
    },
    /// Waits a moment for the agent of a node, which reconnects after an election.
    Reconnect(NodeId),
    /// Waits a moment for the tasks of removed services to leave these networks.
    LastTasks {
        networks: Vec<String>,
    },
    /// Whether a device on the network has this address.
    AddressInUse(FloatingAddress),
    /// Whether the manager can send alerts to this URL.
    Receiver {
        kind: ReceiverKind,
        url: Secret,
    },
    NewKeys,
    NewAuthority,
}

/// The answers to the questions of one command. An error is a text for the user.
#[derive(Debug, Default)]
pub struct Facts {
    pub time_zones: BTreeMap<String, TimeZone>,
    pub has_image_reports: bool,
    pub registries: RegistryAnswers,
    pub compose_projects: BTreeMap<NodeId, Result<Option<ComposeProject>, String>>,
    /// A node that hasn't answered has none. It checks again before it starts a task.
    pub writers: BTreeMap<NodeId, Vec<RunningWriter>>,
    pub created_volume: Option<Result<(), String>>,
    pub has_awaited_reconnect: bool,
    pub has_awaited_last_tasks: bool,
    pub is_address_in_use: Option<bool>,
    pub receiver: Option<Result<Receiver, String>>,
    pub new_keys: Option<NewKeys>,
    pub new_authority: Option<Result<CertificateAuthority, String>>,
}

/// A random replacement for each of the cluster's keys.
#[derive(Debug, Clone)]
pub struct NewKeys {
    pub worker_token: Secret,
    pub manager_token: Secret,
    /// It authenticates the heartbeats between nodes.
    pub peer_key: Secret,
    pub unlock_key: Secret,
}

impl Facts {
    pub(super) fn time_zone(&self, name: &str) -> Decided<&TimeZone> {
        let known = self.time_zones.get(name);
        or_ask(known, || Question::TimeZone(name.to_owned()))
    }

    pub(super) fn registries(&self, mut images: BTreeSet<ImageRef>) -> Decided<&RegistryAnswers> {
        images.retain(|it| !self.registries.contains_key(it));

        let known = images.is_empty().then_some(&self.registries);
        or_ask(known, || Question::Registries(images))
    }

    pub(super) fn compose_projects(
        &self,
        name: &Name,
        mut nodes: Vec<NodeId>,
    ) -> Decided<&BTreeMap<NodeId, Result<Option<ComposeProject>, String>>> {
        nodes.retain(|it| !self.compose_projects.contains_key(it));

        let known = nodes.is_empty().then_some(&self.compose_projects);
        let name = name.clone();
        or_ask(known, || Question::ComposeProjects { name, nodes })
    }

    pub(super) fn writers(
        &self,
        mut nodes: BTreeSet<NodeId>,
    ) -> Decided<&BTreeMap<NodeId, Vec<RunningWriter>>> {
        nodes.retain(|it| !self.writers.contains_key(it));

        let known = nodes.is_empty().then_some(&self.writers);
        or_ask(known, || Question::Writers(nodes))
    }

    pub(super) fn created_volume(
        &self,
        node: NodeId,
        volume: &NewVolume,
    ) -> Decided<&Result<(), String>> {
        or_ask(self.created_volume.as_ref(), || Question::CreateVolume {
            node,
            volume: Box::new(volume.clone()),
        })
    }

    pub(super) fn is_address_in_use(&self, floating: FloatingAddress) -> Decided<bool> {
        or_ask(self.is_address_in_use, || Question::AddressInUse(floating))
    }

    pub(super) fn receiver(&self, kind: ReceiverKind, url: &Secret) -> Decided<&Receiver> {
        let url = url.clone();
        match or_ask(self.receiver.as_ref(), || Question::Receiver { kind, url })? {
            Ok(receiver) => Ok(receiver),
            Err(reason) => Err(RequestError::Invalid(reason.clone()).into()),
        }
    }

    pub(super) fn new_keys(&self) -> Decided<&NewKeys> {
        or_ask(self.new_keys.as_ref(), || Question::NewKeys)
    }

    pub(super) fn new_authority(&self) -> Decided<&CertificateAuthority> {
        match or_ask(self.new_authority.as_ref(), || Question::NewAuthority)? {
            Ok(authority) => Ok(authority),
            Err(reason) => Err(RequestError::Conflict(reason.clone()).into()),
        }
    }
}

fn or_ask<T>(known: Option<T>, question: impl FnOnce() -> Question) -> Decided<T> {
    known.ok_or_else(|| Undecided::Ask(question()))
}

impl NewKeys {
    pub(super) fn replace_token(&self, role: Role) -> Change {
        let secret = match role {
            Role::Worker => self.worker_token.clone(),
            Role::Manager => self.manager_token.clone(),
        };
        Change::SetJoinSecret { role, secret }
    }

    pub(super) fn replace_peer_key(&self) -> Change {
        let key = self.peer_key.clone();
        Change::SetPeerKey { key }
    }

    /// Returns the changes that replace all keys that a worker can have.
    pub fn replace_shared_keys(&self) -> Vec<Change> {
        vec![
            self.replace_token(Role::Worker),
            self.replace_token(Role::Manager),
            self.replace_peer_key(),
        ]
    }
}
