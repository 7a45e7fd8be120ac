//! Supervision of async tasks: each task has a name, a scope and a failure policy.
//!
//! A scope is a set of tasks that are stopped together. Scopes form a tree, and a scope has stopped
//! only after all scopes below it have stopped. Only this module spawns tasks.

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::any::Any;
use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long an aborted task may take to reach its next `await`.
const ABORT_LIMIT: Duration = Duration::from_secs(1);

/// A named set of tasks with a shared cancellation token. Clones refer to the same set.
#[derive(Clone, Debug)]
pub struct Scope {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    name: &'static str,
    parent: Option<Scope>,
    /// Asks the tasks to stop.
    cancel: CancellationToken,
    /// Drops the tasks that did not stop in time.
    abort: CancellationToken,
    tasks: TaskTracker,
    failure: watch::Sender<Option<TaskFailed>>,
}

/// The failure policy of a task: what happens when it fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnFailure {
    /// Cancels the other tasks of the scope. `Scope::failed` resolves for this scope and all scopes
    /// above it.
    StopScope,
    Log,
}

/// The failure of a supervised task, with the names of the task and its scope.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{scope}: {task} {how}")]
pub struct TaskFailed {
    pub scope: &'static str,
    pub task: &'static str,
    pub how: FailureCause,
}

/// How a supervised task has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FailureCause {
    #[error("failed: {0}")]
    Error(String),
    #[error("panicked: {0}. This is a bug in skep: please report it with the lines above")]
    Panic(String),
    #[error("did not stop in time and was aborted")]
    Aborted,
    #[error("are stuck: {0} neither stopped nor could be aborted. This is a bug in skep")]
    Stuck(usize),
}

impl Scope {
    pub fn root(name: &'static str) -> Scope {
        Scope::new(
            name,
            None,
            CancellationToken::new(),
            CancellationToken::new(),
        )
    }

    /// Returns a scope that is cancelled with its parent, but can also be stopped alone.
    pub fn child(&self, name: &'static str) -> Scope {
        let cancel = self.inner.cancel.child_token();
        let abort = self.inner.abort.child_token();
        Scope::new(name, Some(self.clone()), cancel, abort)
    }

    fn new(
        name: &'static str,
        parent: Option<Scope>,
        cancel: CancellationToken,
        abort: CancellationToken,
    ) -> Scope {
        let tasks = TaskTracker::new();
        // `wait` returns only for closed trackers. A closed tracker still accepts new tasks.
        tasks.close();

        let failure = watch::Sender::new(None);
        Scope {
            inner: Arc::new(Inner {
                name,
                parent,
                cancel,
                abort,
                tasks,
                failure,
            }),
        }
    }

    pub fn token(&self) -> CancellationToken {
        self.inner.cancel.clone()
    }

    /// Starts a task. It must watch the scope's token itself, so that it can clean up before it
    /// returns.
    pub fn spawn<F, E>(&self, name: &'static str, on_failure: OnFailure, task: F)
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Display,
    {
        let task = task.map(|ended| ended.map_err(|it| it.to_string()));
        self.supervise(name, on_failure, Box::pin(task));
    }

    /// Starts a task that needs no cleanup. It is dropped when the scope is cancelled.
    pub fn spawn_until_cancelled(
        &self,
        name: &'static str,
        on_failure: OnFailure,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let task = until_cancelled(self.token(), Box::pin(task));
        self.spawn(name, on_failure, task);
    }

    /// The task is boxed, or each of them would get its own copy of this code and of tokio's.
    fn supervise(
        &self,
        name: &'static str,
        on_failure: OnFailure,
        task: BoxFuture<'static, Result<(), String>>,
    ) {
        if self.inner.abort.is_cancelled() {
            tracing::debug!(
                task = name,
                scope = self.inner.name,
                "not started: the scope stopped"
            );
            return;
        }

        let scope = self.clone();
        // While these tokens exist, the scopes above this one wait for the task too.
        let ancestor_tokens: Vec<_> = self.ancestors().map(|it| it.inner.tasks.token()).collect();
        self.inner.tasks.spawn(async move {
            let guarded = AssertUnwindSafe(task).catch_unwind();
            let how = tokio::select! {
                biased;
                ended = guarded => match ended {
                    Ok(Ok(())) => None,
                    Ok(Err(error)) => Some(FailureCause::Error(error)),
                    Err(panic) => Some(FailureCause::Panic(panic_text(panic.as_ref()))),
                },
                () = scope.inner.abort.cancelled() => Some(FailureCause::Aborted),
            };

            if let Some(how) = how {
                let failed = TaskFailed {
                    scope: scope.inner.name,
                    task: name,
                    how,
                };
                scope.on_failure(on_failure, failed);
            }
            drop(ancestor_tokens);
        });
    }

    /// Cancels the tasks, waits for `grace`, and aborts the remaining tasks.
    ///
    /// Returns the first failure that stopped the scope, or else the first failure during the stop.
    pub async fn stop(&self, grace: Duration) -> Result<(), TaskFailed> {
        let Inner {
            name,
            cancel,
            abort,
            tasks,
            failure,
            ..
        } = &*self.inner;

        cancel.cancel();
        let in_time = tokio::time::timeout(grace, tasks.wait()).await.is_ok();

        abort.cancel();
        if !in_time
            && tokio::time::timeout(ABORT_LIMIT, tasks.wait())
                .await
                .is_err()
        {
            let how = FailureCause::Stuck(tasks.len());
            return Err(TaskFailed {
                scope: name,
                task: "its tasks",
                how,
            });
        }

        match &*failure.borrow() {
            Some(failed) => Err(failed.clone()),
            None => Ok(()),
        }
    }

    /// Resolves when a task with `OnFailure::StopScope` fails in this scope or below it.
    pub async fn failed(&self) -> TaskFailed {
        let mut failure = self.inner.failure.subscribe();
        let failed = failure.wait_for(Option::is_some).await;
        let failed = failed.expect("the sender lives as long as the scope");
        failed.clone().expect("wait_for returned it")
    }

    fn ancestors(&self) -> impl Iterator<Item = &Scope> {
        std::iter::successors(self.inner.parent.as_ref(), |it| it.inner.parent.as_ref())
    }

    fn on_failure(&self, on_failure: OnFailure, failed: TaskFailed) {
        tracing::error!("{failed}");

        let was_stopping = self.inner.cancel.is_cancelled();
        if on_failure == OnFailure::Log && !was_stopping {
            return;
        }

        self.record(&failed);
        self.inner.cancel.cancel();

        // A failure during a stop matters only to scopes that are stopping too.
        for ancestor in self.ancestors() {
            if !was_stopping || ancestor.inner.cancel.is_cancelled() {
                ancestor.record(&failed);
            }
        }
    }

    /// Keeps only the first failure, because later ones are mostly its consequences.
    fn record(&self, failed: &TaskFailed) {
        self.inner.failure.send_if_modified(|it| {
            let is_first = it.is_none();
            if is_first {
                *it = Some(failed.clone());
            }
            is_first
        });
    }
}

async fn until_cancelled(token: CancellationToken, task: BoxFuture<'static, ()>) -> Result<(), !> {
    token.run_until_cancelled(task).await;
    Ok(())
}

/// Returns the message of a panic that was caught.
pub fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("without a message").to_owned()
}

#[cfg(test)]
mod tests;
