//! What the proxy reports to its agent.

use crate::world::{SERVICE, World, assert_has, soon};

#[tokio::test]
async fn requests_are_counted_by_task_and_logged_without_their_query() {
    let world = World::start().await;
    world.request("GET /a?token=private", "").await;
    world.request("GET /b", "").await;
    let mut stranger = world.send("GET / HTTP/1.0\nHost: other.example\n\n").await;
    stranger.read_all().await;

    let mut logged = Vec::new();
    let mut tasks = Vec::new();
    while logged.len() < 3 {
        let report = soon(world.server.next_report()).await;
        logged.extend(report.requests.into_iter().map(|it| (it.path, it.status)));

        let counted = report.traffic.services.get(&SERVICE).into_iter();
        tasks.extend(counted.flat_map(|it| it.tasks.values().map(|it| it.requests)));
    }

    let expected = [("/a", 200), ("/b", 200), ("/", 404)];
    assert_eq!(
        logged,
        expected.map(|(path, status)| (path.to_owned(), status))
    );
    assert_eq!(tasks, [1, 1]);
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
    assert_eq!(report.traffic.services[&SERVICE].total.answers.requests, 0);

    world.edit_site(|it| it.routes[0].targets = targets);
    assert_has(&client.read_until("first").await, "200 OK");
    for _ in 0..2 {
        let report = soon(world.server.next_report()).await;
        assert!(report.traffic.services.contains_key(&SERVICE));
    }
}

#[tokio::test]
async fn a_broken_answer_counts_against_its_task() {
    let world = World::start().await;
    assert_has(&world.request("POST /crash", "").await, "502");

    let report = soon(world.server.next_report()).await;
    let tasks = report.traffic.services[&SERVICE].tasks.values();
    assert_eq!(tasks.map(|it| it.errors).collect::<Vec<_>>(), [1]);
}

#[tokio::test]
async fn only_known_visitors_judge_a_task() {
    let stranger = "X-Forwarded-For: 203.0.113.7\n";
    let user = format!("{stranger}Cookie: session=ann\n");
    let forger = format!("{stranger}Remote-User: ann\n");

    // At `/`, the login service admits all visitors, and names no user.
    for (login, headers, expected) in [
        (None, "", 2),
        (None, stranger, 0),
        (None, "Sec-Fetch-Site: cross-site\n", 0),
        (Some("login:80/login"), &user, 2),
        (Some("login:80/"), &forger, 0),
    ] {
        let mut world = World::start().await;
        let loopback = "127.0.0.0/8".parse().unwrap();
        world.edit_config(|it| it.settings.trusted_proxies.push(loopback));
        if let Some(login) = login {
            world.use_forward_auth(login.parse().unwrap());
        }

        assert_has(&world.request("GET /", headers).await, "200 OK");
        assert_has(&world.request("POST /crash", headers).await, "502");

        let report = soon(world.server.next_report()).await;
        let counted = &report.traffic.services[&SERVICE];
        let judged: u64 = counted.tasks.values().map(|it| it.requests).sum();
        assert_eq!(counted.total.answers.requests, 2);
        assert_eq!(judged, expected, "{headers}");
    }
}
