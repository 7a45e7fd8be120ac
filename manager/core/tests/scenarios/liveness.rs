//! False positives of the failure detector on bad links and busy machines, compared with a fixed
//! timeout of two seconds.
//!
//! The heartbeat traces are generated from a seed. They model Wi-Fi power saving, roaming, slow SD
//! cards, swapping, and TCP retransmission.

use common::{IdGen, NodeId, Timestamp};
use expect_test::expect;
use manager_core::leader::liveness::Liveness;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

const HOUR: u64 = 3_600_000;
const LEADER: NodeId = NodeId(100);
const NODES: u64 = 5;
/// The retransmission timeout of TCP.
const RETRANSMIT_AFTER: u64 = 200;

/// The intervals between TCP retransmissions.
#[derive(Debug, Clone, Copy)]
enum Backoff {
    /// As configured for connections of skep.
    Constant,
    /// The default of TCP: each interval is twice as long as the last.
    Exponential,
}

impl Backoff {
    /// The delay of a packet if the link is interrupted for `lost_for`.
    fn delay(self, lost_for: u64) -> u64 {
        let sent_after = |tries: u64| match self {
            Backoff::Constant => tries * RETRANSMIT_AFTER,
            Backoff::Exponential => ((1 << tries) - 1) * RETRANSMIT_AFTER,
        };
        (1..40)
            .map(sent_after)
            .find(|it| *it >= lost_for)
            .unwrap_or(lost_for)
    }
}

/// An interruption. Heartbeats that are sent during it arrive afterwards.
#[derive(Debug, Clone, Copy)]
struct Pause {
    begin: u64,
    length: u64,
}

/// How often and how long the heartbeats of a node are late.
#[derive(Debug, Clone, Copy)]
struct LinkProfile {
    name: &'static str,
    /// For example of a radio that sleeps between two beacons of its access point.
    jitter: u64,
    /// The average time between two pauses.
    every: u64,
    shortest: u64,
    longest: u64,
    /// When peers report a pause. That is later if the kernel still answers their probes.
    unreachable_after: u64,
}

const CABLE: LinkProfile = LinkProfile {
    name: "cable",
    jitter: 5,
    every: HOUR * 1_000,
    shortest: 0,
    longest: 1,
    unreachable_after: 600,
};
const SWAP: LinkProfile = LinkProfile {
    name: "swapping",
    jitter: 50,
    every: 10_000,
    shortest: 500,
    longest: 4_000,
    unreachable_after: 1_000,
};
const PROFILES: [LinkProfile; 6] = [
    CABLE,
    LinkProfile {
        name: "power-save Wi-Fi",
        jitter: 300,
        ..CABLE
    },
    LinkProfile {
        name: "roaming Wi-Fi",
        jitter: 100,
        every: 60_000,
        shortest: 200,
        longest: 1_200,
        ..CABLE
    },
    LinkProfile {
        name: "bad Wi-Fi",
        jitter: 300,
        every: 20_000,
        shortest: 200,
        longest: 3_000,
        ..CABLE
    },
    LinkProfile {
        name: "slow SD card",
        jitter: 5,
        every: 30_000,
        shortest: 100,
        longest: 2_500,
        ..SWAP
    },
    SWAP,
];

fn pauses(profile: LinkProfile, rng: &mut IdGen) -> Vec<Pause> {
    let mut pauses = Vec::new();
    let mut begin = rng.below(profile.every * 2);
    while begin < HOUR {
        // The product makes short pauses common and long pauses rare.
        let share = rng.below(1_000) * rng.below(1_000);
        let length = profile.shortest + (profile.longest - profile.shortest) * share / 1_000_000;
        pauses.push(Pause { begin, length });
        begin += length + rng.below(profile.every * 2);
    }
    pauses
}

/// `None` if there is no pause at this time. The pauses are sorted.
fn end_of_pause(pauses: &[Pause], at: u64) -> Option<u64> {
    let last = pauses[..pauses.partition_point(|it| it.begin <= at)].last()?;
    Some(last.begin + last.length).filter(|end| at < *end)
}

