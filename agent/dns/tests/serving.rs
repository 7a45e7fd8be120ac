//! Tests the DNS server over real UDP and TCP sockets, with a simulated upstream name server.

use dns::{NameServers, open};
use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Rtype};
use domain::rdata::A;
use runtime::supervisor::{OnFailure, Scope};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::os::fd::OwnedFd;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use world::{CLIENT, long_alias, query, shown, view};

mod world;

const TIMEOUT: Duration = Duration::from_secs(20);

struct Served {
    address: SocketAddr,
    scope: Scope,
    runtime: Runtime,
    view: watch::Sender<Arc<agent_core::network::LocalView>>,
}

impl Served {
    fn new(view: agent_core::network::LocalView) -> Served {
        let runtime = runtime::threads::runtime().expect("threads can be started");
        let scope = Scope::root("test");
        // The upstream servers stop with the runtime.
        let upstream = runtime.block_on(async { upstream_servers(&Scope::root("upstream")) });
        // A port may be free for UDP but in use for TCP.
        let open = || open(&[(Ipv4Addr::UNSPECIFIED, 0).into()]).ok();
        let sockets = std::iter::repeat_with(open)
            .take(10)
            .flatten()
            .next()
            .expect("a free port");
        let port = sockets.addresses().next().expect("an address").port();
        let (view, seen) = watch::channel(Arc::new(view));
        runtime.block_on(async {
            dns::serve(&scope, sockets, seen, NameServers::Fixed(upstream.into()));
        });
        Served {
            address: (Ipv4Addr::LOCALHOST, port).into(),
            scope,
            runtime,
            view,
        }
    }

    fn ask(&self, query: &[u8]) -> Vec<u8> {
        let socket = self.socket();
        socket.send(query).expect("it can be sent");
        receive(&socket)
    }

    fn socket(&self) -> UdpSocket {
        let socket = UdpSocket::bind((CLIENT, 0)).expect("a free port");
        socket.connect(self.address).expect("an address");
        socket
            .set_read_timeout(Some(TIMEOUT))
            .expect("a time limit");
        socket
    }

    fn stop(self) {
        self.runtime
            .block_on(self.scope.stop(TIMEOUT))
            .expect("nothing failed");
    }
}

fn receive(socket: &UdpSocket) -> Vec<u8> {
    let mut answer = vec![0; 4_096];
    let length = socket.recv(&mut answer).expect("an answer");
    answer.truncate(length);
    answer
}

/// Two servers: the first returns SERVFAIL, the second answers every query.
fn upstream_servers(scope: &Scope) -> Vec<SocketAddr> {
    [Rcode::SERVFAIL, Rcode::NOERROR]
        .map(|code| upstream_server(scope, code))
        .to_vec()
}

/// Resolves every name. Names with `long` do not fit into a UDP answer, and names with `lost` get
/// no answer.
fn upstream_server(scope: &Scope, code: Rcode) -> SocketAddr {
    let (socket, listener) = bind_same_port();
    let address = socket.local_addr().expect("an address");
    socket.set_nonblocking(true).expect("it can wait");
    listener.set_nonblocking(true).expect("it can wait");
    scope.spawn("upstream udp", OnFailure::StopScope, async move {
        let socket = tokio::net::UdpSocket::from_std(socket)?;
        let mut query = [0; 512];
        loop {
            let (length, client) = socket.recv_from(&mut query).await?;
            let name = String::from_utf8_lossy(&query[..length]).into_owned();
            if !name.contains("lost") {
                let is_truncated = name.contains("long");
                socket
                    .send_to(&answer(&query[..length], code, is_truncated), client)
                    .await?;
            }
        }
        #[expect(unreachable_code, reason = "it declares the error type")]
        Ok::<(), std::io::Error>(())
    });
    scope.spawn("upstream tcp", OnFailure::StopScope, async move {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let listener = tokio::net::TcpListener::from_std(listener)?;
        loop {
            let (mut stream, _) = listener.accept().await?;
            let mut query = vec![0; usize::from(stream.read_u16().await?)];
            stream.read_exact(&mut query).await?;
            let answer = answer(&query, code, false);
            stream
                .write_u16(u16::try_from(answer.len()).expect("it is short"))
                .await?;
            stream.write_all(&answer).await?;
        }
        #[expect(unreachable_code, reason = "it declares the error type")]
        Ok::<(), std::io::Error>(())
    });
    address
}

