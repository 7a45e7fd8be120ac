//! Tasks that are prepared before they may start, and tasks that are running only after their
//! health check has passed.

use crate::worker_script::check;
use expect_test::expect;

#[test]
fn prepared_task_waits_until_it_may_run() {
    check(
        "restart; listing; listed; all 1=ready; fail 1 create image-missing; done 1 pulled;
         done 1 created; listing; listed 1=created; put 1=run; done 1 started",
        expect![[r#"
            all 1=ready: report 1 Accepted, create 1
            fail 1 create image-missing: report 1 Preparing "pulling redis:7", pull 1
            done 1 pulled: create 1
            done 1 created: report 1 Ready
            put 1=run: report 1 Starting, start 1
            done 1 started: report 1 Running"#]],
    );
    // The desired state may change to running at any step.
    check(
        "restart; listing; listed; all 1=ready 2=ready; put 1=run; done 1 created;
         fail 2 create image-missing; put 2=run; done 2 pulled; done 2 created",
        expect![[r#"
            all 1=ready 2=ready: report 1 Accepted, create 1, report 2 Accepted, create 2
            done 1 created: report 1 Starting, start 1
            fail 2 create image-missing: report 2 Preparing "pulling redis:7", pull 2
            done 2 pulled: create 2
            done 2 created: report 2 Starting, start 2"#]],
    );
    // A new manager gets the current state.
    check(
        "restart; listing; listed; all 1=ready; done 1 created; reports; all 1=ready; reports",
        expect![[r#"
            all 1=ready: report 1 Accepted, create 1
            done 1 created: report 1 Ready
            reports: report 1 Ready
            reports: report 1 Ready"#]],
    );
}

#[test]
fn prepared_task_that_is_stopped_never_starts() {
    check(
        "restart; listing; listed; all 1=ready 2=ready 3=ready 4=ready 5=ready; done 1 created;
         done 2 created; done 3 created; put 1=stop 2=remove; unassign 3; put 4=stop; unassign 5;
         done 2 removed; done 3 removed; done 4 created; done 5 created; done 5 removed; all;
         done 1 removed; done 4 removed; empty",
        expect![[r#"
            all 1=ready 2=ready 3=ready 4=ready 5=ready: report 1 Accepted, create 1, report 2 Accepted, create 2, report 3 Accepted, create 3, report 4 Accepted, create 4, report 5 Accepted, create 5
            done 1 created: report 1 Ready
            done 2 created: report 2 Ready
            done 3 created: report 3 Ready
            put 1=stop 2=remove: report 1 Shutdown, report 2 Shutdown, remove 2
            unassign 3: remove 3
            done 4 created: report 4 Shutdown
            done 5 created: remove 5
            all: remove 1, remove 4
            empty: true"#]],
    );
    check(
        "restart; listing; listed; all 1=ready; fail 1 create image-missing; put 1=stop;
         done 1 pulled",
        expect![[r#"
            all 1=ready: report 1 Accepted, create 1
            fail 1 create image-missing: report 1 Preparing "pulling redis:7", pull 1
            put 1=stop: report 1 Shutdown"#]],
    );
    check(
        "restart; listing; listed; all 1=ready 2=ready; fail 1 create bind;
         fail 2 create image-missing; fail 2 pull no-image; put 1=run 2=run",
        expect![[r#"
            all 1=ready 2=ready: report 1 Accepted, create 1, report 2 Accepted, create 2
            fail 1 create bind: report 1 Rejected (bind source path does not exist on this node: /data)
            fail 2 create image-missing: report 2 Preparing "pulling redis:7", pull 2
            fail 2 pull no-image: report 2 Rejected (No such image: redis:7 (why))"#]],
    );
}

#[test]
fn prepared_task_survives_restarts() {
    // Restart of the agent.
    check(
        "restart; listing; listed 1=created 2=created 3=created; all 1=ready 2=run 3=stop;
         put 1=run",
        expect![[r#"
            all 1=ready 2=run 3=stop: report 1 Ready, report 2 Starting, start 2, report 3 Shutdown
            put 1=run: report 1 Starting, start 1"#]],
    );
    // Restart of the machine and of the engine.
    check(
        "boot; listing; listed 1=created; all 1=ready; engine-lost; put 1=run; listing;
         listed 1=created",
        expect![[r#"
            all 1=ready: report 1 Ready
            listed 1=created: report 1 Starting, start 1"#]],
    );
    // The engine stops during a create request.
    check(
        "restart; listing; listed; all 1=ready 2=ready; engine-lost; fail 1 create unreachable;
         fail 2 create unreachable; listing; listed 1=created",
        expect![[r#"
            all 1=ready 2=ready: report 1 Accepted, create 1, report 2 Accepted, create 2
            fail 1 create unreachable: list
            fail 2 create unreachable: list
            listed 1=created: report 1 Ready, report 2 Preparing "the engine did not answer: why", create 2"#]],
    );
}

#[test]
fn prepared_container_is_changed_externally() {
    // The container is removed: the managers create a new task.
    check(
        "restart; listing; listed 2=created; all 1=ready 2=ready; done 1 created; event 1 removed;
         listing; listed",
        expect![[r#"
            all 1=ready 2=ready: report 1 Accepted, create 1, report 2 Ready
            done 1 created: report 1 Ready
            event 1 removed: report 1 Failed (its container was removed from outside)
            listed: report 2 Failed (its container was removed from outside)"#]],
    );
    // The container is started while another task runs in its slot: it has to stop.
    check(
        "restart; listing; listed; all 1=ready; done 1 created; event 1 started; put 1=run;
         event 1 died:143; done 1 stopped",
        expect![[r#"
            all 1=ready: report 1 Accepted, create 1
            done 1 created: report 1 Ready
            event 1 started: report 1 Ready "being stopped: another program started the container before the task was due to run", stop 1
            event 1 died:143: report 1 Failed (another program started the container before the task was due to run)"#]],
    );
    check(
        "restart; listing; listed 1=healthy 2=exited:0; all 1=ready 2=ready",
        expect![[
            r#"all 1=ready 2=ready: report 1 Accepted "being stopped: another program started the container before the task was due to run", stop 1, report 2 Failed (another program started the container before the task was due to run)"#
        ]],
    );
    // The container is started when the task was due to run anyway.
    check(
        "restart; listing; listed; all 1=ready; done 1 created; put 1=run; event 1 started;
         done 1 started",
        expect![[r#"
            all 1=ready: report 1 Accepted, create 1
            done 1 created: report 1 Ready
            put 1=run: report 1 Starting, start 1
            event 1 started: report 1 Running"#]],
    );
}

#[test]
fn task_is_running_after_its_first_successful_check() {
    // The engine's answer and its events may arrive in any order.
    check(
        "restart; listing; listed; all 1=run 2=run 3=run; done 1 created; done 2 created;
         done 3 created; done 1 started:engine-starting; event 1 started:engine-starting;
         event 2 started:engine-starting; done 2 started:engine-starting; event 1 check:healthy;
         event 2 check:healthy; event 3 check:healthy; done 3 started:engine-starting;
         event 1 check:unhealthy:refused",
        expect![[r#"
            all 1=run 2=run 3=run: report 1 Accepted, create 1, report 2 Accepted, create 2, report 3 Accepted, create 3
            done 1 created: report 1 Starting, start 1
            done 2 created: report 2 Starting, start 2
            done 3 created: report 3 Starting, start 3
            done 1 started:engine-starting: report 1 Starting "health check: no success yet"
            event 2 started:engine-starting: report 2 Starting "health check: no success yet"
            event 1 check:healthy: report 1 Running
            event 2 check:healthy: report 2 Running
            event 3 check:healthy: report 3 Running
            event 1 check:unhealthy:refused: report 1 Running "being stopped: its health check failed (refused)", stop 1"#]],
    );
    // A late message does not undo the first success.
    check(
        "restart; listing; listed; all 1=run; done 1 created; event 1 started:starting;
         event 1 check:healthy; done 1 started:starting; listing; listed 1=starting;
         event 1 check:healthy",
        expect![[r#"
            all 1=run: report 1 Accepted, create 1
            done 1 created: report 1 Starting, start 1
            event 1 started:starting: report 1 Starting "health check: no success yet"
            event 1 check:healthy: report 1 Running"#]],
    );
    // The same for a prepared task.
    check(
        "restart; listing; listed; all 1=ready; done 1 created; put 1=run;
         done 1 started:engine-starting; event 1 check:healthy",
        expect![[r#"
            all 1=ready: report 1 Accepted, create 1
            done 1 created: report 1 Ready
            put 1=run: report 1 Starting, start 1
            done 1 started:engine-starting: report 1 Starting "health check: no success yet"
            event 1 check:healthy: report 1 Running"#]],
    );
}

#[test]
fn unhealthy_task_is_stopped_and_fails() {
    check(
        "restart; listing; listed 1=healthy 2=engine-starting; all 1=run 2=run;
         event 1 check:unhealthy:refused; event 1 died:143; done 1 stopped; listing;
         listed 1=exited:143 2=unhealthy:timeout; event 2 check:healthy; done 2 stopped",
        expect![[r#"
            all 1=run 2=run: report 1 Running, report 2 Starting "health check: no success yet"
            event 1 check:unhealthy:refused: report 1 Running "being stopped: its health check failed (refused)", stop 1
            event 1 died:143: report 1 Failed (its health check failed (refused))
            listed 1=exited:143 2=unhealthy:timeout: report 2 Starting "being stopped: its health check failed (timeout)", stop 2
            done 2 stopped: report 2 Failed (its health check failed (timeout))"#]],
    );
    // The container became unhealthy while the agent was not running.
    check(
        "restart; listing; listed 1=unhealthy:refused; all 1=run",
        expect![[
            r#"all 1=run: report 1 Accepted "being stopped: its health check failed (refused)", stop 1"#
        ]],
    );
    // A task that is stopped on request does not fail.
    check(
        "restart; listing; listed 1=engine-starting 2=healthy; all 1=stop 2=stop;
         event 1 check:unhealthy:refused; event 2 check:unhealthy:refused; done 1 stopped;
         done 2 stopped",
        expect![[r#"
            all 1=stop 2=stop: report 1 Starting, stop 1, report 2 Running, stop 2
            done 1 stopped: report 1 Shutdown
            done 2 stopped: report 2 Shutdown"#]],
    );
    // A late health event of an exited container.
    check(
        "restart; listing; listed 1=healthy; all 1=run; event 1 died:0;
         event 1 check:unhealthy:refused",
        expect![[r#"
            all 1=run: report 1 Running
            event 1 died:0: report 1 Complete"#]],
    );
}

#[test]
fn health_check_progress_is_reported() {
    check(
        "restart; listing; listed; all 1=run; done 1 created; done 1 started:engine-starting;
         listing; listed 1=starting:2:refused; listing; listed 1=starting:2:refused",
        expect![[r#"
            all 1=run: report 1 Accepted, create 1
            done 1 created: report 1 Starting, start 1
            done 1 started:engine-starting: report 1 Starting "health check: no success yet"
            listed 1=starting:2:refused: report 1 Starting "health check: 2 of 3 failures so far: refused", probe 1 #1 in 5 s"#]],
    );
}

#[test]
fn agent_probes_until_the_first_success() {
    check(
        "restart; listing; listed; all 1=run; done 1 created; event 1 started:starting;
         done 1 started:starting; probed 1 7 healthy; probed 1 1 starting:0:refused; listing;
         listed 1=starting; probed 1 2 fail:unreachable; probed 1 3 healthy; listing;
         listed 1=starting; event 1 check:healthy",
        expect![[r#"
            all 1=run: report 1 Accepted, create 1
            done 1 created: report 1 Starting, start 1
            event 1 started:starting: report 1 Starting "health check: no success yet"
            done 1 started:starting: probe 1 #1 in 5 s
            probed 1 1 starting:0:refused: report 1 Starting "health check: no success yet: refused", probe 1 #2 in 5 s
            probed 1 2 fail:unreachable: probe 1 #3 in 5 s
            probed 1 3 healthy: report 1 Running"#]],
    );
    // The engine's own failure count makes the container unhealthy.
    check(
        "restart; listing; listed 1=starting; all 1=run; probed 1 1 starting:2:refused;
         probed 1 2 unhealthy:refused; done 1 stopped",
        expect![[r#"
            all 1=run: report 1 Starting "health check: no success yet", probe 1 #1 in 5 s
            probed 1 1 starting:2:refused: report 1 Starting "health check: 2 of 3 failures so far: refused", probe 1 #2 in 5 s
            probed 1 2 unhealthy:refused: report 1 Starting "being stopped: its health check failed (refused)", stop 1
            done 1 stopped: report 1 Failed (its health check failed (refused))"#]],
    );
    // The engine's own check passes first.
    check(
        "restart; listing; listed 1=starting; all 1=run; event 1 check:healthy; probed 1 1 healthy",
        expect![[r#"
            all 1=run: report 1 Starting "health check: no success yet", probe 1 #1 in 5 s
            event 1 check:healthy: report 1 Running"#]],
    );
}

#[test]
fn no_needless_probes() {
    // No probes before the first assignments, while the state is uncertain, or for stopped tasks.
    check(
        "restart; listing; listed 1=starting; all 1=stop",
        expect!["all 1=stop: report 1 Starting, stop 1"],
    );
    check(
        "restart; listing; listed 1=starting; all 1=run; engine-lost; probed 1 1 fail:unreachable;
         listing; listed 1=starting",
        expect![[r#"
            all 1=run: report 1 Starting "health check: no success yet", probe 1 #1 in 5 s
            listed 1=starting: probe 1 #2 in 5 s"#]],
    );
    check(
        "restart; listing; listed 1=starting; all 1=run; put 1=stop; probed 1 1 starting;
         done 1 stopped",
        expect![[r#"
            all 1=run: report 1 Starting "health check: no success yet", probe 1 #1 in 5 s
            put 1=stop: stop 1
            done 1 stopped: report 1 Shutdown"#]],
    );
    check(
        "restart; listing; listed 1=starting; all 1=run; event 1 died:1; probed 1 1 healthy",
        expect![[r#"
            all 1=run: report 1 Starting "health check: no success yet", probe 1 #1 in 5 s
            event 1 died:1: report 1 Failed (exited with code 1)"#]],
    );
}

#[test]
fn a_task_on_a_network_reports_where_it_listens() {
    check(
        "restart; listing; listed 1=created; all 1=run@; done 1 started; port-checked 1;
         listens 1 9090; listens 1 4001 9090; reports; put 1=stop@; listens 1 9090",
        expect![[r#"
            all 1=run@: report 1 Starting, start 1
            done 1 started: wait for port 1
            port-checked 1: watch ports 1, report 1 Running
            listens 1 9090: watch ports 1, report 1 Running on {9090}
            listens 1 4001 9090: watch ports 1, report 1 Running on {4001, 9090}
            reports: report 1 Running on {4001, 9090}
            put 1=stop@: stop 1"#]],
    );
}

#[test]
fn a_task_that_does_not_listen_keeps_starting_while_others_serve() {
    check(
        "restart; listing; listed 1=running; all 1=run@; port-closed 1 beside-others;
         port-closed 1 beside-others; port-checked 1",
        expect![[r#"
            all 1=run@: wait for port 1, report 1 Starting
            port-closed 1 beside-others: wait for port 1, report 1 Starting "closed; the other tasks get the connections"
            port-closed 1 beside-others: wait for port 1
            port-checked 1: watch ports 1, report 1 Running"#]],
    );
    check(
        "restart; listing; listed 1=running; all 1=run@; port-closed 1 beside-others;
         port-closed 1 alone",
        expect![[r#"
            all 1=run@: wait for port 1, report 1 Starting
            port-closed 1 beside-others: wait for port 1, report 1 Starting "closed; the other tasks get the connections"
            port-closed 1 alone: watch ports 1, report 1 Running "closed""#]],
    );
}

#[test]
fn a_task_whose_ports_keep_changing_is_not_watched_for_ever() {
    let changes: String = (1..=8).map(|port| format!("listens 1 {port};")).collect();
    check(
        &format!("restart; listing; listed 1=running; all 1=run@; port-checked 1; {changes}"),
        expect![[r#"
            all 1=run@: wait for port 1, report 1 Starting
            port-checked 1: watch ports 1, report 1 Running
            listens 1 1: watch ports 1, report 1 Running on {1}
            listens 1 2: watch ports 1, report 1 Running on {2}
            listens 1 3: watch ports 1, report 1 Running on {3}
            listens 1 4: watch ports 1, report 1 Running on {4}
            listens 1 5: watch ports 1, report 1 Running on {5}
            listens 1 6: watch ports 1, report 1 Running on {6}
            listens 1 7: watch ports 1, report 1 Running on {7}
            listens 1 8: report 1 Running on {8}"#]],
    );
}
