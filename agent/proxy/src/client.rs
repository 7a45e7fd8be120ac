//! A client's connection and its open requests, as the tasks that serve them see it.

use crate::limits::{HEAD_TIMEOUT, KEEP_ALIVE_TIMEOUT};
use crate::server::Shared;
use common::network::connections::Origin;
use runtime::net::connections::Slot;
use runtime::supervisor::OnFailure;
use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The connection of a client. It counts as open for as long as this exists.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    /// The other end, or the client that it has named with the PROXY protocol.
    pub(crate) peer: IpAddr,
    pub(crate) own: IpAddr,
    pub(crate) has_tls: bool,
    pub(crate) slot: Arc<Slot>,
    accepted_at: Instant,
    is_stopping: watch::Receiver<bool>,
    has_progressed: AtomicBool,
}

/// A request or a tunnel. Its connection is in use until this is dropped.
#[derive(Debug)]
pub(crate) struct OpenRequest {
    pub(crate) client: Arc<Client>,
}

impl Client {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        peer: IpAddr,
        own: IpAddr,
        has_tls: bool,
        is_stopping: watch::Receiver<bool>,
    ) -> Client {
        let slot = shared.limiter.admit(shared.origin(peer, own));

        Client {
            shared: Arc::clone(shared),
            peer,
            own,
            has_tls,
            slot: Arc::new(slot),
            accepted_at: Instant::now(),
            is_stopping,
            has_progressed: AtomicBool::new(false),
        }
    }

    pub(crate) fn origin(&self) -> Origin {
        self.shared.origin(self.peer, self.own)
    }

    pub(crate) fn open_request(self: &Arc<Client>) -> OpenRequest {
        self.slot.begin_request();
        self.record_progress();

        OpenRequest {
            client: Arc::clone(self),
        }
    }

    /// Starts a task for this client.
    pub(crate) fn spawn(&self, name: &'static str, work: impl Future + Send + 'static) {
        spawn_in_slot(&self.shared, &self.slot, name, work);
    }

    /// A request has begun or ended, or has passed on part of a body.
    pub(crate) fn record_progress(&self) {
        self.has_progressed.store(true, Relaxed);
    }

    /// Resolves when no request has made progress for too long. Pings don't count, or an HTTP/2
    /// client could keep a connection, and those to its tasks, forever.
    pub(crate) async fn wait_until_unused(&self) {
        let mut quiet_for = Duration::ZERO;
        let mut idle_limit = HEAD_TIMEOUT;

        loop {
            tokio::time::sleep(HEAD_TIMEOUT).await;
            if self.has_progressed.swap(false, Relaxed) {
                quiet_for = Duration::ZERO;
                idle_limit = KEEP_ALIVE_TIMEOUT;
                continue;
            }

            quiet_for += HEAD_TIMEOUT;
            let limit = if self.slot.has_open_requests() {
                self.shared.routing().client_silence_max
            } else {
                idle_limit
            };
            if quiet_for >= limit {
                return;
            }
        }
    }

    /// Whether the client's next request belongs to another proxy.
    pub(crate) fn must_reconnect(&self) -> bool {
        *self.is_stopping.borrow() || self.is_released()
    }

    pub(crate) async fn wait_until_must_reconnect(&self) {
        let mut is_stopping = self.is_stopping.clone();
        let mut released_at = self.shared.released_at.subscribe();

        tokio::select! {
            _ = is_stopping.wait_for(|it| *it) => {}
            _ = released_at.wait_for(|it| it.get(&self.own) >= Some(&self.accepted_at)) => {}
        }
    }

    fn is_released(&self) -> bool {
        self.shared.released_at.borrow().get(&self.own) >= Some(&self.accepted_at)
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.client.slot.end_request();
        self.client.record_progress();
    }
}

/// Starts a task that ends when its connection is evicted, and pauses while memory is being freed.
/// Clients end their connections in all sorts of ways, and none is worth a log line.
pub(crate) fn spawn_in_slot(
    shared: &Arc<Shared>,
    slot: &Arc<Slot>,
    name: &'static str,
    work: impl Future + Send + 'static,
) {
    let limiter = Arc::clone(&shared.limiter);
    let slot = Arc::clone(slot);
    let mut work = Box::pin(work);

    let within_limit = poll_fn(move |context| {
        if !limiter.check_memory() {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        work.as_mut().poll(context).map(drop)
    });
    shared.scope.spawn(name, OnFailure::Log, async move {
        tokio::select! {
            biased;
            () = slot.evicted() => {}
            () = within_limit => {}
        }
        Ok::<(), !>(())
    });
}
