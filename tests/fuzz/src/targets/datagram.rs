//! Datagrams between nodes, behind their signature: what a faulty or hostile member can send.
//!
//! The input is a series of datagrams. Each follows a byte for the time since the previous one,
//! and a byte for its length.

use crate::Verdict;
use crate::cluster::Cluster;
use agent_core::lease::BootTime;
use agent_core::peers::{Datagram, FailureReport, Peers};
use common::NodeId;
use common::network::map::NetworkMap;
use std::sync::LazyLock;
use std::time::Duration;

const RECEIVER: NodeId = NodeId(1);
const SENDER: NodeId = NodeId(2);
const START: BootTime = BootTime(1_000_000_000);
const TICK: Duration = Duration::from_millis(10);

static MAP: LazyLock<NetworkMap> = LazyLock::new(|| Cluster::example().network_map());

pub(crate) fn run(mut input: &[u8]) -> Verdict {
    let mut receiver = started(RECEIVER);
    let mut now = START;
    let mut verdict = Verdict::Refused;

    while let [ticks, length, rest @ ..] = input {
        let (bytes, rest) = rest.split_at(rest.len().min(usize::from(*length)));
        input = rest;
        now = now + TICK * u32::from(*ticks);

        if let Some(datagram) = Datagram::read(bytes) {
            receiver.receive(&datagram, now);
            verdict = Verdict::Accepted;
        }
        for answer in poll(&mut receiver, now) {
            assert_eq!(Datagram::read(&answer.write()), Some(answer));
        }
    }
    verdict
}

fn started(node: NodeId) -> Peers {
    let mut peers = Peers::new(node, node.0);
    peers.update_map(&MAP, START);
    peers
}

fn poll(peers: &mut Peers, now: BootTime) -> Vec<Datagram> {
    peers.mark_applied(peers.observations().version);
    peers.take_probes(now);
    let (datagrams, _) = peers.poll(now);
    datagrams
}

/// A real exchange, because only datagrams with the nonces of the receiver count.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let ticks = 10;
    let mut receiver = started(RECEIVER);
    let mut sender = started(SENDER);
    let mut now = START;
    let mut seed = Vec::new();

    let tasks = MAP.services.values().flat_map(|it| &it.tasks);
    let own_tasks: Vec<_> = tasks
        .filter(|it| it.node == SENDER)
        .map(|it| it.id)
        .collect();
    sender.withdraw(&own_tasks, now);

    for _ in 0..12 {
        now = now + TICK * u32::from(ticks);

        let mut bytes = Vec::new();
        if let Some(mut datagram) = poll(&mut sender, now)
            .into_iter()
            .find(|it| it.to == RECEIVER)
        {
            datagram.failure_reports.push(FailureReport {
                node: 3,
                reporter: 2,
                age_millis: 0,
            });
            receiver.receive(&datagram, now);
            bytes = datagram.write();
        }
        seed.extend([ticks, bytes.len() as u8]);
        seed.extend(bytes);

        poll(&mut receiver, now)
            .iter()
            .for_each(|it| sender.receive(it, now));
    }
    vec![seed]
}
