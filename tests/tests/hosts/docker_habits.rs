//! The commands that people know from plain Docker cost no rows: its cleanup commands, and a
//! `docker compose up` after a takeover.

use tests::cluster::{WAIT_LIMIT, containers, form, skep, wait_for_snapshot, wait_running};
use tests::hosts::{Daemon, Engine, Host, Lab, Signal};
use tests::images::Image;

const ROWS: usize = 1_000;

/// Like Postgres, this server exits when it cannot write its log.
const SERVER: &str = "
    trap exit TERM
    while head -c 8192 /dev/zero >>/named/log; do sleep 0.2; done
    exit 1";

const COMPOSE: &str = "
services:
  db: {image: 'db:1', volumes: ['data:/named']}
volumes: {data: {}}
";

/// This creates the container as `docker compose up` does.
const COMPOSE_UP: &str = "
    docker run -d --name shop-db-1 --restart always -v shop_data:/named \
        -l com.docker.compose.project=shop -l com.docker.compose.service=db \
        -l com.docker.compose.oneoff=False -l com.docker.compose.project.working_dir=/root \
        -l com.docker.compose.project.config_files=/root/compose.yml db:1";

/// Newer engines remove named volumes only with `-a`, which older ones do not have.
const PRUNE: &str = "docker system prune --volumes -f; docker volume prune -af || true";

/// Returns SQLite with a named and an anonymous volume.
fn database_image() -> Image {
    Image::new("db:1")
        .installed("/bin/busybox")
        .installed("/usr/bin/sqlite3")
        .link("/bin/sh", "busybox")
        .file("/named/from-image", "content")
        .volume("/anonymous")
        .entrypoint(&["/bin/sh", "-c", SERVER])
}

/// Runs the project `shop` under Compose, fills its volumes, and takes it over.
fn take_over_shop(lab: &Lab) {
    let host = lab.host(1);
    lab.load_image(&database_image().archive());
    form(lab, 1);

    host.write_file("/root/compose.yml", COMPOSE.as_bytes());
    host.shell(COMPOSE_UP).ok();
    assert!(insert_rows(host, "shop-db-1"));

    deploy(lab, "shop");
}

fn deploy(lab: &Lab, stack: &str) {
    let command = format!("skep stack deploy --yes --resolve-image never -c compose.yml {stack}");
    lab.host(1).shell(&command).ok();
}

fn container_of(host: &Host, service: &str) -> String {
    containers(host, service).pop().expect("the service runs")
}

/// Adds rows to both volumes, and returns whether the database has confirmed them.
fn insert_rows(host: &Host, container: &str) -> bool {
    let statements = format!(
        "CREATE TABLE IF NOT EXISTS rows (id);
         INSERT INTO rows SELECT value FROM generate_series(1, {ROWS})"
    );

    ["/named/db", "/anonymous/db"].into_iter().all(|file| {
        let inserted = host.docker(&["exec", container, "sqlite3", file, &statements]);
        inserted.is_ok()
    })
}

fn volumes(host: &Host) -> Vec<String> {
    host.docker(&["volume", "ls", "--quiet"]).lines()
}

