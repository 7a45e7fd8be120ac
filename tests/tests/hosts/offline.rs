//! Without a leader, each node keeps its own tasks running, also after a reboot.

use tests::cluster::{WAIT_LIMIT, boot, containers, form, ready, running, skep, wait_for_snapshot};
use tests::hosts::{Host, Lab};

const STORE: &str = "/var/lib/skep/offline";

/// A site on every node, and a database on `rasp2` that only an encrypted network reaches.
const COMPOSE: &str = r#"
services:
  web:
    image: box:1
    command: [http, "80"]
    networks: [back]
    ports: ["8000:80"]
    deploy: {mode: global}
  db:
    image: box:1
    command: [http, "80", --page, /run/secrets/motto]
    networks: [back]
    secrets: [motto]
    volumes: [/var/lib/usb/db:/data]
    deploy: {placement: {constraints: [node.hostname == rasp2]}}
networks:
  back: {driver_opts: {encrypted: "true"}}
secrets:
  motto: {file: ./motto}
"#;

fn cluster_with_site(name: &str, hosts: usize) -> Lab {
    let lab = boot(name, hosts);
    form(&lab, 1);

    lab.host(1).write_file("/root/app.yml", COMPOSE.as_bytes());
    lab.host(1).write_file("/root/motto", b"carry-on");
    lab.host(2)
        .shell("mkdir -p /var/lib/usb/db && touch /var/lib/usb/db/rows")
        .ok();
    skep(&lab, "stack deploy -q -c /root/app.yml app").ok();
    lab
}

fn has_stored(host: &Host, text: &str) -> bool {
    host.run(&["grep", "-rqF", text, STORE]).is_ok()
}

fn wait_for_status(lab: &Lab, host: &Host, text: &str) {
    lab.wait_for(text, WAIT_LIMIT, || {
        host.shell(&format!("skep status | grep -F '{text}'"))
            .is_ok()
    });
}

/// Whether the site on this host finds the database by its name, and that has its secret.
fn reaches_database(host: &Host) -> bool {
    let web = "$(docker ps -qf name=app_web)";
    host.shell(&format!(
        "timeout 3 docker exec {web} /testbox get db:80 | grep carry-on"
    ))
    .is_ok()
}

fn start_times(host: &Host) -> String {
    host.shell("docker inspect -f '{{.Name}} {{.State.StartedAt}}' $(docker ps -q) | sort")
        .ok()
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_site_survives_a_crash_and_a_blackout_without_its_only_manager() {
    let lab = cluster_with_site("offline", 3);
    let [manager, primary, other] = [1, 2, 3].map(|it| lab.host(it));

    skep(
        &lab,
        "service create -q --name wiki --mode global --domain wiki.local box:1 http 80",
    )
    .ok();
    let address = manager.address_beside(50);
    skep(&lab, &format!("address add {address}")).ok();
    lab.wait_for("the nodes have stored the address", WAIT_LIMIT, || {
        has_stored(primary, &address) && has_stored(other, &address)
    });
    assert!(
        !has_stored(other, "carry-on"),
        "it has no task with the secret"
    );
    assert_eq!(primary.shell(&format!("find {STORE} -perm /077")).ok(), "");

    lab.power_off(1);
    primary
        .shell("docker kill $(docker ps -qf name=app_db)")
        .ok();
    lab.wait_for("the database is back", WAIT_LIMIT, || {
        reaches_database(other)
    });

    // The board boots without its USB disk.
    primary.shell("mv /var/lib/usb /var/lib/unplugged").ok();
    lab.power_off(2);
    lab.power_off(3);
    lab.power_on(2);
    lab.power_on(3);
    wait_for_status(&lab, primary, "does not exist: /var/lib/usb/db");

    primary.shell("mv -T /var/lib/unplugged /var/lib/usb").ok();
    lab.wait_for("the database is back", WAIT_LIMIT, || {
        reaches_database(other)
    });

    // Without a correction of the stored map, a third of these would go to the dead manager.
    let requests = format!(
        "for request in $(seq 20); do
             curl -sf -m 1 {address}:8000
             curl -sfk -m 1 --resolve wiki.local:443:{address} https://wiki.local
         done"
    );
    lab.wait_for("the site answers", WAIT_LIMIT, || {
        lab.shell_outside(other, &requests).is_ok()
    });

    let before = [primary, other].map(start_times);
    lab.power_on(1);
    wait_for_status(&lab, manager, "Nothing needs attention");
    lab.wait_for("the manager runs its task", WAIT_LIMIT, || {
        reaches_database(manager)
    });

    assert_eq!(running(manager, "app_db").len(), 1);
    assert_eq!([primary, other].map(start_times), before);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn autolock_keeps_secrets_off_the_disk_and_leaving_erases_the_rest() {
    let lab = cluster_with_site("offline-lock", 2);
    let worker = lab.host(2);
    lab.wait_for("the secret is stored", WAIT_LIMIT, || {
        has_stored(worker, "carry-on")
    });

    skep(&lab, "swarm update --autolock=true").ok();
    let files = |host: &Host| host.run(&["ls", STORE]).lines();
    lab.wait_for("the secrets are gone", WAIT_LIMIT, || {
        files(worker) == ["network.json", "tasks.json"] && files(lab.host(1)).is_empty()
    });

    lab.power_off(1);
    lab.power_off(2);
    lab.power_on(2);
    wait_for_status(&lab, worker, "autolock keeps it off the disk");

    worker.skep(&["leave", "--force"]).ok();
    assert!(!worker.run(&["test", "-e", STORE]).is_ok());
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_former_primary_gives_way_to_its_standby_without_a_manager() {
    let lab = boot("offline-primary", 3);
    form(&lab, 1);
    let [manager, former_primary, new_primary] = [1, 2, 3].map(|it| lab.host(it));

    skep(&lab, "volume create --node rasp2 rows").ok();
    skep(&lab, "node update -d --availability drain rasp1").ok();
    skep(
        &lab,
        "service create -q --name db --mount src=rows,dst=/data box:1 stamps /data",
    )
    .ok();
    skep(&lab, "volume update --standby 1 --standby-every 2s rows").ok();

    let format = "{{range .Copies}}{{if .CompleteUntil}}complete{{end}}{{end}}";
    lab.wait_for("the standby is complete", WAIT_LIMIT, || {
        manager
            .skep(&["volume", "inspect", "-f", format, "rows"])
            .ok()
            == "complete"
    });

    lab.power_off(2);
    lab.wait_for("the primary is down", WAIT_LIMIT, || ready(manager) == 2);
    skep(&lab, "volume failover --yes rows").ok();
    lab.power_off(1);

    // It reaches no other node, so it cannot know. This is the one exception to one writer.
    lab.cut(3);
    lab.power_on(2);
    lab.wait_for("it runs its old task", WAIT_LIMIT, || {
        containers(former_primary, "db").len() == 1
    });

    lab.heal(3);
    lab.wait_for("it gives way for good", WAIT_LIMIT, || {
        containers(former_primary, "db").is_empty() && !has_stored(former_primary, "stamps")
    });
    assert_eq!(containers(new_primary, "db").len(), 1);

    lab.power_on(1);
    wait_for_snapshot(&lab, "rasp2", "former primary", "diverged");
}
