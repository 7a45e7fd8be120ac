//! Two typical uses: a workshop with three machines, and the visit counter of Docker's tutorial.
//! Both must answer continuous requests while services and nodes change.

use tests::calls::{Calls, call_published_port};
use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, image, rows, running, text, wait_running,
};
use tests::hosts::{Daemon, Host, Lab};
use tests::images::testbox;

const WORKSHOP: &str = include_str!("../../../manager/frontends/compose/tests/stacks/workshop.yml");
const COUNTER: &str = include_str!("../../../manager/frontends/compose/tests/stacks/counter.yml");
const FILE: &str = "/root/docker-compose.yml";
const ALL_HOSTS: [usize; 3] = [1, 2, 3];

#[track_caller]
fn expect_failed(most: usize, what: &str, calls: &Calls) {
    eprintln!("{what}\n{}", calls.output);
    assert!(
        calls.failed <= most,
        "{what}: more than {most} requests failed: {}",
        calls.output
    );
}

fn deploy(host: &Host, file: &str, stack: &str) {
    host.write_file(FILE, file.as_bytes());
    host.skep(&["stack", "deploy", "-c", FILE, stack]).ok();
}

/// Creates a cluster. The other hosts run the `skep join` line that `skep init` prints.
fn create_cluster(lab: &Lab) {
    for host in lab.hosts() {
        host.start_daemon(Daemon::Full);
    }
    let output = lab.host(1).skep(&["init"]).ok();
    let line = output
        .lines()
        .map(str::trim)
        .find(|it| it.starts_with("skep join "))
        .expect("`skep init` prints the join command");
    let words: Vec<&str> = line.split(' ').skip(1).collect();
    for host in [lab.host(2), lab.host(3)] {
        host.skep(&words).ok();
    }
    lab.wait_for("all nodes are ready", WAIT_LIMIT, || {
        let nodes = rows(lab.host(1), &["node", "ls"]);
        nodes
            .iter()
            .filter(|it| text(it, "Status") == "Ready")
            .count()
            == 3
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn scaling_draining_and_updating_lose_no_requests() {
    let lab = Lab::new("workshop", 3);
    create_cluster(&lab);
    for name in ["producer:latest", "producer:2"] {
        lab.load_image(&testbox(name).command(&["http", "5000"]).archive());
    }
    let fetches = ["watch", "http://producer:5000/number", "300"];
    lab.load_image(&testbox("consumer:latest").command(&fetches).archive());
    let first = lab.host(1);
    deploy(first, WORKSHOP, "myapp");
    let listed = first.skep(&["service", "ls"]).ok();
    let consumer = listed
        .lines()
        .find(|it| it.contains("myapp_consumer"))
        .expect("the service is listed");
    assert!(
        consumer.contains("replicated") && consumer.contains("2/2"),
        "{listed}"
    );
    lab.wait_for("consumers print numbers", WAIT_LIMIT, || {
        let printed = first
            .skep(&["service", "logs", "--raw", "myapp_consumer"])
            .ok();
        printed
            .lines()
            .filter(|it| it.rsplit('/').next().is_some_and(is_number))
            .count()
            > 5
    });

    first.skep(&["service", "scale", "myapp_producer=5"]).ok();
    call_published_port(&lab, &ALL_HOSTS, 5000, 500, || {}).expect_equal_shares(5);

    let drain = |availability: &str| {
        first
            .skep(&["node", "update", "--availability", availability, "rasp2"])
            .ok();
    };
    let calls = call_published_port(&lab, &ALL_HOSTS, 5000, 800, || {
        drain("drain");
        lab.wait_for("the drained node has no containers", WAIT_LIMIT, || {
            containers(lab.host(2), "myapp_producer").is_empty()
        });
    });
    expect_failed(0, "a node is drained", &calls);
    drain("active");
    wait_running(&lab, first, "myapp_producer", 5);

    let calls = call_published_port(&lab, &[1, 2], 5000, 800, || lab.power_off(3));
    // Requests that the node was processing are lost.
    expect_failed(10, "a node loses power", &calls);
    wait_running(&lab, first, "myapp_producer", 5);

    let calls = call_published_port(&lab, &[1, 2], 5000, 1500, || {
        first
            .skep(&[
                "service",
                "update",
                "--image",
                "producer:2",
                "myapp_producer",
            ])
            .ok();
    });
    expect_failed(0, "the service is updated", &calls);
    assert!(
        running(first, "myapp_producer")
            .iter()
            .all(|it| image(it) == "producer:2")
    );
    let calls = call_published_port(&lab, &[1, 2], 5000, 1500, || {
        first.skep(&["service", "rollback", "myapp_producer"]).ok();
    });
    expect_failed(0, "the update is rolled back", &calls);
    let back = running(first, "myapp_producer");
    assert!(
        back.iter().all(|it| image(it) == "producer:latest"),
        "{back:?}"
    );
}

fn is_number(word: &str) -> bool {
    word.parse::<u64>().is_ok()
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn ten_thousand_requests_are_counted_exactly_once() {
    let lab = boot("visits", 3);
    form(&lab, 3);
    lab.load_image(&testbox("redis:alpine").command(&["http", "6379"]).archive());
    let web = testbox("stackdemo:latest").command(&["visits", "8000", "redis:6379"]);
    lab.load_image(&web.archive());
    let first = lab.host(1);
    deploy(first, COUNTER, "counter");

    let quiet = call_published_port(&lab, &ALL_HOSTS, 8000, 1350, || {});
    expect_failed(0, "nothing changes", &quiet);
    let mut all = quiet.answered();
    assert_eq!(quiet.answers.len(), 3, "{}", quiet.output);
    for (count, replica) in &quiet.answers {
        assert!(
            (count * 3).abs_diff(all) <= all / 10,
            "{replica} did not answer a third: {}",
            quiet.output
        );
    }

    let changes: [(&str, &[&str]); 3] = [
        ("scale up", &["service", "scale", "counter_web=6"]),
        ("scale down", &["service", "scale", "counter_web=3"]),
        (
            "rolling update",
            &[
                "service",
                "update",
                "--force",
                "--update-delay",
                "1s",
                "counter_web",
            ],
        ),
    ];
    for (what, words) in changes {
        let calls = call_published_port(&lab, &ALL_HOSTS, 8000, 662, || {
            first.skep(words).ok();
        });
        expect_failed(0, what, &calls);
        all += calls.answered();
    }
    let store = lab
        .hosts()
        .find_map(|it| Some((it, containers(it, "counter_redis").pop()?)));
    let (host, store) = store.expect("the store runs");
    let output = host
        .docker(&["exec", &store, "/testbox", "get", "127.0.0.1:6379"])
        .ok();
    // The store also counts this request.
    assert!(
        all > 10_000 && output.ends_with(&format!("/{}", all + 1)),
        "{all} requests, but the store has counted {output}"
    );
}
