//! Bodies and tunnels pass at once, and for as long as they take.

use crate::world::{Client, World, assert_has};
use agent_core::proxy::TargetState::Draining;
use std::time::Duration;

async fn upgrade(world: &World, path: &str, protocol: &str) -> Client {
    let headers = format!("Host: a.example\nConnection: keep-alive, Upgrade\nUpgrade: {protocol}");
    world
        .send(&format!("GET {path} HTTP/1.1\n{headers}\n\n"))
        .await
}

#[tokio::test]
async fn both_bodies_stream_for_longer_than_the_idle_timeout() {
    let mut world = World::start().await;
    world.edit_site(|it| it.routes[0].route.idle_timeout = Duration::from_secs(4));

    let mut client = world
        .begin("POST /echo", "Transfer-Encoding: chunked\n")
        .await;
    for number in 0..10 {
        client.write(&format!("6\npiece{number}\n")).await;
        client.read_until(&format!("piece{number}")).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }

    client.write("0\n\n").await;
    assert_eq!(client.read_all().await, "\n0\n\n");
}

#[tokio::test]
async fn a_websocket_survives_a_new_route_and_ends_with_its_task() {
    let mut world = World::start().await;
    let mut client = upgrade(&world, "/socket", "websocket").await;
    assert_has(
        &client.read_until("\r\n\r\n").await,
        "101 Switching Protocols",
    );

    world.edit_site(|it| it.routes[0].route.path = "/other".parse().unwrap());
    client.write("ping").await;
    client.read_until("ping").await;

    world.set_state(0, Draining);
    assert_eq!(client.read_all().await, "");
}

#[tokio::test]
async fn an_event_stream_ends_with_its_task() {
    let mut world = World::start().await;
    let mut client = world.begin("GET /events", "").await;
    client.read_until("first").await;

    world.set_state(0, Draining);
    client.read_all().await;
    world.tasks[0].wait_for(|it| it.open_connections == 0).await;
}

#[tokio::test]
async fn there_is_no_tunnel_unless_both_sides_agree() {
    let world = World::start().await;

    // The task ignores the upgrade, so the next bytes are a request like any other.
    let mut client = upgrade(&world, "/", "websocket").await;
    client
        .write("GET /admin HTTP/1.1\nHost: other.example\nConnection: close\n\n")
        .await;
    assert_has(&client.read_all().await, "No site is configured");

    let mut client = upgrade(&world, "/socket", "h2c").await;
    assert_has(&client.read_until("\r\n\r\n").await, "502 Bad Gateway");
    assert_eq!(world.all_requests(), ["GET /", "GET /socket"]);
}
