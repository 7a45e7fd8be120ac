//! A single replica that fails its health check, and keeps running.

use crate::world::last_output;
use expect_test::expect;

/// The new task has just been started in place of the old one.
fn stop_first_update(settings: &str) -> String {
    format!(
        "node a
         service web replicas=1 keep-unhealthy {settings}
         settle
         update web image=web:2
         plan
         web.1 ready
         plan
         web.1 shutdown
         plan"
    )
}

#[test]
fn it_is_reported_until_it_recovers() {
    let unhealthy = "node a
                     service web replicas=1 keep-unhealthy
                     settle
                     web.1 unhealthy
                     advance 1h";

    assert_eq!(last_output(&format!("{unhealthy}\n plan")), "");
    expect![[r#"
        status | service web is unhealthy
        card   | critical []"#]]
    .assert_eq(&last_output(&format!("{unhealthy}\n health")));
    expect![[r#"
        1 of 1, converged
          web.1 is running on a"#]]
    .assert_eq(&last_output(&format!(
        "{unhealthy}\n web.1 running\n advance 1s\n status web"
    )));
}

#[test]
fn a_slow_migration_pauses_its_update_and_then_completes_it() {
    let migrating = stop_first_update("") + "\n web.1 unhealthy\n plan\n advance 1h\n plan";
    expect![[r#"
        0 of 1, failed: update paused: 1 of 1 tasks failed: its health check failed. The task keeps running, and the update completes if it becomes healthy; `skep logs -f web` shows what it's doing
          web.1 is running on a (its health check failed)"#]].assert_eq(&last_output(&format!("{migrating}\n status web")));

    let migrated = format!("{migrating}\n web.1 running\n plan");
    expect![[r#"
        web completed
        web updating"#]]
    .assert_eq(&last_output(&migrated));
}

#[test]
fn it_is_rolled_back_on_request() {
    let scenario = stop_first_update("action=rollback") + "\n web.1 unhealthy\n plan";
    expect![[r#"
        next plan in 599999 ms
        web rolled back from 2 to 1: 1 of 1 tasks failed: its health check failed
        web.1 on a prepared"#]]
    .assert_eq(&last_output(&scenario));
}

#[test]
fn it_never_replaces_a_task_that_still_runs() {
    let scenario = "node a
                    service web replicas=1 keep-unhealthy order=start-first
                    settle
                    update web image=web:2
                    plan
                    web.1 ready
                    plan
                    web.1 unhealthy";

    expect![[r#"
        web paused: 1 of 1 tasks failed: its health check failed
        web.1 on a shutdown"#]]
    .assert_eq(&last_output(&format!("{scenario}\n plan")));
}

#[test]
fn only_services_that_need_it_healthy_wait_for_it() {
    let scenario = "node a
                    service db replicas=1 keep-unhealthy
                    service strict replicas=1 needs=db:healthy
                    service relaxed replicas=1 needs=db
                    plan
                    db.1 unhealthy
                    plan";
    expect![[r#"
        relaxed.1 on a placed
        strict.1 waits: waits for db to be healthy"#]]
    .assert_eq(&last_output(scenario));
}
