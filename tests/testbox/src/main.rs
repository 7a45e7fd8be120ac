//! The program of all test images. Its arguments select what it does.
//!
//! The kernel ignores SIGTERM for the first process of a container if it has no handler. So a
//! thread waits for the signal, which `sleep`, `graceful` and `ignore-term` handle differently.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::{SigSet, Signal};

mod caller;
mod counter;
mod ledger;
mod load;
mod roles;
mod speed;

const USAGE: &str = "usage: testbox COMMAND
Commands that wait exit with 0 on SIGTERM, except sleep.
  sleep [SECONDS]        wait, by default forever; exit with 143 on SIGTERM
  graceful [MS]          wait for SIGTERM, then MS more, then exit with 0
  ignore-term            wait forever, and ignore SIGTERM
  exit CODE [MS]         exit with CODE, after MS
  http PORT [--page PATH | WORD…]
                         answer every request with HOSTNAME/TASK/COUNT, after the content of a file;
                         ignore all other words; the header `sleep: MS` delays the answer, and
                         the variable STATUS sets its status
  answer TEXT PORT       answer every HTTP request and every UDP datagram with TEXT
  late-http PORT MS      the same, but listen only after MS, and ignore SIGTERM
  print TEXT [MS]        print TEXT once, or TEXT and a number every MS
  lines COUNT            print the numbers from 1 to COUNT, then wait
  spin                   keep one core busy
  stderr TEXT [MS]       the same on standard error
  env | hostname | user  print the environment, the host name, or the user and group ID
  cat PATH               print a file
  stat PATH              print a file's permissions, owner and group, as in 444 0:0
  write PATH TEXT        write a file, then wait
  exists PATH            exit with 0 if the file exists, else with 1
  touch PATH             create an empty file
  stamps FOLDER [MS]     write the uptime of the machine in milliseconds every 20 ms to a file named
                         after the host; continue for MS after SIGTERM
  remove PATH            remove a file
  memory MIB             allocate memory, then wait
  get HOST:PORT[/PATH]   print the answer of a web server
  status SOCKET REQUEST  print the status of a request such as `GET /info` to a Unix socket
  reach ADDRESS:PORT     exit with 0 if the host accepts or refuses a connection within a second
  -c COMMAND             run a command given as one word, because images use testbox as a shell";
const CODE_USAGE: u8 = 2;
/// The exit code that a shell reports for a program that SIGTERM has ended.
const CODE_TERMINATED: u8 = 143;
const FOREVER: Duration = Duration::from_secs(u32::MAX as u64);
const STAMP_PERIOD: Duration = Duration::from_millis(20);
const PAGE_BYTES: usize = 4096;
const REQUEST_LIMIT: Duration = Duration::from_secs(10);
const REACH_LIMIT: Duration = Duration::from_secs(1);

/// How SIGTERM is handled.
#[derive(Clone, Copy)]
enum OnTerm {
    Exit { code: u8, after: Duration },
    Ignore,
}

const GRACEFUL: OnTerm = OnTerm::Exit {
    code: 0,
    after: Duration::ZERO,
};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let on_term = match words(&arguments)[..] {
        ["graceful"]
        | [
            "answer" | "http" | "print" | "stderr" | "write" | "memory",
            ..,
        ] => GRACEFUL,
        [
            "store" | "posts" | "comments" | "bus" | "visits" | "watch",
            ..,
        ] => GRACEFUL,
        ["graceful", ms] | ["stamps", _, ms] | ["ledger", .., ms] => OnTerm::Exit {
            code: 0,
            after: milliseconds(ms),
        },
        ["ignore-term"] | ["late-http" | "counter", ..] => OnTerm::Ignore,
        _ => OnTerm::Exit {
            code: CODE_TERMINATED,
            after: Duration::ZERO,
        },
    };
    // A blocked signal stays pending until a thread waits for it, even for the first process.
    let mut signals = SigSet::empty();
    signals.add(Signal::SIGTERM);
    signals.thread_block().expect("a thread may block SIGTERM");
    // Each of the two threads sends one exit code.
    let (exit, exit_code) = sync_channel(2);
    let exit_on_term = exit.clone();
    std::thread::spawn(move || wait_for_signal(&signals, on_term, &exit_on_term));
    std::thread::spawn(move || {
        let code = act(&words(&arguments)).unwrap_or_else(|error| {
            report(&error.to_string());
            1
        });
        // Fails only if the program is already exiting.
        exit.send(code).ok();
    });
    ExitCode::from(
        exit_code
            .recv()
            .expect("one of the threads sends an exit code"),
    )
}

