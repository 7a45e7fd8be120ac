//! Each cause has one alert and one end, although leaders change.

use crate::world::{World, web};
use common::cluster::alert::{Notification, Receiver, ReceiverKind};
use common::node::load::NodeLoad;
use common::status::problem::{Problem, ProblemKind, Subject};
use common::{IdGen, NodeId, Stamp};
use expect_test::expect;
use manager_core::features::alert_monitor::AlertMonitor;
use manager_core::state::alerts::AlertChange;
use manager_core::state::change::Change;
use manager_core::status::{Quorum, problems};
use std::sync::Arc;
use std::time::Duration;

fn load(second: u64) -> NodeLoad {
    let is_sick = (1_000..1_600).contains(&second);
    NodeLoad {
        disk_bytes: 8 << 30,
        disk_free_bytes: if is_sick { 512 << 20 } else { 4 << 30 },
        // It hovers around the limit.
        temperature_celsius: Some(if is_sick && second % 100 < 70 { 83 } else { 78 }),
        is_under_voltage: is_sick && second % 200 < 10,
        certificate_seconds_left: 86_400 * if is_sick { 3 } else { 80 },
        ..NodeLoad::default()
    }
}

/// Returns the notifications, sorted by their cause.
fn play(seed: u64) -> Vec<Notification> {
    let mut spec = web(3);
    Arc::make_mut(&mut spec.task).replicas_max_per_node = Some(1);
    let mut cluster = World::with_service(spec, Stamp::default());
    let mut random = IdGen::from_seed(seed);
    let receiver = Receiver {
        kind: ReceiverKind::Ntfy,
        url: <_>::default(),
        host: String::new(),
    };
    let name = "phone".parse().expect("a name");
    let receiver = Some(receiver);
    cluster.propose(vec![Change::Alert(AlertChange::SetReceiver {
        name,
        receiver,
    })]);
    let mut monitor = AlertMonitor::default();
    let mut election_at = 0;
    for second in (0..4_000).step_by(2) {
        cluster.advance(Duration::from_secs(2));
        if second >= election_at {
            monitor = AlertMonitor::default();
            election_at = second + 130 + random.below(400);
            cluster.restart_planner();
        }
        let is_down = (100..700).contains(&second) && second != 400 || second == 900;
        if cluster.state.is_up(NodeId(3)) == is_down {
            cluster.set_up(3, !is_down);
        }
        if (2_400..3_000).contains(&second) {
            cluster.exit(1);
        }
        if second % 10 == 0 {
            cluster.reported.set_node_load(NodeId(1), load(second));
        }
        cluster.converge();
        let view = cluster.view();
        let quorum = Quorum {
            reachable: 3 - usize::from(is_down),
            voters: 3,
            has_leader: true,
        };
        let changes = monitor.check(view, &problems(view, quorum));
        cluster.propose(changes.into_iter().map(Change::Alert).collect());
    }
    let mut sent = Vec::from_iter(&cluster.state.alerts().outbox);
    sent.sort_by_key(|it| &it.cause);
    sent.into_iter().cloned().collect()
}

fn titles(seed: u64) -> String {
    play(seed).iter().map(|it| it.title() + "\n").collect()
}

#[test]
fn each_cause_fires_once_and_is_resolved_once() {
    let first = titles(0);
    expect![[r#"
        [firing] certificate rasp1
        [resolved] certificate rasp1
        [firing] crash-loop web
        [resolved] crash-loop web
        [firing] disk-full rasp1
        [resolved] disk-full rasp1
        [firing] node-down rasp3
        [resolved] node-down rasp3
        [firing] quorum
        [resolved] quorum
        [firing] replicas-missing web
        [resolved] replicas-missing web
        [firing] too-hot rasp1
        [resolved] too-hot rasp1
        [firing] under-voltage rasp1
        [resolved] under-voltage rasp1
    "#]]
    .assert_eq(&first);
    (1..20).for_each(|seed| assert_eq!(titles(seed), first, "seed {seed}"));
}

#[test]
fn the_end_of_an_alert_says_what_is_over() {
    let texts: String = play(0).into_iter().map(|it| it.text + "\n").collect();
    expect![[r#"
        node rasp1 hasn't renewed its certificate, which expires in 3 days
        resolved: node rasp1 hasn't renewed its certificate, which expires in 3 days
        service web keeps failing, and runs 0 of 3 tasks
        resolved: service web keeps failing, and runs 0 of 3 tasks
        the disk of node rasp1 is almost full (512MiB of 8GiB free)
        resolved: the disk of node rasp1 is almost full (512MiB of 8GiB free)
        node rasp3 has been down for 10 seconds
        node rasp3 is no longer down
        the cluster loses its quorum if one more manager fails
        resolved: the cluster loses its quorum if one more manager fails
        service web runs 2 of 3 tasks
        resolved: service web runs 2 of 3 tasks
        node rasp1 is too hot (83 °C)
        resolved: node rasp1 is too hot (83 °C)
        the power supply of node rasp1 is too weak
        resolved: the power supply of node rasp1 is too weak
    "#]]
    .assert_eq(&texts);
}

#[test]
fn an_alert_has_the_whole_summary_and_never_the_reason() {
    let cluster = World::with_service(web(1), Stamp::default());
    let view = cluster.view();

    for kind in [ProblemKind::CrashLoop, ProblemKind::UnderVoltage] {
        let problem = Problem::new(kind, Subject::Cluster, "web: broken", "skep why web")
            .because("password=hush".to_owned());
        assert_eq!(problem.text(), "web: broken: password=hush");

        let changes = AlertMonitor::default().check(view, &[problem]);
        let [AlertChange::Fire { text, .. }] = &changes[..] else {
            panic!("{kind} fires no alert");
        };
        assert_eq!(text, "web: broken");
    }
}
