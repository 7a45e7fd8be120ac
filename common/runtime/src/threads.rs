//! Async runtimes, blocking work and timers that save wake-ups.

use crate::supervisor::{OnFailure, Scope};
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The resolution of tokio's timer wheel for timers further in the future.
const TICK: Duration = Duration::from_millis(64);

static WHEEL_START: OnceLock<Instant> = OnceLock::new();
static WORKERS: Mutex<Vec<Weak<BusySince>>> = Mutex::new(Vec::new());

/// When the worker thread of a runtime has woken up. It is `None` while that has nothing to do.
type BusySince = Mutex<Option<Instant>>;

/// The runtime of a daemon. One worker thread is enough: the daemons mostly wait, and a second
/// thread would wake up together with the first.
pub fn runtime() -> std::io::Result<Runtime> {
    WHEEL_START.get_or_init(Instant::now);

    let on_sleep = Arc::new(BusySince::default());
    let on_wake_up = Arc::clone(&on_sleep);
    lock(&WORKERS).push(Arc::downgrade(&on_sleep));

    Builder::new_multi_thread()
        .worker_threads(1)
        .on_thread_park(move || *lock(&on_sleep) = None)
        .on_thread_unpark(move || *lock(&on_wake_up) = Some(Instant::now()))
        .enable_all()
        .build()
}

/// Returns for how long a runtime of this process has had work without a break. Messages and
/// handshakes that have arrived in this time may still be unread.
pub fn backlog() -> Duration {
    let workers = lock(&WORKERS);
    let wake_ups = workers
        .iter()
        .filter_map(Weak::upgrade)
        .filter_map(|it| *lock(&it));
    wake_ups.min().map_or(Duration::ZERO, |it| it.elapsed())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs blocking work. Other async tasks continue on another thread.
pub fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|it| it.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // Tests use a single-threaded runtime or none, and their work is short.
        Ok(_) | Err(_) => work(),
    }
}

/// Runs latency-sensitive work on its own thread, with a separate runtime. Like every task, it must
/// watch the scope's token.
pub fn run_on_own_thread<F, E>(scope: &Scope, name: &'static str, on_failure: OnFailure, work: F)
where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: Display,
{
    scope.spawn(name, on_failure, async move {
        let (sender, result) = oneshot::channel();
        let run = move || {
            let outcome = match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime.block_on(work).map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            // Fails if the task was aborted.
            drop(sender.send(outcome));
        };

        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(run);
        thread.map_err(|error| error.to_string())?;
        result
            .await
            .unwrap_or_else(|_| Err("its thread panicked".to_owned()))
    });
}

/// Rounds a time to the nearest tick of tokio's timer wheel.
///
/// A timer that ends between two ticks wakes its thread twice: at the tick before, and at its end.
/// Use this for periodic timers that need no exact time.
pub fn nearest_timer_tick(moment: Instant) -> Instant {
    match WHEEL_START.get() {
        Some(start) => *start + round_to_tick(moment - *start),
        None => moment,
    }
}

/// Returns the first tick at or after this time.
pub fn next_timer_tick(moment: Instant) -> Instant {
    nearest_timer_tick(moment + TICK / 2).max(moment)
}

fn round_to_tick(since_start: Duration) -> Duration {
    let millis = common::time::millis(since_start + TICK / 2);
    Duration::from_millis(millis - millis % common::time::millis(TICK))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_rounded_to_ticks() {
        let tick = |millis| round_to_tick(Duration::from_millis(millis)).as_millis();
        assert_eq!(
            [0, 31, 32, 64, 95, 96, 500].map(tick),
            [0, 0, 64, 64, 64, 128, 512]
        );
    }

    #[test]
    fn blocking_work_runs_with_and_without_a_runtime() {
        assert_eq!(run_blocking(|| 1), 1);
        let runtime = runtime().expect("threads can be started");
        assert_eq!(runtime.block_on(async { run_blocking(|| 2) }), 2);
    }

    #[test]
    fn a_thread_stops_with_its_scope_and_reports_its_error() {
        let runtime = runtime().expect("threads can be started");
        runtime.block_on(async {
            let scope = Scope::root("test");
            let token = scope.token();
            run_on_own_thread(&scope, "waits", OnFailure::StopScope, async move {
                token.cancelled().await;
                Err("stopped")
            });
            let failed = scope
                .stop(Duration::from_secs(10))
                .await
                .expect_err("it fails");
            assert_eq!(failed.to_string(), "test: waits failed: stopped");
        });
    }
}
