//! A thief has a running board, and gets nothing new after `skep node rm --stolen`.

use crate::backups::{in_volume, start_sftp_server};
use tests::cluster::{WAIT_LIMIT, boot, form, skep, status, token};
use tests::domains::visit;
use tests::hosts::{Daemon, Host, Lab, Output, Signal};

const WIKI: &str = r#"
services:
  web:
    image: box:1
    command: [http, "8080"]
    x-domain: wiki.local:8080
    deploy: {placement: {constraints: [node.hostname == rasp1]}}
"#;

/// Takes the nodes' password from the memory of the next restic on this machine.
const STEAL_PASSWORD: &str = r"for attempt in $(seq 400); do
    for process in $(pgrep -x restic); do
        tr '\0' '\n' </proc/$process/environ | sed -n 's/^RESTIC_PASSWORD=//p' >/root/loot
        [ -s /root/loot ] && exit 0
    done
    sleep 0.1
done; exit 1";

/// Returns a cluster of two with a site, a secret, and the passphrases `old` and `new`.
fn primary(name: &str, managers: usize) -> Lab {
    let lab = boot(name, 2);
    form(&lab, managers);
    let owner = lab.host(1);

    for file in ["/root/old", "/root/new", "/root/password"] {
        owner.write_file(file, runtime::clock::seed().to_string().as_bytes());
    }
    skep(&lab, "secret create password /root/password").ok();

    owner.write_file("/root/wiki.yml", WIKI.as_bytes());
    skep(&lab, "stack deploy -q -c /root/wiki.yml wiki").ok();
    wait_for_site(&lab, lab.host(2));
    lab
}

/// Waits until the node serves the site with a certificate from the current local CA.
fn wait_for_site(lab: &Lab, node: &Host) {
    let owner = lab.host(1);
    lab.wait_for("the site answers", WAIT_LIMIT, || {
        owner.shell("skep domain ca >ca.pem").is_ok()
            && visit(lab, node, "https://wiki.local", "").is_ok()
    });
}

/// Returns the public key that the node proves to have at this port.
fn served_key(lab: &Lab, node: &Host, port: u16) -> String {
    let address = node.address();
    let script = format!(
        "openssl s_client -connect {address}:{port} -servername wiki.local </dev/null |
        openssl x509 -noout -pubkey"
    );

    let mut key = String::new();
    lab.wait_for("the port answers", WAIT_LIMIT, || {
        key = node.shell(&script).stdout;
        key.contains("PUBLIC KEY")
    });
    key
}

fn snapshots(host: &Host, repository: &str, password_file: &str) -> Output {
    host.shell(&format!(
        "restic --no-cache --no-lock -q -r {repository} -p {password_file} list snapshots"
    ))
}