fn words(arguments: &[String]) -> Vec<&str> {
    arguments.iter().map(String::as_str).collect()
}

fn wait_for_signal(signals: &SigSet, on_term: OnTerm, exit: &SyncSender<u8>) {
    loop {
        signals.wait().expect("the set is not empty");
        match on_term {
            OnTerm::Exit { code, after } => {
                sleep(after);
                exit.send(code).ok();
            }
            OnTerm::Ignore => {}
        }
    }
}

fn act(words: &[&str]) -> io::Result<u8> {
    match *words {
        ["sleep", seconds] => sleep(milliseconds(seconds) * 1000),
        ["exit", code] => return Ok(number(code)),
        ["exit", code, ms] => {
            sleep(milliseconds(ms));
            return Ok(number(code));
        }
        ["http", port, "--page", path] => {
            let page = std::fs::read_to_string(path)?;
            serve(number(port), move || {
                format!("{} {}", page.trim_end(), greeting())
            })?;
        }
        ["http", port, ..] => serve(number(port), greeting)?,
        ["answer", text, port] => answer_with(text, number(port))?,
        ["late-http", port, ms] => {
            sleep(milliseconds(ms));
            serve(number(port), greeting)?;
        }
        ["print", text] => writeln!(io::stdout(), "{text}")?,
        ["stderr", text] => writeln!(io::stderr(), "{text}")?,
        ["print", text, ms] => repeat(io::stdout(), text, milliseconds(ms))?,
        ["stderr", text, ms] => repeat(io::stderr(), text, milliseconds(ms))?,
        ["lines", count] => {
            (1..=number::<u32>(count)).try_for_each(|it| writeln!(io::stdout(), "{it}"))?;
            sleep(FOREVER);
        }
        ["spin"] => loop {
            std::hint::spin_loop();
        },
        ["env"] => {
            std::env::vars().try_for_each(|(key, it)| writeln!(io::stdout(), "{key}={it}"))?
        }
        ["hostname"] => writeln!(io::stdout(), "{}", hostname())?,
        ["user"] => writeln!(
            io::stdout(),
            "{}:{}",
            nix::unistd::geteuid(),
            nix::unistd::getegid()
        )?,
        ["cat", path] => io::stdout().write_all(&std::fs::read(path)?)?,
        ["stat", path] => writeln!(io::stdout(), "{}", stat(path)?)?,
        ["touch", path] => std::fs::write(path, [])?,
        ["stamps", folder, ..] => stamp(folder)?,
        ["counter", folder, report] => counter::run(folder, report)?,
        ["ledger", first, second, report, _] => ledger::run(first, second, report)?,
        ["remove", path] => std::fs::remove_file(path)?,
        ["exists", path] => return Ok(u8::from(!std::fs::exists(path)?)),
        ["write", path, text] => {
            std::fs::write(path, text)?;
            sleep(FOREVER);
        }
        ["memory", mebibytes] => use_memory(number(mebibytes)),
        ["get", address] => io::stdout().write_all(fetch(address)?.as_bytes())?,
        ["status", socket, request] => writeln!(io::stdout(), "{}", status_of(socket, request)?)?,
        ["produce", port, ms] => load::produce(number(port), milliseconds(ms))?,
        ["consume", to, clients, seconds] => load::consume(to, number(clients), number(seconds))?,
        ["webhook", port] => load::print_requests(number(port))?,
        ["sink", port] => speed::sink(number(port))?,
        ["throughput", address, ms] => speed::throughput(address, milliseconds(ms))?,
        ["round-trip", address, ms] => speed::round_trip(address, milliseconds(ms))?,
        ["reach", address] => return Ok(u8::from(!reaches(address))),
        ["-c", line] => return act(&line.split_whitespace().collect::<Vec<_>>()),
        ["sleep"] | ["graceful", ..] | ["ignore-term"] => sleep(FOREVER),
        _ => {
            let code = roles::act(words)?.map_or_else(|| caller::act(words), |it| Ok(Some(it)))?;
            if code.is_none() {
                let others = [
                    roles::USAGE,
                    counter::USAGE,
                    ledger::USAGE,
                    caller::USAGE,
                    load::USAGE,
                    speed::USAGE,
                ];
                report(&(USAGE.to_owned() + &others.concat()));
            }
            return Ok(code.unwrap_or(CODE_USAGE));
        }
    }
    Ok(0)
}

fn repeat(mut to: impl Write, text: &str, every: Duration) -> io::Result<()> {
    for count in 1_u64.. {
        writeln!(to, "{text} {count}")?;
        sleep(every);
    }
    Ok(())
}

