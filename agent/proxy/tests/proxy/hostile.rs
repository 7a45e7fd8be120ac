//! Clients that try to smuggle a request, or to use the proxy up.

use crate::world::{World, assert_has};

const SMUGGLED: &str = "GET /smuggled HTTP/1.1\nHost: internal\n\n";

#[tokio::test]
async fn no_request_is_smuggled() {
    let world = World::start().await;
    let framings = [
        "Content-Length: 60\nTransfer-Encoding: chunked\n\n0\n\n",
        "Transfer-Encoding: chunked\nContent-Length: 3\n\n0\n\n",
        "Content-Length: 0\nContent-Length: 44\n\n",
        "Content-Length: +44\n\n",
        "Content-Length: 44\nConnection: content-length\n\n",
        "Transfer-Encoding: chunked\nConnection: transfer-encoding\n\n2c\n",
        "Transfer-Encoding : chunked\n\n",
        "Transfer-Encoding: xchunked\n\n",
        "Transfer-Encoding: identity, chunked\n\n0\n\n",
        "Transfer-Encoding: chunked\nTransfer-Encoding: chunked\n\n0\n\n",
        "Transfer-Encoding:\n chunked\n\n0\n\n",
        "Transfer-Encoding: chunked\n\nfffffffffffffffff\n",
    ];

    for method in ["GET", "POST"] {
        for framing in framings {
            let start = format!("{method} / HTTP/1.1\nHost: a.example\n{framing}{SMUGGLED}");
            let end = "\n0\n\nGET / HTTP/1.1\nHost: a.example\nConnection: close\n\n";
            world.send(&(start + end)).await.read_all().await;
        }
    }

    let requests = world.all_requests();
    assert!(requests.len() >= 4, "{requests:?}");
    assert!(requests.iter().all(|it| it.ends_with(" /")), "{requests:?}");
}

#[tokio::test]
async fn ambiguous_requests_are_refused() {
    let world = World::start().await;
    let huge = format!(
        "GET / HTTP/1.1\nHost: a.example\nA: {}",
        "a".repeat(200_000)
    );

    for (head, status) in [
        ("GET / HTTP/1.1\nHost: a.example\nHost: other", "400"),
        ("GET http://a.example/ HTTP/1.1\nHost: other", "400"),
        ("GET / HTTP/1.1", "400"),
        ("GET / HTTP/1.1\nHost: a.example:1@other", "404"),
        ("OPTIONS * HTTP/1.1\nHost: a.example", "400"),
        ("CONNECT a.example:22 HTTP/1.1\nHost: a.example:22", "501"),
        (&huge, "431"),
    ] {
        let mut client = world.send(&format!("{head}\nConnection: close\n\n")).await;
        assert_has(&client.read_all().await, &format!("HTTP/1.1 {status}"));
    }
    assert_eq!(world.all_requests(), [""; 0]);
}

#[tokio::test]
async fn a_head_that_never_ends_loses_its_connection() {
    let world = World::start().await;

    world
        .send("GET / HTTP/1.1\nHost: a.example\n")
        .await
        .read_all()
        .await;
    assert_eq!(world.all_requests(), [""; 0]);
}
