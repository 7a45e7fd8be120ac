//! Leaving the cluster: a manager gives up its vote, the agent reports to the leader and stops its
//! tasks, and the machine is cleaned up. The user is informed about everything that stays.

use super::cleanup::{Cleanup, clean_up};
use super::manager_lifecycle::{ManagerError, NonManagerRole, RaftLog};
use super::{DISCONNECT_LIMIT, LocalNode, NodeError, stop};
use crate::agent::{DisconnectReason, offline};
use crate::engine::mount_points::MountPoints;
use common::{node::Role, volume::is_anonymous};
use proto::v1;
use std::{collections::BTreeSet, time::Duration};

/// How long a node that leaves waits for its agent to stop the tasks.
const STOP_LIMIT: Duration = Duration::from_secs(60);

/// What the cluster loses if this node leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    Worker,
    OneOfTheManagers,
    OnlyManager,
    /// A manager that is locked or has failed. It cannot read whether there are others.
    StoppedManager,
}

impl Loss {
    fn refusal_without_force(self) -> Option<&'static str> {
        match self {
            Loss::Worker => None,
            Loss::OneOfTheManagers => Some(
                "this node is a manager: demote it first (skep node demote self), or use --force",
            ),
            Loss::OnlyManager => Some(
                "this node is the only manager: if it leaves, the whole cluster ends; use --force \
                 to leave anyway",
            ),
            Loss::StoppedManager => {
                Some("this node is a manager: use --force to erase its state and backups")
            }
        }
    }
}

/// What a user must know after a manager has left.
#[derive(Debug, thiserror::Error)]
pub(super) enum ManagerWarning {
    #[error(
        "this node was the only manager, so the cluster has ended: its services, stacks, secrets, \
         configs and daily backups are deleted. Only a backup from elsewhere brings them back \
         (`skep restore`). Other nodes keep running their containers until they leave too"
    )]
    ClusterEnded,
    #[error(
        "the other managers still count {name} for their quorum, because {source}. On one of them, \
         run `skep node demote {name}`, or `skep recover` if the quorum is lost"
    )]
    StillVotes { name: String, source: ManagerError },
    #[error(
        "the manager on this node did not run, and its state and daily backups are deleted. If \
         there are other managers, run `skep node demote {name}` on one of them. Otherwise the \
         cluster has ended, and only a backup from elsewhere brings it back (`skep restore`)"
    )]
    DidNotRun { name: String },
}

impl LocalNode {
    pub(super) async fn leave(
        &mut self,
        request: v1::LeaveRequest,
    ) -> Result<v1::LeaveResponse, NodeError> {
        if !request.force {
            self.check_unlocked()?;
        }
        let Some(loss) = self.loss() else {
            return Err(NodeError::NotAMember);
        };
        if !request.force
            && let Some(refusal) = loss.refusal_without_force()
        {
            return Err(NodeError::Refused(refusal.to_owned()));
        }

        self.leave_and_clean_up().await
    }

    /// Also cleans up a machine that is not a member.
    pub(super) async fn leave_and_clean_up(&mut self) -> Result<v1::LeaveResponse, NodeError> {
        let loss = self.loss();
        let name = match self.record.load() {
            Ok(Some(record)) => record.name,
            Ok(None) | Err(_) => "NODE".to_owned(),
        };

        let warning = match loss {
            None | Some(Loss::Worker) => None,
            Some(Loss::OneOfTheManagers) => self.resign(&name).await,
            Some(Loss::OnlyManager) => Some(ManagerWarning::ClusterEnded),
            Some(Loss::StoppedManager) => Some(ManagerWarning::DidNotRun { name: name.clone() }),
        };
        if let Some(member) = &self.member {
            let reason = DisconnectReason::Leave;
            member.agent.disconnect(reason, DISCONNECT_LIMIT).await;
        }
        let cleanup = self.wipe().await?;

        let mut notes = describe_volumes(&cleanup.volumes);
        if matches!(loss, Some(Loss::Worker | Loss::OneOfTheManagers)) {
            notes.push(format!(
                "The cluster lists this node as down until you run `skep node rm {name}` on a \
                 manager."
            ));
        }

        let mut warnings: Vec<String> = warning.iter().map(ToString::to_string).collect();
        warnings.extend(cleanup.leftovers.iter().map(ToString::to_string));
        Ok(v1::LeaveResponse { notes, warnings })
    }

