//! Failure detection when heartbeats arrive, are late, or are missing.

use super::*;
use std::assert_matches;

const NODE: NodeId = NodeId(1);
const LEADER: NodeId = NodeId(9);

/// Delivers heartbeats at these milliseconds and checks exactly when requested. Returns when the
/// node is first reported as down.
fn down_at(heartbeats: &[u64], until: u64) -> Option<u64> {
    let mut liveness = Liveness::new(LEADER, Timestamp(0));
    liveness.watch(NODE, None, Timestamp(0));
    let mut heartbeats = heartbeats.iter().peekable();
    let mut now = Timestamp(0);
    while now.0 < until {
        let check = liveness.next_check_at(|_| true).map_or(until, |it| it.0);
        match heartbeats.peek() {
            Some(heartbeat) if **heartbeat <= check => {
                now = Timestamp(**heartbeat);
                heartbeats.next();
                liveness.on_heartbeat(NODE, "", now);
            }
            Some(_) | None => {
                now = Timestamp(check);
                if !liveness.overdue(now).is_empty() {
                    return Some(now.0);
                }
            }
        }
    }
    None
}

#[test]
fn a_node_without_heartbeats_is_down_after_two_seconds() {
    let heartbeats: Vec<u64> = (1..20).map(|it| it * 500).collect();
    assert_eq!(down_at(&heartbeats, 60_000), Some(9_500 + 2_050));
}

#[test]
fn a_node_gets_more_time_to_connect_to_a_new_leader() {
    assert_eq!(down_at(&[], 60_000), Some(5_050));
}

#[test]
fn a_node_that_was_late_recently_gets_more_time() {
    let mut heartbeats: Vec<u64> = (1..20).map(|it| it * 500).collect();
    // One pause of 1.9 s: 1.4 s late, so 500 + 3 × 1,400 ms from then on.
    heartbeats.push(9_500 + 1_900);
    assert_eq!(down_at(&heartbeats, 60_000), Some(11_400 + 4_750));
}

#[test]
fn lateness_counts_half_after_two_minutes_and_expires_after_ten() {
    for (heartbeats_since, expected) in [(120, 4_750), (300, 2_650), (1_300, 2_050)] {
        let mut heartbeats: Vec<u64> = (1..20).map(|it| it * 500).collect();
        heartbeats.extend((0..heartbeats_since).map(|it| 11_400 + it * 500));
        let last = heartbeats[heartbeats.len() - 1];
        assert_eq!(
            down_at(&heartbeats, 1_000_000),
            Some(last + expected),
            "{heartbeats_since}"
        );
    }
}

#[test]
fn a_delayed_leader_reports_no_node_as_down() {
    let mut liveness = Liveness::new(LEADER, Timestamp(0));
    liveness.watch(NODE, None, Timestamp(0));
    liveness.on_heartbeat(NODE, "", Timestamp(500));
    let check = liveness
        .next_check_at(|_| true)
        .expect("one node is watched");
    assert_eq!(check, Timestamp(2_500));
    assert_eq!(liveness.overdue(Timestamp(9_000)), vec![]);
    assert_eq!(checks_until_down(&mut liveness), 2);
}

#[test]
fn queued_heartbeats_are_read_before_a_node_is_reported_as_down() {
    let mut liveness = Liveness::new(LEADER, Timestamp(0));
    liveness.watch(NODE, None, Timestamp(0));
    liveness.on_heartbeat(NODE, "", Timestamp(500));
    let check = liveness
        .next_check_at(|_| true)
        .expect("one node is watched");
    // The leader is delayed, but by less than `OWN_LATENESS_TOLERATED`.
    let late = check + Duration::from_millis(200);
    assert_eq!(liveness.overdue(late), vec![]);
    liveness.on_heartbeat(NODE, "", late);
    let check = liveness
        .next_check_at(|_| true)
        .expect("one node is watched");
    assert_eq!(liveness.overdue(check), vec![]);
    assert_eq!(checks_until_down(&mut liveness), 2);
}

fn checks_until_down(liveness: &mut Liveness) -> usize {
    let mut is_up = || {
        let at = liveness
            .next_check_at(|_| true)
            .expect("one node is watched");
        liveness.overdue(at).is_empty()
    };
    (1..10)
        .find(|_| !is_up())
        .expect("a node without heartbeats is reported as down")
}

