//! Calls for backups in a repository of restic.

use crate::connection::Client;
use crate::error::Error;
use common::backup::BackupSettingsUpdate;
use common::command::Risks;
use common::status::backup::BackupStatus;
use proto::v1;

impl Client {
    pub async fn set_up_backups(
        &self,
        update: &BackupSettingsUpdate,
        risks: Risks,
    ) -> Result<(), Error> {
        let request = v1::SetUpBackupsRequest {
            update: Some(update.into()),
            risks: Some((&risks).into()),
        };
        let response = self.control().await?.set_up_backups(request).await?;

        self.report_warnings(self.read(response).warnings);
        Ok(())
    }

    /// Returns the number of the run, which the cluster then carries out.
    pub async fn start_backup(&self) -> Result<u64, Error> {
        let response = self.control().await?.start_backup(v1::Empty {}).await?;

        Ok(self.read(response).run)
    }

    pub async fn backup_status(&self) -> Result<BackupStatus, Error> {
        let mut control = self.control().await?;
        let response = control.get_backup_status(v1::Empty {}).await?;

        Ok(self.read(response).try_into()?)
    }

    pub async fn backup_status_if_set_up(&self) -> Result<Option<BackupStatus>, Error> {
        match self.backup_status().await {
            Ok(status) => Ok(Some(status)),
            Err(error) if error.kind() == crate::ErrorKind::Conflict => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the IDs of the recorded snapshots that the repository does not have.
    pub async fn lost_snapshots(&self) -> Result<Vec<String>, Error> {
        let mut control = self.control().await?;
        let response = control.find_lost_snapshots(v1::Empty {}).await?;

        Ok(self.read(response).ids)
    }

    pub async fn check_backups(&self, reads_data: bool) -> Result<(), Error> {
        let request = v1::CheckBackupsRequest { reads_data };
        let response = self.control().await?.check_backups(request).await?;

        self.read(response);
        Ok(())
    }
}
