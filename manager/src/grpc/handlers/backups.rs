//! The call of `skep backup`.

use crate::features::backup_files;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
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
