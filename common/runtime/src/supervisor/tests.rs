//! Tests of task supervision.

use super::*;
use std::future::pending;
use tokio::sync::{mpsc, oneshot};

const GRACE: Duration = Duration::from_secs(5);

async fn succeeds() -> Result<(), String> {
    Ok(())
}

async fn fails() -> Result<(), String> {
    Err("no disk".to_owned())
}

async fn panics() -> Result<(), String> {
    panic!("index {} out of range", 7)
}

fn failed(scope: &'static str, how: FailureCause) -> TaskFailed {
    TaskFailed {
        scope,
        task: "worker",
        how,
    }
}

#[tokio::test(start_paused = true)]
async fn the_failure_policy_decides_whether_the_scope_stops() {
    let error = || FailureCause::Error("no disk".to_owned());
    let panic = || FailureCause::Panic("index 7 out of range".to_owned());
    for (on_failure, is_panic, expected) in [
        (OnFailure::StopScope, false, Some(error())),
        (OnFailure::StopScope, true, Some(panic())),
        (OnFailure::Log, false, None),
        (OnFailure::Log, true, None),
    ] {
        let root = Scope::root("root");
        let scope = root.child("child");
        if is_panic {
            scope.spawn("worker", on_failure, panics());
        } else {
            scope.spawn("worker", on_failure, fails());
        }
        let failure = tokio::time::timeout(GRACE, scope.failed()).await.ok();
        assert_eq!(failure, expected.clone().map(|it| failed("child", it)));
        assert_eq!(scope.token().is_cancelled(), expected.is_some());
        // The parent scope gets the failure, but is not cancelled.
        let parent_failure = tokio::time::timeout(GRACE, root.failed()).await.ok();
        assert_eq!(parent_failure, failure);
        assert!(!root.token().is_cancelled());
        assert_eq!(scope.stop(GRACE).await.err(), failure);
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_can_clean_up_within_the_grace_period() {
    let scope = Scope::root("root");
    let (saved, is_saved) = oneshot::channel();
    let token = scope.token();
    scope.spawn("worker", OnFailure::StopScope, async move {
        token.cancelled().await;
        tokio::time::sleep(GRACE / 2).await;
        assert_eq!(saved.send(()), Ok(()));
        Ok::<(), !>(())
    });
    assert_eq!(scope.stop(GRACE).await, Ok(()));
    assert_eq!(is_saved.await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn remaining_tasks_are_aborted_and_reported() {
    for on_failure in [OnFailure::StopScope, OnFailure::Log] {
        let root = Scope::root("root");
        let scope = root.child("child");
        let (held, dropped) = oneshot::channel::<()>();
        scope.spawn("worker", on_failure, async move {
            let _held = held;
            pending::<Result<(), !>>().await
        });
        assert_eq!(
            scope.stop(GRACE).await,
            Err(failed("child", FailureCause::Aborted))
        );
        assert!(dropped.await.is_err(), "the task was not dropped");
        assert_eq!(root.stop(GRACE).await, Ok(()));
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_a_scope_stops_all_scopes_below_it() {
    let root = Scope::root("root");
    let (started, mut is_dropped) = mpsc::channel::<()>(1);
    let deep = root.child("middle").child("deep");
    deep.spawn("worker", OnFailure::Log, async move {
        let _started = started;
        pending::<Result<(), !>>().await
    });
    drop(deep);
    assert_eq!(
        root.stop(GRACE).await,
        Err(failed("deep", FailureCause::Aborted))
    );
    assert_eq!(is_dropped.recv().await, None);
}

#[tokio::test]
async fn finished_tasks_use_no_memory() {
    let root = Scope::root("root");
    let scope = root.child("child");
    for _ in 0..1_000 {
        scope.spawn("worker", OnFailure::Log, succeeds());
    }
    scope.inner.tasks.wait().await;
    assert_eq!((scope.inner.tasks.len(), root.inner.tasks.len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_stopped_scope_starts_no_tasks() {
    let scope = Scope::root("root");
    assert_eq!(scope.stop(GRACE).await, Ok(()));
    let (started, is_started) = oneshot::channel();
    scope.spawn("worker", OnFailure::StopScope, async move {
        assert_eq!(started.send(()), Ok(()));
        succeeds().await
    });
    assert!(is_started.await.is_err());
}
