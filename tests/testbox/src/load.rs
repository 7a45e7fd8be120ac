//! The producer and the consumers of the workshop, and a receiver of alerts.

use nix::time::ClockId;
use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::sync_channel;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

pub(crate) const USAGE: &str = "
  produce PORT MS        answer one request at a time, each after MS of CPU time
  consume HOST:PORT CLIENTS SECONDS
                         each client sends up to five requests per second; print every second the
                         number of answers, their median in milliseconds, and the failures
  webhook PORT           print the last line of each request";

const REQUEST_PERIOD: Duration = Duration::from_millis(200);

pub(crate) fn produce(port: u16, work: Duration) -> io::Result<()> {
    let cpu_time = || ClockId::CLOCK_THREAD_CPUTIME_ID.now().map(Duration::from);
    for stream in TcpListener::bind(("0.0.0.0", port))?.incoming() {
        let end = cpu_time()? + work;
        while cpu_time()? < end {}
        let stream = stream?;
        writeln!(
            io::stdout(),
            "GET / from {}",
            stream
                .peer_addr()
                .map_or(String::new(), |it| it.to_string())
        )?;
        // The client sees an error too.
        crate::answer(stream, &crate::greeting).ok();
    }
    Ok(())
}

pub(crate) fn consume(address: &str, clients: u32, seconds: u64) -> io::Result<()> {
    let (results, received) = sync_channel(100_000);
    for client in 0..clients {
        let pause = REQUEST_PERIOD * client / clients;
        let address = address.to_owned();
        let results = results.clone();
        spawn(move || {
            sleep(pause);
            loop {
                let start = Instant::now();
                if results
                    .send(crate::fetch(&address).ok().map(|_| start.elapsed()))
                    .is_err()
                {
                    return;
                }
                sleep(REQUEST_PERIOD.saturating_sub(start.elapsed()));
            }
        });
    }
    let start = Instant::now();
    for second in 1..=seconds {
        sleep(Duration::from_secs(second).saturating_sub(start.elapsed()));
        let all: Vec<Option<Duration>> = received.try_iter().collect();
        let mut times: Vec<Duration> = all.iter().flatten().copied().collect();
        times.sort_unstable();
        let median = times.get(times.len() / 2).map_or(0, Duration::as_millis);
        writeln!(
            io::stdout(),
            "{} {median} {}",
            times.len(),
            all.len() - times.len()
        )?;
    }
    Ok(())
}

/// Expects a JSON object as the body.
pub(crate) fn print_requests(port: u16) -> io::Result<()> {
    for stream in TcpListener::bind(("0.0.0.0", port))?.incoming() {
        let mut stream = stream?;
        let mut request = Vec::new();
        let mut byte = [0];
        while byte != *b"}" {
            stream.read_exact(&mut byte)?;
            request.extend(byte);
        }
        writeln!(
            io::stdout(),
            "{}",
            String::from_utf8_lossy(&request)
                .lines()
                .last()
                .unwrap_or("")
        )?;
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")?;
    }
    Ok(())
}
