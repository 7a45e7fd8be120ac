//! The measurements that managers keep of a node that has failed.

use crate::world::after;
use common::node::load::{Measurement, NodeLoad};
use common::{Stamp, Timestamp};
use manager_core::features::measurements::Measurements;

const STEP_MILLIS: u64 = 10_000;

fn measurement(step: u64) -> Measurement {
    Measurement {
        received: Stamp {
            at: Timestamp(step * STEP_MILLIS),
            ..Stamp::default()
        },
        load: NodeLoad {
            memory_bytes: step,
            ..NodeLoad::default()
        },
    }
}

#[test]
fn the_five_minutes_before_the_last_interruption_are_kept() {
    // Each case has what happens to the node, its steps without a measurement, and the kept ones.
    for (event, missing, expected) in [
        ("", 0..0, 0..0),
        ("", 50..52, 0..0),
        ("", 50..56, 20..50),
        ("", 90..100, 60..90),
        ("down a", 50..56, 70..100),
        ("down a\nremove-node a", 50..56, 0..0),
    ] {
        let node = after("node a").state.nodes().next().unwrap().id;
        let state = after(&format!("node a\n{event}")).state;

        let mut kept = Measurements::default();
        for step in (0..100).filter(|it| !missing.contains(it)) {
            assert!(kept.add(node, measurement(step)));
            assert!(!kept.add(node, measurement(step)));
        }
        kept.forget_removed_nodes(&state);

        let last = kept.last(&state, node, Timestamp(100 * STEP_MILLIS));
        assert_eq!(
            last,
            Vec::from_iter(expected.rev().map(measurement)),
            "{event} {missing:?}"
        );
    }
}
