//! Table tests of the worker: inputs as text, and the resulting actions as text.

use crate::worker_script::{check, run};
use expect_test::expect;

#[test]
fn task_with_a_local_image_starts_at_once() {
    check(
        "restart; listing; listed; all 1=run; done 1 created; done 1 started; event 1 started",
        expect![[r#"
            all 1=run: report 1 Accepted, create 1
            done 1 created: report 1 Starting, start 1
            done 1 started: report 1 Running"#]],
    );
    // A short task exits before the engine's answer arrives.
    check(
        "restart; listing; listed; all 1=run; done 1 created; event 1 started; event 1 died:0;
         done 1 started",
        expect![[r#"
            all 1=run: report 1 Accepted, create 1
            done 1 created: report 1 Starting, start 1
            event 1 started: report 1 Running
            event 1 died:0: report 1 Complete"#]],
    );
}

#[test]
fn a_task_waits_for_its_networks_until_it_is_stopped() {
    check(
        "restart; listing; listed; all 1=run; fail 1 create networks; fail 1 create networks;
         progress 1 ready; all 1=stop; fail 1 create networks",
        expect![[r#"
            all 1=run: report 1 Accepted, create 1
            fail 1 create networks: report 1 Accepted "why", create 1
            fail 1 create networks: create 1
            progress 1 ready: report 1 Accepted "ready"
            fail 1 create networks: report 1 Accepted "why", report 1 Shutdown"#]],
    );
}

#[test]
fn a_container_is_created_only_when_the_managers_know_the_volumes_of_its_image() {
    check(
        "restart; listing; listed; all 1=run; fail 1 create new-volume; listing; listed;
         all 1=run; reports; put 1=run+volume; done 1 created",
        expect![[r#"
            all 1=run: report 1 Accepted, create 1
            fail 1 create new-volume: report 1 Preparing "waiting until the managers have recorded the volumes of its image" {"/data"}
            reports: report 1 Preparing "waiting until the managers have recorded the volumes of its image" {"/data"}
            put 1=run+volume: create 1
            done 1 created: report 1 Starting, start 1"#]],
    );
}

#[test]
fn only_missing_images_are_pulled() {
    check(
        "restart; listing; listed; all 1=run; fail 1 create image-missing; progress 1 half;
         progress 1 half; done 1 pulled; done 1 created; done 1 started",
        expect![[r#"
            all 1=run: report 1 Accepted, create 1
            fail 1 create image-missing: report 1 Preparing "pulling redis:7", pull 1
            progress 1 half: report 1 Preparing "half"
            done 1 pulled: create 1
            done 1 created: report 1 Starting, start 1
            done 1 started: report 1 Running"#]],
    );
    check(
        "restart; listing; listed; all 1=run 2=run; fail 1 create image-missing;
         fail 1 pull no-image; fail 2 create image-missing; fail 2 pull registry;
         all 1=stop 2=remove",
        expect![[r#"
            all 1=run 2=run: report 1 Accepted, create 1, report 2 Accepted, create 2
            fail 1 create image-missing: report 1 Preparing "pulling redis:7", pull 1
            fail 1 pull no-image: report 1 Rejected (No such image: redis:7 (why))
            fail 2 create image-missing: report 2 Preparing "pulling redis:7", pull 2
            fail 2 pull registry: report 2 Rejected (No such image: redis:7; trying again (why))"#]],
    );
    // The image is still missing after the pull: no second pull.
    check(
        "restart; listing; listed; all 1=run; fail 1 create image-missing; done 1 pulled;
         fail 1 create image-missing; listing; listed",
        expect![[r#"
            all 1=run: report 1 Accepted, create 1
            fail 1 create image-missing: report 1 Preparing "pulling redis:7", pull 1
            done 1 pulled: create 1
            fail 1 create image-missing: report 1 Rejected (No such image: redis:7 (the engine does not have the image although the pull succeeded))"#]],
    );
}

#[test]
fn pull_policies() {
    check(
        "restart; listing; listed; all 1=run:always; done 1 pulled; done 1 created; done 1 started",
        expect![[r#"
            all 1=run:always: report 1 Accepted, report 1 Preparing "pulling redis:7", pull 1
            done 1 pulled: create 1
            done 1 created: report 1 Starting, start 1
            done 1 started: report 1 Running"#]],
    );
    check(
        "restart; listing; listed; all 1=run:always; fail 1 pull registry",
        expect![[r#"
        all 1=run:always: report 1 Accepted, report 1 Preparing "pulling redis:7", pull 1
        fail 1 pull registry: report 1 Rejected (No such image: redis:7; trying again (why))"#]],
    );
    check(
        "restart; listing; listed; all 1=run:never; done 1 created; done 1 started",
        expect![[r#"
        all 1=run:never: report 1 Accepted, create 1
        done 1 created: report 1 Starting, start 1
        done 1 started: report 1 Running"#]],
    );
    check(
        "restart; listing; listed; all 1=run:never; fail 1 create image-missing; fail 1 pull copy",
        expect![[r#"
            all 1=run:never: report 1 Accepted, create 1
            fail 1 create image-missing: report 1 Preparing "pulling redis:7", copy-image 1
            fail 1 pull copy: report 1 Rejected (No such image: redis:7; cannot copy it from other nodes (why))"#]],
    );
    check(
        "restart; listing; listed; all 1=run:never/never; fail 1 create image-missing; listing;
         listed",
        expect![[r#"
            all 1=run:never/never: report 1 Accepted, create 1
            fail 1 create image-missing: report 1 Rejected (No such image: redis:7 (not on this node, and both `--pull` and `--image-share` are `never`))"#]],
    );
    check(
        "restart; listing; listed; all 1=run:always/only; fail 1 create image-missing",
        expect![[r#"
            all 1=run:always/only: report 1 Accepted, create 1
            fail 1 create image-missing: report 1 Preparing "pulling redis:7", copy-image 1"#]],
    );
}

#[test]
fn stop_does_not_wait_for_a_pull() {
    check(
        "restart; listing; listed; all 1=run; fail 1 create image-missing; put 1=stop;
         progress 1 half; done 1 pulled",
        expect![[r#"
            all 1=run: report 1 Accepted, create 1
            fail 1 create image-missing: report 1 Preparing "pulling redis:7", pull 1
            put 1=stop: report 1 Shutdown"#]],
    );
    check(
        "restart; listing; listed; all 1=run; fail 1 create image-missing; unassign 1;
         done 1 pulled; empty",
        expect![[r#"
            all 1=run: report 1 Accepted, create 1
            fail 1 create image-missing: report 1 Preparing "pulling redis:7", pull 1
            empty: true"#]],
    );
}

#[test]
fn engine_refuses_operations() {
    check(
        "restart; listing; listed; all 1=run 2=run 3=run; fail 1 create bind; fail 2 create refused;
         done 3 created; fail 3 start refused; all; done 3 removed; empty",
        expect![[r#"
            all 1=run 2=run 3=run: report 1 Accepted, create 1, report 2 Accepted, create 2, report 3 Accepted, create 3
            fail 1 create bind: report 1 Rejected (bind source path does not exist on this node: /data)
            fail 2 create refused: report 2 Rejected (why)
            done 3 created: report 3 Starting, start 3
            fail 3 start refused: report 3 Failed (why)
            all: remove 3
            empty: true"#]],
    );
    // A refused stop or removal is retried after the next listing.
    check(
        "restart; listing; listed 1=running; all; fail 1 stop refused; event 2 died:1; listing;
         listed 1=running; done 1 stopped; fail 1 remove refused; listing; listed 1=exited:0;
         fail 1 remove no-container; empty",
        expect![[r#"
            all: stop 1
            fail 1 stop refused: list later
            listed 1=running: stop 1
            done 1 stopped: remove 1
            fail 1 remove refused: list later
            listed 1=exited:0: remove 1
            empty: true"#]],
    );
}

#[test]
fn exit_states() {
    check(
        "restart; listing; listed 1=running 2=running 3=running 4=running 5=running;
         all 1=run 2=run 3=run 4=run 5=stop; event 1 died:0; event 2 died:1; event 3 died:137!;
         event 4 removed; event 5 died:143; done 5 stopped",
        expect![[r#"
            all 1=run 2=run 3=run 4=run 5=stop: report 1 Running, report 2 Running, report 3 Running, report 4 Running, report 5 Running, stop 5
            event 1 died:0: report 1 Complete
            event 2 died:1: report 2 Failed (exited with code 1)
            event 3 died:137!: report 3 Failed (out of memory: killed by the kernel at its memory limit (exit 137))
            event 4 removed: report 4 Failed (its container was removed from outside)
            event 5 died:143: report 5 Shutdown"#]],
    );
    // An exited container is started externally: it is stopped, because a task is a single attempt.
    check(
        "restart; listing; listed 1=running; all 1=run; event 1 died:3; event 1 started;
         done 1 stopped",
        expect![[r#"
            all 1=run: report 1 Running
            event 1 died:3: report 1 Failed (exited with code 3)
            event 1 started: stop 1"#]],
    );
}

#[test]
fn stopped_and_removed_tasks() {
    // `Shutdown` keeps the container for its logs; `Remove` and a missing assignment remove it.
    check(
        "restart; listing; listed 1=running 2=running 3=running; all 1=stop 2=remove;
         done 1 stopped; done 2 stopped; done 3 stopped; done 2 removed; done 3 removed; unassign 2;
         all; done 1 removed; empty",
        expect![[r#"
            all 1=stop 2=remove: report 1 Running, stop 1, report 2 Running, stop 2, stop 3
            done 1 stopped: report 1 Shutdown
            done 2 stopped: report 2 Shutdown, remove 2
            done 3 stopped: remove 3
            all: remove 1
            empty: true"#]],
    );
    // No container exists yet.
    check(
        "restart; listing; listed; all 1=stop 2=remove; unassign 1 2; empty",
        expect![[r#"
            all 1=stop 2=remove: report 1 Shutdown, report 2 Shutdown
            empty: true"#]],
    );
    // A create or start request is in progress: the stop follows its result.
    check(
        "restart; listing; listed; all 1=run 2=run 3=run; put 1=stop 2=remove; unassign 3;
         done 1 created; done 2 created; done 3 created; done 2 removed; done 3 removed",
        expect![[r#"
            all 1=run 2=run 3=run: report 1 Accepted, create 1, report 2 Accepted, create 2, report 3 Accepted, create 3
            done 1 created: report 1 Shutdown
            done 2 created: report 2 Shutdown, remove 2
            done 3 created: remove 3"#]],
    );
    check(
        "restart; listing; listed; all 1=run; done 1 created; put 1=stop; done 1 started;
         done 1 stopped",
        expect![[r#"
            all 1=run: report 1 Accepted, create 1
            done 1 created: report 1 Starting, start 1
            done 1 started: report 1 Running, stop 1
            done 1 stopped: report 1 Shutdown"#]],
    );
}

#[test]
fn containers_are_adopted_and_kept_until_the_first_assignments() {
    check(
        "restart; listing; listed 1=running 2=created 3=exited:0 4=running; event 1 started;
         all 1=run 2=run 3=run",
        expect![[r#"
            all 1=run 2=run 3=run: report 1 Running, report 2 Starting, start 2, report 3 Complete, stop 4"#]],
    );
    // The managers may not have the report that the task ran. Still, it must not run again.
    check(
        "restart; listing; listed 1=running; event 1 removed; all 1=run",
        expect!["all 1=run: report 1 Failed (its container was removed from outside)"],
    );
    // Assignments arrive before the first listing.
    check(
        "restart; all 1=run 2=run 3=stop; listing; listed 1=running 3=running; done 3 stopped",
        expect![[r#"
            all 1=run 2=run 3=stop: report 1 Accepted, report 2 Accepted
            listed 1=running 3=running: report 1 Running, create 2, report 3 Running, stop 3
            done 3 stopped: report 3 Shutdown"#]],
    );
    // Name conflicts: an existing container of the task is adopted, and one that the engine is still
    // creating is awaited.
    check(
        "restart; listing; listed; all 1=run 2=run; fail 1 create name-taken;
         fail 2 create name-taken; listing; listed 1=running; fail 2 create name-taken",
        expect![[r#"
            all 1=run 2=run: report 1 Accepted, create 1, report 2 Accepted, create 2
            fail 1 create name-taken: list
            fail 2 create name-taken: list
            listed 1=running: report 1 Running, create 2
            fail 2 create name-taken: list later"#]],
    );
}

#[test]
fn a_name_that_stays_taken_for_ten_minutes_rejects_the_task() {
    let conflicts = "fail 1 create name-taken; listing; listed;".repeat(120);
    let script = format!("restart; listing; listed; all 1=run; {conflicts}");
    assert!(!run(&script).contains("Rejected"));

    let actions = run(&format!("{script} fail 1 create name-taken"));
    assert!(actions.ends_with("report 1 Rejected (a container with this name already exists)"));
}

#[test]
fn operations_that_finish_after_they_were_given_up_are_adopted() {
    // The first attempt has reserved the name, and its container appears later.
    check(
        "restart; listing; listed; all 1=run; fail 1 create unreachable; listing; listed;
         fail 1 create name-taken; listing; listed; fail 1 create name-taken; listing;
         listed 1=created; fail 1 start unreachable; event 1 started",
        expect![[r#"
            all 1=run: report 1 Accepted, create 1
            fail 1 create unreachable: list
            listed: report 1 Preparing "the engine did not answer: why", create 1
            fail 1 create name-taken: list
            listed: create 1
            fail 1 create name-taken: list later
            listed 1=created: report 1 Starting, start 1
            fail 1 start unreachable: list
            event 1 started: report 1 Running"#]],
    );
    // The container may still start, so only its removal ends the task.
    check(
        "restart; listing; listed 1=created; all 1=run; put 1=stop; fail 1 start unreachable;
         listing; listed 1=created; done 1 removed",
        expect![[r#"
            all 1=run: report 1 Starting, start 1
            fail 1 start unreachable: list
            listed 1=created: report 1 Starting "the engine did not answer: why", remove 1
            done 1 removed: report 1 Shutdown"#]],
    );
    // The start finishes before the removal, so the task ends only after a stop.
    check(
        "restart; listing; listed 1=created; all 1=run; put 1=stop; fail 1 start unreachable;
         listing; listed 1=created; fail 1 remove refused; listing; listed 1=running;
         done 1 stopped",
        expect![[r#"
            all 1=run: report 1 Starting, start 1
            fail 1 start unreachable: list
            listed 1=created: report 1 Starting "the engine did not answer: why", remove 1
            fail 1 remove refused: list later
            listed 1=running: report 1 Running, stop 1
            done 1 stopped: report 1 Shutdown"#]],
    );
}

#[test]
fn an_unhealthy_task_keeps_running_until_it_is_one_of_several() {
    check(
        "restart; listing; listed 1=running; all 1=run+keep; event 1 check:unhealthy:refused;
         event 1 check:healthy; event 1 check:unhealthy:refused; put 1=run; done 1 stopped",
        expect![[r#"
            all 1=run+keep: report 1 Running
            event 1 check:unhealthy:refused: report 1 Running (its health check failed (refused))
            event 1 check:healthy: report 1 Running
            event 1 check:unhealthy:refused: report 1 Running (its health check failed (refused))
            put 1=run: report 1 Running "being stopped: its health check failed (refused)" (its health check failed (refused)), stop 1
            done 1 stopped: report 1 Failed (its health check failed (refused))"#]],
    );
}

#[test]
fn an_unhealthy_task_has_failed_even_if_its_stop_was_given_up() {
    let actions = run(
        "restart; listing; listed 1=running; all 1=run; event 1 check:unhealthy:refused;
         fail 1 stop refused; event 1 died:0",
    );
    assert!(
        actions.contains("died:0: report 1 Failed (its health check failed"),
        "{actions}"
    );
}

#[test]
fn restarts_of_the_machine_and_the_engine() {
    check(
        "boot; listing; listed 1=exited:255 2=exited:0 3=exited:137; all 1=run 2=run 3=stop;
         listing; listed 1=exited:255 2=exited:0 3=exited:137",
        expect![[r#"
            all 1=run 2=run 3=stop: report 1 Failed (its machine or Docker Engine was restarted), report 2 Failed (its machine or Docker Engine was restarted), report 3 Shutdown"#]],
    );
    // Only the agent restarted: the exit code is reported.
    check(
        "restart; listing; listed 1=exited:255; all 1=run",
        expect!["all 1=run: report 1 Failed (exited with code 255)"],
    );
    check(
        "restart; listing; listed 1=running; all 1=run; engine-lost; event 1 died:137; listing;
         listed 1=exited:137",
        expect![[r#"
            all 1=run: report 1 Running
            listed 1=exited:137: report 1 Failed (its machine or Docker Engine was restarted)"#]],
    );
    check(
        "restart; listing; listed 1=running 2=running 3=running; all 1=run 2=run 3=run; engine-lost;
         put 4=run; listing; listed 1=running 2=exited:0",
        expect![[r#"
            all 1=run 2=run 3=run: report 1 Running, report 2 Running, report 3 Running
            put 4=run: report 4 Accepted
            listed 1=running 2=exited:0: report 2 Failed (its machine or Docker Engine was restarted), report 3 Failed (its container was removed from outside), create 4"#]],
    );
}

#[test]
fn listing_resolves_uncertain_states() {
    check(
        "restart; listing; listed; all 1=run 2=run; fail 1 create unreachable;
         fail 2 create unreachable; put 1=run; listing; listed 2=created",
        expect![[r#"
            all 1=run 2=run: report 1 Accepted, create 1, report 2 Accepted, create 2
            fail 1 create unreachable: list
            fail 2 create unreachable: list
            listed 2=created: report 1 Preparing "the engine did not answer: why", create 1, report 2 Starting, start 2"#]],
    );
    // A listing does not override events that arrived after it began.
    check(
        "restart; listing; listed 9=running; listing; all 1=run 9=run; done 1 created;
         done 1 started; event 9 died:0; listed 9=running",
        expect![[r#"
            all 1=run 9=run: report 1 Accepted, create 1, report 9 Running
            done 1 created: report 1 Starting, start 1
            done 1 started: report 1 Running
            event 9 died:0: report 9 Complete"#]],
    );
    // After a failed operation during a listing, the state is still uncertain.
    check(
        "restart; listing; listed 1=running; all 1=stop; listing; fail 1 stop unreachable; listed;
         listing; listed",
        expect![[r#"
            all 1=stop: report 1 Running, stop 1
            fail 1 stop unreachable: list
            listed: report 1 Shutdown"#]],
    );
}
