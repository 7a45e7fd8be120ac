//! The calls of `skep ca`, and of nodes that renew their certificates.

use super::dispatcher::check_not_older;
use crate::features::certificates;
use crate::grpc::access;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use crate::grpc::headers::SERIAL;
use common::node::NodeState;
use manager_core::state::ca_rotation::Step;
use proto::v1::{self, ca_status};
use tonic::Status;

pub(crate) async fn renew(call: &Context, request: v1::RenewRequest) -> Reply<v1::RenewResponse> {
    let node = call.calling_node()?;
    let Some(serial) = call.header(SERIAL) else {
        return Err(Status::permission_denied(
            "the call has no serial number of a certificate",
        ));
    };

    check_not_older(call.cluster(), request.membership_version.map(Into::into))?;

    let state = call.cluster().state();
    access::check_serial(&state, node, serial)?;
    let renewed = certificates::renew(call.cluster(), &state, node, &request.csr_der)?;

    Ok(v1::RenewResponse {
        certificate_pem: renewed.certificate_pem,
        role: v1::Role::from(renewed.role).into(),
        authority_pem: state.trusted_authorities(),
        pinned_keys: state.pinned_keys().into_iter().map(|it| it.0).collect(),
    })
}

pub(crate) async fn status(call: &Context, _: v1::Empty) -> Reply<v1::CaStatus> {
    let record = call.cluster().record()?;
    let state = call.cluster().state();

    let step = match state.ca_rotation().step {
        None => ca_status::Step::Unspecified,
        Some(Step::PinKeys { .. }) => ca_status::Step::PinKeys,
        Some(Step::TrustNew { .. }) => ca_status::Step::TrustNew,
        Some(Step::Reissue { .. }) => ca_status::Step::Reissue,
        Some(Step::DistrustOld) => ca_status::Step::DistrustOld,
    };
    let waiting_for = state.nodes_to_renew();
    let down = state
        .nodes()
        .filter(|it| it.status.state != NodeState::Ready);

    Ok(v1::CaStatus {
        certificate_pem: record.authority.certificate_pem.clone(),
        step: step.into(),
        waiting_for: waiting_for.map(|it| it.name.to_string()).collect(),
        down: down.map(|it| it.name.to_string()).collect(),
        is_replacing_keys: state.is_replacing_keys(),
    })
}
