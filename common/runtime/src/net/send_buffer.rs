//! Sizes the send buffer of a TCP connection by the speed of its link, against bufferbloat.
//!
//! TCP sends as much as the queue of the slowest link holds. On weak Wi-Fi, 200 kB of a config or
//! an image are a second of packets. All heartbeats of the node would wait behind them, and it
//! would look as if it had lost power.
//!
//! The send buffer limits how many bytes are on their way. Here it is only as large as what the
//! connection has lately sent in about a tenth of a second. On a fast link it grows within
//! milliseconds. On a slow one, all connections together queue about that time, or the smallest
//! buffer each. Behind a long queue of other programs, a transfer slows down.

use socket2::SockRef;
use std::ffi::c_int;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;

/// For so long, the bytes of a transfer may queue on a link.
const QUEUE_TIME: Duration = Duration::from_millis(100);
/// To a distant node, they may queue for so many round trips more. Its timeouts are long, and it
/// must get its share of an uplink that a whole household fills.
const QUEUE_ROUND_TRIPS: u32 = 8;
/// About what TCP itself sends before it knows anything of the link.
const BYTES_MIN: usize = 16 << 10;
/// More than the flow control of HTTP/2 lets a few streams send.
const BYTES_MAX: usize = 512 << 10;
/// The size changes in such steps, because each change is a system call.
const BYTES_STEP: usize = 4 << 10;
/// The speed is an average over so many times the time that the buffer holds. Bytes that have only
/// filled the buffer count as sent, and must be too few to make it grow further.
const AVERAGED_OVER: u32 = 3;

/// Each write ends a block ("end of record"), and a closed connection causes no signal.
#[cfg(target_os = "linux")]
const SEND_FLAGS: c_int = nix::libc::MSG_EOR | nix::libc::MSG_NOSIGNAL;
/// Other systems run only the command line, which sends no heartbeats.
#[cfg(not(target_os = "linux"))]
const SEND_FLAGS: c_int = 0;

/// Decides how large the buffer is.
#[derive(Debug)]
struct BufferSize {
    /// The buffer holds what the connection sends in this time.
    holds: Duration,
    /// The bytes that were written, each weighted by how recently.
    recent_bytes: f64,
    updated_at: Instant,
}

impl BufferSize {
    fn new(now: Instant) -> BufferSize {
        BufferSize {
            holds: QUEUE_TIME,
            recent_bytes: 0.0,
            updated_at: now,
        }
    }

    fn set_round_trip(&mut self, round_trip: Duration) {
        self.holds = QUEUE_TIME + round_trip * QUEUE_ROUND_TRIPS;
    }

    fn bytes_at(&mut self, now: Instant) -> usize {
        let elapsed = now - std::mem::replace(&mut self.updated_at, now);
        let age = elapsed.div_duration_f64(self.holds * AVERAGED_OVER);
        self.recent_bytes *= (-age).exp();

        let bytes = (self.recent_bytes / f64::from(AVERAGED_OVER)) as usize;
        (bytes - bytes % BYTES_STEP).max(BYTES_MIN)
    }

    fn on_written(&mut self, count: usize) {
        let recent_max = BYTES_MAX as f64 * f64::from(AVERAGED_OVER);
        self.recent_bytes = (self.recent_bytes + count as f64).min(recent_max);
    }
}

/// A TCP connection whose send buffer follows the speed of its link.
#[derive(Debug)]
pub struct PacedStream {
    stream: TcpStream,
    /// It is `None` if the other end is on this machine.
    size: Option<BufferSize>,
    /// The size that the kernel has, unless that is still its default.
    kernel_bytes: Option<usize>,
}

impl PacedStream {
    pub(super) fn new(stream: TcpStream) -> io::Result<PacedStream> {
        // Loopback has no queue, and its packets are larger than the smallest buffer.
        let peer = stream.peer_addr()?.ip().to_canonical();
        let is_local = peer.is_loopback() || peer == stream.local_addr()?.ip().to_canonical();

        Ok(PacedStream {
            stream,
            size: (!is_local).then(|| BufferSize::new(Instant::now())),
            kernel_bytes: None,
        })
    }

    /// Adapts the buffer to the distance of the other end. After the TLS handshake, the kernel has
    /// measured some round trips.
    pub(super) fn adapt_to_distance(&mut self) {
        let Some(size) = &mut self.size else {
            return;
        };

        match super::round_trip::shortest(&self.stream) {
            Ok(round_trip) => size.set_round_trip(round_trip),
            Err(error) => tracing::debug!(%error, "cannot read TCP_INFO"),
        }
    }

    /// Updates the size of the buffer, and returns how many bytes the next write may have.
    fn prepare_write(&mut self) -> usize {
        let Some(size) = &mut self.size else {
            return usize::MAX;
        };

        let bytes = size.bytes_at(Instant::now());
        if self.kernel_bytes.replace(bytes) != Some(bytes) {
            // Linux doubles the value.
            let set = SockRef::from(&self.stream).set_send_buffer_size(bytes / 2);
            if let Err(error) = set {
                tracing::debug!(%error, "cannot set SO_SNDBUF");
            }
        }

        // While the buffer has any room, the kernel takes up to 64 KiB more.
        bytes / 2
    }

