//! Which connection a full server closes.

use super::*;

const CONNECTIONS_MAX: usize = 16;

struct Server {
    table: ConnectionTable,
    now: Timestamp,
    closed: Vec<Eviction>,
}

impl Server {
    fn new() -> Server {
        Server {
            table: ConnectionTable::new(CONNECTIONS_MAX),
            now: Timestamp::default(),
            closed: Vec::new(),
        }
    }

    fn connect(&mut self, origin: Origin) -> ConnectionId {
        let (id, eviction) = self.table.add(origin, self.now);

        if let Some(eviction) = eviction {
            self.table.remove(eviction.connection);
            self.closed.push(eviction);
        }
        id
    }

    fn download(&mut self, origin: Origin) -> ConnectionId {
        let id = self.connect(origin);
        self.table.begin_request(id);
        id
    }

    fn wait_until_idle(&mut self) {
        self.now = self.now + IDLE_AFTER;
    }

    fn is_open(&self, id: ConnectionId) -> bool {
        self.closed.iter().all(|it| it.connection != id)
    }
}

fn stranger(number: u8) -> Origin {
    Origin::new([198, 51, 100, number].into(), false)
}

fn neighbor(number: u8) -> Origin {
    Origin::new([192, 168, 1, number].into(), true)
}

#[test]
fn visitors_who_stay_connected_never_displace_a_download() {
    let mut server = Server::new();
    let downloads = [(); 4].map(|()| server.download(stranger(0)));

    let mut visitors = Vec::new();
    for number in 1..=100 {
        let visitor = server.download(stranger(number));
        server.table.end_request(visitor, server.now);
        visitors.push(visitor);
        server.wait_until_idle();
    }

    assert!(downloads.iter().all(|it| server.is_open(*it)));
    assert!(server.closed.iter().all(|it| !it.is_in_use));
    let closed: Vec<_> = server.closed.iter().map(|it| it.connection).collect();
    assert_eq!(closed, visitors[..88]);
}

#[test]
fn a_flood_loses_its_own_connections_and_lets_a_new_visitor_in() {
    let mut server = Server::new();
    let earlier = server.download(stranger(100));
    for number in (0..3).cycle().take(100) {
        server.download(stranger(number));
    }

    let later = server.connect(stranger(101));
    server.download(stranger(0));
    assert!(server.is_open(earlier) && server.is_open(later));
    assert!(server.closed.iter().all(|it| it.is_in_use));
}

#[test]
fn when_all_clients_are_alike_the_newcomer_is_refused() {
    let mut server = Server::new();
    for number in 0..CONNECTIONS_MAX {
        server.connect(stranger(number as u8));
    }

    let newcomer = server.connect(stranger(100));
    assert!(!server.is_open(newcomer));
}

#[test]
fn one_client_gets_half_of_the_connections_even_with_a_whole_ipv6_network() {
    let mut server = Server::new();
    let idle = server.connect(stranger(1));
    server.wait_until_idle();

    for subnet in 0..20 {
        let address = IpAddr::from([0x2001, 0xdb8, 1, subnet, 0, 0, 0, 1]);
        server.download(Origin::new(address, false));
    }
    assert_eq!(server.closed.len(), 20 - CONNECTIONS_MAX / 2);
    assert!(server.is_open(idle));
}

#[test]
fn the_local_network_keeps_its_reserve_but_no_more() {
    let mut server = Server::new();
    let reserved = [(); CONNECTIONS_MAX / 4].map(|()| server.connect(neighbor(1)));
    server.wait_until_idle();
    for number in 0..100 {
        server.download(stranger(number));
    }
    assert!(reserved.iter().all(|it| server.is_open(*it)));

    server.download(neighbor(2));
    assert!(!server.is_open(reserved[0]));
}

#[test]
fn a_server_that_runs_out_of_memory_closes_local_connections_last() {
    let mut server = Server::new();
    let local = server.download(neighbor(1));
    let outside = server.download(neighbor(1));
    server.table.set_origin(outside, stranger(1));

    for expected in [outside, local] {
        let eviction = server.table.next_eviction(server.now).unwrap();
        assert_eq!(eviction.connection, expected);
        server.table.remove(expected);
    }
    assert_eq!(server.table.next_eviction(server.now), None);
}
