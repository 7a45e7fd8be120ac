//! Changes that no request or plan contains. `deploy/dev/fuzz` has found that they damaged the state.

use crate::image_requests::{commit, web};
use common::ServiceId;
use common::service::Mode;
use manager_core::state::State;
use manager_core::state::change::Change;

const WEB: ServiceId = ServiceId(1);

fn with_service() -> State {
    let mut state = State::default();
    commit(
        &mut state,
        vec![Change::CreateService {
            id: WEB,
            spec: Box::new(web("web:1")),
        }],
    );
    state
}

/// The old name stayed in the index, except on managers that started from a snapshot.
#[test]
fn a_service_cannot_be_renamed() {
    let state = with_service();
    let mut spec = Box::new(web("web:1"));
    spec.name = "other".parse().expect("a name");

    let rename = Change::SetServiceSpec {
        service: WEB,
        base: state.version(),
        spec,
    };
    assert!(state.dry_run(vec![rename]).is_err());
}

/// The planner tried to allocate 64 GiB for the slots, on each leader in turn.
#[test]
fn a_job_cannot_have_billions_of_completions() {
    let mut spec = Box::new(web("web:1"));
    spec.mode = Mode::ReplicatedJob {
        completions: u32::MAX,
        concurrent_max: 0,
    };

    assert!(
        State::default()
            .dry_run(vec![Change::CreateService { id: WEB, spec }])
            .is_err()
    );
}
