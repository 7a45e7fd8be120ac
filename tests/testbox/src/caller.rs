//! Load generator: sends requests at a fixed rate, each with a new connection, and counts the
//! failures while the cluster changes.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::sync_channel;
use std::thread::sleep;
use std::time::{Duration, Instant};

pub(crate) const USAGE: &str = "
  call HOST:PORT N PER_SECOND
                         send N requests; print the number of failures, the longest duration, the
                         number of answers of each host, and the first errors
  keep-open HOST:PORT N SECONDS
                         open N connections, create the file /tmp/connected, and send data all the
                         time; print how many connections were lost
  find NAME              print the IP addresses of a name, sorted, one per line";
/// A user would not wait longer.
const LIMIT: Duration = Duration::from_secs(6);
/// At most so many requests are under way. Without a limit, they pile up on a machine that is too
/// slow for the rate, until Docker's DNS forwarder refuses more than 100 queries at once.
const CLIENTS: usize = 24;
const ERRORS_SHOWN: usize = 5;
const CONNECTED: &str = "/tmp/connected";

/// Runs a command of this module. `None` if the command is unknown.
pub(crate) fn act(words: &[&str]) -> io::Result<Option<u8>> {
    match *words {
        ["call", address, count, rate] => {
            call(address, crate::number(count), crate::number(rate))?;
        }
        ["keep-open", address, count, seconds] => {
            keep_open(
                address,
                crate::number(count),
                Duration::from_secs(crate::number(seconds)),
            )?;
        }
        ["find", name] => {
            let found = (name, 0).to_socket_addrs()?.map(|it| it.ip().to_string());
            let found: std::collections::BTreeSet<String> = found.collect();
            found
                .iter()
                .try_for_each(|it| writeln!(io::stdout(), "{it}"))?;
        }
        _ => return Ok(None),
    }
    Ok(Some(0))
}

/// Like a connection pool, which only notices a lost connection by an error.
fn keep_open(address: &str, count: usize, limit: Duration) -> io::Result<()> {
    let mut open: Vec<TcpStream> = (0..count)
        .map(|_| TcpStream::connect(address))
        .collect::<io::Result<_>>()?;
    std::fs::write(CONNECTED, [])?;
    let began = Instant::now();
    while began.elapsed() < limit {
        open.retain_mut(|stream| stream.write_all(b"still: here\r\n").is_ok());
        sleep(Duration::from_millis(100));
    }
    writeln!(io::stdout(), "{} connections lost", count - open.len())
}

struct Response {
    due: Duration,
    took: Duration,
    answer: Result<String, String>,
}

fn call(address: &str, count: usize, per_second: u32) -> io::Result<()> {
    let (done, calls) = sync_channel(count);
    let began = Instant::now();
    let next = AtomicUsize::new(0);

    let send_requests = || {
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for number in numbers.take_while(|it| *it < count) {
            let due = Duration::from_secs(number as u64) / per_second;
            sleep(due.saturating_sub(began.elapsed()));

            let sent = Instant::now();
            let answer = ask(address).map_err(|error| error.to_string());
            let response = Response {
                due,
                took: sent.elapsed(),
                answer,
            };
            done.send(response).expect("the receiver is used below");
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(send_requests);
        }
    });
    drop(done);

    let mut slowest = Duration::ZERO;
    let mut by_host = BTreeMap::new();
    let mut errors = Vec::new();
    for Response { due, took, answer } in calls {
        slowest = slowest.max(took);
        match answer {
            Ok(host) => *by_host.entry(host).or_insert(0_usize) += 1,
            Err(error) => errors.push(format!("{error} after {took:.1?}, sent at {due:.1?}")),
        }
    }
    let mut out = io::stdout();
    writeln!(
        out,
        "calls {count} failed {} slowest {} ms",
        errors.len(),
        slowest.as_millis()
    )?;
    for (host, answers) in by_host {
        writeln!(out, "{answers} {host}")?;
    }
    errors
        .iter()
        .take(ERRORS_SHOWN)
        .try_for_each(|it| writeln!(out, "error: {it}"))
}

/// The name of the host and task that answers, without the count.
fn ask(address: &str) -> io::Result<String> {
    let target = address.to_socket_addrs()?.next();
    let target = target.ok_or_else(|| io::Error::other("the name has no address"))?;
    let mut stream = TcpStream::connect_timeout(&target, LIMIT)?;
    stream.set_read_timeout(Some(LIMIT))?;
    // With the port, the connection can be found in a packet capture.
    let port = stream.local_addr()?.port();
    let body = crate::exchange(&mut stream, address, "")
        .map_err(|error| io::Error::other(format!("{error} on port {port}")))?;
    let name = body
        .trim_end()
        .rsplit_once('/')
        .map(|(name, _)| name.to_owned());
    name.ok_or_else(|| io::Error::other(format!("incomplete answer: {body:?}")))
}
