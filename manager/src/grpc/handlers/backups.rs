//! The calls of `skep backup` and `skep volume restore`.

use super::convert::confirmation;
use crate::features::{backup_files, backups};
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, invalid, refused};
use common::WallTime;
use common::backup::Snapshot;
use manager_core::requests::backups::{self as requests, VolumeRestore};
use manager_core::state::backups::{BackupFailure, BackupPart};
use manager_core::state::{State, lookup};
use proto::v1;
use tonic::Status;

pub(crate) async fn get(call: &Context, _: v1::Empty) -> Reply<v1::Backup> {
    // A manager that has not received the state would return an empty backup.
    call.cluster().record()?;

    match backup_files::encode(&call.cluster().state()) {
        Ok(state) => Ok(v1::Backup { state }),
        Err(error) => Err(Status::internal(error.to_string())),
    }
}

pub(crate) async fn set_up(call: &Context, request: v1::SetUpBackupsRequest) -> Reply<v1::Empty> {
    let update = request.update.unwrap_or_default().try_into()?;
    let confirmation = confirmation(request.is_confirmed);

    Box::pin(backups::set_up(call.cluster(), update, confirmation)).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn start(call: &Context, _: v1::Empty) -> Reply<v1::StartBackupResponse> {
    let run = backups::start(call.cluster()).await?;
    Ok(v1::StartBackupResponse { run })
}

pub(crate) async fn check(call: &Context, request: v1::CheckBackupsRequest) -> Reply<v1::Empty> {
    Box::pin(backups::check(call.cluster(), request.reads_data)).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn find_lost(call: &Context, _: v1::Empty) -> Reply<v1::SnapshotIds> {
    let lost = Box::pin(backups::find_lost(call.cluster(), backups::LIST_LIMIT)).await?;
    let ids = lost.iter().map(ToString::to_string).collect();
    Ok(v1::SnapshotIds { ids })
}

pub(crate) async fn restore_volume(
    call: &Context,
    request: v1::RestoreVolumeRequest,
) -> Reply<v1::Empty> {
    let snapshot = request.snapshot.map(|it| it.parse()).transpose();
    let new_name = request.new_name.map(|it| it.parse()).transpose();
    let given = VolumeRestore {
        volume: request.volume,
        snapshot: snapshot.map_err(invalid)?,
        not_after: request.not_after_millis.map(WallTime),
        new_name: new_name.map_err(invalid)?,
        node: request.node.map(|it| call.resolve_node(&it)),
    };

    backups::restore_volume(call.cluster(), given, confirmation(request.is_confirmed)).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn status(call: &Context, _: v1::Empty) -> Reply<v1::BackupStatus> {
    let state = call.cluster().state();
    let now = call.cluster().now().wall;
    let backups = state.backups();
    let settings = requests::settings(&state).map_err(refused)?;
    let zone = &settings.zone;

    let schedule = settings.schedule.as_ref();
    let next_run = schedule.and_then(|it| it.next(zone, now));

    // The reason can contain the names of files, and the output of a container.
    let failure = |(part, failure): (&BackupPart, &BackupFailure)| {
        let summary = failure.summary(part);
        if call.is_read_only() {
            return summary;
        }
        format!("{summary}: {}", failure.text)
    };
    let snapshots = backups.snapshots.iter();
    let not_saved = state.not_saved_volumes();

    Ok(v1::BackupStatus {
        location: settings.repository.location.to_string(),
        schedule: schedule.map_or(String::new(), |it| format!("{it} ({})", zone.name)),
        next_run: next_run.map_or(String::new(), |it| zone.display(it, now)),
        retention: settings.retention.to_string(),
        runs_ended: backups.run - u64::from(!backups.pending.is_empty()),
        activity: backups.current_part().map(BackupPart::activity),
        failures: backups.failures.iter().map(failure).collect(),
        not_saved: not_saved.iter().map(ToString::to_string).collect(),
        snapshots: snapshots.map(|it| snapshot_view(&state, it)).collect(),
    })
}

fn snapshot_view(state: &State, snapshot: &Snapshot) -> v1::SnapshotView {
    v1::SnapshotView {
        id: snapshot.id.to_string(),
        time_millis: snapshot.time.0,
        volumes: snapshot.volumes.iter().map(ToString::to_string).collect(),
        node_name: lookup::node_name(state, snapshot.node),
        size_bytes: snapshot.size_bytes,
    }
}
