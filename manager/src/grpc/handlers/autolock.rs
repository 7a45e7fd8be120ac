//! The call that returns the unlock key.

use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use common::node::{NodeState, Role};
use proto::v1;

pub(crate) async fn unlock_key(call: &Context, _: v1::Empty) -> Reply<v1::UnlockKey> {
    let cluster = call.cluster();
    let state = cluster.state();
    let managers = state.nodes().filter(|it| it.spec.role == Role::Manager);
    let others = managers.filter(|it| it.id != cluster.node());
    let down = others.filter(|it| it.status.state != NodeState::Ready);

    Ok(v1::UnlockKey {
        unlock_key: state.unlock_key().map(|it| it.reveal().to_vec()),
        managers_down: down.map(|it| it.name.to_string()).collect(),
    })
}
