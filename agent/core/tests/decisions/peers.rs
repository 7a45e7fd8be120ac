//! Simulates failure detection between nodes, and how fast all nodes learn that a task has ended.

use crate::peer_simulation::World;
use expect_test::{Expect, expect};

#[track_caller]
fn check(nodes: u64, script: &str, observations: Expect) {
    observations.assert_eq(&World::new(nodes, 7).play(script));
}

#[test]
fn dead_node_is_detected_within_a_second_and_recovers() {
    check(
        3,
        "off 3; run 2000",
        expect!["3 is unresponsive: 1 2 after 527 to 527 ms"],
    );
    check(
        3,
        "off 3; run 9000; on 3; run 1000",
        expect![[r#"
            3 is unresponsive: 1 2 after 527 to 527 ms
            3 is unresponsive, cleared: 1 2 after 9292 to 9292 ms"#]],
    );
    check(
        2,
        "off 1; run 2000",
        expect!["1 is unresponsive: 2 after 527 to 527 ms"],
    );
}

#[test]
fn large_clusters_spread_failure_reports() {
    check(
        12,
        "off 6; run 3000",
        expect!["6 is unresponsive: 1 2 3 4 5 7 8 9 10 11 12 after 492 to 521 ms"],
    );
    check(
        40,
        "off 20; run 4000",
        expect![
            "20 is unresponsive: 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 21 22 23 24 25 26 27 28 29 30 31 32 33 34 35 36 37 38 39 40 after 482 to 561 ms"
        ],
    );
    check(
        12,
        "off 6; run 9000; on 6; run 5000",
        expect![[r#"
            6 is unresponsive: 1 2 3 4 5 7 8 9 10 11 12 after 492 to 521 ms
            6 is unresponsive, cleared: 1 2 3 4 5 7 8 9 10 11 12 after 9282 to 9283 ms"#]],
    );
}

#[test]
fn a_node_refutes_false_reports_of_its_failure() {
    let mut world = World::new(20, 1);
    let at_first = world.play("lie 1 12; run 1000");
    assert!(
        at_first.contains("12 is unresponsive, cleared"),
        "{at_first}"
    );
    let later = world.play("run 40000");
    assert!(!later.contains("unresponsive"), "{later}");
}

#[test]
fn broken_connection_affects_two_nodes_only() {
    check(
        3,
        "cut 2 3; run 5000; repair; run 1000",
        expect![[r#"
            2 is unresponsive: 3 after 528 to 528 ms
            2 is unresponsive, cleared: 3 after 5357 to 5357 ms
            3 is unresponsive: 2 after 527 to 527 ms
            3 is unresponsive, cleared: 2 after 5359 to 5359 ms"#]],
    );
    check(
        12,
        "cut 2 3; run 5000; repair; run 1000",
        expect![[r#"
            2 is unresponsive: 3 after 491 to 491 ms
            2 is unresponsive, cleared: 3 after 5319 to 5319 ms
            3 is unresponsive: 2 after 490 to 490 ms
            3 is unresponsive, cleared: 2 after 5320 to 5320 ms"#]],
    );
}

#[test]
fn delayed_node_does_not_suspect_others() {
    check(
        3,
        "freeze 2; run 5000; thaw 2; run 2000",
        expect![[r#"
            2 is unresponsive: 1 3 after 908 to 908 ms
            2 is unresponsive, cleared: 1 3 after 5001 to 5002 ms"#]],
    );
}

/// Its heartbeats are late, but they arrive.
#[test]
fn busy_node_is_not_unresponsive() {
    let busy = "freeze 2; run 700; thaw 2; run 100; ".repeat(20);
    check(3, &format!("{busy} run 1"), expect![""]);
}

/// The pauses begin at all distances from a heartbeat.
#[test]
fn pauses_of_a_wi_fi_link_are_tolerated() {
    let pauses = "cut 1 3; cut 2 3; run 400; repair; run 2007; ".repeat(250);
    check(3, &format!("{pauses} run 1"), expect![""]);
}

#[test]
fn restarted_node_uses_reports_of_others() {
    check(
        3,
        "off 3; run 3000; off 1; on 1; run 2000",
        expect!["3 is unresponsive: 1 2 after 527 to 3431 ms, repeatedly"],
    );
    check(
        12,
        "off 6; run 3000; off 5; on 5; run 2000",
        expect!["6 is unresponsive: 1 2 3 4 5 7 8 9 10 11 12 after 492 to 3121 ms, repeatedly"],
    );
}

#[test]
fn announced_and_quick_restarts_are_tolerated() {
    check(3, "stop 2; run 5000; on 2; run 3000", expect![""]);
    check(3, "kill 2; run 500; on 2; run 3000", expect![""]);
    check(
        3,
        "stop 2; run 40000",
        expect!["2 is unresponsive: 1 3 after 30001 to 30002 ms"],
    );
}

#[test]
fn replayed_datagrams_have_no_effect() {
    let replay = "replay 3; run 200; ".repeat(30);
    check(
        3,
        &format!("run 1000; off 3; {replay} run 1"),
        expect!["3 is unresponsive: 1 2 after 1527 to 1528 ms"],
    );
    // A replay does not harm a running node either, with or without a restart in between.
    check(3, &format!("run 1000; {replay} run 1"), expect![""]);
    check(
        3,
        &format!("run 1000; off 3; on 3; {replay} run 1"),
        expect![""],
    );
}

#[test]
fn all_nodes_learn_of_an_ended_task_before_it_stops() {
    check(
        3,
        "end 1 100; run 2000",
        expect![[r#"
        100 has ended: 1 2 3 after 0 to 2 ms
        100 is removed from load balancing: 1 after 9 to 9 ms"#]],
    );
    check(
        12,
        "end 1 100 101; run 2000",
        expect![[r#"
        100 has ended: 1 2 3 4 5 6 7 8 9 10 11 12 after 0 to 2 ms
        100 is removed from load balancing: 1 after 9 to 9 ms
        101 has ended: 1 2 3 4 5 6 7 8 9 10 11 12 after 0 to 2 ms
        101 is removed from load balancing: 1 after 9 to 9 ms"#]],
    );
    check(
        3,
        "loss 50; end 1 100; run 1500; loss 0; run 1000",
        expect![[r#"
            1 is unresponsive: 2 after 1102 to 1102 ms
            1 is unresponsive, cleared: 2 after 1307 to 1307 ms
            100 has ended: 1 2 3 after 0 to 2 ms
            100 is removed from load balancing: 1 after 59 to 59 ms
            2 is unresponsive: 3 after 1744 to 1744 ms
            2 is unresponsive, cleared: 3 after 1858 to 1858 ms
            3 is unresponsive: 2 after 1423 to 1423 ms
            3 is unresponsive, cleared: 2 after 1559 to 1559 ms"#]],
    );
}

#[test]
fn unresponsive_nodes_do_not_delay_a_stop() {
    check(
        3,
        "off 3; run 3000; end 1 100; run 2000",
        expect![[r#"
            100 has ended: 1 2 after 3000 to 3001 ms
            100 is removed from load balancing: 1 after 3008 to 3008 ms
            3 is unresponsive: 1 2 after 527 to 527 ms"#]],
    );
    check(
        3,
        "off 3; end 1 100; run 3000",
        expect![[r#"
            100 has ended: 1 2 after 0 to 2 ms
            100 is removed from load balancing: 1 after 527 to 527 ms
            3 is unresponsive: 1 2 after 527 to 527 ms"#]],
    );
    check(
        3,
        "freeze 3; end 1 100; run 500; thaw 3; run 1000",
        expect![[r#"
        100 has ended: 1 2 3 after 0 to 500 ms
        100 is removed from load balancing: 1 after 506 to 506 ms"#]],
    );
    check(
        12,
        "off 6; end 1 100; run 3000; end 1 101; run 2000",
        expect![[r#"
            100 has ended: 1 2 3 4 5 7 8 9 10 11 12 after 0 to 2 ms
            100 is removed from load balancing: 1 after 520 to 520 ms
            101 has ended: 1 2 3 4 5 7 8 9 10 11 12 after 3000 to 3002 ms
            101 is removed from load balancing: 1 after 3009 to 3009 ms
            6 is unresponsive: 1 2 3 4 5 7 8 9 10 11 12 after 492 to 520 ms"#]],
    );
}

#[test]
fn ended_tasks_are_kept_until_the_map_is_current() {
    check(
        3,
        "end 1 100; run 20000; serving 100 101; run 1; serving 101; run 1",
        expect![[r#"
        100 has ended: 1 2 3 after 0 to 2 ms
        100 has ended, cleared: 1 2 3 after 20001 to 20001 ms
        100 is removed from load balancing: 1 after 9 to 9 ms"#]],
    );
    // The map is outdated: it does not list the task as serving yet.
    check(
        3,
        "serving; end 1 100; run 100; serving 100; run 20000; serving; run 1",
        expect![[r#"
        100 has ended: 1 2 3 after 0 to 2 ms
        100 has ended, cleared: 1 2 3 after 20100 to 20100 ms
        100 is removed from load balancing: 1 after 9 to 9 ms"#]],
    );
}

/// The map has all tasks on node 1.
#[test]
fn a_node_cannot_announce_the_end_of_another_node_s_task() {
    let known = World::new(3, 7).play("end 2 100; run 100");
    assert!(known.contains("100 has ended: 2 after"), "{known}");
    let early = World::new(3, 7).play("serving; end 2 100; run 100; serving 100; run 100");
    assert!(
        early.contains("100 has ended, cleared: 1 3 after"),
        "{early}"
    );
}

#[test]
fn many_ended_tasks_need_several_datagrams() {
    let tasks: Vec<String> = (200..300).map(|it| it.to_string()).collect();
    let mut world = World::new(3, 7);
    let observations = world.play(&format!("end 1 {}; run 900", tasks.join(" ")));
    assert_eq!(
        observations
            .lines()
            .filter(|it| it.contains("removed from load balancing"))
            .count(),
        100
    );
}

/// On a lossy network, nodes are rarely marked as unresponsive.
#[test]
fn lost_heartbeats_are_tolerated() {
    for (loss, most) in [(5, 0), (20, 20)] {
        let mut unresponsive = 0;
        for seed in 0..5 {
            let mut world = World::new(5, seed);
            let observations = world.play(&format!("loss {loss}; run 60000"));
            unresponsive += observations
                .lines()
                .filter(|it| it.contains("is unresponsive:"))
                .count();
        }
        assert!(unresponsive <= most, "{unresponsive} at {loss} %");
    }
}

/// Boards sleep between heartbeats, so all work has to happen at the same time.
#[test]
fn idle_nodes_rarely_wake_up() {
    let mut table = String::from("per node and second\n");
    for nodes in [1, 2, 3, 10, 12, 40] {
        let mut world = World::new(nodes, 7);
        world.sent = 0;
        world.awake = Default::default();
        assert_eq!(world.play("run 60000"), "");
        // Events within a few milliseconds count as one wake-up.
        let moments = world.awake.iter().map(|(at, node)| (*node, at / 8));
        let moments: std::collections::BTreeSet<(u64, u64)> = moments.collect();
        let rate = |of: u64| of as f64 / 60.0 / nodes as f64;
        let awake = rate(moments.len() as u64);
        let sent = rate(world.sent);
        table += &format!("{nodes:>2} nodes: awake {awake:.1} times, {sent:.1} datagrams\n");
    }
    expect![[r#"
        per node and second
         1 nodes: awake 0.0 times, 0.0 datagrams
         2 nodes: awake 4.6 times, 4.0 datagrams
         3 nodes: awake 5.2 times, 8.0 datagrams
        10 nodes: awake 5.1 times, 36.0 datagrams
        12 nodes: awake 5.7 times, 32.0 datagrams
        40 nodes: awake 7.1 times, 32.0 datagrams
    "#]]
    .assert_eq(&table);
}

#[test]
fn only_its_own_node_brings_an_ended_task_back() {
    let mut world = World::new(12, 1);
    world.play("serving 7; end 1 7; run 1000");

    let forged = world.play("restarted 2 7; run 1000");
    assert!(!forged.contains("cleared"), "{forged}");

    let announced = world.play("restarted 1 7; run 1000");
    assert!(
        announced.contains("7 has ended, cleared: 1 2 3 4 5 6 7 8 9 10 11 12"),
        "{announced}"
    );
}

#[test]
fn ends_reach_a_node_that_boots_later_and_go_with_their_agent() {
    let mut world = World::new(3, 1);
    world.play("serving 7; off 3; end 1 7; run 60000");

    let booted = world.play("on 3; run 2000");
    assert!(booted.contains("7 has ended: 3"), "{booted}");

    // The new agent announces no end, because it finds the container running.
    let restarted = world.play("stop 1; on 1; run 2000");
    assert!(
        restarted.contains("7 has ended, cleared: 2 3"),
        "{restarted}"
    );
}

/// Node 1 is a rented server, and the other two are at home.
fn two_places(seed: u64) -> World {
    let mut world = World::new(3, seed);
    world.play("off 1; run 2000; away 1; on 1; run 20000");
    world
}

#[test]
fn nodes_measure_their_distance_again_after_a_failure() {
    check(
        3,
        "off 1; run 2000; away 1; on 1; run 20000",
        expect![[r#"
        1 is distant: 2 3 after 10123 to 10124 ms
        1 is unresponsive: 2 3 after 526 to 526 ms
        1 is unresponsive, cleared: 2 3 after 2373 to 2374 ms
        2 is distant: 1 after 10234 to 10234 ms
        3 is distant: 1 after 10235 to 10235 ms"#]],
    );

    expect![[r#"
        1 is distant, cleared: 2 3 after 3085 to 3334 ms
        2 is distant, cleared: 1 after 3196 to 3196 ms
        3 is distant, cleared: 1 after 3198 to 3198 ms"#]]
    .assert_eq(&two_places(7).play("away; run 20000"));
}

#[test]
fn distant_nodes_send_few_heartbeats() {
    let mut world = two_places(7);
    world.sent = 0;
    assert_eq!(world.play("run 100000"), "");

    let within_home = 2 * 4 * 100;
    expect!["79 in 100 s"].assert_eq(&format!("{} in 100 s", world.sent - within_home));
}

#[test]
fn a_neighbor_notices_a_failure_as_soon_as_ever_and_a_distant_node_later() {
    expect![[r#"
        1 is distant: 3 after 38025 to 38025 ms
        3 is unresponsive: 1 2 after 667 to 7487 ms
        3 is unresponsive, cleared: 1 2 after 30028 to 30314 ms"#]]
    .assert_eq(&two_places(7).play("off 3; run 30000; on 3; run 20000"));
}

#[test]
fn a_distant_node_outlasts_losses_short_outages_and_restarts() {
    let outage = "cut 1 2; cut 1 3; run 2500; repair; run 7300";
    let restart = "kill 1; on 1; run 14100";

    for seed in 0..10 {
        for script in [outage, restart, "loss 1; run 60000"] {
            let observed = two_places(seed).play(&[script; 10].join("; "));
            assert!(!observed.contains("unresponsive"), "{script}: {observed}");
        }
    }
}

#[test]
fn in_a_large_cluster_an_end_concerns_only_the_network_and_the_watchers() {
    check(
        40,
        "network 1 20; end 1 100; run 1000",
        expect![[r#"
        100 has ended: 1 2 3 4 5 20 37 38 39 40 after 0 to 2 ms
        100 is removed from load balancing: 1 after 9 to 9 ms"#]],
    );
}
