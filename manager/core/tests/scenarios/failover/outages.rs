//! One failed node loses its tasks at once. A failed network moves nothing for a while.

use crate::world::{TICK_MS, World, web};
use common::container::{Access, Mount, MountSource, VolumeMount};
use common::node::Availability;
use common::node::load::NodeLoad;
use common::volume::VolumePolicy;
use expect_test::expect;
use manager_core::leader::Uplink;
use std::sync::Arc;

fn with_web(managers: u64, workers: u64) -> World {
    let mut cluster = World::with_leader(managers, workers);
    cluster.deploy(web(3 * (managers + workers) as u32));
    cluster
}

#[test]
fn one_failed_node_loses_its_tasks_within_a_second() {
    for (managers, workers, failed) in [(1, 2, 3), (3, 0, 3), (3, 0, 1), (3, 2, 1), (3, 2, 5)] {
        for phase in (0..500).step_by(TICK_MS as usize) {
            let mut cluster = with_web(managers, workers);
            cluster.run(phase);

            cluster.cut(&[failed]);
            let took = cluster.run_until(|it| it.created.len() == 3);

            assert!(
                took <= 1_000,
                "{took} ms for node {failed} of {managers} + {workers}"
            );
        }
    }
}

#[test]
fn a_switch_reboot_replaces_no_task() {
    for (managers, workers) in [(1, 2), (3, 0), (3, 2)] {
        for outage in [1_300, 1_900, 2_200, 3_000, 30_000] {
            // The cables get their link back in this order, a few seconds apart or together.
            for (order, gap) in [
                ([1, 2, 3, 4, 5], 0),
                ([1, 2, 3, 4, 5], 4_000),
                ([3, 2, 5, 4, 1], 4_000),
            ] {
                let mut cluster = with_web(managers, workers);
                let order =
                    Vec::from_iter(order.into_iter().filter(|it| *it <= managers + workers));

                cluster.cut(&order);
                cluster.run(outage);
                for node in &order {
                    cluster.heal(&[*node]);
                    cluster.run(gap);
                }
                cluster.run(80_000);

                let case = format!("{managers} + {workers}, {outage} ms, {order:?} with {gap} ms");
                assert_eq!(cluster.created, [], "{case}");
                assert!(
                    cluster.state.nodes().all(|it| cluster.state.is_up(it.id)),
                    "{case}"
                );
            }
        }
    }
}

#[test]
fn a_leader_without_a_quorum_proposes_no_node_as_down() {
    let mut cluster = with_web(3, 0);

    cluster.cut(&[1, 2, 3]);
    cluster.run(30_000);

    assert_eq!(cluster.raft.uncommitted, None);
}

#[test]
fn a_new_leader_continues_to_wait() {
    let mut cluster = with_web(3, 2);
    cluster.cut(&[4, 5]);
    cluster.run(20_000);

    cluster.raft.quorum_at = cluster.now.0;
    cluster.elect(2);
    cluster.run(35_000);
    cluster.heal(&[4, 5]);
    cluster.run(80_000);

    assert_eq!(cluster.created, []);
}