/// All nodes send heartbeats. Then node 1 stops, and `witnesses` of the others report that it does
/// not respond. Returns how long it takes until node 1 counts as down.
fn down_after_with(nodes: u64, witnesses: u64, late_once: u64) -> u64 {
    let mut liveness = Liveness::new(NodeId(nodes), Timestamp(0));
    let all = (1..=nodes).map(NodeId);
    all.clone()
        .for_each(|it| liveness.watch(it, None, Timestamp(0)));
    all.clone()
        .for_each(|it| liveness.on_heartbeat(it, "", Timestamp(500)));
    let last = 1_000 + late_once;
    liveness.on_heartbeat(NODE, "", Timestamp(last));
    for now in (last..).step_by(10).map(Timestamp) {
        if now.0 % 500 == 0 {
            all.clone()
                .skip(1)
                .for_each(|it| liveness.on_heartbeat(it, "", now));
        }
        if now.0 == last + 600 {
            let witnesses = all.clone().skip(1).take(witnesses as usize);
            witnesses.for_each(|it| liveness.set_silent_peers(it, &BTreeSet::from([NODE])));
        }
        if liveness.overdue(now).iter().any(|(it, _)| *it == NODE) {
            return now.0 - last;
        }
        liveness.next_check_at(|_| true);
    }
    unreachable!("a node without heartbeats is reported as down")
}

#[test]
fn a_node_is_down_sooner_if_most_peers_confirm_it() {
    let cases = [
        // In a cluster of two the leader's own node is the only witness, with the same connection.
        (2, 1, 0, 2_050),
        (3, 0, 0, 2_050),
        (3, 1, 0, 2_050),
        (3, 2, 0, 670),
        (5, 2, 0, 2_050),
        (5, 3, 0, 670),
        // In a cluster of 50 each node has eight watchers.
        (50, 4, 0, 2_050),
        (50, 5, 0, 670),
        // The node was 500 ms late before, so it gets a period and three times that.
        (3, 2, 500, 2_000),
        (3, 2, 200, 1_100),
    ];
    for (nodes, witnesses, late_once, expected) in cases {
        let after = down_after_with(nodes, witnesses, late_once);
        assert_eq!(
            after, expected,
            "{witnesses} of {nodes}, {late_once} ms late"
        );
    }
}

/// With the confirmation of peers, old lateness counts in full. That must not extend the timeout.
#[test]
fn confirmation_by_peers_never_extends_the_timeout() {
    let mut watched = Watched::new(Timestamp(0));
    watched.connected = true;
    watched.record_lateness(Duration::from_secs(2), Timestamp(0));
    watched.record_lateness(Duration::ZERO, Timestamp(300_000));
    let alone = watched.timeout();
    watched.is_confirmed_by_peers = true;
    assert_eq!(watched.timeout(), alone);
}

#[test]
fn a_node_with_heartbeats_is_up_even_if_peers_get_no_response() {
    let mut liveness = Liveness::new(LEADER, Timestamp(0));
    let witnesses = [2, 3, 4].map(NodeId);
    for node in witnesses.into_iter().chain([NODE]) {
        liveness.watch(node, None, Timestamp(0));
    }
    for now in (0..20_000).step_by(500).map(Timestamp) {
        for witness in witnesses {
            liveness.on_heartbeat(witness, "", now);
            liveness.set_silent_peers(witness, &BTreeSet::from([NODE]));
        }
        liveness.on_heartbeat(NODE, "", now);
        assert_eq!(liveness.overdue(now), vec![]);
        liveness.next_check_at(|_| true);
    }
}

#[test]
fn peers_count_less_after_a_heartbeat_has_refuted_them() {
    let mut liveness = Liveness::new(LEADER, Timestamp(0));
    let nodes = [1, 2, 3].map(NodeId);
    for node in nodes {
        liveness.watch(node, None, Timestamp(0));
        liveness.on_heartbeat(node, "", Timestamp(0));
    }
    nodes[1..]
        .iter()
        .for_each(|it| liveness.set_silent_peers(*it, &BTreeSet::from([NODE])));
    assert_eq!(liveness.overdue(Timestamp(100)), vec![]);
    assert_eq!(liveness.next_check_at(|_| true), Some(Timestamp(666)));
    liveness.on_heartbeat(NODE, "", Timestamp(500));
    assert_eq!(liveness.next_check_at(|_| true), Some(Timestamp(1_500)));
}

#[test]
fn a_power_cut_does_not_count_as_lateness() {
    let mut liveness = Liveness::new(LEADER, Timestamp(0));
    liveness.watch(NODE, None, Timestamp(0));
    liveness.on_heartbeat(NODE, "", Timestamp(500));
    liveness.connected(NODE, Timestamp(9_000));
    liveness.on_heartbeat(NODE, "", Timestamp(9_500));
    assert_eq!(liveness.next_check_at(|_| true), Some(Timestamp(11_500)));
}

