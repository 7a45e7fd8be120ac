//! The call of `skep service scale NAME=auto`.

use crate::grpc::Reply;
use crate::grpc::handlers::control::refused;
use crate::manager::Manager;
use manager_core::requests;
use proto::v1;

pub(crate) async fn resume(manager: &Manager, request: v1::ServiceName) -> Reply<v1::Empty> {
    let change =
        requests::autoscaling::resume(&manager.state(), &request.service).map_err(refused)?;
    manager.commit(vec![change]).await?;
    Ok(v1::Empty {})
}
