//! What a task gets of an ordinary request, and which task that is.

use crate::world::{World, assert_has};
use common::domains::{AllowedClients, TlsMode};

const FORGED: &str = "X-Forwarded-For: 1.1.1.1, 9.9.9.9\nX_Forwarded_For: 1.1.1.1\n\
                      X-Forwarded-Proto: https\nForwarded: for=1.1.1.1\nX-Real-IP: 1.1.1.1\n";

fn trust_loopback(world: &mut World) {
    let loopback = "127.0.0.0/8".parse().expect("a subnet");
    world.edit_config(|it| it.settings.trusted_proxies.push(loopback));
}

#[tokio::test]
async fn a_task_gets_the_true_client_and_no_header_of_the_connection() {
    let world = World::start().await;
    let headers =
        format!("{FORGED}Connection: secret, x-real-ip\nSecret: 1\nProxy: evil\nKept: 1\n");

    let answer = world.request("GET /a%2Fb/../c?d=%20", &headers).await;
    let expected = "task 0\nGET /a%2Fb/../c?d=%20\nhost: a.example\nkept: 1\n\
                    x-forwarded-for: 127.0.0.1\nx-forwarded-host: a.example\n\
                    x-forwarded-proto: http\nx-real-ip: 127.0.0.1\n";
    assert_eq!(answer.split_once("\n\n").unwrap().1, expected);
}

#[tokio::test]
async fn only_a_trusted_proxy_can_name_the_client() {
    let mut world = World::start().await;
    let request = "GET / HTTP/1.1\nHost: a.example\nConnection: close\n\n";
    let text = format!("PROXY TCP4 8.8.8.8 127.0.0.1 1 80\n{request}");
    assert_has(&world.send(&text).await.read_all().await, "400 Bad Request");

    trust_loopback(&mut world);
    assert_has(
        &world.send(&text).await.read_all().await,
        "x-real-ip: 8.8.8.8",
    );

    let binary = format!("\n\n\0\nQUIT\x0a!\x11\0\x0c\x07\x07\x07\x07abcdefgh{request}");
    let bytes = binary.replace('\n', "\r\n").replace("QUIT\r\n", "QUIT\n");
    let mut client = world.send("").await;
    client.write_bytes(bytes.as_bytes()).await;
    assert_has(&client.read_all().await, "x-real-ip: 7.7.7.7");

    let answer = world.request("GET /", FORGED).await;
    assert_has(&answer, "x-forwarded-for: 9.9.9.9\n");
    assert_has(&answer, "x-forwarded-proto: https\n");
}

#[tokio::test]
async fn a_local_site_refuses_others_but_a_challenge_is_answered() {
    let mut world = World::start().await;
    world.edit_config(|it| it.account_thumbprint = Some("thumb".to_owned()));
    world.edit_site(|it| it.allowed = vec![AllowedClients::Local]);
    assert_has(&world.request("GET /", "").await, "200 OK");
    assert_has(
        &world.request("GET /", FORGED).await,
        "came through a proxy",
    );
    trust_loopback(&mut world);

    let from = |address| format!("X-Forwarded-For: {address}\n");
    assert_has(
        &world.request("GET /", &from("192.168.1.7")).await,
        "200 OK",
    );
    assert_has(
        &world.request("GET /", &from("192.168.1.7, 8.8.8.8")).await,
        "403 Forbidden",
    );
    assert_has(
        &world.request("GET /", &from("unknown")).await,
        "400 Bad Request",
    );

    world.edit_site(|it| it.tls = TlsMode::Auto);
    let challenge = |token| format!("GET /.well-known/acme-challenge/{token}");
    assert_has(
        &world.request(&challenge("a-1"), &from("8.8.8.8")).await,
        "\n\na-1.thumb",
    );
    assert_has(
        &world.request(&challenge("%3Cb"), &from("8.8.8.8")).await,
        "403 Forbidden",
    );
    assert_has(&world.request("GET /", "").await, "no certificate yet");
}

#[tokio::test]
async fn a_path_matches_whole_segments_and_can_be_stripped() {
    let mut world = World::start().await;
    world.edit_site(|site| {
        site.routes[0].route.path = "/api".parse().unwrap();
        site.routes[0].route.strip_path = true;
    });

    for (target, seen) in [("/api", "/"), ("/api?a", "/?a"), ("/api/b/?a", "/b/?a")] {
        let answer = world.request(&format!("GET {target}"), "").await;
        assert_has(&answer, &format!("GET {seen}\n"));
        assert_has(&answer, "x-forwarded-prefix: /api\n");
    }
    for target in ["/", "/apix", "/api%2Fb"] {
        assert_has(
            &world.request(&format!("GET {target}"), "").await,
            "nothing at this path",
        );
    }
}

#[tokio::test]
async fn tasks_take_turns_unless_one_is_busy() {
    let world = World::start().await;
    for task in [0, 1, 0, 1] {
        assert_has(&world.request("GET /", "").await, &format!("task {task}"));
    }

    let _waiting = world.begin("GET /wait", "").await;
    world.tasks[0].wait_for(|it| it.requests.len() == 3).await;
    for _ in 0..3 {
        assert_has(&world.request("GET /", "").await, "task 1");
    }
}

#[tokio::test]
async fn a_wildcard_stands_for_one_label() {
    let mut world = World::start().await;
    world.add_name("*.apps.example");

    for (host, status) in [
        ("Blog.apps.example", "200"),
        ("a.blog.apps.example", "404"),
        ("apps.example", "404"),
        ("blog.apps.example..", "404"),
        ("*.apps.example", "404"),
        ("evil@x.apps.example", "404"),
    ] {
        let mut client = world
            .send(&format!("GET / HTTP/1.0\nHost: {host}\n\n"))
            .await;
        assert_has(&client.read_until("\r\n").await, status);
    }
}
