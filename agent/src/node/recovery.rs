//! `skep restore`, `recover` and `rejoin`. Containers keep running meanwhile. If a
//! command fails, the node continues with the membership on its disk.

use super::commands::{JoinAs, init_parameters, listen_address};
use super::manager_lifecycle::{RaftLog, Recovery};
use super::{LocalNode, NodeError, ShutdownReason, join};
use crate::network::address;
use common::Version;
use common::backup::BackupRepository;
use common::secret::Secret;
use proto::v1;

const TOKEN_NEEDED: &str = "this machine has no certificate: run `skep rejoin --manager-token \
    TOKEN MANAGER`. If it was the only manager, run `skep recover` or `skep \
    restore`";
const NOT_DAMAGED: &str = "this node has no damaged cluster state: leave out --replace-state";

impl LocalNode {
    pub(super) async fn recover(
        &mut self,
        request: v1::RecoverRequest,
    ) -> Result<v1::RecoverResponse, NodeError> {
        self.check_unlocked()?;
        if request.backup.is_none() {
            self.check_not_disowned()?;
        }

        let mut init = request.init.unwrap_or_default();
        self.keep_addresses(&mut init.advertise_addr, &mut init.listen_addr);
        let repository = request
            .repository
            .map(BackupRepository::try_from)
            .transpose();
        let recovery = Recovery {
            parameters: init_parameters(&init)?,
            backup: request.backup.map(|it| Secret::new(it.state)),
            repository: repository.map_err(|it| NodeError::Refused(it.to_string()))?,
            before_entry: request.before_entry.map(Version),
            node: self.member.as_ref().map(|it| it.credentials.current().node),
        };

        let mut summary = self
            .managers
            .plan_recovery(&recovery)
            .await
            .map_err(|error| NodeError::Refused(error.to_string()))?;
        if recovery.backup.is_some() && recovery.node.is_some() {
            summary.push(
                "This machine is in a cluster now: anything that isn't in the backup will be lost."
                    .to_owned(),
            );
        }
        if let Some(entry) = recovery.before_entry {
            summary.push(format!(
                "The changes in log entry {entry} and all later ones are lost."
            ));
        }

        if !request.dry_run {
            self.identities.check_writable()?;
            self.shut_down(ShutdownReason::Restart).await;
            let started = self.managers.recover(recovery).await;
            if let Err(error) = self.become_first_manager(started).await {
                self.resume().await?;
                return Err(error);
            }
        }
        Ok(v1::RecoverResponse { summary })
    }

    /// A card that the managers refuse as outdated would begin a second cluster with old data.
    fn check_not_disowned(&self) -> Result<(), NodeError> {
        let Some(member) = &self.member else {
            return Ok(());
        };

        match &*member.agent.offline.borrow() {
            Some(offline) if offline.is_disowned => Err(NodeError::Refused(format!(
                "the cluster has gone on without this machine: {}. If all other managers have been \
                 lost since, restart skep here, and try again",
                offline.refusal()
            ))),
            Some(_) | None => Ok(()),
        }
    }

    /// Without options, a member keeps its addresses if the machine still has them.
    fn keep_addresses(&self, advertise: &mut String, listen: &mut String) {
        let Some(member) = &self.member else {
            return;
        };
        let record = &member.record;
        if !advertise.is_empty() || address::is_gone(record.address, record.address_owner) {
            return;
        }

        *advertise = record.address.to_string();
        if listen.is_empty() {
            *listen = record.listen.to_string();
        }
    }

    pub(super) async fn rejoin(
        &mut self,
        mut request: v1::LocalJoinRequest,
    ) -> Result<v1::LocalJoinResponse, NodeError> {
        self.check_unlocked()?;
        self.keep_addresses(&mut request.advertise_addr, &mut request.listen_addr);
        if request.token.is_empty() {
            return self.rejoin_with_certificate(request).await;
        }

        if request.name.is_empty()
            && let Some(member) = &self.member
        {
            request.name.clone_from(&member.record.name);
        }

        self.shut_down(ShutdownReason::Restart).await;
        let joined = self.join(request, JoinAs::ExistingNode).await;
        if self.member.is_none() {
            self.resume().await?;
        }
        joined
    }

    async fn rejoin_with_certificate(
        &mut self,
        request: v1::LocalJoinRequest,
    ) -> Result<v1::LocalJoinResponse, NodeError> {
        let member = self
            .member
            .as_ref()
            .ok_or_else(|| NodeError::Refused(TOKEN_NEEDED.into()))?;
        let mut record = member.record.clone();
        let credentials = member.credentials.clone();

        if !request.advertise_addr.is_empty() {
            record.address = address::advertised(&request.advertise_addr)?;
            record.address_owner = address::AddressOwner::of(record.address);
            // A manager that listens on one address must not begin to listen on all.
            let is_specific =
                request.listen_addr.is_empty() && !record.listen.ip().is_unspecified();
            record.listen = if is_specific {
                record.address
            } else {
                listen_address(&request.listen_addr, record.address)?
            };
        }
        if !request.manager.is_empty() {
            let manager = address::resolve(&address::with_port(&request.manager)).await?;
            record.managers.insert(0, manager.to_string());
        }
        self.record.save(&record)?;

        if request.replace_state {
            if member.start_manager_at.is_none() {
                return Err(NodeError::Refused(NOT_DAMAGED.to_owned()));
            }
            join::check_quorum(&credentials, &record.managers).await?;
            self.managers.stop(RaftLog::SetAside).await;
        }

        self.shut_down(ShutdownReason::Restart).await;
        self.resume().await?;

        let identity = credentials.current();
        let role = v1::Role::from(identity.role).into();
        Ok(v1::LocalJoinResponse {
            node: identity.node.0,
            name: record.name,
            role,
        })
    }
}
