//! Autolock: the data on a manager's disk is encrypted with an unlock key that only users have.
//!
//! A change warns about the managers that are down, because they apply it only when they are back.

use crate::connection::Client;
use crate::error::Error;
use crate::event::Event;
use common::command::{Command, Risks};
use common::secret::Secret;
use proto::v1;

/// Whether the data on the managers' disks is encrypted with an unlock key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Autolock {
    On,
    Off,
}

impl Client {
    /// Returns the unlock key if autolock is on afterwards. If it was on already, the key stays.
    pub async fn set_autolock(&self, setting: Autolock) -> Result<Option<Secret>, Error> {
        let is_on = setting == Autolock::On;
        self.change_autolock(&Command::SetAutolock { is_on }).await
    }

    /// Returns `None` if autolock is off.
    pub async fn unlock_key(&self) -> Result<Option<Secret>, Error> {
        Ok(self.read_unlock_key().await?.unlock_key.map(Secret::new))
    }

    /// Replaces the unlock key, and returns the new one. Returns `None` if autolock is off.
    pub async fn rotate_unlock_key(&self) -> Result<Option<Secret>, Error> {
        self.change_autolock(&Command::RotateUnlockKey).await
    }

    /// Lets the daemon start its manager, which is locked after a restart.
    pub async fn unlock(&self, key: &Secret) -> Result<(), Error> {
        let request = v1::UnlockRequest {
            unlock_key: key.reveal().to_vec(),
        };
        let response = self.local().await?.unlock(request).await?;

        self.read(response);
        Ok(())
    }

    async fn change_autolock(&self, command: &Command) -> Result<Option<Secret>, Error> {
        self.execute(command, Risks::Refuse).await?;

        // The key comes from the state, because another user may have replaced it since.
        let answer = self.read_unlock_key().await?;
        if !answer.managers_down.is_empty() {
            let managers = answer.managers_down;
            self.report(Event::UnlockKeyNotDelivered { managers });
        }
        Ok(answer.unlock_key.map(Secret::new))
    }

    async fn read_unlock_key(&self) -> Result<v1::UnlockKey, Error> {
        let response = self.control().await?.get_unlock_key(v1::Empty {}).await?;
        Ok(self.read(response))
    }
}
