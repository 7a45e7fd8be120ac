//! `skep events`, `logs` and `top`.

use std::collections::BTreeMap;
use tests::cluster::{WAIT_LIMIT, boot, form, form_with, leader, rows, status, text};
use tests::hosts::{Daemon, binary};
use tests::terminal::Terminal;

const LINES_EACH: u32 = 5_000;

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn events_name_their_author_and_survive_the_leader() {
    let lab = boot("events", 3);
    form(&lab, 3);
    let first = leader(lab.host(1)).expect("there is a leader");
    let host = lab.host(first % 3 + 1);
    let skep = binary("skep").display().to_string();
    let follow = [
        &skep,
        "events",
        "-f",
        "--format",
        "{{.Type}} {{.Action}} {{.Name}} {{.User}}.",
    ];
    host.start_program("events", &follow.map(str::to_owned));
    let script = "skep service create -q --name web -e PASSWORD=swordfish box:1
        skep service scale -q web=2; skep service update -d --env-add PASSWORD=marlin web
        skep service create -d --name once --restart-condition none box:1 exit 3
        skep network create back; skep network create --label keep=1 front
        skep network connect -d back web; skep network prune -f --filter label=absent
        skep network rm -f absent front; skep volume create data; skep volume prune -af";
    host.shell(script).ok();
    assert!(
        host.shell("skep network connect back web")
            .refused()
            .contains("already connected")
    );
    lab.wait_for("the failure", WAIT_LIMIT, || {
        host.program_log("events").contains("task fail once.1 .")
    });
    lab.power_off(first);
    lab.wait_for("the node is down", WAIT_LIMIT, || {
        status(host, lab.host(first).name()) == "Down"
    });
    host.shell("skep node update --availability pause self")
        .ok();
    lab.wait_for("the last event", WAIT_LIMIT, || {
        host.program_log("events").contains("node pause")
    });

    let followed = host.program_log("events");
    let author = text(&rows(host, &["service", "history", "web"])[0], "User").to_owned();
    assert!(author.ends_with(&format!("@{}", host.name())), "{author}");
    for event in [
        "service create web",
        "service scale web",
        "network remove front",
        "volume remove data",
    ] {
        assert_eq!(
            followed.matches(&format!("{event} {author}.")).count(),
            1,
            "{event}: {followed}"
        );
    }
    assert!(
        followed.contains(&format!("node down rasp{first} .")),
        "{followed}"
    );
    let all = host.shell("skep events --since 1h").ok();
    assert!(
        all.contains("replicas 1 -> 2") && all.contains("exited with code 3"),
        "{all}"
    );
    assert!(
        !all.contains("swordfish") && !all.contains("marlin"),
        "{all}"
    );
    assert_eq!(rows(host, &["events", "--filter", "service=once"]).len(), 2);
    assert_eq!(host.shell("skep events --until 1h | wc -l").ok(), "1");
    assert!(
        host.shell("skep status | grep 'pause, set by'")
            .ok()
            .contains(&author)
    );
}

/// Twenty replicas on the hosts that stay, and one on the host that dies.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn merged_logs_are_complete_and_in_order_with_a_dead_host() {
    let lab = boot("merged-logs", 3);
    form_with(&lab, 1, Daemon::Worker);
    let host = lab.host(1);
    let service = |constraint: &str, replicas: u32| {
        format!(
            "{{image: box:1, network_mode: none, command: [lines, '{LINES_EACH}'], deploy: {{replicas: {replicas}, placement: {{constraints: [node.hostname{constraint}]}}}}}}"
        )
    };
    let many = service("!=rasp3", 10);
    let one = service("==rasp3", 1);
    host.write_file(
        "/root/compose.yml",
        format!("services: {{a: {many}, b: {many}, c: {one}}}").as_bytes(),
    );
    host.shell("skep stack deploy -q app").ok();
    let last_lines = format!("skep logs --raw --tail 1 -p app | grep -c ^{LINES_EACH}$");
    lab.wait_for("all lines are written", WAIT_LIMIT, || {
        host.shell(&last_lines).stdout == "21\n"
    });
    lab.cut_silently(3);

    let output = host.shell("skep logs --timestamps -p app");
    assert!(
        output.stderr.contains("a task on rasp3 is missing"),
        "{}",
        output.stderr
    );
    let mut last = BTreeMap::new();
    let mut times = Vec::new();
    let lines = output.lines();
    for line in &lines {
        let [time, task, "|", number] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let last = last.entry(task).or_insert(0);
        *last += 1;
        assert_eq!(number, last.to_string(), "{task}");
        times.push(time);
    }
    assert_eq!(last.into_values().collect::<Vec<_>>(), [LINES_EACH; 20]);
    // A node that pauses for a second is not waited for. Unmerged, there are thousands of steps.
    let steps_back = times.windows(2).filter(|it| it[0] > it[1]).count();
    assert!(steps_back < 10, "{steps_back}");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn stats_and_top_show_the_usage_on_all_nodes() {
    let lab = boot("top", 2);
    form_with(&lab, 1, Daemon::Worker);
    let host = lab.host(1);
    let create = "skep service create -q --constraint node.role==worker --name";
    host.shell(&format!("{create} busy --limit-cpu 0.1 box:1 spin & {create} large --limit-memory 100m box:1 memory 60; wait")).ok();
    lab.wait_for("the figures of both tasks", WAIT_LIMIT, || {
        let [busy, large] = &rows(host, &["stats"])[..] else {
            return false;
        };
        let cpu = |it| {
            text(it, "CPUPerc")
                .trim_end_matches('%')
                .parse::<f64>()
                .expect("a number")
        };
        (3.0..20.0).contains(&cpu(busy))
            && (60..70).contains(&(large["MemBytes"].as_u64().expect("a number") >> 20))
            && text(large, "MemUsage").ends_with("/ 100MiB")
            && (text(busy, "Name"), text(busy, "Node")) == ("busy.1", "rasp2")
    });
    assert_eq!(
        host.shell("skep top --by node --format '{{.Name}} {{.Tasks}}'")
            .ok(),
        "rasp1 0\nrasp2 2"
    );
    assert!(host.shell("skep top").ok().contains("busy.1"));
    assert!(host.shell("skep top nope").refused().contains("nope"));

    let terminal = Terminal::open(&lab, host, (80, 24));
    let is_before = |a: &'static str, b: &'static str| {
        move |it: &str| it.find(a).is_some_and(|a| Some(a) < it.find(b))
    };
    terminal.enter("skep top; echo exit $?");
    terminal.wait_for("by CPU", is_before("busy.1", "large.1"));
    terminal.tmux(&["send-keys", "m"]);
    terminal.wait_for("by memory", is_before("large.1", "busy.1"));
    lab.power_off(2);
    terminal.wait_for("the lost node", |it| {
        it.contains("1 of 2 nodes") && it.contains("rasp2: the node")
    });
    terminal.tmux(&["send-keys", "q"]);
    terminal.expect("exit 0\nclient>");
}
