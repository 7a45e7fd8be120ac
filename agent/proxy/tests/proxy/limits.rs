//! What a proxy does at its connection limit, and what it reports.

use crate::world::{Client, World, assert_has, soon};
use common::network::connections::IDLE_AFTER;
use proxy::limits::Limits;

const CONNECTIONS_MAX: usize = 8;

async fn start_small_proxy() -> World {
    let limits = Limits {
        connections: CONNECTIONS_MAX,
        ..Limits::for_machine(4 << 30)
    };

    let mut world = World::with_limits(limits).await;
    world.trust_loopback();
    world
}

async fn open_websocket(world: &World, client: &str) -> Client {
    let upgrade = "GET /socket HTTP/1.1\nHost: a.example\nConnection: upgrade\nUpgrade: websocket";
    let request = format!("{upgrade}\nX-Forwarded-For: {client}\n\n");

    let mut socket = world.send(&request).await;
    socket.read_until("\r\n\r\n").await;
    socket
}

async fn assert_echoes(socket: &mut Client) {
    socket.write("ping").await;
    socket.read_until("ping").await;
}

/// Returns the dropped connections that the proxy reports, up to the report of this many requests.
async fn dropped_connections(world: &World, requests: usize) -> u64 {
    let mut logged = 0;
    let mut dropped = 0;

    while logged < requests {
        let report = soon(world.server.next_report()).await;
        logged += report.requests.len();
        dropped += report.dropped_connections;
    }
    dropped
}

#[tokio::test]
async fn idle_connections_make_room_and_nobody_is_turned_away() {
    let world = start_small_proxy().await;
    let mut sockets = Vec::new();
    let mut visitors = Vec::new();

    for number in 0..CONNECTIONS_MAX / 2 {
        sockets.push(open_websocket(&world, &format!("192.0.2.{number}")).await);

        let request =
            format!("GET / HTTP/1.1\nHost: a.example\nX-Forwarded-For: 192.0.2.1{number}");
        let mut visitor = world.send(&format!("{request}\n\n")).await;
        visitor.read_until("x-real-ip").await;
        visitors.push(visitor);
    }
    tokio::time::sleep(IDLE_AFTER).await;

    for (number, mut visitor) in visitors.into_iter().enumerate() {
        sockets.push(open_websocket(&world, &format!("192.0.2.2{number}")).await);
        visitor.read_all().await;
    }
    for socket in &mut sockets {
        assert_echoes(socket).await;
    }
    assert_eq!(dropped_connections(&world, 12).await, 0);
}

#[tokio::test]
async fn the_largest_client_makes_room_and_the_proxy_reports_it() {
    let world = start_small_proxy().await;
    let mut honest = open_websocket(&world, "192.0.2.1").await;

    let mut flood = Vec::new();
    for client in ["192.0.2.2", "192.0.2.3"].iter().cycle().take(20) {
        flood.push(open_websocket(&world, client).await);
    }

    let page = world.request("GET /", "X-Forwarded-For: 192.0.2.4\n").await;
    assert_has(&page, "200 OK");
    assert_echoes(&mut honest).await;

    let dropped = dropped_connections(&world, 22).await;
    assert_eq!(dropped as usize, 22 - CONNECTIONS_MAX);
}