    /// Returns `None` if this machine is not a member.
    fn loss(&self) -> Option<Loss> {
        if self.options.keys.is_locked() {
            return Some(Loss::StoppedManager);
        }

        let role = self.member.as_ref()?.credentials.current().role;
        Some(match (self.managers.other_voters(), role) {
            (Some(0), _) => Loss::OnlyManager,
            (Some(_), _) => Loss::OneOfTheManagers,
            (None, Role::Manager) => Loss::StoppedManager,
            (None, Role::Worker) => Loss::Worker,
        })
    }

    async fn resign(&mut self, name: &str) -> Option<ManagerWarning> {
        let source = self.managers.resign().await.err()?;
        self.managers.hand_over().await;

        let name = name.to_owned();
        Some(ManagerWarning::StillVotes { name, source })
    }

    /// Stops all tasks, cleans up the machine, and erases the membership. That comes last, so that
    /// a node that is interrupted is still a member, and can leave again.
    pub(super) async fn wipe(&mut self) -> Result<Cleanup, NodeError> {
        let mut has_unfinished_requests = false;
        if let Some(member) = self.member.take() {
            let is_stopped = member.agent.stop_all(STOP_LIMIT).await;
            stop(&member.scope).await;

            // The agent may have asked for another network until it stopped.
            let is_creating = *member.agent.networks.is_creating.borrow();
            has_unfinished_requests = !is_stopped || is_creating;
        }

        let docker = self.docker();
        let mut cleanup = clean_up(docker.as_ref(), &self.options.run_dir).await;
        if has_unfinished_requests {
            cleanup.warn_of_unfinished_requests();
        }

        self.erase_membership().await?;
        Ok(cleanup)
    }

    /// Erases the identity, the Raft log and the known managers. Also works without the unlock key.
    async fn erase_membership(&mut self) -> Result<(), NodeError> {
        offline::erase(&self.options.data_dir).map_err(|error| {
            NodeError::Failed(format!(
                "cannot erase the stored tasks and secrets: {error}"
            ))
        })?;

        MountPoints::at(&self.options.data_dir)
            .erase()
            .map_err(|error| {
                NodeError::Failed(format!("cannot erase the list of disks: {error}"))
            })?;

        self.managers.stop(RaftLog::Erase).await;
        self.identities.erase()?;
        self.record.erase()?;
        let removed = self.options.keys.remove_lock();
        removed.map_err(|error| NodeError::Failed(format!("cannot turn autolock off: {error}")))?;
        self.managers.set_role(NonManagerRole::NotMember);
        Ok(())
    }
}

/// Never claims that there are no volumes, because those of plugins are not listed.
fn describe_volumes(volumes: &BTreeSet<String>) -> Vec<String> {
    let names = volumes.iter().map(String::as_str);
    let (anonymous, named): (Vec<&str>, Vec<&str>) = names.partition(|it| is_anonymous(it));

    let mut notes = Vec::new();
    if named.is_empty() {
        notes.push("Volumes and images stay on this machine: see `docker volume ls`.".to_owned());
    } else {
        notes.push(format!(
            "Images stay on this machine, and so do these volumes with their data: {}. `docker \
             volume rm` deletes them.",
            named.join(", ")
        ));
    }

    if !anonymous.is_empty() {
        notes.push(format!(
            "Anonymous volumes stay too ({} on this machine). `docker volume ls --filter \
             dangling=true` lists the volumes that no container uses.",
            anonymous.len()
        ));
    }
    notes
}
