//! Generated paths and header names against real web servers. `deploy/dev/real-servers` runs it.
//!
//! Each request also goes to the server directly. That control shows how many of them are attacks
//! that work without the proxy.

mod attacks;
mod servers;

use crate::rules::{for_others, open, with_login};
use crate::world::{NAME, World, assert_has, soon};
use attacks::{Attack, FORGED};
use common::IdGen;
use common::domains::Route;
use servers::{COMMANDS, PRIVATE, PUBLIC, WebServer};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const PATHS: usize = 3_000;
const HEADERS: usize = 1_000;

/// Each of these sites keeps the test's client from the private pages.
fn sites() -> [Vec<Route>; 5] {
    let stripped = Route {
        strip_path: true,
        ..open("/app")
    };

    [
        vec![open("/share")],
        vec![open("/share"), with_login("")],
        vec![
            for_others("/app/api/keys"),
            for_others("/app/admin"),
            stripped,
        ],
        vec![for_others("/api/keys"), for_others("/admin"), open("")],
        vec![with_login("/api/keys"), with_login("/admin"), open("")],
    ]
}

#[tokio::test]
#[ignore = "needs several web servers: run deploy/dev/real-servers"]
async fn no_private_page_is_reached_and_no_identity_is_forged() {
    let seed = std::env::var("SKEP_SEED").map_or(1, |it| it.parse().unwrap());
    let mut random = IdGen::from_seed(seed);
    let paths = attacks::distinct(PATHS, || attacks::on_path(&mut random));
    let headers = attacks::distinct(HEADERS, || attacks::on_identity(&mut random));

    for (name, command) in COMMANDS {
        let server = WebServer::start(command).await;
        let mut world = World::start().await;
        world.edit_site(|site| {
            site.routes[0].targets.truncate(1);
            site.routes[0].targets[0].address = server.address;
        });

        let reached = count_successes(server.address, &paths, PRIVATE).await;
        let forged = count_successes(server.address, &headers, FORGED).await;
        assert!(reached > 0 && forged > 0, "{name}: the attacks do not work");

        for attack in &headers {
            let answer = send(world.http, attack, "").await;
            assert!(!answer.contains(FORGED), "{name}: {attack:?}\n{answer}");
        }
        let honest = send(world.http, &Attack::get(attacks::IDENTITY_PAGE), "").await;
        assert_has(&honest, "127.0.0.1");

        for routes in sites() {
            world.set_routes(&routes);
            let stripped = routes.iter().find(|it| it.strip_path);
            let prefix = stripped.map_or("", |it| it.path.as_str());

            for attack in &paths {
                let answer = send(world.http, attack, prefix).await;
                assert!(!answer.contains(PRIVATE), "{name}: {attack:?}\n{routes:?}");
            }
            let honest = send(world.http, &Attack::get("/share/p%61ge"), prefix).await;
            assert_has(&honest, PUBLIC);
        }

        println!(
            "{name}: directly, {reached} of {PATHS} paths reach a private page, and {forged} of \
             {HEADERS} headers forge an identity; through the proxy, none"
        );
    }
}

async fn count_successes(address: SocketAddr, attacks: &BTreeSet<Attack>, proof: &str) -> usize {
    let mut count = 0;
    for attack in attacks {
        count += usize::from(send(address, attack, "").await.contains(proof));
    }
    count
}

async fn send(address: SocketAddr, attack: &Attack, prefix: &str) -> String {
    let Attack { origin, path, rest } = attack;
    let request =
        format!("GET {origin}{prefix}{path} HTTP/1.1\nHost: {NAME}\nConnection: close\n{rest}\n");
    let mut stream = TcpStream::connect(address).await.expect("it listens");

    // A server may reset the connection after a request that it refuses.
    let mut answer = Vec::new();
    drop(
        stream
            .write_all(request.replace('\n', "\r\n").as_bytes())
            .await,
    );
    drop(soon(stream.read_to_end(&mut answer)).await);
    String::from_utf8_lossy(&answer).into_owned()
}