fn answer(query: &[u8], code: Rcode, is_truncated: bool) -> Vec<u8> {
    let query = Message::from_slice(query).expect("a query");
    let mut builder = MessageBuilder::new_vec()
        .start_answer(query, code)
        .expect("room");
    builder.header_mut().set_tc(is_truncated);
    if code == Rcode::NOERROR && !is_truncated {
        let name = query.sole_question().expect("a question").into_qname();
        builder
            .push((name, 60, A::from_octets(192, 0, 2, 1)))
            .expect("room");
    }
    builder.finish()
}

#[test]
fn udp_queries() {
    let served = Served::new(view(40));
    let long = long_alias();
    for (name, kind, accepted_bytes, expected) in [
        ("web", Rtype::A, None, "1 answers, authoritative"),
        ("web", Rtype::AAAA, None, "0 answers, authoritative"),
        ("WEB", Rtype::A, Some(1_232), "1 answers, authoritative"),
        ("tasks.missing", Rtype::A, None, "NXDOMAIN, authoritative"),
        ("db", Rtype::A, None, "25 answers, authoritative"),
        (&long, Rtype::A, None, "0 answers, authoritative, truncated"),
        (
            &long,
            Rtype::A,
            Some(100),
            "0 answers, authoritative, truncated",
        ),
        (&long, Rtype::A, Some(4_096), "25 answers, authoritative"),
        (
            "1.240.1.127.in-addr.arpa",
            Rtype::PTR,
            None,
            "1 answers, authoritative",
        ),
        ("example.com", Rtype::A, None, "1 answers"),
        ("long.example.com", Rtype::A, None, "0 answers, truncated"),
    ] {
        let answer = served.ask(&query(7, name, kind, accepted_bytes));
        assert_eq!(shown(&answer), expected, "{name} {kind}");
        let message = Message::from_slice(&answer).expect("an answer");
        assert_eq!(message.header().id(), 7, "{name}");
        assert_eq!(message.opt().is_some(), accepted_bytes.is_some(), "{name}");
    }
    served.stop();
}

#[test]
fn tcp_queries() {
    let served = Served::new(view(40));
    // Without a task's address, the client is the host.
    let mut stream = TcpStream::connect(served.address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    for (name, expected) in [
        ("db", "25 answers, authoritative"),
        ("long.example.com", "REFUSED"),
    ] {
        assert_eq!(shown(&ask_over_tcp(&mut stream, name)), expected, "{name}");
    }
    let mut stream = connect_as_task(served.address);
    for (name, expected) in [
        (&*long_alias(), "25 answers, authoritative"),
        ("long.example.com", "1 answers"),
    ] {
        assert_eq!(shown(&ask_over_tcp(&mut stream, name)), expected, "{name}");
    }
    served.stop();
}

fn connect_as_task(server: SocketAddr) -> TcpStream {
    let runtime = runtime::threads::runtime().expect("threads can be started");
    let stream = runtime.block_on(async {
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind((CLIENT, 0).into()).expect("a free port");
        socket
            .connect(server)
            .await
            .expect("a connection")
            .into_std()
            .expect("a socket")
    });
    stream.set_nonblocking(false).expect("it can wait");
    stream
        .set_read_timeout(Some(TIMEOUT))
        .expect("a time limit");
    stream
}

fn ask_over_tcp(stream: &mut TcpStream, name: &str) -> Vec<u8> {
    let query = query(8, name, Rtype::A, None);
    let length = u16::try_from(query.len())
        .expect("it is short")
        .to_be_bytes();
    stream
        .write_all(&[&length[..], &query].concat())
        .expect("it can be sent");
    let mut length = [0; 2];
    stream.read_exact(&mut length).expect("an answer");
    let mut answer = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut answer).expect("all of the answer");
    answer
}

