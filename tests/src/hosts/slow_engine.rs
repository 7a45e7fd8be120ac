//! A slow Docker Engine: a proxy that takes the place of a host's engine socket, and delays calls.
//!
//! Like a real engine on a busy board, it answers pings at once, and a call takes effect even if
//! the caller has hung up in the meantime. The test's own [`Host::docker`] is not delayed.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::Host;

const SOCKET: &str = "/run/docker.sock";
/// Another name of the engine's socket, while the proxy has the usual one.
const REAL_SOCKET: &str = "/run/docker.real.sock";

/// The calls that tests tell apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineCall {
    Ping,
    CreateContainer,
    StartContainer,
    CreateNetwork,
    PullImage,
    Other,
}

/// The engine of a host is slow until this is dropped. Delayed calls still take effect afterwards.
#[expect(missing_debug_implementations, reason = "it contains a closure")]
pub struct SlowEngine<'a> {
    host: &'a Host,
    socket: PathBuf,
    proxy: Arc<Proxy>,
}

struct Proxy {
    engine_socket: PathBuf,
    delay_of: Box<dyn Fn(EngineCall) -> Duration + Send + Sync>,
    received: Mutex<Vec<EngineCall>>,
    is_stopping: AtomicBool,
}

/// The request line and the headers of an HTTP request.
struct Head {
    lines: Vec<String>,
}

impl<'a> SlowEngine<'a> {
    /// Affects running daemons too, because they open a connection for each call.
    pub fn start(
        host: &'a Host,
        delay_of: impl Fn(EngineCall) -> Duration + Send + Sync + 'static,
    ) -> SlowEngine<'a> {
        let socket = host.engine_socket().with_file_name("slow.sock");
        let listener = UnixListener::bind(&socket).expect("the lab's folder is writable");
        let proxy = Arc::new(Proxy {
            engine_socket: host.engine_socket(),
            delay_of: Box::new(delay_of),
            received: Mutex::default(),
            is_stopping: AtomicBool::new(false),
        });

        let accepting = Arc::clone(&proxy);
        std::thread::spawn(move || accepting.accept(&listener));

        // `mv` replaces the socket in one step, so that no call finds it missing.
        let target = socket.display();
        let replace = format!(
            "ln {SOCKET} {REAL_SOCKET}; ln -s {target} {SOCKET}.new; mv {SOCKET}.new {SOCKET}"
        );
        host.shell(&replace).ok();

        SlowEngine {
            host,
            socket,
            proxy,
        }
    }

    /// How many calls of this kind have arrived.
    pub fn received(&self, call: EngineCall) -> usize {
        let received = self.proxy.received.lock().expect("no thread panics");
        received.iter().filter(|it| **it == call).count()
    }
}

impl Drop for SlowEngine<'_> {
    /// Ignores errors, because it also runs during a panic.
    fn drop(&mut self) {
        if self.host.is_on() {
            self.host.run(&["mv", REAL_SOCKET, SOCKET]);
        }

        // The connection wakes the thread that accepts them.
        self.proxy.is_stopping.store(true, Ordering::SeqCst);
        drop(UnixStream::connect(&self.socket));
        drop(std::fs::remove_file(&self.socket));
    }
}

impl Proxy {
    fn accept(self: Arc<Self>, listener: &UnixListener) {
        for caller in listener.incoming().map_while(Result::ok) {
            let proxy = Arc::clone(&self);
            // After an error, the caller sees a closed connection.
            std::thread::spawn(move || drop(proxy.serve(&caller)));

            if self.is_stopping.load(Ordering::SeqCst) {
                return;
            }
        }
    }

    /// Delays one call, and then copies bytes in both directions.
    fn serve(&self, mut caller: &UnixStream) -> io::Result<()> {
        let mut request = BufReader::new(caller);
        let head = Head::read(&mut request)?;
        self.delay(head.call());

        let connection = UnixStream::connect(&self.engine_socket)?;
        let mut engine = &connection;
        engine.write_all(head.for_one_call().as_bytes())?;

        std::thread::scope(|scope| {
            scope.spawn(|| {
                drop(io::copy(&mut request, &mut &connection));
                // The engine would cancel other calls if it saw that the caller has hung up.
                if head.has_streamed_input() {
                    drop(connection.shutdown(Shutdown::Write));
                }
            });

            drop(io::copy(&mut engine, &mut caller));
            caller.shutdown(Shutdown::Both)
        })
    }

    fn delay(&self, call: EngineCall) {
        if call == EngineCall::Ping {
            return;
        }

        self.received.lock().expect("no thread panics").push(call);
        std::thread::sleep((self.delay_of)(call));
    }
}

impl Head {
    fn read(request: &mut BufReader<&UnixStream>) -> io::Result<Head> {
        let mut lines = Vec::new();
        for line in request.lines() {
            let line = line?;
            if line.is_empty() && !lines.is_empty() {
                return Ok(Head { lines });
            }
            lines.push(line);
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    fn call(&self) -> EngineCall {
        let target = self.lines[0].split([' ', '?']).nth(1).unwrap_or_default();
        let segments: Vec<&str> = target.split('/').collect();

        match segments[..] {
            [.., "_ping"] => EngineCall::Ping,
            [.., "containers", "create"] => EngineCall::CreateContainer,
            [.., "containers", _, "start"] => EngineCall::StartContainer,
            [.., "networks", "create"] => EngineCall::CreateNetwork,
            [.., "images", "create"] => EngineCall::PullImage,
            _ => EngineCall::Other,
        }
    }

    fn has_header(&self, name: &str) -> bool {
        let mut names = self.lines.iter().filter_map(|it| it.split_once(':'));
        names.any(|(it, _)| it.eq_ignore_ascii_case(name))
    }

    /// Whether the input is an archive or a terminal, whose end the engine must see.
    fn has_streamed_input(&self) -> bool {
        self.has_header("upgrade") || self.has_header("transfer-encoding")
    }

    /// Makes the engine close the connection after its answer. A second call on the same connection
    /// would not be delayed.
    fn for_one_call(&self) -> String {
        let mut lines = self.lines.clone();
        if !self.has_header("connection") {
            lines.push("Connection: close".to_owned());
        }
        lines.join("\r\n") + "\r\n\r\n"
    }
}
