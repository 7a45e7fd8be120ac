//! The call that changes autolock, and returns the unlock key.

use crate::features::autolock::{self, Action};
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use common::node::{NodeState, Role};
use proto::v1::{self, autolock_request::Action as Requested};

pub(crate) async fn change(
    call: &Context,
    request: v1::AutolockRequest,
) -> Reply<v1::AutolockResponse> {
    let cluster = call.cluster();
    match request.action() {
        Requested::Enable => autolock::change(cluster, Action::Enable).await?,
        Requested::Disable => autolock::change(cluster, Action::Disable).await?,
        Requested::Rotate => autolock::change(cluster, Action::Rotate).await?,
        Requested::Unspecified => {}
    }

    // The key comes from the state, because another request may have been committed later.
    let state = cluster.state();
    let managers = state.nodes().filter(|it| it.spec.role == Role::Manager);
    let others = managers.filter(|it| it.id != cluster.node());
    let down = others.filter(|it| it.status.state != NodeState::Ready);

    Ok(v1::AutolockResponse {
        unlock_key: state.unlock_key().map(|it| it.reveal().to_vec()),
        managers_down: down.map(|it| it.name.to_string()).collect(),
    })
}
