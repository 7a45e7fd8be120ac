//! Autolock on this node: unlocks it, and keeps its key files encrypted with the cluster's key.

use super::manager_lifecycle::RaftLog;
use super::{LocalNode, NodeError};
use common::{node::Role, secret::Secret};
use proto::v1;

impl LocalNode {
    pub(super) fn check_unlocked(&self) -> Result<(), NodeError> {
        if self.options.keys.is_locked() {
            Err(NodeError::Locked)
        } else {
            Ok(())
        }
    }

    pub(super) async fn unlock(
        &mut self,
        request: v1::UnlockRequest,
    ) -> Result<v1::Empty, NodeError> {
        self.options.keys.unlock(Secret::new(request.unlock_key))?;
        self.resume().await?;
        Ok(v1::Empty {})
    }

    /// Applies the cluster's autolock setting. If that fails, the next event repeats it, at the
    /// latest the hourly check of the certificate.
    pub(super) async fn reconcile_autolock(&mut self) {
        let Some(member) = &self.member else { return };
        let desired = member.agent.membership.borrow().clone();
        if !desired.is_from_manager() {
            return;
        }

        match (desired.role, member.credentials.current().role) {
            (Role::Manager, _) => {}
            // A demoted manager gets no key, but has its database until its certificate is renewed.
            (Role::Worker, Role::Manager) => return,
            (Role::Worker, Role::Worker) if self.options.keys.unlock_key().is_none() => return,
            // What remains from its time as a manager must not be decrypted.
            (Role::Worker, Role::Worker) => {
                self.managers.stop(RaftLog::SetAside).await;
                if let Err(error) = self.options.keys.seal_manager_files() {
                    tracing::error!(%error, "cannot lock the files of the former manager");
                    return;
                }
            }
        }

        if let Err(error) = self.set_unlock_key(desired.unlock_key.as_ref()) {
            tracing::error!(%error, "cannot apply the autolock setting");
        }
    }

    pub(super) fn set_unlock_key(&self, new: Option<&Secret>) -> std::io::Result<()> {
        let keys = &self.options.keys;
        let old = keys.unlock_key();

        // Backups take seconds. A new key must be on the disk first, and an old one until the end.
        if new.is_some() {
            keys.set_unlock_key(new)?;
        }
        self.managers.change_backup_passphrase(old.as_ref(), new)?;
        keys.set_unlock_key(new)?;

        if old.as_ref() != new {
            tracing::info!(is_on = new.is_some(), "applied the autolock setting");
        }
        Ok(())
    }
}
