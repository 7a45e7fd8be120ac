//! The election of a floating address's holder, with the real frames on a simulated switch.

use agent_core::floating::{Action, Election, Heard, ProxyHealth, arp};
use agent_core::lease::BootTime;
use common::IdGen;
use std::net::Ipv4Addr;
use std::time::Duration;

const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 168, 1, 50);
const TICK: Duration = Duration::from_millis(10);
const NODES: u16 = 4;

struct Node {
    number: u16,
    election: Election,
    has_address: bool,
    is_plugged_in: bool,
    has_agent: bool,
    is_drained: bool,
    proxy: ProxyHealth,
}

struct Lan {
    nodes: Vec<Node>,
    now: BootTime,
    has_other_device: bool,
    loses_answers: bool,
}

impl Lan {
    fn new() -> Lan {
        let node = |number| Node {
            number,
            election: Election::new(number, false, BootTime(0)),
            has_address: false,
            is_plugged_in: true,
            has_agent: true,
            is_drained: false,
            proxy: ProxyHealth::Fine,
        };
        Lan {
            nodes: (0..NODES).map(node).collect(),
            // The nodes have listened for a holder.
            now: BootTime(0) + Duration::from_secs(3),
            has_other_device: false,
            loses_answers: false,
        }
    }

    fn holders(&self) -> Vec<u16> {
        let holders = self
            .nodes
            .iter()
            .filter(|it| it.has_address && it.is_plugged_in);
        holders.map(|it| it.number).collect()
    }

    /// Each node notices at once which others respond.
    fn run(&mut self, millis: u32) -> Vec<u16> {
        for _ in 0..millis / 10 {
            self.now = self.now + TICK;
            for index in 0..self.nodes.len() {
                self.poll(index);
            }
        }
        self.holders()
    }

    fn poll(&mut self, index: usize) {
        let own = &self.nodes[index];
        if !own.has_agent {
            return;
        }
        let responds = |it: &Node| {
            it.number == own.number || (own.is_plugged_in && it.is_plugged_in && it.has_agent)
        };
        let candidates = self
            .nodes
            .iter()
            .filter(|it| responds(it) && !it.is_drained);
        let candidates = candidates.map(|it| it.number).collect();

        let node = &mut self.nodes[index];
        node.election.set_candidates(candidates, self.now);
        let release = node.election.set_proxy_health(node.proxy, self.now);
        let frame = match release.or_else(|| node.election.poll(self.now)) {
            Some(Action::Probe) => arp::probe(ADDRESS, [0; 6]),
            Some(Action::Claim) => arp::claim(ADDRESS, [0; 6], node.number),
            Some(Action::Release) => arp::release(ADDRESS, [0; 6], node.number),
            Some(Action::Yield) | None => return,
        };
        node.has_address = node.election.is_holding();

        if node.is_plugged_in {
            self.broadcast(index, arp::read(&frame, ADDRESS));
        }
    }

    fn broadcast(&mut self, sender: usize, heard: Option<Heard>) {
        let Some(heard) = heard else {
            // Kernels answer a probe.
            let is_in_use = self.has_other_device || !self.holders().is_empty();
            if is_in_use && !self.loses_answers {
                self.nodes[sender].election.receive(Heard::InUse, self.now);
            }
            return;
        };

        for node in self
            .nodes
            .iter_mut()
            .filter(|it| it.is_plugged_in && it.has_agent)
        {
            if node.election.receive(heard, self.now) == Some(Action::Yield) {
                node.has_address = false;
            }
        }
    }
}

#[test]
fn the_address_moves_when_its_holder_fails_or_is_drained_and_never_back() {
    let mut lan = Lan::new();
    assert_eq!(lan.run(1_000), [0]);

    lan.nodes[0].is_drained = true;
    assert_eq!(lan.run(20), [1]);
    lan.nodes[0].is_drained = false;
    assert_eq!(lan.run(20_000), [1]);

    lan.nodes[1].is_plugged_in = false;
    assert_eq!(lan.run(170), [0]);
}

#[test]
fn it_leaves_a_node_whose_proxy_is_down_unless_all_are() {
    let mut lan = Lan::new();
    assert_eq!(lan.run(1_000), [0]);

    lan.nodes[0].proxy = ProxyHealth::Down;
    assert_eq!(lan.run(20), [1]);
    lan.nodes[1].proxy = ProxyHealth::Down;
    assert_eq!(lan.run(500), [2]);

    lan.nodes[2].proxy = ProxyHealth::Down;
    lan.nodes[3].proxy = ProxyHealth::Down;
    let holders = lan.run(2_000);
    assert_eq!(holders.len(), 1);
    assert_eq!(lan.run(60_000), holders);
}

#[test]
fn it_stays_while_the_agent_of_its_holder_restarts() {
    let mut lan = Lan::new();
    lan.run(1_000);

    lan.nodes[0].has_agent = false;
    assert_eq!(lan.run(20_000), [0]);

    // Its lifetime ends.
    lan.nodes[0].has_address = false;
    assert_eq!(lan.run(1_300), [1]);
}

#[test]
fn no_node_takes_it_from_another_device() {
    let mut lan = Lan::new();
    lan.has_other_device = true;
    assert_eq!(lan.run(20_000), [0; 0]);

    lan.has_other_device = false;
    assert_eq!(lan.run(1_500).len(), 1);
}

#[test]
fn after_any_faults_there_is_one_holder_within_a_second() {
    for seed in 0..200 {
        let mut random = IdGen::from_seed(seed);
        let mut lan = Lan::new();

        for _ in 0..20 {
            // The last node stays healthy, so there always is a candidate.
            let node = &mut lan.nodes[(random.next_u64() % u64::from(NODES - 1)) as usize];
            match random.next_u64() % 2 {
                0 => node.is_plugged_in ^= true,
                _ => node.is_drained ^= true,
            }

            let millis = (random.next_u64() % 2_000) as u32;
            let holders = lan.run(millis);
            assert!(
                millis < 1_000 || holders.len() == 1,
                "seed {seed}: {holders:?}"
            );
        }
    }
}

#[test]
fn a_restarted_agent_hears_the_holder_before_it_probes() {
    let mut lan = Lan::new();
    lan.nodes[0].has_agent = false;
    assert_eq!(lan.run(1_000), [1]);

    lan.loses_answers = true;
    lan.nodes[0].has_agent = true;
    lan.nodes[0].election = Election::new(0, false, lan.now);
    assert_eq!(lan.run(10_000), [1]);
}