#[test]
fn a_node_whose_agent_disconnected_gets_more_time() {
    let mut liveness = Liveness::new(LEADER, Timestamp(0));
    liveness.watch(NODE, None, Timestamp(0));
    liveness.on_heartbeat(NODE, "", Timestamp(500));
    liveness.disconnected(NODE);
    assert_eq!(liveness.next_check_at(|_| true), Some(Timestamp(5_500)));
    liveness.on_heartbeat(NODE, "", Timestamp(3_000));
    assert_eq!(liveness.next_check_at(|_| true), Some(Timestamp(5_000)));
    liveness.watch(LEADER, Some(Duration::from_secs(1)), Timestamp(3_000));
    assert_eq!(
        liveness.next_check_at(|it| it == LEADER),
        Some(Timestamp(8_000))
    );
}

#[test]
fn an_announced_restart_has_thirty_seconds() {
    let mut liveness = Liveness::new(LEADER, Timestamp(0));
    liveness.watch(NODE, None, Timestamp(0));
    liveness.on_heartbeat(NODE, "", Timestamp(500));
    liveness.expect_restart(NODE);
    assert_eq!(liveness.next_check_at(|_| true), Some(Timestamp(30_500)));
    liveness.on_heartbeat(NODE, "", Timestamp(9_000));
    assert_eq!(liveness.next_check_at(|_| true), Some(Timestamp(11_000)));
}

#[test]
fn a_node_with_an_unavailable_engine_is_down() {
    let mut liveness = Liveness::new(LEADER, Timestamp(0));
    liveness.watch(NODE, None, Timestamp(0));
    for heartbeat in 1..=8 {
        liveness.on_heartbeat(NODE, "no answer for 4 s", Timestamp(heartbeat * 500));
    }
    let check = liveness
        .next_check_at(|_| true)
        .expect("one node is watched");
    assert_matches!(
        liveness.overdue(check).as_slice(),
        [(NODE, DownReason::EngineUnavailable { .. })]
    );
    liveness.on_heartbeat(NODE, "", Timestamp(4_100));
    liveness.next_check_at(|_| true);
    assert_eq!(liveness.overdue(Timestamp(4_200)), vec![]);
}

#[test]
fn the_backlog_of_a_leader_with_punctual_timers_is_not_silence() {
    let mut liveness = Liveness::new(LEADER, Timestamp(0));
    liveness.watch(NODE, None, Timestamp(0));
    liveness.on_heartbeat(NODE, "", Timestamp(0));

    let down_at = (0..60_000).step_by(100).find(|now| {
        let backlog = if *now < 30_000 { *now } else { 0 };
        liveness.set_backlog(Duration::from_millis(backlog));
        liveness.next_check_at(|_| true);
        !liveness.overdue(Timestamp(*now)).is_empty()
    });
    assert_eq!(down_at, Some(31_800));
}

#[test]
fn a_distant_node_has_more_time_also_with_a_new_leader() {
    for (has_connected, seconds) in [(true, 16), (false, 21)] {
        let mut liveness = Liveness::new(LEADER, Timestamp(0));
        liveness.watch(NODE, None, Timestamp(0));
        liveness.set_distant(NODE, true);
        if has_connected {
            liveness.connected(NODE, Timestamp(0));
        }

        let due = liveness.next_check_at(|_| true);
        assert_eq!(due, Some(Timestamp(seconds * 1_000)));
    }
}

/// Their last heartbeats are up to a period apart, and TCP has closed both sessions.
#[test]
fn two_distant_nodes_that_lose_their_uplink_are_silent_together() {
    const NEIGHBOR: NodeId = NodeId(2);
    let mut liveness = Liveness::new(LEADER, Timestamp(0));

    for (node, last_seen) in [(NODE, 0), (NEIGHBOR, 3_900)] {
        liveness.watch(node, None, Timestamp(0));
        liveness.set_distant(node, true);
        liveness.connected(node, Timestamp(last_seen));
        liveness.disconnected(node);
    }

    let overdue_at = liveness.next_check_at(|_| true).unwrap();
    assert!(liveness.was_silent(NEIGHBOR, Timestamp(0), overdue_at));
}

#[test]
fn a_leader_that_was_voted_out_for_a_pause_may_pause_again() {
    let mut liveness = Liveness::new(LEADER, Timestamp(10_000));
    liveness.watch(NODE, None, Timestamp(10_000));
    liveness.set_last_heartbeat(NODE, Timestamp(9_000));

    liveness.connected(NODE, Timestamp(10_400));
    liveness.on_heartbeat(NODE, "", Timestamp(10_400));

    let due = liveness.next_check_at(|_| true);
    assert_eq!(due, Some(Timestamp(10_400 + 500 + 3 * 900)));
}
