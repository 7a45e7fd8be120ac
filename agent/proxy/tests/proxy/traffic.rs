//! What the proxy reports to its agent.

use crate::world::{SERVICE, World, assert_has, soon};
use common::domains::traffic::Answers;

#[tokio::test]
async fn requests_are_counted_and_logged_without_their_query() {
    let world = World::start().await;
    world.request("GET /a?token=private", "").await;
    world.request("GET /b", "").await;
    let mut stranger = world.send("GET / HTTP/1.0\nHost: other.example\n\n").await;
    stranger.read_all().await;

    let mut logged = Vec::new();
    let mut requests = 0;
    while logged.len() < 3 {
        let report = soon(world.server.next_report()).await;
        logged.extend(report.requests.into_iter().map(|it| (it.path, it.status)));

        let counted = report.traffic.services.get(&SERVICE);
        requests += counted.map_or(0, |it| it.answers.requests);
    }

    let expected = [("/a", 200), ("/b", 200), ("/", 404)];
    assert_eq!(
        logged,
        expected.map(|(path, status)| (path.to_owned(), status))
    );
    assert_eq!(requests, 2);
}

async fn answers(world: &World, requests: u64) -> Answers {
    let mut sum = Answers::default();

    while sum.requests < requests {
        let report = soon(world.server.next_report()).await;
        sum += report.traffic.services[&SERVICE].answers;
    }
    sum
}

#[tokio::test]
async fn a_malformed_body_is_the_error_of_its_client() {
    let world = World::start().await;

    let chunked = "Transfer-Encoding: chunked\n\n1\na\nzz\n";
    assert_has(&world.request("POST /", chunked).await, "400 Bad Request");
    assert_eq!(answers(&world, 1).await.errors, 0);
}

#[tokio::test]
async fn an_error_is_provokable_if_a_stranger_has_reached_the_task() {
    let mut world = World::start().await;
    world.trust_loopback();
    let stranger = "X-Forwarded-For: 198.51.100.1\n";
    let neighbor = "X-Forwarded-For: 192.168.1.2\n";

    for (client, expected) in [(stranger, 1), (neighbor, 0)] {
        assert_has(&world.request("POST /crash", client).await, "502");
        assert_eq!(answers(&world, 1).await.provokable_errors, expected);
    }

    for task in &world.tasks {
        task.kill().await;
    }
    assert_has(&world.request("GET /", stranger).await, "502");
    assert_eq!(answers(&world, 1).await.provokable_errors, 0);
}
