//! Backups, and clusters that have lost their quorum for good.

use std::time::Instant;
use tests::calls::wait_answering;
use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, reachable_managers, read_in_containers, ready, skep,
    status, token, wait_error, wait_running,
};
use tests::hosts::{Daemon, Host, Lab, Signal};

const CREATE: &str = "service create -q --restart-delay 1s --name";
const WEB: &str = "web --mode global -p 8080:80 --secret page box:1 http 80";

fn deploy(lab: &Lab) {
    lab.host(1).write_file("/root/page", b"hello");
    skep(lab, "secret create page /root/page").ok();
    skep(lab, &format!("{CREATE} {WEB}")).ok();
}

/// Like a new SD card, but with the images.
pub(super) fn wipe(lab: &Lab, host: &Host) {
    host.kill_daemon(Signal::SIGKILL);
    let script = "rm -rf /var/lib/skep /var/lib/app /var/lib/docker/skep-volumes
        docker rm -f $(docker ps -aq)
        docker network prune -f; docker volume ls -q | xargs -r docker volume rm";
    host.run(&["sh", "-c", script]).ok();
    lab.power_off(host.index());
    lab.power_on(host.index());
    host.start_daemon(Daemon::Full);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_backup_restores_the_cluster_on_new_machines() {
    let lab = boot("restore", 3);
    form(&lab, 3);
    deploy(&lab);
    let first = lab.host(1);
    let third = lab.host(3);
    skep(&lab, "node update --label-add disk=ssd rasp3").ok();
    let db = "db --constraint node.labels.disk==ssd --mount src=data,dst=/data box:1";
    skep(&lab, &format!("{CREATE} {db}")).ok();
    let lists =
        || ["service ls", "secret ls -q", "node ls -q", "volume ls"].map(|it| skep(&lab, it).ok());
    let before = lists();
    first.write_file("/root/key", runtime::clock::seed().to_string().as_bytes());
    skep(&lab, "backup save --passphrase-file /root/key /root/backup").ok();
    let restore = |options| {
        skep(
            &lab,
            &format!("restore /root/backup --passphrase-file {options}"),
        )
    };
    assert!(restore("/root/key -y").refused().contains("has a leader"));

    lab.hosts().for_each(|it| wipe(&lab, it));
    assert!(
        restore("/root/page -y")
            .refused()
            .contains("passphrase is wrong")
    );
    assert!(restore("/root/key").stderr.contains("add --yes"));
    let started = Instant::now();
    assert!(
        restore("/root/key -y")
            .ok()
            .contains("This machine is the node rasp1")
    );
    for host in lab.hosts().skip(1) {
        lab.wait_for("the node is down", WAIT_LIMIT, || {
            status(first, host.name()) == "Down"
        });
        host.skep(&[
            "rejoin",
            "--manager-token",
            &token(first, "manager"),
            first.address(),
        ])
        .ok();
    }
    wait_answering(&lab, 3, 8080, 3);
    eprintln!("restored after {:.1?}", started.elapsed());
    assert_eq!(
        read_in_containers(&lab, "web", "/run/secrets/page"),
        ["hello"; 3]
    );
    // The database must not start with an empty volume.
    wait_error(&lab, "db", "missing volume data");
    third.docker(&["volume", "create", "data"]).ok();
    wait_running(&lab, first, "db", 1);
    assert_eq!(lists(), before);
    skep(&lab, "node promote rasp2 rasp3").ok();
    lab.wait_for("there are three managers", WAIT_LIMIT, || {
        reachable_managers(third) == 3
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_last_manager_continues_after_the_quorum_is_lost() {
    let lab = boot("lost-quorum", 4);
    form(&lab, 3);
    deploy(&lab);
    let last = lab.host(3);
    let running = || [3, 4].map(|it| containers(lab.host(it), "web"));
    let before = running();
    lab.power_off(1);
    lab.power_off(2);
    lab.wait_for("the error names the command", WAIT_LIMIT, || {
        last.skep(&["network", "create", "back"])
            .stderr
            .contains("skep recover")
    });
    lab.wait_for("it asks about the others", WAIT_LIMIT, || {
        last.skep(&["recover"])
            .refused()
            .contains("are off or broken")
    });
    let started = Instant::now();
    last.skep(&["recover", "-y"]).ok();
    last.skep(&["network", "create", "back"]).ok();
    eprintln!("accepts changes after {:.1?}", started.elapsed());
    lab.wait_for("two nodes are ready", WAIT_LIMIT, || ready(last) == 2);
    wait_answering(&lab, 4, 8080, 2);
    assert_eq!(running(), before);
    last.docker(&[
        "exec",
        &before[0][0],
        "/testbox",
        "get",
        &format!("{}:8080", last.address()),
    ])
    .ok();

    // One old manager has no quorum, so it becomes a worker.
    lab.power_on(1);
    lab.wait_for("it is a worker", WAIT_LIMIT, || {
        skep(&lab, "node ls").stderr.contains("worker")
    });
    last.kill_daemon(Signal::SIGKILL);
    last.start_daemon(Daemon::Full);
    last.skep(&["network", "rm", "back"]).ok();
    wait_answering(&lab, 3, 8080, 3);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn former_managers_that_start_together_elect_no_leader() {
    let lab = boot("former-managers", 3);
    form(&lab, 3);
    let former = [lab.host(1), lab.host(2)];
    let last = lab.host(3);
    let leaderships =
        || former.map(|it| it.daemon_log(10_000).matches("is now the leader").count());

    for host in former {
        host.kill_daemon(Signal::SIGKILL);
    }
    let before = leaderships();
    assert_ne!(before, [0, 0], "the log does not show leaders");

    // At this address, only a search finds it.
    let address = last.address_beside(200);
    last.change_address(&address);
    lab.wait_for("it has recovered", WAIT_LIMIT, || {
        last.skep(&["recover", "-y", "--advertise-addr", &address]);
        last.skep(&["network", "create", "back"]).is_ok()
    });

    for host in former {
        host.start_daemon(Daemon::Full);
    }
    lab.wait_for("both are its workers", WAIT_LIMIT, || {
        let is_worker = |host: &&Host| host.skep(&["node", "ls"]).stderr.contains("is a worker");
        former.iter().all(is_worker) && ready(last) == 3
    });
    assert_eq!(leaderships(), before);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_worker_follows_an_old_image_of_the_only_manager_only_after_a_recovery() {
    let lab = boot("old-manager", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    let worker = lab.host(2);
    let restart_after = |script: &str| {
        manager.kill_daemon(Signal::SIGKILL);
        manager.shell(script).ok();
        manager.start_daemon(Daemon::Full);
        lab.wait_for("the manager leads", WAIT_LIMIT, || {
            skep(&lab, "node update --label-add started=yes rasp1").is_ok()
        });
    };
    let running = || worker.docker(&["ps", "--quiet"]).lines().len();
    let milestone = || {
        worker
            .shell("grep milestone /var/lib/skep/member.json")
            .stdout
    };
    let create = |service: &str| {
        let before = milestone();
        let command = format!("{CREATE} {service} --constraint node.role==worker box:1");
        skep(&lab, &command).ok();
        lab.wait_for("the worker has stored the milestone", WAIT_LIMIT, || {
            milestone() != before
        });
    };

    create("db --mount source=data,target=/data");
    restart_after("cp -a /var/lib/skep /root/image");
    create("newer");

    restart_after("rm -r /var/lib/skep && cp -a /root/image /var/lib/skep");
    lab.wait_for("the status names the cause", WAIT_LIMIT, || {
        skep(&lab, "status")
            .stdout
            .contains("lacks changes that node rasp2 has seen")
    });
    assert_eq!(running(), 2);

    // The worker only seems to be down.
    assert!(skep(&lab, "why db").stdout.contains("skep recover"));
    let failover = skep(&lab, "volume failover --yes data").refused();
    assert!(failover.contains("rasp2 is running"), "{failover}");

    assert!(skep(&lab, "recover").refused().contains("--yes"));
    skep(&lab, "recover --yes").ok();
    lab.wait_for("the worker follows", WAIT_LIMIT, || {
        status(manager, "rasp2") == "Ready" && running() == 1
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_old_card_with_a_replaced_certificate_advises_a_rejoin_and_cannot_recover() {
    let lab = &boot("replaced", 3);
    form(lab, 3);
    let first = lab.host(1);
    let board = lab.host(3);
    let rejoin = || {
        let token = token(first, "manager");
        board
            .skep(&["rejoin", "--manager-token", &token, first.address()])
            .ok();
        lab.wait_for("it is a manager again", 2 * WAIT_LIMIT, || {
            ready(board) == 3 && reachable_managers(board) == 3
        });
    };
    let change_card = |script: &str| {
        board.kill_daemon(Signal::SIGKILL);
        board.shell(script).ok();
        lab.wait_for("it is down", WAIT_LIMIT, || {
            status(first, "rasp3") == "Down"
        });
        board.start_daemon(Daemon::Full);
    };

    change_card("mv /var/lib/skep old-card");
    rejoin();
    change_card("rm -r /var/lib/skep; mv old-card /var/lib/skep");

    lab.wait_for("its status has the remedy", WAIT_LIMIT, || {
        let page = board.skep(&["status"]).stdout;
        page.contains("skep rejoin --manager-token") && !page.contains("skep recover")
    });
    lab.wait_for("the leader's status has it too", WAIT_LIMIT, || {
        skep(lab, "status").stdout.contains("--manager-token")
    });

    for command in ["doctor", "recover --yes", "init --force-new-cluster"] {
        let output = board.shell(&format!("skep {command} 2>&1"));
        assert!(!output.is_ok(), "{output:?}");
        assert!(output.stdout.contains("--manager-token"), "{output:?}");
    }
    rejoin();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_only_manager_recovers_without_its_certificate_and_at_another_address() {
    let lab = boot("repair", 1);
    form(&lab, 1);
    let manager = lab.host(1);
    skep(&lab, &format!("{CREATE} web box:1")).ok();

    assert!(skep(&lab, "recover").ok().contains("No service waits"));
    let refusal = skep(&lab, "recover --yes --before-entry 1").refused();
    assert!(refusal.contains("without an error"), "{refusal}");

    manager.kill_daemon(Signal::SIGKILL);
    manager.shell("rm -r /var/lib/skep/identity*").ok();
    manager.start_daemon(Daemon::Full);
    assert!(skep(&lab, "rejoin").refused().contains("skep recover"));
    assert!(skep(&lab, "recover").refused().contains("--yes"));

    let address = format!("{}:7400", manager.address());
    let recover = format!("recover --yes --advertise-addr {address}");
    skep(&lab, &recover).ok();
    skep(&lab, "service scale web=2").ok();

    let repeated = skep(&lab, &recover).ok();
    assert!(repeated.contains("stay as they are"), "{repeated}");
    assert!(skep(&lab, "node inspect self").ok().contains(&address));
}
