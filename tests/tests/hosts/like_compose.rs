//! The differential test: a Compose file means the same under skep as under Docker Compose.
//!
//! Each test runs a project of `tests/projects` under the real `docker compose` on one host, and
//! under skep on another. It puts both through the same events, and compares what a user can observe
//! after each one. A difference fails the test unless `docs/reference/compose-differences.md` has it.
//!
//! The `expect` of an event is about Compose. It makes sure that the event has happened, so that two
//! hosts on which nothing works don't pass as equal.

mod differences;
mod facts;
mod pair;

use facts::Probes;
use pair::{Pair, application};
use tests::registry::Registry;

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_application_lives_through_the_same_events() {
    let lab = pair::boot("shop", 2);
    let probes = Probes {
        names: "web db shop_database shop-web-1 unknown",
        cached_names: "shop_database",
        ports: "8080/tcp 8053/udp",
    };
    let mut pair = Pair::new(&lab, "shop", probes);
    let running = [
        ("db.1 health", "healthy"),
        ("web.1 health", "healthy"),
        ("client.1 reaches web", "web"),
    ];

    pair.deploy("deploy").expect(&running);
    pair.deploy("redeploy").expect(&running);

    pair.run("echo LEVEL=debug >.env");
    pair.deploy("edit")
        .expect(&[("db.1 recreated", "yes"), ("db.1 health", "healthy")]);

    pair.event(
        "crash",
        "kill -9 $(docker inspect -f '{{.State.Pid}}' $(container db))",
    )
    .expect(&[("db.1 restarted", "yes"), ("db.1 health", "healthy")]);

    pair.event("unhealthy", "docker exec $(container web) touch /tmp/sick")
        .expect(&[("web.1 health", "unhealthy"), ("port 8080/tcp IPv4", "web")]);
    pair.event("recovery", "docker exec $(container web) rm -f /tmp/sick")
        .expect(&running);

    pair.event("docker-restart", "docker restart shop_database")
        .expect(&[("db.1 restarted", "yes"), ("db.1 health", "healthy")]);
    pair.restart_engines().expect(&running);
    pair.reboot().expect(&running);

    pair.command("stop", "stop", "stack stop shop")
        .expect(&[("port 8080/tcp IPv4", "closed")]);
    pair.command("start", "start", "stack start shop")
        .expect(&running);

    pair.down();
    pair.deploy("deploy-again").expect(&running);
    pair.finish();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn containers_get_the_same_options() {
    let lab = pair::boot("options", 2);
    let mut pair = Pair::new(&lab, "options", Probes::default());
    let running = [
        ("process.1 health", "healthy"),
        ("replicas.2 version", "1"),
        ("watcher.1 answer to GET /containers/json", "200 OK"),
    ];

    pair.deploy("deploy").expect(&running);
    pair.deploy("redeploy").expect(&running);

    // This service has no `restart`, so only skep starts it again.
    let crash = "old=$(container namespaces); docker kill $old";
    let wait = "for _ in $(seq 60); do container namespaces | grep -v $old && break; sleep 1; done";
    pair.prepare(crash, &format!("{crash}; {wait}"));
    pair.event("exit", "true").expect(&running);

    pair.down();
    pair.finish();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_same_names_and_ports_answer() {
    let lab = pair::boot("networks", 2);
    let probes = Probes {
        names: "web www web.networks_front networks-web-1 networks_web_1 linked vault fixed \
                172.30.5.20 named box box.example.test hidden neighbor sidecar web:81 elsewhere",
        cached_names: "",
        ports: "8080/tcp 8080/udp 8081/tcp 8082/tcp 8083/tcp 8084/tcp 8085/tcp 8086/udp 8087/tcp \
                8090/tcp 8091/tcp 8100/tcp",
    };
    let mut pair = Pair::new(&lab, "networks", probes);
    let running = [
        ("client.1 reaches www", "web"),
        ("client.1 reaches web:81", "sidecar"),
        ("port 8082/tcp IPv6", "web"),
        ("port 8086/udp IPv6", "web"),
    ];

    pair.prepare("docker network create shared", "skep network create shared");
    pair.deploy("deploy").expect(&running);
    pair.deploy("redeploy").expect(&running);
    pair.down();
    pair.finish();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn containers_see_the_same_files() {
    let lab = pair::boot("files", 2);
    let mut pair = Pair::new(&lab, "files", Probes::default());
    let running = [
        ("web.1 content of /mnt/site/index.html", "first page"),
        ("included.1 version", "1"),
    ];

    pair.run("echo TOKEN=from-variable >.env");
    pair.run(
        "docker run --rm -v existing:/files --entrypoint sh app:1 -c 'busybox mkdir /files/part'",
    );
    pair.deploy("deploy").expect(&running);
    pair.deploy("redeploy").expect(&running);

    pair.run("echo second page >site/index.html");
    pair.deploy("edit-file")
        .expect(&[("web.1 content of /mnt/site/index.html", "second page")]);

    pair.run("echo SIZE=large >>web/optional.env");
    pair.deploy("edit").expect(&[("web.1 recreated", "yes")]);
    pair.down();
    pair.finish();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn images_change_at_the_same_moments() {
    let lab = pair::boot("images", 3);
    let registry = Registry::new(&lab);
    let mut pair = Pair::new(&lab, "images", Probes::default());
    pair.use_registry(&registry);
    let publish = |name: &str, version: &str| {
        registry.push(&application(&format!("rasp1:5000/{name}:stable"), version));
    };

    pair.run("echo PLATFORM=linux/$(docker version -f '{{.Server.Arch}}') >.env");
    publish("app", "1");
    pair.deploy("deploy")
        .expect(&[("pulled.1 version", "1"), ("built.1 version", "built 1")]);

    publish("app", "2");
    pair.run("echo LEVEL=debug >>.env");
    pair.deploy("moved-tag").expect(&[
        ("pulled.1 recreated", "yes"),
        ("pulled.1 version", "1"),
        ("registry asked", "no"),
    ]);

    pair.command("pull", "up -d --pull always", "stack deploy --yes --pull")
        .expect(&[("pulled.1 version", "2")]);
    pair.deploy("redeploy")
        .expect(&[("pulled.1 version", "2"), ("registry asked", "no")]);

    publish("app", "3");
    pair.run("docker tag $(docker inspect -f '{{.Image}}' $(container pulled)) app:previous");
    pair.run("docker pull -q rasp1:5000/app:stable");
    pair.deploy("docker-pull")
        .expect(&[("pulled.1 version", "3"), ("registry asked", "no")]);

    pair.run("docker tag app:previous rasp1:5000/app:stable");
    pair.deploy("docker-tag")
        .expect(&[("pulled.1 version", "2"), ("registry asked", "no")]);

    pair.run("echo RELEASE=2 >>.env");
    pair.command("rebuild", "up -d --build", "stack deploy --yes --build")
        .expect(&[("built.1 version", "built 2")]);

    pair.run("echo COMPOSE_PROFILES=fresh >>.env");
    for version in ["1", "2"] {
        publish("fresh", version);
        pair.deploy("pull-policy")
            .expect(&[("fresh.1 version", version)]);
    }
    pair.finish();
}
