//! What the proxy reports to its agent.

use crate::world::{SERVICE, World, assert_has, soon};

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

#[tokio::test]
async fn a_request_wakes_its_service_and_keeps_it_awake() {
    let mut world = World::start().await;
    let mut targets = Vec::new();
    world.edit_site(|it| {
        it.routes[0].can_sleep = true;
        targets = std::mem::take(&mut it.routes[0].targets);
    });

    let mut client = world.begin("GET /events", "").await;
    let report = soon(world.server.next_report()).await;
    assert_eq!(report.traffic.services[&SERVICE].answers.requests, 0);

    world.edit_site(|it| it.routes[0].targets = targets);
    assert_has(&client.read_until("first").await, "200 OK");
    for _ in 0..2 {
        let report = soon(world.server.next_report()).await;
        assert!(report.traffic.services.contains_key(&SERVICE));
    }
}
