//! The rules of a route: who may use its path, and what the proxy adds to its answers.

use crate::world::{NAME, World, assert_has};
use common::domains::{Auth, Route};

pub(crate) fn open(path: &str) -> Route {
    format!("{NAME}{path}").parse().expect("a route")
}

pub(crate) fn for_others(path: &str) -> Route {
    Route {
        allow: vec!["192.0.2.0/24".parse().expect("a subnet")],
        ..open(path)
    }
}

/// The secret does not exist, so each request gets the status 503.
pub(crate) fn with_login(path: &str) -> Route {
    Route {
        auth: Some(Auth::Basic("users".parse().expect("a name"))),
        ..open(path)
    }
}

async fn assert_statuses(world: &World, cases: &[(u16, &str)]) {
    for (status, paths) in cases {
        for path in paths.split(' ') {
            let answer = world.request(&format!("GET {path}"), "").await;
            assert!(
                answer.starts_with(&format!("HTTP/1.1 {status}")),
                "{path}: {answer}"
            );
        }
    }
}

#[tokio::test]
async fn no_request_leaves_its_path() {
    let mut world = World::start().await;
    world.set_routes(&[open("/s")]);

    let cases = [
        (
            200,
            "/s/a%2Fb /s//a;b /s/.git /s/a..b /s/100%25 /s/%E4 /s?a=/../",
        ),
        (
            400,
            "/s/../a /s/%2e%2E/a /s/..;/a /s/..%2fa /s/b\\..\\..\\a /s/%252e%252e/a",
        ),
        (
            400,
            "/s/.%09./a /s/a%00 /s/..%20/a /s/.%ff./a /s/%u002e./a /s/%2525252e",
        ),
        (400, "/s/%ef%bc%8e./a http://a.example/s/../a"),
    ];
    assert_statuses(&world, &cases).await;
}

#[tokio::test]
async fn no_other_spelling_reaches_a_protected_path() {
    let mut world = World::start().await;
    world.set_routes(&[
        with_login("/api/keys"),
        for_others("/admin"),
        open("/docs"),
        open(""),
    ]);

    let cases = [
        (
            200,
            "/ /admins /admin-guide /a//admin /%C3%9Cber /api /api/ /api/a%2Fb /DOCS",
        ),
        (
            403,
            "/admin /admin/ /admin?a /admin#a http://a.example/admin",
        ),
        (503, "/api/keys /api/keys/1"),
        (
            400,
            "//admin //host/admin /%61dmin /%2561dmin /ADMIN /adm%C4%B1n /./admin",
        ),
        (
            400,
            "/admin;a /;a/admin /admin%2fa /%2fadmin /\\admin /admin.json /admin%20",
        ),
        (400, "/api//keys /api%2fkeys /api;a%2fb/keys /api/Keys"),
    ];
    assert_statuses(&world, &cases).await;
}

#[tokio::test]
async fn a_login_service_gets_no_dot_segment() {
    let mut world = World::start().await;
    world.use_forward_auth("login:80/login".parse().unwrap());
    assert_statuses(&world, &[(302, "/admin"), (400, "/public/../admin")]).await;
}

#[tokio::test]
async fn misleading_headers_and_trailers_are_dropped() {
    let headers = "Remote.User: forged\nX.Real.IP: forged\nScript_Name: forged\n\
                   X-Rewrite-URL: forged\nTrue-Client-IP: forged\n\
                   Trailer: remote-user\nTransfer-Encoding: chunked\n";

    let world = World::start().await;
    let mut client = world.begin("POST /", headers).await;
    client.write("4\nbody\n0\nRemote-User: forged\n\n").await;

    let answer = client.read_all().await;
    assert!(answer.ends_with("body"), "{answer}");
    assert!(!answer.contains("forged"), "{answer}");
}

#[tokio::test]
async fn hsts_is_only_sent_over_https() {
    let mut world = World::start().await;
    let loopback = "127.0.0.0/8".parse().unwrap();
    world.edit_config(|it| it.settings.trusted_proxies.push(loopback));
    world.set_routes(&[Route {
        hsts: true,
        ..open("")
    }]);

    let answer = world.request("GET /", "").await;
    assert!(!answer.contains("strict-transport-security"), "{answer}");

    let answer = world.request("GET /", "X-Forwarded-Proto: https\n").await;
    assert_has(&answer, "strict-transport-security: max-age=31536000\n");
}