#[test]
fn answers_follow_changes_and_wait_for_the_first_network() {
    let served = Served::new(agent_core::network::LocalView::default());
    let socket = served.socket();
    socket
        .send(&query(1, "web", Rtype::A, None))
        .expect("it can be sent");
    served.view.send_replace(Arc::new(view(1)));
    assert_eq!(shown(&receive(&socket)), "1 answers, authoritative");
    for tasks in [3, 0, 5] {
        served.view.send_replace(Arc::new(view(tasks)));
        let expected = format!("{tasks} answers, authoritative");
        // Without tasks, the client counts as an external container.
        assert_eq!(
            shown(&served.ask(&query(2, "db", Rtype::A, None))),
            expected
        );
    }
    served.stop();
}

#[test]
fn unanswered_query_times_out_and_blocks_no_other() {
    let served = Served::new(view(1));
    let socket = served.socket();
    let begin = std::time::Instant::now();
    socket
        .send(&query(1, "lost.example.com", Rtype::A, None))
        .expect("it can be sent");
    assert_eq!(
        shown(&served.ask(&query(2, "web", Rtype::A, None))),
        "1 answers, authoritative"
    );
    assert!(
        begin.elapsed() < Duration::from_secs(1),
        "{:?}",
        begin.elapsed()
    );
    assert_eq!(shown(&receive(&socket)), "SERVFAIL");
    served.stop();
}

/// The server still answers after invalid datagrams.
#[test]
fn invalid_datagrams_are_ignored() {
    let served = Served::new(view(2));
    let socket = served.socket();
    let mut response = query(1, "web", Rtype::A, None);
    response[2] |= 0x80;
    for datagram in [&[][..], &[0; 5], &[0xff; 600], &response] {
        socket.send(datagram).expect("it can be sent");
    }
    socket
        .send(&query(2, "web", Rtype::A, None))
        .expect("it can be sent");
    let answer = receive(&socket);
    assert_eq!(shown(&answer), "1 answers, authoritative");
    assert_eq!(answer[..2], [0, 2], "nothing else was answered");
    served.stop();
}

/// Set for the restarted server process below.
const RESTARTED_PORT: &str = "NAMES_TEST_PORT";

/// As with systemd: a process inherits open sockets with a waiting query.
#[test]
fn restarted_server_answers_waiting_queries() {
    const NAME: &str = "restarted_server_answers_waiting_queries";
    if let Ok(port) = std::env::var(RESTARTED_PORT) {
        return serve_inherited(port.parse().expect("a port"));
    }
    let (inherited, listener) = bind_same_port();
    let address = inherited.local_addr().expect("an address");
    let client = UdpSocket::bind((CLIENT, 0)).expect("a free port");
    client.connect(address).expect("an address");
    client
        .set_read_timeout(Some(TIMEOUT))
        .expect("a time limit");
    client
        .send(&query(3, "web", Rtype::A, None))
        .expect("it can be sent");
    let mut restarted = Command::new("sh")
        .args(["-c", "exec \"$0\" \"$@\" 3<&0 4<&1 0</dev/null 1>&2"])
        .arg(std::env::current_exe().expect("this program"))
        .args([NAME, "--exact"])
        .env(RESTARTED_PORT, address.port().to_string())
        .env("LISTEN_FDS", "2")
        .stdin(OwnedFd::from(inherited))
        .stdout(OwnedFd::from(listener))
        .spawn()
        .expect("it can be started");
    let answer = receive(&client);
    restarted.kill().expect("it runs");
    restarted.wait().expect("it ends");
    assert_eq!(shown(&answer), "1 answers, authoritative");
}

fn serve_inherited(port: u16) {
    let runtime = runtime::threads::runtime().expect("threads can be started");
    let sockets = open(&[(Ipv4Addr::LOCALHOST, port).into()]).expect("the port is inherited");
    let (_view, seen) = watch::channel(Arc::new(view(1)));
    runtime.block_on(async {
        dns::serve(
            &Scope::root("test"),
            sockets,
            seen,
            NameServers::Fixed([].into()),
        );
        tokio::time::sleep(TIMEOUT).await;
    });
}

/// A free UDP port may be in use for TCP.
fn bind_same_port() -> (UdpSocket, std::net::TcpListener) {
    let attempt = |_| {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).ok()?;
        Some((UdpSocket::bind(listener.local_addr().ok()?).ok()?, listener))
    };
    (0..100).find_map(attempt).expect("a free port")
}
