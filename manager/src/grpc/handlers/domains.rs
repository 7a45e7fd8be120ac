//! The calls about domains and their certificates.

use crate::features::domains;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use common::domains::DomainName;
use manager_core::status;
use proto::v1;
use tonic::Status;

pub(crate) async fn list(call: &Context, _: v1::Empty) -> Reply<v1::ListDomainsResponse> {
    let overview = call.cluster().read(status::domain_overview).await?;
    Ok((&overview).into())
}

pub(crate) async fn configure(
    call: &Context,
    request: v1::DomainSettingsUpdate,
) -> Reply<v1::Empty> {
    domains::configure(call.cluster(), request.try_into()?).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn retry(
    call: &Context,
    request: v1::RetryCertificateRequest,
) -> Reply<v1::Empty> {
    let name = request.name.parse::<DomainName>();
    let name = name.map_err(|it| Status::invalid_argument(it.to_string()))?;

    domains::retry(call.cluster(), name).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn read_logs(call: &Context, _: v1::Empty) -> Reply<v1::ReadRequestLogsResponse> {
    Ok(domains::logs::read(call.cluster()).await)
}