/// When each heartbeat arrives.
fn arrivals(profile: LinkProfile, backoff: Backoff, pauses: &[Pause], rng: &mut IdGen) -> Vec<u64> {
    let mut arrivals = Vec::new();
    let mut sent = 0;
    let mut last = 0;
    while sent < HOUR {
        let expected = sent + 1 + rng.below(profile.jitter + 1);
        let arrived = match end_of_pause(pauses, expected) {
            Some(end) => expected + backoff.delay(end - expected),
            None => expected,
        };
        // One connection keeps the order of its messages.
        last = arrived.max(last);
        arrivals.push(last);
        sent += 450 + rng.below(101);
    }
    arrivals
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Message {
    Heartbeat,
    /// All other nodes report that this node does not respond.
    Unreachable,
    /// All other nodes report that this node responds again.
    Reachable,
}

/// The reports of the other nodes. In the worst case a pause affects the links to all of them.
fn peer_reports(pauses: &[Pause], after: u64) -> impl Iterator<Item = (u64, Message)> {
    let long = pauses.iter().filter(move |it| it.length > after);
    long.flat_map(move |it| {
        let unreachable = (it.begin + after, Message::Unreachable);
        [unreachable, (it.begin + it.length, Message::Reachable)]
    })
}

/// How often a leader with these messages would have moved the tasks of a node. The leader itself
/// is delayed during `stalls`.
fn moves(messages: &BTreeMap<NodeId, Vec<(u64, Message)>>, stalls: &[Pause]) -> usize {
    let mut liveness = Liveness::new(LEADER, Timestamp(0));
    let mut inbox: Vec<(u64, NodeId, Message)> = Vec::new();
    for (node, messages) in messages {
        liveness.watch(*node, None, Timestamp(0));
        liveness.connected(*node, Timestamp(0));
        inbox.extend(messages.iter().map(|(at, message)| (*at, *node, *message)));
    }
    inbox.sort();
    let mut unreachable: BTreeSet<NodeId> = BTreeSet::new();
    let awake = |at: u64| end_of_pause(stalls, at).unwrap_or(at);
    let mut inbox = inbox.into_iter().peekable();
    let mut down: BTreeMap<NodeId, bool> = BTreeMap::new();
    let mut moves = 0;
    let mut now = 0;
    while let Some((arrived, _, _)) = inbox.peek() {
        let check_at = liveness.next_check_at(|node| !down.get(&node).copied().unwrap_or(false));
        let next = check_at.map_or(u64::MAX, |it| it.0).min(*arrived);
        now = awake(next.max(now));
        // In the worst case a delayed leader checks before it reads its queue.
        let checks_first = check_at.is_some_and(|it| it.0 < *arrived);
        if !checks_first {
            while let Some((_, node, message)) = inbox.next_if(|(at, _, _)| *at <= now) {
                match message {
                    Message::Heartbeat => {
                        liveness.on_heartbeat(node, "", Timestamp(now));
                        down.insert(node, false);
                        continue;
                    }
                    Message::Unreachable => drop(unreachable.insert(node)),
                    Message::Reachable => drop(unreachable.remove(&node)),
                }
                messages
                    .keys()
                    .for_each(|peer| liveness.set_silent_peers(*peer, &unreachable));
            }
        }
        for (node, _) in liveness.overdue(Timestamp(now)) {
            let was_down = down.insert(node, true).unwrap_or(false);
            moves += usize::from(!was_down);
        }
    }
    moves
}

/// The times between two heartbeats.
fn gaps(heartbeats: &BTreeMap<NodeId, Vec<(u64, Message)>>) -> impl Iterator<Item = u64> {
    heartbeats
        .values()
        .flat_map(|it| it.windows(2).map(|pair| pair[1].0 - pair[0].0))
}

/// Whether the other nodes report when a node does not respond.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Peers {
    None,
    Report,
}

/// Simulated hours per profile.
const HOURS: u64 = 20;

fn one_hour(
    profile: LinkProfile,
    backoff: Backoff,
    peers: Peers,
    rng: &mut IdGen,
) -> BTreeMap<NodeId, Vec<(u64, Message)>> {
    let mut messages = BTreeMap::new();
    for node in (1..=NODES).map(NodeId) {
        let pauses = pauses(profile, rng);
        let heartbeats = arrivals(profile, backoff, &pauses, rng);
        let heartbeats = heartbeats.into_iter().map(|at| (at, Message::Heartbeat));
        let reports =
            peer_reports(&pauses, profile.unreachable_after).filter(|_| peers == Peers::Report);
        messages.insert(node, heartbeats.chain(reports).collect());
    }
    messages
}

#[test]
fn nodes_on_bad_links_and_busy_machines() {
    let mut table = String::from(
        "moves in 100 hours     skep   with TCP's backoff  with witnesses   fixed 2 s       longest gap\n",
    );
    for profile in PROFILES {
        let by_skep = |backoff, peers| {
            let mut rng = IdGen::from_seed(7);
            let hours = (0..HOURS).map(|_| one_hour(profile, backoff, peers, &mut rng));
            hours.map(|it| moves(&it, &[])).sum::<usize>()
        };
        let constant = by_skep(Backoff::Constant, Peers::None);
        let exponential = by_skep(Backoff::Exponential, Peers::None);
        let witnessed = by_skep(Backoff::Constant, Peers::Report);
        let mut rng = IdGen::from_seed(7);
        let hours = (0..HOURS).map(|_| one_hour(profile, Backoff::Constant, Peers::None, &mut rng));
        let mut fixed = 0;
        let mut longest = 0;
        for heartbeats in hours {
            fixed += gaps(&heartbeats).filter(|it| *it > 2_000).count();
            longest = gaps(&heartbeats).fold(longest, u64::max);
        }
        let name = profile.name;
        writeln!(
            table,
            "{name:<18} {constant:>8} {exponential:>19} {witnessed:>16} {fixed:>11} {longest:>14} ms"
        )
        .expect("writing to a string cannot fail");
    }
    expect![[r#"
        moves in 100 hours     skep   with TCP's backoff  with witnesses   fixed 2 s       longest gap
        cable                     0                   0                0           0            555 ms
        power-save Wi-Fi          0                   0                0           0            848 ms
        roaming Wi-Fi             0                   0               42           0           1763 ms
        bad Wi-Fi                41                  55               79        2556           3721 ms
        slow SD card             42                 138               82         844           2941 ms
        swapping                 54                  84               83        9579           4506 ms
    "#]]
    .assert_eq(&table);
}

/// The leader's own machine swaps: it is delayed every ten seconds, for up to four.
#[test]
fn a_delayed_leader_moves_no_tasks() {
    let mut rng = IdGen::from_seed(11);
    for _ in 0..HOURS {
        let stalls = pauses(SWAP, &mut rng);
        let messages = one_hour(CABLE, Backoff::Constant, Peers::None, &mut rng);
        assert_eq!(moves(&messages, &stalls), 0);
    }
}
