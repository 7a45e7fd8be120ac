//! The calls of `skep backup`.

use crate::features::{backup_files, backups};
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, refused};
use common::command::Risks;
use manager_core::status::{FailureDetail, backup_status};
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

pub(crate) async fn set_up(
    call: &Context,
    request: v1::SetUpBackupsRequest,
) -> Reply<v1::SetUpBackupsResponse> {
    let risks = Risks::try_from(request.risks.unwrap_or_default())?;
    let update = request.update.unwrap_or_default().try_into()?;

    let warnings = Box::pin(backups::set_up(call.cluster(), update, risks)).await?;
    Ok(v1::SetUpBackupsResponse { warnings })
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

pub(crate) async fn status(call: &Context, _: v1::Empty) -> Reply<v1::BackupStatus> {
    let cluster = call.cluster();
    let detail = if call.is_read_only() {
        FailureDetail::Summary
    } else {
        FailureDetail::WithReason
    };

    let status = backup_status(&cluster.state(), cluster.now().wall, detail).map_err(refused)?;
    Ok((&status).into())
}
