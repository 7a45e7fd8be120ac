//! The calls about domains and their certificates.

use crate::features::domains;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use manager_core::status;
use proto::v1;

pub(crate) async fn list(call: &Context, _: v1::Empty) -> Reply<v1::ListDomainsResponse> {
    let overview = call.cluster().read(status::domain_overview).await?;
    Ok((&overview).into())
}

pub(crate) async fn read_logs(call: &Context, _: v1::Empty) -> Reply<v1::ReadRequestLogsResponse> {
    Ok(domains::logs::read(call.cluster()).await)
}
