//! A fake Docker Engine without containers. With it, the daemons of a stress test are ready within
//! milliseconds.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

/// The requests of an agent without tasks, and their answers. All other paths return 404.
const ANSWERS: [(&str, &str); 5] = [
    ("/_ping", "OK"),
    ("/version", r#"{"Version":"28.0.0","ApiVersion":"1.47"}"#),
    (
        "/info",
        r#"{"OSType":"linux","Architecture":"x86_64","NCPU":4,"MemTotal":1073741824}"#,
    ),
    ("/images/json", "[]"),
    ("/containers/json", "[]"),
];

#[derive(Debug)]
pub struct FakeDocker {
    socket: PathBuf,
    is_stopping: Arc<AtomicBool>,
    listener: Option<JoinHandle<()>>,
}

impl FakeDocker {
    pub fn start(socket: &Path) -> FakeDocker {
        let listener = UnixListener::bind(socket)
            .unwrap_or_else(|error| panic!("cannot listen on {}: {error}", socket.display()));
        let is_stopping = Arc::new(AtomicBool::new(false));
        let stop_requested = Arc::clone(&is_stopping);
        let listener = std::thread::spawn(move || {
            for stream in listener.incoming() {
                if stop_requested.load(Ordering::Acquire) {
                    return;
                }
                if let Ok(stream) = stream {
                    // The thread ends with its client, a daemon that the test kills.
                    std::thread::spawn(move || serve(&stream));
                }
            }
        });
        FakeDocker {
            socket: socket.to_owned(),
            is_stopping,
            listener: Some(listener),
        }
    }

    pub fn address(&self) -> String {
        format!("unix://{}", self.socket.display())
    }
}

impl Drop for FakeDocker {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Release);
        // Wakes up the listener, so that it ends.
        let woken = UnixStream::connect(&self.socket).is_ok();
        if let (true, Some(listener)) = (woken, self.listener.take())
            && listener.join().is_err()
        {
            eprintln!("the fake engine at {} panicked", self.socket.display());
        }
    }
}

/// Serves a connection until the client disconnects. Ignores errors, which the client sees too.
fn serve(stream: &UnixStream) {
    let mut requests = BufReader::new(stream);
    while let Ok(Some(path)) = next_path(&mut requests) {
        if answer(stream, &path).is_err() {
            return;
        }
    }
}

/// Reads the head of a request and returns its path. No supported request has a body.
fn next_path(requests: &mut impl BufRead) -> io::Result<Option<String>> {
    let mut first = String::new();
    requests.read_line(&mut first)?;
    let mut line = String::new();
    while requests.read_line(&mut line)? > 2 {
        line.clear();
    }
    Ok(first.split(' ').nth(1).map(str::to_owned))
}

fn answer(mut stream: &UnixStream, target: &str) -> io::Result<()> {
    let path = target.split('?').next().unwrap_or_default();
    if path.ends_with("/events") {
        // There are no events, but the stream stays open.
        return stream.write_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n");
    }
    let known = ANSWERS.iter().find(|(end, _)| path.ends_with(end));
    let (status, body) = known.map_or(
        (
            "404 Not Found",
            r#"{"message":"not supported by the fake engine"}"#,
        ),
        |(_, body)| ("200 OK", *body),
    );
    let length = body.len();
    write!(
        stream,
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n\
         {body}"
    )
}
