//! The calls of `skep join-token` and of a joining node.

use super::convert::read_name;
use crate::features::joining::{self, Applicant};
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, invalid, refused};
use crate::grpc::headers::SOURCE;
use common::node::{NodeKind, Role};
use manager_core::requests::thefts;
use proto::v1;
use std::net::{IpAddr, SocketAddr};

pub(crate) async fn token(
    call: &Context,
    request: v1::GetJoinTokenRequest,
) -> Reply<v1::GetJoinTokenResponse> {
    let cluster = call.cluster();
    let role = Role::try_from(request.role())?;

    // A token with the stolen CA would make a machine send the new secret to the thief.
    thefts::check_keys_replaced(&cluster.state()).map_err(refused)?;

    Ok(v1::GetJoinTokenResponse {
        token: joining::token(cluster, role)?.to_string(),
        address: cluster.address().to_string(),
    })
}

pub(crate) async fn join(call: &Context, request: v1::JoinRequest) -> Reply<v1::JoinResponse> {
    let cluster = call.cluster();
    let token = joining::check_token(cluster, &request.secret)?;
    let applicant = read_applicant(request, call.header(SOURCE))?;
    let joined = joining::join(cluster, token, applicant).await?;

    Ok(v1::JoinResponse {
        node: joined.subject.node.0,
        cluster: joined.subject.cluster.0,
        name: joined.name.to_string(),
        role: v1::Role::from(joined.subject.role).into(),
        certificate_pem: joined.certificate_pem,
        authority_pem: joined.authority_pem,
        managers: cluster.manager_addresses(),
        unlock_key: joined.unlock_key.map(|it| it.reveal().to_vec()),
    })
}

fn read_applicant(request: v1::JoinRequest, source: Option<IpAddr>) -> Reply<Applicant> {
    let name = match request.name.as_str() {
        "" => None,
        given => Some(read_name(given)?),
    };

    Ok(Applicant {
        name,
        kind: NodeKind::try_from(request.kind())?,
        address: read_address(&request.address)?,
        is_address_detected: request.is_address_detected,
        source,
        availability: proto::convert::availability(request.availability()),
        hostname: request.hostname,
        program_version: request.program_version,
        csr_der: request.csr_der,
        is_rejoin: request.is_rejoin,
    })
}

pub(super) fn read_address(given: &str) -> Reply<SocketAddr> {
    given
        .parse()
        .map_err(|_| invalid(format!("`{given}` is not an address")))
}