/// A volume that is gone has no rows.
fn rows_in(host: &Host, volumes: &[String]) -> Vec<usize> {
    let count = |volume: &String| {
        let file = format!("/var/lib/docker/volumes/{volume}/_data/db");
        let counted = host.run(&["sqlite3", "-readonly", &file, "SELECT count(*) FROM rows"]);
        counted.stdout.trim().parse().unwrap_or(0)
    };
    volumes.iter().map(count).collect()
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_prune_on_a_full_disk_spares_the_databases_that_have_crashed() {
    let lab = Lab::with_cards("full-prune", 1, 400);
    let host = lab.host(1);
    take_over_shop(&lab);

    deploy(&lab, "blog");
    assert!(insert_rows(host, &container_of(host, "blog_db")));
    let from_image = host.read_file("/var/lib/docker/volumes/blog_data/_data/from-image");
    assert_eq!(from_image, "content");

    let all = volumes(host);
    assert_eq!(rows_in(host, &all), [ROWS; 4]);

    // The loop also takes the space that is freed while the servers crash. On a full disk,
    // `docker ps` may miss an exit.
    lab.wait_for("both databases have crashed", WAIT_LIMIT, || {
        host.shell("cat /dev/zero >>/var/lib/docker/filler");
        host.run(&["pgrep", "--count", "--full", "/named/log"])
            .stdout
            .trim()
            == "0"
    });
    host.shell(PRUNE).ok();
    assert_eq!(rows_in(host, &all), [ROWS; 4], "in {all:?}");

    // The protection needs no daemon, not even after a power cut.
    host.kill_daemon(Signal::SIGKILL);
    host.shell("rm /var/lib/docker/filler; sync -f /var/lib/docker")
        .ok();
    lab.power_off(1);
    lab.power_on(1);
    host.shell(PRUNE).ok();
    assert_eq!(rows_in(host, &all), [ROWS; 4], "in {all:?}");

    host.start_daemon(Daemon::Full);
    for service in ["shop_db", "blog_db"] {
        lab.wait_for("the database runs again", WAIT_LIMIT, || {
            !containers(host, service).is_empty()
        });
        assert!(insert_rows(host, &container_of(host, service)));
    }
    assert_eq!(rows_in(host, &all), [2 * ROWS; 4], "in {all:?}");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_volume_from_compose_is_protected_as_long_as_a_service_has_it() {
    let lab = Lab::with_engines("way-back", &[Engine::ClassicStore]);
    let host = lab.host(1);
    take_over_shop(&lab);
    let all = volumes(host);

    let stop_and_prune = || {
        skep(&lab, "stack stop shop").ok();
        assert_eq!(containers(host, "shop_db"), [""; 0]);
        host.shell(PRUNE).ok();
    };
    stop_and_prune();
    assert_eq!(rows_in(host, &all), [ROWS; 2]);

    // On the way back to Compose, the files return to their place.
    skep(&lab, "stack rm shop").ok();
    lab.wait_for("no volume is a symlink", WAIT_LIMIT, || {
        host.shell("find /var/lib/docker/volumes -type l")
            .ok()
            .is_empty()
    });

    deploy(&lab, "shop");
    stop_and_prune();
    assert_eq!(rows_in(host, &all), [ROWS; 2]);

    // They also return when the node leaves, and Docker can remove the volumes again.
    skep(&lab, "leave --force").ok();
    assert_eq!(rows_in(host, &all), [ROWS; 2]);
    host.shell(PRUNE).ok();
    assert_eq!(volumes(host), [""; 0]);
    host.shell("test ! -e /var/lib/docker/skep-volumes").ok();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_volume_from_compose_stays_protected_through_moves_and_restores() {
    let lab = Lab::new("compose-moves", 2);
    let [first, second] = [1, 2].map(|it| lab.host(it));
    take_over_shop(&lab);
    let all = volumes(first);

    // The stopped container of Compose keeps the files in their place until the data returns.
    skep(&lab, "volume mv shop_data rasp2").ok();
    assert!(insert_rows(second, &container_of(second, "shop_db")));
    skep(&lab, "volume mv shop_data rasp1").ok();
    assert_eq!(rows_in(first, &all), [2 * ROWS; 2]);

    let snapshot = wait_for_snapshot(&lab, "rasp1", "former primary", "ancestor");
    let restore = format!("snapshot restore --yes shop_data {snapshot}");
    skep(&lab, &restore).ok();
    skep(&lab, "stack stop shop").ok();
    first.shell(PRUNE).ok();
    assert_eq!(rows_in(first, &all), [ROWS; 2]);

    // The prune has removed that container.
    skep(&lab, "volume mv shop_data rasp2").ok();
    assert_eq!(rows_in(second, &all), [ROWS; 2]);
    lab.wait_for("the volumes are gone", WAIT_LIMIT, || {
        volumes(first).is_empty()
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn compose_cannot_start_a_second_database_beside_the_task() {
    let lab = Lab::new("compose-up", 1);
    let host = lab.host(1);
    take_over_shop(&lab);
    let all = volumes(host);
    let task = container_of(host, "shop_db");

    let state_of = |container: &str| {
        let format = "{{.State.Status}} {{.HostConfig.RestartPolicy.Name}}";
        host.docker(&["inspect", "-f", format, container]).ok()
    };
    let status = || skep(&lab, "status").stdout;

    // A container of `docker compose run` is another writer, which is only reported.
    let compose_run = COMPOSE_UP
        .replace("shop-db-1", "shop-db-run")
        .replace("oneoff=False", "oneoff=True");
    host.shell(&compose_run).ok();

    // Compose finds its container by the labels, although the takeover has renamed it.
    let old = host.docker(&["ps", "-aqf", "name=shop-db-1-replaced"]).ok();
    host.shell(&format!(
        "docker update --restart always {old}; docker start {old}"
    ))
    .ok();
    lab.wait_for("the second database is stopped", WAIT_LIMIT, || {
        state_of(&old) == "exited no"
    });
    assert!(!insert_rows(host, &old));
    assert!(insert_rows(host, &task));
    assert_eq!(rows_in(host, &all), [2 * ROWS; 2]);

    lab.wait_for("the status has both containers", WAIT_LIMIT, || {
        let status = status();
        status.contains("docker compose -p shop down") && status.contains("shop-db-run")
    });
    assert_eq!(state_of("shop-db-run"), "running always");

    host.docker(&["rm", "-f", &old, "shop-db-run"]).ok();
    lab.wait_for("the problem ends", WAIT_LIMIT, || {
        !status().contains("docker compose")
    });
    wait_running(&lab, host, "shop_db", 1);
    assert_eq!(containers(host, "shop_db"), [task]);
}
