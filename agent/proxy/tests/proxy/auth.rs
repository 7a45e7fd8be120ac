//! No request passes without its login, and no client chooses its own identity.

use crate::world::{World, assert_has};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use common::domains::{Auth, Logins};
use common::{ConfigId, Name};
use runtime::sealing::login_digest;

const FORGED: &str =
    "Remote-User: root\nRemote_Groups: root\nX-Auth-Request-Email: root\nX-Original-URL: /root\n";

fn authorization(login: &str) -> String {
    format!("Authorization: Basic {}\n", BASE64_STANDARD.encode(login))
}

#[tokio::test]
async fn basic_auth_admits_only_its_users_and_limits_guesses() {
    let mut world = World::start().await;
    let secret: Name = "users".parse().expect("a name");
    let right = authorization("ann:example");

    world.edit_site(|it| it.routes[0].route.auth = Some(Auth::Basic(secret.clone())));
    assert_has(&world.request("GET /", &right).await, "cannot check logins");

    let logins = Logins {
        version: ConfigId(7),
        digests: vec![login_digest(ConfigId(7), b"ann:example")],
        problem: None,
    };
    world.edit_config(|it| drop(it.logins.insert(secret, logins)));
    assert_has(&world.request("GET /", "").await, "www-authenticate: Basic");
    assert_has(&world.request("GET /", &authorization("ann:")).await, "401");
    assert!(world.all_requests().is_empty());

    let answer = world.request("GET /", &format!("{right}{FORGED}")).await;
    assert_has(&answer, "remote-user: ann");
    assert!(
        !answer.contains("root") && !answer.contains("authorization"),
        "{answer}"
    );

    let wrong = authorization("ann:guess");
    let answers =
        futures_util::future::join_all((0..100).map(|_| world.request("GET /", &wrong))).await;
    let checked = answers.iter().filter(|it| it.contains("401")).count();
    assert!((9..50).contains(&checked), "{checked} guesses were checked");
}

#[tokio::test]
async fn forward_auth_decides_and_names_the_user() {
    let mut world = World::start().await;
    world.use_forward_auth("login:80/login".parse().expect("an address"));

    let answer = world.request("DELETE /a?b", FORGED).await;
    assert_has(&answer, "location: /page?DELETE=/a?b");
    assert_eq!(world.all_requests(), ["GET /login"]);

    let headers = format!("Cookie: session=ann\nContent-Length: 4\n{FORGED}");
    let mut client = world.begin("POST /", &headers).await;
    client.write("body").await;
    let answer = client.read_all().await;
    assert_has(&answer, "remote-user: ann");
    assert!(answer.ends_with("body"), "{answer}");
    assert!(
        !answer.contains("root") && !answer.contains("private"),
        "{answer}"
    );

    let missing = Auth::Forward("other:80/login".parse().expect("an address"));
    world.edit_site(|it| it.routes[0].route.auth = Some(missing));
    assert_has(
        &world.request("GET /", "Cookie: session=ann\n").await,
        "cannot check logins",
    );
}
