//! Tasks that stop, crash, hang or lose their node.

use crate::world::{World, assert_has, soon};
use agent_core::proxy::TargetState::{Draining, Lost, Serving, Unresponsive};
use std::time::Duration;

#[tokio::test]
async fn an_unsent_request_goes_to_another_task_with_its_body() {
    let world = World::start().await;
    world.tasks[0].kill().await;

    let mut client = world.begin("POST /", "Content-Length: 4\n").await;
    client.write("body").await;
    let answer = client.read_all().await;
    assert!(
        answer.contains("task 1") && answer.ends_with("body"),
        "{answer}"
    );
}

#[tokio::test]
async fn only_a_safe_request_is_repeated() {
    let world = World::start().await;

    assert_has(&world.request("POST /crash", "").await, "502 Bad Gateway");
    assert_eq!(world.all_requests().len(), 1);

    assert_has(&world.request("GET /crash", "").await, "502 Bad Gateway");
    assert_eq!(world.all_requests().len(), 1 + 3);
}

#[tokio::test]
async fn a_get_leaves_a_silent_node_and_a_post_waits_until_it_is_lost() {
    let mut world = World::start().await;
    world.tasks[1].release();
    world.set_state(1, Draining);

    let mut get = world.begin("GET /wait", "").await;
    let mut post = world.begin("POST /wait", "").await;
    world.tasks[0].wait_for(|it| it.requests.len() == 2).await;

    world.set_state(1, Serving);
    world.set_state(0, Unresponsive);
    assert_has(&get.read_all().await, "task 1");
    world.tasks[0].wait_for(|it| it.open_connections == 1).await;

    world.set_state(0, Lost);
    assert_has(&post.read_all().await, "502 Bad Gateway");
    assert_eq!(world.tasks[1].seen.borrow().requests, ["GET /wait"]);
}

#[tokio::test]
async fn a_task_that_drains_finishes_its_request_and_keeps_no_connection() {
    let mut world = World::start().await;
    let mut client = world.begin("POST /wait", "").await;
    world.tasks[0].wait_for(|it| it.requests.len() == 1).await;

    world.set_state(0, Draining);
    assert_has(&world.request("GET /", "").await, "task 1");
    assert_has(&world.request("GET /", "").await, "task 1");

    world.tasks[0].release();
    assert_has(&client.read_all().await, "task 0");
    world.tasks[0].wait_for(|it| it.open_connections == 0).await;
}

#[tokio::test]
async fn a_request_waits_for_a_task_but_not_for_ever() {
    let mut world = World::start().await;
    world.set_state(0, Draining);
    world.set_state(1, Draining);
    assert_has(&world.request("GET /", "").await, "503 Service Unavailable");

    let mut client = world.begin("POST /", "").await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    world.set_state(1, Serving);
    assert_has(&client.read_all().await, "task 1");
}

#[tokio::test]
async fn a_silent_task_is_a_timeout_and_gets_the_request_once() {
    let mut world = World::start().await;
    world.edit_site(|it| it.routes[0].route.idle_timeout = Duration::from_secs(1));

    assert_has(&world.request("GET /wait", "").await, "504 Gateway Timeout");
    assert_eq!(world.all_requests().len(), 1);
}

#[tokio::test]
async fn a_proxy_that_stops_answers_its_connections_once_more() {
    let world = World::start().await;
    let request = "GET / HTTP/1.1\nHost: a.example\n\n";
    let mut client = world.send(request).await;
    client.read_until("x-real-ip").await;

    let last_request = async {
        client.write(request).await;
        client.read_all().await
    };
    let ((), answer) = soon(async { tokio::join!(world.server.drain(), last_request) }).await;
    assert_has(&answer, "200 OK");
    assert_has(&answer, "connection: close");
}
