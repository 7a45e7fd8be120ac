//! Limits the connections of all clients together.
//!
//! At the limit, a new connection replaces the one that has been idle for the longest time. So idle
//! ones cannot keep a visitor out, from however many addresses they come.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::sync::Notify;

/// Counts the uses of all connections, which orders them.
static USES: AtomicU64 = AtomicU64::new(0);

#[derive(Debug)]
pub(crate) struct Slots {
    max: usize,
    taken: Mutex<Vec<Weak<Slot>>>,
}

/// The place of one connection. It is free again when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Slot {
    open_requests: AtomicUsize,
    last_use: AtomicU64,
    evicted: Notify,
}

impl Slots {
    pub(crate) fn new(max: usize) -> Slots {
        let taken = Mutex::default();
        Slots { max, taken }
    }

    /// Returns `None` if all connections have open requests.
    pub(crate) fn take(&self) -> Option<Arc<Slot>> {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        if taken.len() >= self.max.min(taken.capacity()) {
            taken.retain(|it| it.strong_count() > 0);
        }

        if taken.len() >= self.max {
            let open = taken
                .iter()
                .enumerate()
                .filter_map(|(index, it)| Some((index, it.upgrade()?)));
            let idle = open.filter(|(_, it)| it.is_idle());
            let (index, oldest) = idle.min_by_key(|(_, it)| it.last_use.load(Relaxed))?;

            oldest.evicted.notify_one();
            taken.swap_remove(index);
        }

        let slot = Arc::new(Slot::default());
        slot.mark_used();
        taken.push(Arc::downgrade(&slot));
        Some(slot)
    }
}

impl Slot {
    pub(crate) fn is_idle(&self) -> bool {
        self.open_requests.load(Relaxed) == 0
    }

    pub(crate) fn begin_request(&self) {
        self.open_requests.fetch_add(1, Relaxed);
    }

    pub(crate) fn end_request(&self) {
        self.open_requests.fetch_sub(1, Relaxed);
        self.mark_used();
    }

    /// The connection must be closed then.
    pub(crate) async fn wait_until_evicted(&self) {
        self.evicted.notified().await;
    }

    fn mark_used(&self) {
        self.last_use.store(USES.fetch_add(1, Relaxed), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn the_longest_idle_connection_makes_room() {
        let slots = Slots::new(3);
        let [busy, recent, idle] = [(); 3].map(|()| slots.take().unwrap());
        busy.begin_request();
        recent.begin_request();
        recent.end_request();

        let new = slots.take().unwrap();
        let is_evicted = |it: &Arc<Slot>| it.wait_until_evicted().now_or_never().is_some();
        assert_eq!(
            [&busy, &recent, &idle].map(is_evicted),
            [false, false, true]
        );

        new.begin_request();
        recent.begin_request();
        assert!(slots.take().is_none());
        drop(busy);
        assert!(slots.take().is_some());
    }
}
