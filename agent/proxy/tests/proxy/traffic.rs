//! What the proxy reports to its agent.

use crate::world::{SERVICE, World, soon};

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
