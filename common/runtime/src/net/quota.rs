//! Limits for each client, so that one of them cannot use up a node's memory or processor.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

pub use common::network::connections::client_network;

/// The size of each token bucket: a client that was idle can use so much at once.
const BURST: Duration = Duration::from_secs(20);

/// Limits how many permits a client has at once, and the rate of its work. Clones share the limits.
#[derive(Debug, Clone)]
pub struct Quota<K> {
    permits_max: usize,
    clients: Arc<Mutex<Clients<K>>>,
}

#[derive(Debug)]
struct Clients<K> {
    /// When the token bucket of each client is full again. Each permit holds a clone of the `Arc`.
    full_at: BTreeMap<K, Arc<Mutex<Instant>>>,
    /// Idle clients are removed when there are so many.
    sweep_at: usize,
}

/// One use of a client's quota, which counts until it is dropped. All permits of a client share the
/// time at which its token bucket is full again.
#[derive(Debug)]
pub struct Permit(Arc<Mutex<Instant>>);

impl<K: Ord> Quota<K> {
    pub fn new(permits_max: usize) -> Quota<K> {
        let clients = Clients {
            full_at: BTreeMap::new(),
            sweep_at: 0,
        };
        Quota {
            permits_max,
            clients: Arc::new(Mutex::new(clients)),
        }
    }

    /// Returns `None` if the client has all its permits already.
    pub fn acquire(&self, client: K) -> Option<Permit> {
        let mut clients = lock(&self.clients);
        let now = Instant::now();

        if clients.full_at.len() >= clients.sweep_at {
            clients
                .full_at
                .retain(|_, it| Arc::strong_count(it) > 1 || *lock(it) > now);
            clients.sweep_at = 2 * clients.full_at.len();
        }

        let shared = clients
            .full_at
            .entry(client)
            .or_insert_with(|| Arc::new(Mutex::new(now)));
        // The map holds one reference, so the count is the number of permits including the new one.
        if Arc::strong_count(shared) > self.permits_max {
            return None;
        }
        Some(Permit(Arc::clone(shared)))
    }
}

impl Permit {
    /// Whether [`Permit::throttle`] has made the client wait, and that time is not over yet.
    pub fn is_exhausted(&self) -> bool {
        *lock(&self.0) > Instant::now() + BURST
    }

    /// Waits if the client is too fast. A `cost` of 100 ms allows ten calls per second.
    pub async fn throttle(&self, cost: Duration) {
        let wait = {
            let mut full_at = lock(&self.0);
            let now = Instant::now();
            // Cancelled calls must not add up to a wait of hours.
            *full_at = ((*full_at).max(now) + cost).min(now + 2 * BURST);
            full_at.saturating_duration_since(now + BURST)
        };

        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }
}

/// Each change is complete, so the data is valid even after a panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_client_has_its_own_limits() {
        let quota = Quota::new(2);
        let started = Instant::now();
        assert_eq!(
            [1, 1, 1, 2]
                .map(|it| quota.acquire(it))
                .map(|it| it.is_some()),
            [true, true, false, true]
        );
        for client in [1; 25].into_iter().chain([2; 20]) {
            quota
                .acquire(client)
                .unwrap()
                .throttle(Duration::from_secs(1))
                .await;
        }
        assert_eq!(started.elapsed().as_secs(), 5);
    }
}