fn stamp(folder: &str) -> io::Result<()> {
    let mut file = std::fs::File::create(format!("{folder}/{}", hostname()))?;
    let clock = nix::time::ClockId::CLOCK_BOOTTIME;
    loop {
        writeln!(file, "{}", Duration::from(clock.now()?).as_millis())?;
        sleep(STAMP_PERIOD);
    }
}

/// Returns a status such as `200 OK`.
fn status_of(socket: &str, request: &str) -> io::Result<String> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(REQUEST_LIMIT))?;
    write!(stream, "{request} HTTP/1.1\r\nHost: localhost\r\n\r\n")?;

    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    Ok(line.trim_prefix("HTTP/1.1").trim().to_owned())
}

/// Answers all requests until the program exits.
fn serve(port: u16, body: impl Fn() -> String + Clone + Send + 'static) -> io::Result<()> {
    let listener = TcpListener::bind(("0.0.0.0", port))?;
    for stream in listener.incoming() {
        let stream = stream?;
        let body = body.clone();
        // Ignores errors, because the client sees them too.
        std::thread::spawn(move || answer(stream, &body));
    }
    Ok(())
}

fn answer_with(text: &str, port: u16) -> io::Result<()> {
    let socket = UdpSocket::bind(("0.0.0.0", port))?;
    let reply = text.to_owned();
    std::thread::spawn(move || {
        while let Ok((_, client)) = socket.recv_from(&mut [0]) {
            // The client sees a failure too.
            socket.send_to(reply.as_bytes(), client).ok();
        }
    });

    let body = text.to_owned();
    serve(port, move || body.clone())
}

/// The names of this host and task, and the number of answers so far.
fn greeting() -> String {
    static ANSWERED: AtomicU64 = AtomicU64::new(0);
    let count = ANSWERED.fetch_add(1, Ordering::Relaxed) + 1;
    let task = std::env::var("TASK").unwrap_or_else(|_| "-".to_owned());
    format!("{}/{task}/{count}\n", hostname())
}

fn answer(mut stream: TcpStream, body: &impl Fn() -> String) -> io::Result<()> {
    stream.set_read_timeout(Some(REQUEST_LIMIT))?;
    for line in BufReader::new(&stream).lines() {
        let line = line?;
        if line.is_empty() {
            break;
        }
        if let Some(millis) = line.strip_prefix("sleep: ").and_then(|it| it.parse().ok()) {
            sleep(Duration::from_millis(millis));
        }
    }
    let body = body();
    let status = std::env::var("STATUS").unwrap_or_else(|_| "200 OK".to_owned());
    write!(
        stream,
        "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}

/// The answer of the web server at `HOST:PORT[/PATH]`.
fn fetch(address: &str) -> io::Result<String> {
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let mut stream = TcpStream::connect(host)?;
    stream.set_read_timeout(Some(REQUEST_LIMIT))?;
    exchange(&mut stream, host, path)
}

fn exchange(stream: &mut TcpStream, host: &str, path: &str) -> io::Result<String> {
    write!(
        stream,
        "GET /{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"
    )?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let (_, body) = text.split_once("\r\n\r\n").unwrap_or_default();
    Ok(body.to_owned())
}

fn stat(path: &str) -> io::Result<String> {
    let found = std::fs::metadata(path)?;
    let mode = found.mode() & 0o7777;
    let uid = found.uid();
    let gid = found.gid();
    Ok(format!("{mode:o} {uid}:{gid}"))
}

fn reaches(address: &str) -> bool {
    let address = address
        .parse()
        .expect("the argument is an address and a port");
    match TcpStream::connect_timeout(&address, REACH_LIMIT) {
        Ok(_) => true,
        Err(error) => error.kind() == io::ErrorKind::ConnectionRefused,
    }
}

/// Writes to every page, because the kernel allocates memory only when it is used.
fn use_memory(mebibytes: usize) {
    let mut memory = vec![0_u8; mebibytes << 20];
    for page in memory.chunks_mut(PAGE_BYTES) {
        page[0] = 1;
    }
    std::hint::black_box(&memory);
    sleep(FOREVER);
}

fn hostname() -> String {
    let name = nix::unistd::gethostname();
    name.map_or_else(
        |_| "?".to_owned(),
        |name| name.to_string_lossy().into_owned(),
    )
}

fn milliseconds(word: &str) -> Duration {
    Duration::from_millis(number(word))
}

fn number<Number: std::str::FromStr>(word: &str) -> Number {
    word.parse()
        .unwrap_or_else(|_| panic!("invalid number: {word:?}"))
}

fn report(text: &str) {
    // This error cannot be reported.
    writeln!(io::stderr(), "{text}").ok();
}
