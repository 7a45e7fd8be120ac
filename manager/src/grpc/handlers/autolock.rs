//! Turns autolock on and off, and shows or rotates the unlock key. The leader sends the key to the
//! agents of all managers, which encrypt their key files with it.

use crate::grpc::Reply;
use crate::manager::Manager;
use common::node::{NodeState, Role};
use manager_core::state::change::Change;
use proto::v1::{self, autolock_request::Action};
use runtime::autolock::new_unlock_key;

pub(crate) async fn change(
    manager: &Manager,
    request: v1::AutolockRequest,
) -> Reply<v1::AutolockResponse> {
    let state = manager.state();
    let key = match (request.action(), state.unlock_key()) {
        (Action::Enable, None) | (Action::Rotate, Some(_)) => Some(new_unlock_key()),
        (Action::Enable | Action::Unspecified, current) => current.cloned(),
        (Action::Disable, _) | (Action::Rotate, None) => None,
    };
    if key.as_ref() != state.unlock_key() {
        manager.commit(vec![Change::SetUnlockKey { key }]).await?;
    }
    // Read again, because another request may have been committed later.
    let state = manager.state();
    let managers = state.nodes().filter(|it| it.spec.role == Role::Manager);
    let down = managers.filter(|it| it.status.state != NodeState::Ready && it.id != manager.node);
    Ok(v1::AutolockResponse {
        unlock_key: state.unlock_key().map(|it| it.reveal().to_vec()),
        managers_down: down.map(|it| it.name.to_string()).collect(),
    })
}
