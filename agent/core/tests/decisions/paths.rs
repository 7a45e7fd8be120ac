//! Which paths to other nodes are probed, and when one counts as blocked.

use crate::network::{service, view};
use agent_core::network::LocalView;
use agent_core::network::paths::{Path, PathMonitor, needed_paths};
use common::network::Protocol;
use common::network::map::{Peer, PublishedPort};
use common::{NetworkId, NodeId};
use std::collections::BTreeSet;
use std::sync::Arc;

fn probed(view: &LocalView) -> String {
    let paths = needed_paths(&view.map, view.own);
    paths.iter().map(|it| it.address.to_string()).collect()
}

fn path(number: u8) -> Path {
    Path {
        node: NodeId(number.into()),
        address: [10, 9, 0, number].into(),
    }
}

#[test]
fn only_a_path_that_a_task_or_a_port_needs_is_probed() {
    let mut view = view();
    assert_eq!(probed(&view), "10.9.0.2");

    service(&mut view).tasks.remove(0);
    assert_eq!(probed(&view), "");

    service(&mut view).ports.push(PublishedPort {
        published: 80,
        protocol: Protocol::Tcp,
        target: 80,
        network: NetworkId(1),
        allowed_sources: Vec::new(),
        ipv6: false,
        previous_targets: [].into(),
    });
    assert_eq!(probed(&view), "10.9.0.2");

    for segment in view.map.segments.values_mut() {
        Arc::make_mut(segment).encrypted = true;
    }
    assert_eq!(probed(&view), "240.1.0.2");

    service(&mut view).tasks[0].serves = false;
    assert_eq!(probed(&view), "");
}

#[test]
fn the_path_to_a_node_that_could_take_over_is_probed_too() {
    let mut view = view();
    let mut idle = Peer::clone(&view.map.peers[&NodeId(2)]);
    idle.inner = [10, 9, 0, 3].into();
    view.map.peers.insert(NodeId(3), Arc::new(idle));

    assert!(probed(&view).contains("10.9.0.3"));
}

#[test]
fn few_probes_find_the_blocked_path_among_many_lossy_ones() {
    let needed: BTreeSet<Path> = (1..=200).map(path).collect();
    let blocked = path(199);
    let mut monitor = PathMonitor::default();

    for number in 0..31 {
        let round = monitor.next_round(&needed);
        assert!(round.len() <= 40);

        for probed in round {
            if probed != blocked && number % 4 == 3 {
                monitor.answered(probed);
            } else {
                monitor.missed(probed);
            }
        }
    }
    assert_eq!(monitor.blocked(), [blocked].into());

    monitor.next_round(&BTreeSet::new());
    assert!(monitor.blocked().is_empty());
}
