//! Tests of the goals of a service.

use super::*;
use common::container::ContainerSpec;
use common::service::update::{Update, UpdateFailure};
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::{ServiceId, Stamp, Version};

fn update(state: UpdateState, has_failed: bool) -> Option<Update> {
    let trouble = has_failed.then_some(UpdateFailure::NoProgress {
        for_at_least: Duration::from_secs(600),
    });
    let started = Stamp::default();
    let since = Stamp::default();
    Some(Update {
        state,
        started,
        since,
        base: Some(1),
        trouble,
    })
}

#[test]
fn only_the_command_s_own_update_counts() {
    use UpdateState::{Completed, Paused, RollbackPaused, RolledBack, RollingBack, Updating};
    let of = |number, is_under_way| Goal::Revision {
        number,
        is_under_way,
    };
    let in_progress = of(2, true);
    let unchanged = of(2, false);
    let paused = "update paused: no progress for 600 s";
    let rollback_paused = "rollback paused: no progress for 600 s";
    let rolled_back = "update rolled back: no progress for 600 s";
    let superseded = "another command replaced version 2 of the service by version ";
    let cases = [
        (2, update(Updating, false), in_progress, ""),
        (2, update(Completed, false), in_progress, ""),
        (2, update(Paused, true), in_progress, paused),
        (
            2,
            update(RollbackPaused, true),
            in_progress,
            rollback_paused,
        ),
        // Automatic rollbacks.
        (3, update(RollingBack, true), in_progress, ""),
        (3, update(RolledBack, true), in_progress, rolled_back),
        (
            3,
            update(RollbackPaused, true),
            in_progress,
            rollback_paused,
        ),
        // Earlier failures.
        (2, update(RolledBack, true), unchanged, ""),
        (2, update(Paused, true), unchanged, ""),
        (2, update(Paused, true), Goal::Replicas, ""),
        (3, update(RolledBack, true), Goal::Replicas, ""),
        // The version of a running rollback was deployed again.
        (2, update(RolledBack, true), in_progress, ""),
        // Another command.
        (3, update(Updating, false), in_progress, superseded),
        (3, update(Completed, false), in_progress, superseded),
        (3, update(Paused, true), in_progress, superseded),
        (3, update(RollingBack, false), in_progress, superseded),
        (4, update(RolledBack, true), in_progress, superseded),
        (3, None, unchanged, superseded),
        // Without a command.
        (2, update(Paused, true), Goal::Spec, paused),
        (2, update(RolledBack, true), Goal::Spec, ""),
    ];
    let container = ContainerSpec::of_image("web:1".parse().expect("an image"));
    let mode = Mode::Replicated { replicas: 1 };
    let task_spec = TaskSpec::of_container(container);
    let spec = ServiceSpec::new("web".parse().expect("a name"), mode, task_spec);
    let service = Service::new(ServiceId(1), spec, Version(1), Stamp::default());
    for (number, update, goal, expected) in cases {
        let case = format!("{number} {update:?} {goal:?}");
        let failure = failed_update(
            &State::default(),
            &Service {
                number,
                update,
                ..service.clone()
            },
            goal,
        );
        let failure = failure.unwrap_or_default();
        assert_eq!(failure.is_empty(), expected.is_empty(), "{case}: {failure}");
        assert!(failure.starts_with(expected), "{case}: {failure}");
    }
}

#[test]
fn a_stack_has_failed_if_one_service_has() {
    let progressing = |it: &str| Progress::Progressing {
        reason: it.to_owned(),
    };
    let failed = |it: &str| Progress::Failed {
        reason: it.to_owned(),
        exit_code: Some(3),
    };
    let services = [
        ("a", Progress::Converged),
        ("b", progressing("new")),
        ("c", progressing("ready")),
        ("d", failed("exit")),
    ];
    let services: Vec<(&str, &Progress)> = services.iter().map(|(name, it)| (*name, it)).collect();
    let expected = [
        Progress::Converged,
        progressing("b: new"),
        progressing("b: new"),
        failed("d: exit"),
    ];
    for (count, expected) in (1..).zip(expected) {
        assert_eq!(combined(&services[..count]), expected);
    }
    assert_eq!(combined(&services[3..]), failed("exit"));
}
