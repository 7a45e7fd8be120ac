//! Measures DNS queries per second over loopback: `cargo run --release --example lookups_per_second
//! -p dns`. Client and server share the CPUs.

use agent_core::dns::NameIndex;
use dns::{NameServers, open};
use domain::base::Rtype;
use runtime::supervisor::Scope;
use std::collections::VecDeque;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use world::{CLIENT, query, shown, view};

#[path = "../tests/world/mod.rs"]
mod world;

const LOOKUPS: u32 = 200_000;
/// Queries in flight.
const WINDOW: u32 = 32;

fn main() -> anyhow::Result<()> {
    let view = Arc::new(view(2_000));
    let begin = Instant::now();
    drop(NameIndex::of(&view));
    print(&format!("index of 4,000 tasks: {:?}", begin.elapsed()))?;

    let runtime = runtime::threads::runtime()?;
    let scope = Scope::root("measurement");
    let sockets = open(&[(Ipv4Addr::UNSPECIFIED, 0).into()])?;
    let port = sockets.addresses().next().map_or(0, |it| it.port());
    let (_sender, seen) = watch::channel(view);
    runtime.block_on(async {
        dns::serve(&scope, sockets, seen, NameServers::Fixed([].into()));
    });
    for name in ["web", "db", "tasks.web"] {
        let begin = Instant::now();
        let mut times = look_up(name, (Ipv4Addr::LOCALHOST, port).into())?;
        let per_second = f64::from(LOOKUPS) / begin.elapsed().as_secs_f64();
        times.sort_unstable();
        let half = times[times.len() / 2];
        let most = times[times.len() * 99 / 100];
        print(&format!(
            "{name}: {per_second:.0} look-ups/s, half within {half:?}, 99 % in {most:?}"
        ))?;
    }
    Ok(runtime.block_on(scope.stop(Duration::from_secs(5)))?)
}

/// The response times. Answers are assumed to arrive in order.
fn look_up(name: &str, server: SocketAddr) -> anyhow::Result<Vec<Duration>> {
    let socket = UdpSocket::bind((CLIENT, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(Duration::from_secs(5)))?;
    let query = query(1, name, Rtype::A, None);
    let mut answer = [0; 512];
    let mut sent = VecDeque::new();
    let mut times = Vec::new();
    for number in 0..LOOKUPS + WINDOW {
        if number < LOOKUPS {
            sent.push_back(Instant::now());
            socket.send(&query)?;
        }
        if number >= WINDOW {
            let length = socket.recv(&mut answer)?;
            times.extend(sent.pop_front().map(|it| it.elapsed()));
            anyhow::ensure!(answer[7] > 0, "{name}: {}", shown(&answer[..length]));
        }
    }
    Ok(times)
}

fn print(line: &str) -> std::io::Result<()> {
    writeln!(std::io::stdout(), "{line}")
}
