//! Measures the throughput and the latency of a network.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

pub(crate) const USAGE: &str = "
  sink PORT              answer each question mark with one, and discard all other bytes
  throughput HOST:PORT MS
                         send to a sink for MS, and print the Gbit/s
  round-trip HOST:PORT MS
                         ask a sink for MS, and print the median of the microseconds";

const QUESTION: u8 = b'?';
const BUFFER_BYTES: usize = 128 << 10;

pub(crate) fn sink(port: u16) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    for stream in TcpListener::bind(("0.0.0.0", port))?.incoming() {
        let mut stream = stream?;
        while let Ok(length @ 1..) = stream.read(&mut buffer) {
            if buffer[length - 1] == QUESTION {
                stream.write_all(&[QUESTION])?;
            }
        }
    }
    Ok(())
}

pub(crate) fn throughput(address: &str, length: Duration) -> io::Result<()> {
    let mut stream = connect(address)?;
    let buffer = vec![0; BUFFER_BYTES];
    let start = Instant::now();
    let mut bits = 0.0;
    while start.elapsed() < length {
        stream.write_all(&buffer)?;
        bits += 8.0 * BUFFER_BYTES as f64;
    }
    ask(&mut stream)?;
    writeln!(
        io::stdout(),
        "{}",
        bits / 1e9 / start.elapsed().as_secs_f64()
    )
}

pub(crate) fn round_trip(address: &str, length: Duration) -> io::Result<()> {
    let mut stream = connect(address)?;
    let start = Instant::now();
    let mut times = vec![ask(&mut stream)?];
    while start.elapsed() < length {
        times.push(ask(&mut stream)?);
    }
    times.sort_unstable();
    writeln!(
        io::stdout(),
        "{}",
        times[times.len() / 2].as_secs_f64() * 1e6
    )
}

/// The first packets of a tunnel may be lost, so they are not measured.
fn connect(address: &str) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    ask(&mut stream)?;
    Ok(stream)
}

fn ask(stream: &mut TcpStream) -> io::Result<Duration> {
    let start = Instant::now();
    stream.write_all(&[QUESTION])?;
    stream.read_exact(&mut [0])?;
    Ok(start.elapsed())
}
