//! The settings and jobs of backups.

use super::Malformed;
use super::field::{Field, if_missing, oneofs, same_messages};
use crate::v1;
use common::backup::{
    BackupHook, BackupJob, BackupPolicy, BackupRepository, BackupSettingsUpdate, BackupWork,
    SavedSnapshot, SnapshotsToForget, SshAccess, VolumesToSave,
};
use common::secret::Secret;

same_messages! {
    default "backup": BackupPolicy;
    "settings": BackupSettingsUpdate;
    "repository": BackupRepository;
    "repository.ssh": SshAccess;
    "job": BackupJob;
    "job.volumes": VolumesToSave;
    "job.hooks": BackupHook;
    "job.snapshots": SnapshotsToForget;
    "snapshot": SavedSnapshot;
}

oneofs! {
    v1::backup_job::Work = BackupWork {
        [Prepare(passphrase)] = [Prepare(passphrase)] passphrase;
        [SaveVolumes(volumes)] = [SaveVolumes(volumes)] volumes;
        [FindState(v1::Empty {})] = [FindState];
        [List(v1::Empty {})] = [List];
        [SaveState(v1::Empty {})] = [SaveState];
        [Forget(snapshots)] = [Forget(snapshots)] snapshots;
        [Check(reads_data)] = [Check { reads_data }] reads_data;
    }
}

impl Field<v1::SecretBytes> for Secret {
    fn read(wire: v1::SecretBytes, _: &'static str) -> Result<Secret, Malformed> {
        Ok(Secret::new(wire.bytes))
    }

    fn write(&self) -> v1::SecretBytes {
        let bytes = self.reveal().to_vec();
        v1::SecretBytes { bytes }
    }
}

if_missing! { v1::SecretBytes, Secret }
