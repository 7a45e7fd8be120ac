//! The program of the example: a web server, and a store that counts requests for all its replicas.
//!
//!   app web      answers on port 8000, and has the store count each request
//!   app store    counts on port 8000, and keeps the total in /data
//!   app check    health check of both: fails unless port 8000 accepts connections
//!
//! One file without dependencies: rustc -O -C target-feature=+crt-static app.rs

use std::collections::BTreeMap;
use std::env;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream, ToSocketAddrs};
use std::os::unix::fs::FileExt;
use std::thread;
use std::time::{Duration, Instant};

const PORT: u16 = 8000;
const TOTAL: &str = "/data/requests";
const TIMEOUT: Duration = Duration::from_secs(1);
/// After so long without a request, a replica is taken for removed.
const REPLICA_LIFETIME: Duration = Duration::from_secs(30);

fn main() -> io::Result<()> {
    match env::args().nth(1).as_deref() {
        Some("web") => serve_web(),
        Some("store") => serve_store(),
        Some("check") => TcpStream::connect(("127.0.0.1", PORT)).map(drop),
        _ => Err(io::Error::other("usage: app web|store|check")),
    }
}

// --- The web server ------------------------------------------------------------------------------

/// Where a request was answered. The compose file fills in the variables for each replica.
#[derive(Clone)]
struct Replica {
    name: String,
    node: String,
    container: String,
}

fn serve_web() -> io::Result<()> {
    let variable = |name| env::var(name).unwrap_or_else(|_| "?".to_string());
    // Docker names a container's host after its ID.
    let replica = Replica {
        name: variable("REPLICA"),
        node: variable("NODE"),
        container: variable("HOSTNAME"),
    };
    let listener = TcpListener::bind(("0.0.0.0", PORT))?;
    println!("{} listens on port {PORT}", replica.name);
    for stream in listener.incoming() {
        let stream = stream?;
        let replica = replica.clone();
        thread::spawn(move || {
            if let Err(error) = answer_browser(stream, &replica) {
                eprintln!("request failed: {error}");
            }
        });
    }
    Ok(())
}

fn answer_browser(mut stream: TcpStream, replica: &Replica) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT * 10))?;
    let mut wants_html = false;
    for (number, line) in BufReader::new(&stream).lines().enumerate() {
        let line = line?.to_lowercase();
        match line.as_str() {
            // Browsers connect in advance, and may not need the connection.
            "" if number == 0 => return Ok(()),
            "" => break,
            _ => wants_html |= line.starts_with("accept:") && line.contains("text/html"),
        }
    }
    // The page is there without the store, too: only the numbers are missing.
    let counts = count_request(replica).unwrap_or_else(|error| {
        eprintln!("the store does not answer: {error}");
        String::new()
    });
    let (kind, body) = match wants_html {
        true => ("text/html", render_page(replica, &counts)?),
        false => ("text/plain", render_text(replica, &counts)),
    };
    // Without keep-alive, each request can reach another replica.
    write!(
        stream,
        "HTTP/1.1 200 OK\r\nContent-Type: {kind}; charset=utf-8\r\nContent-Length: {}\r\n\
         Cache-Control: no-store\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}

fn render_text(replica: &Replica, counts: &str) -> String {
    let Replica { name, node, container } = replica;
    let total = counts.lines().next().unwrap_or("not counted: the store does not answer");
    format!("{} from {name} on {node}, container {container}; requests: {total}\n", greeting())
}

/// Fills in the page, which is a config in the compose file: editing it needs no new image.
fn render_page(replica: &Replica, counts: &str) -> io::Result<String> {
    let mut lines = counts.lines();
    let total = lines.next().unwrap_or("–");
    let mut replicas = String::new();
    for line in lines {
        let [name, node, container, requests] = line.split(' ').collect::<Vec<_>>()[..] else {
            continue;
        };
        let class = if container == replica.container { "answered" } else { "" };
        replicas += &format!(
            "<li class='{class}'><b>{name}</b><span>on {node}</span><code>{container}</code>\
             <span>requests: {requests}</span></li>"
        );
    }
    if replicas.is_empty() {
        replicas = "<li>The store does not answer. It is being restarted.</li>".to_string();
    }
    Ok(fs::read_to_string("/page.html")?
        .replace("$GREETING", &greeting())
        .replace("$NAME", &replica.name)
        .replace("$NODE", &replica.node)
        .replace("$TOTAL", total)
        .replace("$REPLICAS", &replicas))
}

fn greeting() -> String {
    env::var("GREETING").unwrap_or_else(|_| "Hello".to_string())
}

// --- The store -----------------------------------------------------------------------------------

/// Sends "PASSWORD NAME NODE CONTAINER" to the store. The answer is the number of all requests, and
/// then a line "NAME NODE CONTAINER REQUESTS" for each replica.
fn count_request(replica: &Replica) -> io::Result<String> {
    let Replica { name, node, container } = replica;
    let address = ("store", PORT).to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    writeln!(stream, "{} {name} {node} {container}", password()?)?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    if answer.is_empty() { Err(io::ErrorKind::PermissionDenied.into()) } else { Ok(answer) }
}

/// The secret of the compose file.
fn password() -> io::Result<String> {
    Ok(fs::read_to_string("/run/secrets/password")?.trim().to_string())
}

struct Counter {
    file: File,
    total: u64,
    replicas: BTreeMap<String, Requests>,
}

/// Requests that a replica has answered.
struct Requests {
    /// "NODE CONTAINER", which changes when the replica is replaced.
    place: String,
    count: u64,
    last: Instant,
}

fn serve_store() -> io::Result<()> {
    let password = password()?;
    let file = File::options().read(true).write(true).create(true).truncate(false).open(TOTAL)?;
    let total = io::read_to_string(&file)?.trim().parse().unwrap_or(0);
    let mut counter = Counter { file, total, replicas: BTreeMap::new() };
    let listener = TcpListener::bind(("0.0.0.0", PORT))?;
    println!("{total} requests so far");
    for stream in listener.incoming() {
        if let Err(error) = counter.answer(stream?, &password) {
            eprintln!("request failed: {error}");
        }
    }
    Ok(())
}

impl Counter {
    fn answer(&mut self, mut stream: TcpStream, password: &str) -> io::Result<()> {
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut line = String::new();
        BufReader::new(&stream).read_line(&mut line)?;
        // A health check sends nothing, and gets no answer.
        if let [given, name, place] = line.trim_end().splitn(3, ' ').collect::<Vec<_>>()[..]
            && given == password
        {
            self.count(name, place)?;
            writeln!(stream, "{}", self.total)?;
            for (name, Requests { place, count, .. }) in &self.replicas {
                writeln!(stream, "{name} {place} {count}")?;
            }
        }
        Ok(())
    }

    fn count(&mut self, name: &str, place: &str) -> io::Result<()> {
        let earlier = self.replicas.remove(name).filter(|it| it.place == place);
        let count = earlier.map_or(1, |it| it.count + 1);
        let requests = Requests { place: place.to_string(), count, last: Instant::now() };
        self.replicas.insert(name.to_string(), requests);
        self.replicas.retain(|_, it| it.last.elapsed() < REPLICA_LIFETIME);
        self.total += 1;
        // In place and without a sync: the kernel gathers the writes, which spares SD cards.
        self.file.write_all_at(format!("{:020}\n", self.total).as_bytes(), 0)
    }
}
