//! What clients may use: fixed limits for each connection, and totals that scale with the machine.
//!
//! A limit on connections can't bound memory by itself. An ordinary HTTP/2 connection needs tens of
//! kilobytes, but a hostile one can make h2 hold megabytes. So the proxy also watches its heap, as
//! the allocator counts it, and closes connections when either total is reached.

use crate::traffic::Recorder;
use cap::Cap;
use common::network::connections::{Eviction, Origin};
use runtime::net::connections::{Connections, Slot};
use std::alloc::System;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The limit for the headers of a request or a response, and for each of hyper's buffers.
pub(crate) const HEAD_BYTES_MAX: usize = 32 << 10;
/// The time for a TLS handshake, and for the headers of a request.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// An HTTP/2 connection is closed after this long without a request.
pub(crate) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const STREAMS_MAX: u32 = 100;
/// What HTTP/2 buffers for a stream whose receiver is slow. It is the size of a frame.
pub(crate) const SEND_BUFFER_BYTES: usize = 16 << 10;
/// What rustls encrypts ahead of the socket: one record and its framing.
pub(crate) const TLS_BUFFER_BYTES: usize = 20 << 10;
/// Without this limit, the kernel buffers megabytes for a client that does not read.
pub(crate) const UNSENT_BYTES_MAX: u32 = 128 << 10;
/// A task is nearby, so a small HTTP/2 window does not slow it down.
pub(crate) const TASK_WINDOW_BYTES: u32 = 128 << 10;

/// A larger machine gets the same limits as one of this size. A 32-bit process could address no
/// more, and the proxy's single thread could serve no more.
const MACHINE_BYTES_MAX: u64 = 16 << 30;

#[global_allocator]
static HEAP: Cap<System> = Cap::new(System, usize::MAX);

/// The limits that depend on the machine's memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub connections: usize,
    pub heap_bytes: usize,
    /// The kernel enforces this one. It is a last resort, and the agent then starts a new proxy.
    pub process_bytes: u64,
    /// How much of an HTTP/2 upload a client may send ahead of the task that reads it.
    pub upload_window_bytes: u32,
}

/// Enforces the [`Limits`] on connections and on the heap.
#[derive(Debug)]
pub(crate) struct Limiter {
    pub(crate) limits: Limits,
    connections: Arc<Connections>,
    needs_memory: Notify,
    traffic: Recorder,
}

impl Limits {
    pub fn for_machine(memory_bytes: u64) -> Limits {
        let memory_bytes = memory_bytes.min(MACHINE_BYTES_MAX);

        Limits {
            connections: (memory_bytes / (256 << 10)) as usize,
            heap_bytes: (memory_bytes / 5) as usize,
            process_bytes: memory_bytes / 2,
            // By default, TCP on Linux sends no more than 4 MiB ahead either.
            upload_window_bytes: (memory_bytes / 1_024).min(4 << 20) as u32,
        }
    }
}

impl Limiter {
    pub(crate) fn new(limits: Limits, traffic: Recorder) -> Limiter {
        Limiter {
            limits,
            connections: Connections::new(limits.connections),
            needs_memory: Notify::new(),
            traffic,
        }
    }

    pub(crate) fn admit(&self, origin: Origin) -> Slot {
        let (slot, eviction) = self.connections.open(origin);

        if let Some(eviction) = eviction {
            self.record(eviction);
        }
        slot
    }

    /// Whether the heap is within its limit. If it isn't, [`Limiter::free_memory`] wakes up.
    pub(crate) fn check_memory(&self) -> bool {
        let has_memory = self.has_memory();

        if !has_memory {
            self.needs_memory.notify_one();
        }
        has_memory
    }

    /// Closes connections whenever the heap is over its limit.
    pub(crate) async fn free_memory(&self) {
        loop {
            self.needs_memory.notified().await;

            while !self.has_memory()
                && let Some(eviction) = self.connections.evict_one()
            {
                self.record(eviction);
                // The memory is free only once the connection's tasks have ended.
                tokio::task::yield_now().await;
            }
        }
    }

    fn has_memory(&self) -> bool {
        HEAP.allocated() <= self.limits.heap_bytes
    }

    fn record(&self, eviction: Eviction) {
        if eviction.is_in_use {
            self.traffic.record_dropped_connection();
        }
    }
}