fn remove_stolen(lab: &Lab) {
    lab.wait_for("only the stolen node is down", WAIT_LIMIT, || {
        status(lab.host(1), "rasp1") == "Ready" && status(lab.host(1), "rasp2") == "Down"
    });

    let listed = skep(lab, "node rm --stolen --yes rasp2").ok();
    for expected in ["were replaced", "secrets", ": password", "the old local CA"] {
        assert!(listed.contains(expected), "{listed}");
    }

    let refusal = skep(lab, "backup run").refused();
    assert!(refusal.contains("on hold"), "{refusal}");
    let problems = skep(lab, "status").stdout;
    assert!(problems.contains("Backups are on hold"), "{problems}");
    wait_for_site(lab, lab.host(1));
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_thief_of_a_worker_has_no_key_of_a_site_and_reads_no_later_backup() {
    let lab = primary("stolen-worker", 1);
    let [owner, thief] = [1, 2].map(|it| lab.host(it));
    let notes = "service create -q --name notes --constraint node.hostname==rasp2 \
        --secret password --mount src=notes,dst=/data box:1 graceful";
    skep(&lab, notes).ok();
    in_volume(thief, "notes", "echo saved >note");

    let target = start_sftp_server(&lab, owner, owner);
    std::thread::scope(|scope| {
        scope.spawn(|| thief.shell(STEAL_PASSWORD).ok());
        skep(
            &lab,
            &format!("backup setup --passphrase-file /root/old {target}"),
        )
        .ok();
    });
    owner.write_file("/root/loot", thief.read_file("/root/loot").as_bytes());
    let readable = || {
        snapshots(owner, "/srv/nas/skep", "/root/loot")
            .lines()
            .len()
    };
    let readable_before = readable();
    let stolen_key = served_key(&lab, thief, 443);

    lab.power_off(2);
    remove_stolen(&lab);
    assert_ne!(served_key(&lab, owner, 443), stolen_key);

    skep(&lab, "snapshot restore --node rasp1 --as saved notes").ok();
    assert_eq!(in_volume(owner, "saved", "cat note"), "saved");
    skep(&lab, "volume rm --forget notes").ok();

    skep(&lab, "backup setup --passphrase-file /root/new /srv/new").ok();
    let refusal = snapshots(owner, "/srv/new", "/root/loot").refused();
    assert!(refusal.contains("wrong password"), "{refusal}");
    assert_eq!(readable(), readable_before);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_thief_of_one_of_two_managers_cannot_join_and_reads_no_later_backup() {
    let lab = primary("stolen-manager", 2);
    let [owner, thief] = [1, 2].map(|it| lab.host(it));
    skep(&lab, "dashboard").ok();
    skep(&lab, "backup setup --passphrase-file /root/old /srv/old").ok();
    let stolen_keys = [443, 7380].map(|it| served_key(&lab, thief, it));

    lab.cut_between(1, 2);
    lab.wait_for("the refusal names the next step", WAIT_LIMIT, || {
        let refusal = skep(&lab, "node rm --stolen rasp2").refused();
        refusal.contains("skep recover")
    });

    // Both go on alone, with Docker's command, which leaves the data where it is.
    for host in [owner, thief] {
        lab.wait_for("it takes over", WAIT_LIMIT, || {
            host.skep(&["init", "--force-new-cluster", "--yes"]).is_ok()
        });
    }
    let stolen_token = token(thief, "manager");
    assert!(stolen_token == token(owner, "manager"));

    remove_stolen(&lab);
    for port in [443, 7380] {
        assert!(!stolen_keys.contains(&served_key(&lab, owner, port)));
    }

    lab.heal_all();
    let refusal = visit(&lab, thief, "https://wiki.local", "").refused();
    assert!(
        refusal.contains("(60)") || refusal.contains("(35)"),
        "{refusal}"
    );
    thief.skep(&["leave", "--force"]).ok();
    let join = [
        "join",
        "--no-doctor",
        "--token",
        &stolen_token,
        owner.address(),
    ];
    let refusal = thief.skep(&join).refused();
    assert!(refusal.contains("a different cluster"), "{refusal}");

    // A copy with a new passphrase still has the master key that the thief has.
    let copy = "cp -a /srv/old /srv/copy &&
        restic --no-cache -r /srv/copy -p /root/old key passwd --new-password-file /root/new";
    owner.shell(copy).ok();
    let set_up = |given| {
        skep(
            &lab,
            &format!("backup setup --yes --passphrase-file {given}"),
        )
    };
    for given in [
        "/root/old /srv/new",
        "/root/new /srv/old",
        "/root/new /srv/copy",
    ] {
        let refusal = set_up(given).refused();
        assert!(refusal.contains("a thief"), "{refusal}");
    }

    set_up("/root/new /srv/new").ok();
    let refusal = snapshots(owner, "/srv/new", "/root/old").refused();
    assert!(refusal.contains("wrong password"), "{refusal}");
    assert!(!skep(&lab, "status").stdout.contains("on hold"));
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_node_that_has_missed_the_new_keys_says_so_and_can_rejoin() {
    let lab = primary("missed-keys", 1);
    let [manager, absent] = [1, 2].map(|it| lab.host(it));

    absent.kill_daemon(Signal::SIGKILL);
    lab.wait_for("it is down", WAIT_LIMIT, || {
        status(manager, "rasp2") == "Down"
    });
    skep(&lab, "ca --rotate --stolen --yes").ok();
    assert!(skep(&lab, "status").stdout.contains("must rejoin"));

    absent.start_daemon(Daemon::Full);
    lab.wait_for("its own status has the remedy", 2 * WAIT_LIMIT, || {
        absent.skep(&["status"]).stdout.contains("--manager-token")
    });

    let token = token(manager, "manager");
    absent
        .skep(&["rejoin", "--manager-token", &token, manager.address()])
        .ok();
    wait_for_site(&lab, absent);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_stranger_at_the_address_of_a_dead_manager_stops_no_site() {
    let lab = boot("impostor", 2);
    form(&lab, 1);
    let [manager, worker] = [1, 2].map(|it| lab.host(it));
    manager.write_file("/root/wiki.yml", WIKI.replace("rasp1", "rasp2").as_bytes());
    skep(&lab, "stack deploy -q -c /root/wiki.yml wiki").ok();
    wait_for_site(&lab, worker);

    manager.kill_daemon(Signal::SIGKILL);
    let make_certificate = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
        -keyout any.key -out any.pem -subj /CN=any -addext basicConstraints=CA:FALSE";
    manager.shell(make_certificate).ok();
    let impostor = "openssl s_server -www -accept 7373 -cert any.pem -key any.key";
    manager.start_script("impostor", impostor);

    lab.wait_for("the worker has met it", 2 * WAIT_LIMIT, || {
        let printed = worker.skep(&["status", "--format", "json"]).stdout;
        let status: serde_json::Value = serde_json::from_str(&printed).unwrap_or_default();
        let offline = &status["Offline"];
        offline["Refusal"].is_string() && offline["Seconds"].as_u64() >= Some(10)
    });
    visit(&lab, worker, "https://wiki.local", "").ok();
}
