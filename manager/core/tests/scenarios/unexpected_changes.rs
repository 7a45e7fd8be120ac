//! Changes that no request or plan contains. `deploy/fuzz` has found that they damaged the state.

use crate::image_requests::{commit, web};
use common::ServiceId;
use manager_core::state::State;
use manager_core::state::change::Change;

const WEB: ServiceId = ServiceId(1);

fn with_service() -> State {
    let mut state = State::default();
    commit(&mut state, vec![Change::CreateService { id: WEB, spec: Box::new(web("web:1")) }]);
    state
}

/// The old name stayed in the index, except on managers that started from a snapshot.
#[test]
fn a_service_cannot_be_renamed() {
    let state = with_service();
    let mut spec = Box::new(web("web:1"));
    spec.name = "other".parse().expect("a name");

    let rename = Change::SetServiceSpec { service: WEB, base: state.version(), spec };
    assert!(state.dry_run(vec![rename]).is_err());
}