#[test]
fn two_failed_nodes_lose_their_tasks_after_a_minute_and_slowly() {
    let mut cluster = with_web(3, 2);
    let start = cluster.now.0;

    cluster.cut(&[4, 5]);
    cluster.run(20_000);
    expect![[r#"
        [
            "the network may have failed: skep waits 41 s before it replaces 6 tasks of rasp4, rasp5. To skip the wait, drain the node",
        ]
    "#]].assert_debug_eq(&cluster.problems("failover-delayed"));
    expect![[r#"
        [
            "waits 41 s for its node, because the network may have failed",
        ]
    "#]]
    .assert_debug_eq(&cluster.why("web"));

    cluster.run(80_000);
    let seconds = Vec::from_iter(cluster.created.iter().map(|(at, _)| (at - start) / 1_000));
    assert_eq!(seconds, [60, 60, 60, 65, 65, 65]);
    assert_eq!(cluster.spread("web"), [5, 5, 5, 0, 0]);
    assert!(cluster.problems("failover-delayed").is_empty());
}

#[test]
fn a_node_that_does_not_return_with_the_others_loses_its_tasks_soon() {
    let mut cluster = with_web(1, 2);
    cluster.cut(&[2, 3]);
    cluster.run(10_000);

    cluster.heal(&[2]);
    let took = cluster.run_until(|it| !it.created.is_empty());

    assert_eq!(took / 1_000, 15);
}

#[test]
fn a_small_board_gets_only_the_tasks_that_fit_into_its_memory() {
    let mut cluster = with_web(1, 2);
    let board = |used: u64| NodeLoad {
        memory_bytes: used << 20,
        memory_total_bytes: 512 << 20,
        ..NodeLoad::default()
    };
    cluster.cut(&[2, 3]);

    // The system needs 150 MiB, and each task 50 MiB.
    for _ in 0..30 {
        cluster
            .agents
            .loads
            .insert(1, board(150 + 50 * cluster.spread("web")[0] as u64));
        cluster.run(10_000);
    }
    assert_eq!(cluster.spread("web")[0], 5);
    expect![[r#"
        [
            "the network may have failed: skep replaces 4 tasks of rasp2, rasp3 slowly, and only where a node has room. To skip the wait, drain the node",
        ]
    "#]].assert_debug_eq(&cluster.problems("failover-delayed"));

    cluster.heal(&[2, 3]);
    cluster.run(5_000);
    assert_eq!(cluster.running("web").count(), 9);
    assert_eq!(cluster.created.len(), 2, "the other tasks were kept");
}

#[test]
fn a_drain_ends_the_wait() {
    let mut cluster = with_web(1, 2);
    cluster.cut(&[2, 3]);
    cluster.run(5_000);

    let drain = cluster.edit_node("rasp2", |it| it.availability = Availability::Drain);
    cluster.request(drain);
    cluster.run(500);

    assert_eq!(cluster.spread("web"), [6, 0, 3]);
}

#[test]
fn with_two_nodes_the_carrier_and_the_gateway_are_the_witnesses() {
    for (before, during, seconds) in [
        (Uplink::GatewayAnswers, Uplink::GatewayAnswers, 2),
        (Uplink::GatewayAnswers, Uplink::NoAnswer, 62),
        (Uplink::GatewayAnswers, Uplink::NoCarrier, 62),
        (Uplink::NoAnswer, Uplink::NoCarrier, 62),
        (Uplink::NoAnswer, Uplink::NoAddress, 62),
        (Uplink::NoAnswer, Uplink::NoAnswer, 2),
        (Uplink::NoAddress, Uplink::NoAddress, 2),
    ] {
        let mut cluster = with_web(1, 1);
        cluster.uplink = before;
        cluster.elect(1);
        cluster.run(2_000);

        cluster.uplink = during;
        cluster.cut(&[2]);
        let took = cluster.run_until(|it| !it.created.is_empty());

        assert_eq!((took + 500) / 1_000, seconds, "{before:?}, then {during:?}");
    }
}

#[test]
fn a_gateway_that_boots_after_the_nodes_becomes_a_witness() {
    let mut cluster = with_web(1, 1);
    cluster.uplink = Uplink::NoAnswer;
    cluster.elect(1);
    cluster.run(100_000);
    cluster.uplink = Uplink::GatewayAnswers;
    cluster.run(100_000);

    cluster.uplink = Uplink::NoAnswer;
    cluster.cut(&[2]);
    cluster.run(30_000);

    assert_eq!(cluster.created, []);
}

#[test]
fn scaling_down_keeps_the_task_that_is_reachable() {
    let mut cluster = World::with_leader(1, 2);
    cluster.deploy(web(3));
    cluster.cut(&[2, 3]);
    cluster.run(5_000);

    let scaled = cluster.edit("web", |it| *it = web(1));
    cluster.request(scaled);
    cluster.run(1_000);

    assert_eq!(cluster.spread("web"), [1, 0, 0]);
}

#[test]
fn a_task_with_a_cache_also_goes_where_there_is_memory() {
    let mut spec = web(1);
    let task = Arc::make_mut(&mut spec.task);
    let source = MountSource::Volume(VolumeMount {
        name: Some("cache".to_owned()),
        ..Default::default()
    });
    task.container.mounts = vec![Mount {
        target: "/cache".to_owned(),
        access: Access::ReadWrite,
        source,
    }];
    task.volume_policies
        .insert("cache".to_owned(), VolumePolicy::None);
    task.constraints = vec!["node.role==worker".parse().expect("valid")];

    let mut cluster = World::with_leader(1, 4);
    cluster.deploy(spec);
    assert_eq!(cluster.spread("web"), [0, 1, 0, 0, 0]);

    let full = NodeLoad {
        memory_bytes: 450 << 20,
        memory_total_bytes: 512 << 20,
        ..NodeLoad::default()
    };
    cluster.agents.loads.insert(4, full);
    cluster.cut(&[2, 3]);
    cluster.run(80_000);

    assert_eq!(cluster.spread("web"), [0, 0, 0, 0, 1]);
}
