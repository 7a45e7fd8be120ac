//! The calls about domains and their certificates.

use crate::features::domains;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use common::domains::DomainName;
use manager_core::status::{self, DomainView};
use proto::v1;
use tonic::Status;

pub(crate) async fn list(call: &Context, _: v1::Empty) -> Reply<v1::ListDomainsResponse> {
    let response = call.cluster().read(|view| {
        let stored = view.state.domains();
        let traffic = view.state.routes().map(|(service, _)| {
            let recent = view.reported.recent_traffic(service.id, view.now.at);
            (service.spec.name.to_string(), (&recent).into())
        });

        v1::ListDomainsResponse {
            domains: status::domains(view).into_iter().map(write_view).collect(),
            proxy: Some((&stored.proxy).into()),
            acme: Some((&stored.acme).into()),
            traffic: traffic.collect(),
            local_ca_pem: stored
                .local_ca
                .as_ref()
                .map(|it| it.certificate_pem.clone()),
        }
    });
    Ok(response.await?)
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

fn write_view(view: DomainView) -> v1::DomainView {
    let (issuer, expires) = view.certificate.unzip();

    v1::DomainView {
        url: view.url,
        service: view.service.map(|it| it.to_string()).unwrap_or_default(),
        target: view.target,
        issuer: issuer.unwrap_or_default(),
        expires_millis: expires.map(|it| it.0),
        problem: view.problem.unwrap_or_default(),
    }
}
