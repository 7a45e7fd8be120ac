//! What event loops wait for: concurrent futures, optional timers and changed values.

use common::Timestamp;
use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// Futures that run while their event loop waits for the next result.
pub(crate) struct Running<T>(FuturesUnordered<BoxFuture<'static, T>>);

impl<T> Default for Running<T> {
    fn default() -> Running<T> {
        Running(FuturesUnordered::new())
    }
}

impl<T> Running<T> {
    pub(crate) fn push(&mut self, future: impl Future<Output = T> + Send + 'static) {
        self.0.push(Box::pin(future));
    }

    /// Waits for the next result. Waits forever if nothing is running.
    pub(crate) async fn next(&mut self) -> T {
        match self.0.next().await {
            Some(result) => result,
            None => std::future::pending().await,
        }
    }
}

/// Converts between the times of the runtime and those of `agent_core`, which has no clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    origin: Instant,
}

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock {
            origin: Instant::now(),
        }
    }

    pub(crate) fn now(self) -> Timestamp {
        Timestamp::default() + self.origin.elapsed()
    }

    pub(crate) fn instant(self, time: Timestamp) -> Instant {
        self.origin + Duration::from_millis(time.0)
    }
}

/// Sleeps until `time`, or forever if there is none.
pub(crate) async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}

/// Sends a request that contains a one-shot sender, and waits until the receiver has dropped it.
pub(crate) async fn send_and_wait<T>(
    requests: &mpsc::Sender<T>,
    request: impl FnOnce(oneshot::Sender<!>) -> T,
) {
    let (done, is_done) = oneshot::channel();
    if requests.send(request(done)).await.is_ok() {
        drop(is_done.await);
    }
}

/// Wakes the receivers only if the value is new.
pub(crate) fn send_if_new<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| {
        let is_new = *current != value;
        *current = value;
        is_new
    });
}

/// The time at which each key is due. Keys with the same time are due in the order of `K`.
#[derive(Debug)]
pub(crate) struct Schedule<K>(pub(crate) BTreeMap<K, Instant>);

impl<K: Copy + Ord> Schedule<K> {
    /// Makes `key` due at the given time, unless it is already due earlier.
    pub(crate) fn request(&mut self, key: K, at: Instant) {
        let due = self.0.entry(key).or_insert(at);
        *due = at.min(*due);
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.0.values().min().copied()
    }

    /// Removes and returns the entry that has been due for the longest time.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<K> {
        let (at, key) = self.0.iter().map(|(key, at)| (*at, *key)).min()?;
        if at > now {
            return None;
        }

        self.0.remove(&key);
        Some(key)
    }
}