    /// Writes the slices, so that the kernel does not append the next write to them.
    ///
    /// Linux checks the size of the buffer only when it begins a new block. As long as the last
    /// block waits to be sent, it would take further writes until that has 64 KiB.
    fn poll_write_block(
        &self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let socket = SockRef::from(&self.stream);
        let send = || socket.send_vectored_with_flags(slices, SEND_FLAGS);

        loop {
            ready!(self.stream.poll_write_ready(context))?;

            match self.stream.try_io(Interest::WRITABLE, send) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }
}

impl AsyncWrite for PacedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes_max = self.prepare_write();
        let total: usize = slices.iter().map(|it| it.len()).sum();

        let count = match slices.iter().find(|it| !it.is_empty()) {
            Some(first) if total > bytes_max => {
                let part = &first[..first.len().min(bytes_max)];
                ready!(self.poll_write_block(context, &[IoSlice::new(part)]))?
            }
            Some(_) | None => ready!(self.poll_write_block(context, slices))?,
        };

        if let Some(size) = &mut self.size {
            size.on_written(count);
        }
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl AsyncRead for PacedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    const TICK: Duration = Duration::from_millis(1);
    const TICKS: u64 = 100_000;

    struct Outcome {
        /// The share of the link's speed that the transfer has reached.
        utilization: f64,
        longest_queue: Duration,
    }

    /// Sends as much as the buffer permits, over a link with an endless queue.
    fn transfer(kilobytes_per_second: usize, round_trip_millis: usize) -> Outcome {
        let mut now = Instant::now();
        let mut size = BufferSize::new(now);
        size.set_round_trip(Duration::from_millis(round_trip_millis as u64));

        let bytes_per_tick = kilobytes_per_second;
        let mut travelling = VecDeque::from(vec![0; round_trip_millis]);
        let mut queued = 0;
        let mut queued_max = 0;
        // A fast link delivers more bytes than a `usize` of 32 bits can count.
        let mut delivered: u64 = 0;

        for _ in 0..TICKS {
            now += TICK;
            let unacknowledged = queued + travelling.iter().sum::<usize>();
            let written = size.bytes_at(now).saturating_sub(unacknowledged);
            size.on_written(written);
            queued += written;
            queued_max = queued_max.max(queued);

            let sent = queued.min(bytes_per_tick);
            queued -= sent;
            travelling.push_back(sent);
            delivered += travelling.pop_front().unwrap_or_default() as u64;
        }

        let capacity = bytes_per_tick as u64 * TICKS;
        Outcome {
            utilization: delivered as f64 / capacity as f64,
            longest_queue: Duration::from_millis((queued_max / bytes_per_tick) as u64),
        }
    }

    #[test]
    fn a_transfer_uses_the_whole_link_and_keeps_its_queue_short() {
        for (kilobytes_per_second, round_trip_millis) in
            [(190, 2), (1_000, 10), (100_000, 1), (250, 80), (500, 600)]
        {
            let link = format!("{kilobytes_per_second} kB/s, {round_trip_millis} ms");
            let outcome = transfer(kilobytes_per_second, round_trip_millis);

            let round_trip = Duration::from_millis(round_trip_millis as u64);
            let queue_max = QUEUE_TIME + round_trip * QUEUE_ROUND_TRIPS;
            assert!(outcome.utilization > 0.85, "{link}");
            assert!(outcome.longest_queue <= queue_max, "{link}");
        }
    }

    /// The receiver reads nothing, so its window closes, and the next bytes wait to be sent.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn the_kernel_takes_little_more_than_the_size_of_the_buffer() {
        use tokio::io::AsyncWriteExt as _;

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stream = TcpStream::connect(address).await.unwrap();
        let (receiver, _) = listener.accept().await.unwrap();

        // This buffer keeps its smallest size.
        let mut size = BufferSize::new(Instant::now());
        size.holds = Duration::from_nanos(1);
        let mut sender = PacedStream {
            stream,
            size: Some(size),
            kernel_bytes: None,
        };

        let mut bytes = vec![0; 16 << 20];
        let mut written = 0;
        let full_after = Duration::from_millis(300);
        while let Ok(count) = tokio::time::timeout(full_after, sender.write(&bytes)).await {
            written += count.unwrap();
        }

        let received = receiver.peek(&mut bytes).await.unwrap();
        let buffered = written - received;
        assert!(buffered <= BYTES_MIN * 3 / 2, "{buffered} bytes");
    }

    #[test]
    fn after_a_pause_the_link_may_be_slower() {
        let start = Instant::now();
        let mut size = BufferSize::new(start);

        size.on_written(1 << 30);
        assert_eq!(size.bytes_at(start), BYTES_MAX);
        assert_eq!(size.bytes_at(start + Duration::from_secs(1)), BYTES_MIN);
    }
}
