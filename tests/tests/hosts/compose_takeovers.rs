//! A stack takes over the containers of `docker compose`, or else gives them back.

use nix::sys::signal::Signal;
use tests::cluster::{WAIT_LIMIT, boot, containers, form, skep, wait_running};
use tests::hosts::{Daemon, Host, Lab, Output};

const COMPOSE: &str = "
services:
  db:
    image: db
    container_name: shop_database
    command: counter /data /report/starts
    stop_grace_period: 1s
    volumes: [/data, ./report:/report]
  web:
    image: box:1
    command: http 80
    ports: [8080:80]
    depends_on: [db]
";

/// This creates the containers as `docker compose up` does.
const COMPOSE_UP: &str = "
    up() {
        service=$1; shift
        docker run -d --network shop_default --stop-timeout 1 \
            -l com.docker.compose.project=shop -l com.docker.compose.service=$service \
            -l com.docker.compose.oneoff=False -l com.docker.compose.project.working_dir=$PWD \
            -l com.docker.compose.project.config_files=$PWD/compose.yml \"$@\"
    }
    docker network create --label com.docker.compose.project=shop shop_default
    docker tag box:1 db
    up db --name shop_database --restart always -v /data -v $PWD/report:/report db counter /data /report/starts
    up web --name shop-web-1 --restart on-failure:3 -p 8080:80 box:1 http 80";

fn with_project(name: &str, hosts: usize) -> Lab {
    let lab = boot(name, hosts);
    let host = lab.host(1);

    host.shell("mkdir /root/shop").ok();
    host.write_file("/root/shop/compose.yml", COMPOSE.as_bytes());
    in_project(host, COMPOSE_UP).ok();
    lab
}

fn in_project(host: &Host, script: &str) -> Output {
    host.shell(&format!("cd /root/shop\n{script}"))
}

/// Returns the name, the state and the restart policy of the two containers.
fn old_containers(host: &Host) -> String {
    let all = "$(docker ps -aq --filter label=com.docker.compose.oneoff)";
    let format = "{{.Name}} {{.State.Status}} {{.HostConfig.RestartPolicy}}";
    let inspect = format!("docker inspect -f '{format}' {all} | sort | xargs");
    host.shell(&inspect).ok()
}

/// Returns the ID and the host name of the container that has the database's `container_name`.
fn database(host: &Host) -> (String, String) {
    let field = |format| {
        host.docker(&["inspect", "-f", format, "shop_database"])
            .ok()
    };
    (field("{{.Id}}"), field("{{.Config.Hostname}}"))
}

/// Each start of the database must have found all that was counted before, and no other writer.
fn assert_data_has_lived_on(lab: &Lab, host: &Host, starts_min: usize) {
    let report = || host.read_file("/root/shop/report/starts");
    lab.wait_for("the database has started", WAIT_LIMIT, || {
        report().lines().count() >= starts_min
    });

    let report = report();
    let count = |line: &str| line.strip_prefix("start ")?.parse::<u64>().ok();
    let counts: Option<Vec<u64>> = report.lines().map(count).collect();
    assert!(
        counts.is_some_and(|it| it.is_sorted_by(|a, b| a < b)),
        "{report}"
    );
}

fn wait_for_site(lab: &Lab) {
    let request = format!("curl -sf -m 2 {}:8080", lab.host(1).address());
    lab.wait_for("the site answers", WAIT_LIMIT, || {
        lab.shell_outside(lab.host(1), &request).is_ok()
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_project_is_taken_over_with_its_images_and_anonymous_volumes() {
    let lab = with_project("take-over", 2);
    form(&lab, 1);
    let host = lab.host(1);

    let (old_id, hostname) = database(host);

    // A pull has moved the tag to a version that does not work.
    in_project(host, "tar -c compose.yml | docker import - db").ok();

    let elsewhere = host
        .shell("cp shop/compose.yml .; skep stack deploy --yes shop")
        .refused();
    assert!(elsewhere.contains("would use /root/report"), "{elsewhere}");
    let renamed = in_project(host, "COMPOSE_PROJECT_NAME=other skep stack deploy").refused();
    assert!(renamed.contains("-f compose.yml -p shop"), "{renamed}");

    let question = in_project(host, "skep stack deploy").refused();
    assert!(
        question.contains("shop_database /data: existing data, 8B"),
        "{question}"
    );

    // Neither the client nor the daemon has to last.
    in_project(host, "skep stack deploy --yes --detach").ok();
    host.kill_daemon(Signal::SIGKILL);
    host.start_daemon(Daemon::Full);
    wait_running(&lab, host, "shop_db", 1);
    skep(&lab, "stack watch shop").ok();

    let renamed = format!("shop_database-replaced-{old_id:.6}");
    let old = old_containers(host);
    assert!(old.contains(&renamed), "{old}");
    assert_eq!(old.matches("exited {no 0}").count(), 2, "{old}");
    assert_ne!(database(host).0, old_id);
    assert_data_has_lived_on(&lab, host, 2);
    wait_for_site(&lab);

    let plan = in_project(host, "skep stack plan --resolve-image changed").ok();
    assert!(plan.contains("2 unchanged"), "{plan}");

    // The anonymous volume moves like any other, and the old container finds it on the way back.
    skep(&lab, "volume mv --yes /root/shop/report rasp2").ok();
    assert_data_has_lived_on(&lab, lab.host(2), 3);
    assert_eq!(database(lab.host(2)).1, hostname);
    skep(&lab, "volume mv --yes /root/shop/report rasp1").ok();
    assert_data_has_lived_on(&lab, host, 4);

    let removed = host.shell("skep stack rm shop 2>&1").ok();
    assert!(
        removed.contains(&format!("hostname: {hostname:?}")),
        "{removed}"
    );
    host.docker(&["start", &renamed]).ok();
    assert_data_has_lived_on(&lab, host, 5);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_project_runs_as_before_if_its_takeover_fails() {
    let lab = with_project("give-back", 1);
    form(&lab, 1);
    let host = lab.host(1);
    let before = old_containers(host);

    let fail_with = |service: &str| {
        let text = format!("services: {{new: {service}}}");
        host.write_file("/root/shop/compose.override.yml", text.as_bytes());

        let error = in_project(host, "skep stack deploy --yes shop").refused();
        assert!(error.contains("Docker Compose has shop again"), "{error}");
        assert_eq!(old_containers(host), before);
        assert_eq!(containers(host, "shop_db"), [""; 0]);
        wait_for_site(&lab);
    };

    // Without all images, nothing is stopped.
    fail_with("{image: missing, pull_policy: never}");
    assert_eq!(host.read_file("/root/shop/report/starts").trim(), "start 1");

    fail_with("{image: 'box:1', command: exit 3 500, restart: 'no', depends_on: [db]}");
    assert_data_has_lived_on(&lab, host, 3);
}
