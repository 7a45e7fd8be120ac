//! Userspace WireGuard for kernels without the module: a thread copies packets between a TUN device
//! and a UDP socket. The device stays when the agent stops, but packets are lost in the meantime.

mod peers;

use crate::error::KernelError;
use agent_core::network::tunnel::{WIREGUARD_DEVICE, WIREGUARD_PORT, WireGuardConfig};
use boringtun::x25519::StaticSecret;
use peers::PeerTunnels;
use std::io;
use std::net::Ipv4Addr;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::runtime::Builder;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until};
use tokio_tun::Tun;

/// Interval for retrying handshakes and renewing session keys.
const TIMER_INTERVAL: Duration = Duration::from_secs(1);
/// Packets handled from one side before the other side is served.
const BATCH_MAX: usize = 64;
const PACKET_BYTES_MAX: usize = 65_536;

#[derive(Clone)]
struct Settings {
    config: WireGuardConfig,
    private_key: StaticSecret,
}

pub(super) struct UserspaceWireGuard {
    config: watch::Sender<Option<Settings>>,
    thread: Option<JoinHandle<()>>,
}

impl UserspaceWireGuard {
    pub(super) async fn open() -> Result<UserspaceWireGuard, KernelError> {
        let socket = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, WIREGUARD_PORT));
        let socket = socket.map_err(KernelError::WireGuardPort)?;

        let (config, config_changes) = watch::channel(None);
        let (opened, is_open) = oneshot::channel();
        let run = move || {
            if let Err(error) = run(socket, config_changes, opened) {
                tracing::warn!(%error, "userspace WireGuard failed; it will be restarted soon");
            }
        };
        let thread = std::thread::Builder::new()
            .name("wireguard".to_owned())
            .spawn(run);
        let thread = thread.map_err(KernelError::WireGuardPort)?;

        // Without a result, the thread has ended, and is restarted soon.
        is_open
            .await
            .unwrap_or(Ok(()))
            .map_err(KernelError::NoWireGuard)?;
        Ok(UserspaceWireGuard {
            config,
            thread: Some(thread),
        })
    }

    pub(super) fn has_ended(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    pub(super) fn apply(&self, config: &WireGuardConfig, private_key: StaticSecret) {
        let settings = Settings {
            config: config.clone(),
            private_key,
        };
        self.config.send_replace(Some(settings));
    }
}

impl Drop for UserspaceWireGuard {
    /// Waits for the thread, so that device and port are free again.
    fn drop(&mut self) {
        self.config.send_replace(None);
        if let Some(thread) = self.thread.take() {
            // A panic was already logged.
            drop(thread.join());
        }
    }
}

fn run(
    socket: std::net::UdpSocket,
    config: watch::Receiver<Option<Settings>>,
    opened: oneshot::Sender<tokio_tun::Result<()>>,
) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    let runtime = Builder::new_current_thread().enable_all().build()?;

    runtime.block_on(async {
        let device = Tun::builder().name(WIREGUARD_DEVICE).persist().build();
        let (device, result) = match device {
            Ok(mut devices) => (devices.pop(), Ok(())),
            Err(error) => (None, Err(error)),
        };
        // The agent may have stopped waiting.
        drop(opened.send(result));
        let Some(device) = device else { return Ok(()) };

        let packet_loop = PacketLoop {
            device,
            socket: UdpSocket::from_std(socket)?,
        };
        packet_loop.run(config).await
    })
}

struct PacketLoop {
    device: Tun,
    socket: UdpSocket,
}

impl PacketLoop {
    async fn run(&self, mut config: watch::Receiver<Option<Settings>>) -> io::Result<()> {
        let mut packet = vec![0; PACKET_BYTES_MAX];
        // `try_send_to` only works after tokio has seen the socket as writable.
        self.socket.writable().await?;

        let Some(settings) = next_config(&mut config).await else {
            return Ok(());
        };
        let mut peers = PeerTunnels::new(&settings.config, &settings.private_key);
        peers.apply(&settings.config, &settings.private_key, &self.socket);

        let mut next_timer = Instant::now();
        loop {
            tokio::select! {
                next = next_config(&mut config) => {
                    let Some(settings) = next else { return Ok(()) };
                    peers.apply(&settings.config, &settings.private_key, &self.socket);
                }
                length = self.device.recv(&mut packet) => {
                    peers.encrypt(&packet[..length?], &self.socket);
                    self.encrypt(&mut peers, &mut packet)?;
                }
                ready = self.socket.readable() => {
                    ready?;
                    self.decrypt(&mut peers, &mut packet)?;
                }
                () = sleep_until(next_timer) => {
                    next_timer = Instant::now() + TIMER_INTERVAL;
                    peers.update_timers(&self.socket);
                }
            }
        }
    }

    fn encrypt(&self, peers: &mut PeerTunnels, packet: &mut [u8]) -> io::Result<()> {
        for _ in 0..BATCH_MAX {
            match self.device.try_recv(packet) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                length => peers.encrypt(&packet[..length?], &self.socket),
            }
        }
        Ok(())
    }

    fn decrypt(&self, peers: &mut PeerTunnels, packet: &mut [u8]) -> io::Result<()> {
        for _ in 0..BATCH_MAX {
            let (length, from) = match self.socket.try_recv_from(packet) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                read => read?,
            };
            peers.decrypt(&packet[..length], from, &self.socket, &self.device);
        }
        Ok(())
    }
}

/// Waits for a change. `None` means that the thread has to stop.
async fn next_config(config: &mut watch::Receiver<Option<Settings>>) -> Option<Settings> {
    config.changed().await.ok()?;
    config.borrow_and_update().clone()
}
