//! Simulates nodes that send each other heartbeats, in virtual time.
//!
//! A script is a list of steps. `run 2000` advances the time by 2000 ms; all other steps take no
//! time. The result lists the nodes' observations, which nodes made them, and how long after the
//! start.

use agent_core::lease::BootTime;
use agent_core::peers::{Datagram, FailureReport, PeerObservations, Peers};
use common::network::Subnet;
use common::network::map::{MappedEndpoint, MappedService, MappedTask, NetworkMap, Peer, Segment};
use common::task::Slot;
use common::{IdGen, NetworkId, NodeId, ServiceId, TaskId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// How long a node's kernel takes to apply an observation.
const KERNEL_MS: u64 = 5;
const DISTANCE_MS: u64 = 40;

struct Node {
    peers: Peers,
    wake: Option<u64>,
    observations: PeerObservations,
    /// When the kernel applies which version.
    applies: Option<(u64, u64)>,
    is_frozen: bool,
    inbox: Vec<Vec<u8>>,
    stopping: BTreeMap<TaskId, u64>,
}

pub(crate) struct World {
    now: u64,
    started_at: u64,
    random: IdGen,
    map: NetworkMap,
    nodes: BTreeMap<u64, Node>,
    killed: Option<u64>,
    incarnations: u64,
    /// Datagrams in flight: (arrival time, number) → (receiver, bytes).
    in_flight: BTreeMap<(u64, u64), (u64, Vec<u8>)>,
    cut: BTreeSet<(u64, u64)>,
    loss_percent: u64,
    /// The nodes in a second place, to which a datagram needs [`DISTANCE_MS`].
    far_away: BTreeSet<u64>,
    /// A node, and the false reports in all its datagrams.
    liar: (u64, Vec<FailureReport>),
    recorded: Vec<(u64, u64, Vec<u8>)>,
    /// Observation → (node, time).
    observations: BTreeMap<String, Vec<(u64, u64)>>,
    /// (time, node) of each wake-up.
    pub(crate) awake: BTreeSet<(u64, u64)>,
    pub(crate) sent: u64,
}

fn at(now: u64) -> BootTime {
    BootTime((now + 1_000) * 1_000_000)
}

fn map(nodes: u64, serving: &[u64]) -> NetworkMap {
    let address = |third, node: u64| IpAddr::from([10, 0, third, node.to_be_bytes()[7]]);
    let peer = |node: u64| {
        let number = u16::try_from(node).expect("there are few nodes");
        Arc::new(Peer {
            address: address(1, node),
            inner: address(2, node),
            number,
            public_key: None,
            serial_min: 0,
            other_addresses: Vec::new(),
            external_containers: Vec::new(),
        })
    };
    let subnet: Subnet = "10.1.0.0/20".parse().expect("valid subnet");
    let segment = Segment {
        name: "net".parse().expect("valid name"),
        subnet,
        gateway: address(0, 1),
        virtual_ips: subnet,
        internal: false,
        attachable: false,
        encrypted: false,
        mtu: None,
        blocks: (1..=nodes)
            .map(|it| (Subnet::single(address(3, it)), NodeId(it)))
            .collect(),
    };
    let task = |id: &u64| MappedTask {
        id: TaskId(*id),
        slot: Slot::Replica(1),
        node: NodeId(1),
        serves: true,
        addresses: BTreeMap::new(),
    };
    let service = MappedService {
        name: "web".parse().expect("valid name"),
        endpoints: [(NetworkId(1), MappedEndpoint::default())].into(),
        ports: Vec::new(),
        routes: Vec::new(),
        listening_ports: None,
        name_servers: Vec::new(),
        tasks: serving.iter().map(task).collect(),
    };
    NetworkMap {
        proxy: Default::default(),
        floating: Default::default(),
        key: None,
        peers: (1..=nodes).map(|it| (NodeId(it), peer(it))).collect(),
        segments: BTreeMap::from([(NetworkId(1), Arc::new(segment))]),
        services: BTreeMap::from([(ServiceId(1), Arc::new(service))]),
    }
}

impl World {
    pub(crate) fn new(nodes: u64, seed: u64) -> World {
        let mut world = World {
            now: 0,
            started_at: 0,
            random: IdGen::from_seed(seed),
            map: map(nodes, &[100, 101]),
            nodes: BTreeMap::new(),
            killed: None,
            incarnations: 0,
            in_flight: BTreeMap::new(),
            cut: BTreeSet::new(),
            loss_percent: 0,
            far_away: BTreeSet::new(),
            liar: (0, Vec::new()),
            recorded: Vec::new(),
            observations: BTreeMap::new(),
            awake: BTreeSet::new(),
            sent: 0,
        };
        (1..=nodes).for_each(|node| world.start(node));
        world.run(2_000);
        world
    }

    /// Runs a script and returns the nodes' observations.
    pub(crate) fn play(&mut self, script: &str) -> String {
        self.started_at = self.now;
        self.observations.clear();
        self.recorded.clear();
        for step in script.split(';') {
            let words: Vec<&str> = step.split_whitespace().collect();
            let numbers = words[1..]
                .iter()
                .map(|it| it.parse::<u64>().expect("steps take numbers"));
            self.step(words[0], &numbers.collect::<Vec<u64>>());
        }
        self.summary()
    }

    fn step(&mut self, step: &str, numbers: &[u64]) {
        match (step, numbers) {
            ("run", [millis]) => self.run(*millis),
            ("off", [node]) => drop(self.nodes.remove(node)),
            // Only the agent ends. The kernel still answers probes.
            ("kill", [node]) => self.killed = self.nodes.remove(node).map(|_| *node),
            ("on", [node]) => self.start(*node),
            ("stop", [node]) => {
                let now = at(self.now);
                let datagrams = self.node(*node).peers.announce_restart(now);
                self.send(datagrams);
                self.nodes.remove(node);
            }
            ("cut", [one, other]) => self.cut.extend([(*one, *other), (*other, *one)]),
            ("repair", []) => self.cut.clear(),
            ("loss", [percent]) => self.loss_percent = *percent,
            ("away", nodes) => self.far_away = nodes.iter().copied().collect(),
            ("lie", [liar, victim]) => {
                let node = u16::try_from(*victim).expect("there are few nodes");
                let report = |reporter| FailureReport {
                    node,
                    reporter,
                    age_millis: 0,
                };
                self.liar = (*liar, (1..=8).map(report).collect());
            }
            ("freeze", [node]) => self.node(*node).is_frozen = true,
            ("thaw", [node]) => {
                self.node(*node).is_frozen = false;
                self.wake(*node);
            }
            ("end", [node, tasks @ ..]) => {
                let now = self.now;
                let tasks = tasks.iter().copied().map(TaskId);
                let tasks: Vec<TaskId> = tasks.collect();
                let state = self.node(*node);
                state.peers.withdraw(&tasks, at(now));
                state.stopping.extend(tasks.iter().map(|it| (*it, now)));
                self.wake(*node);
            }
            ("restarted", [node, tasks @ ..]) => {
                let now = at(self.now);
                let tasks = tasks.iter().copied().map(TaskId).collect();
                self.node(*node).peers.set_restarted(tasks, now);
                self.wake(*node);
            }
            ("serving", tasks) => {
                self.map = map(self.map.peers.len() as u64, tasks);
                self.send_map();
            }
            // Only these nodes stay on the network of the tasks.
            ("network", nodes) => {
                for segment in self.map.segments.values_mut() {
                    let blocks = &mut Arc::make_mut(segment).blocks;
                    blocks.retain(|_, it| nodes.contains(&it.0));
                }
                self.send_map();
            }
            // Delivers all datagrams that the node has sent since the script began once more.
            ("replay", [node]) => {
                for (from, to, bytes) in self.recorded.clone() {
                    if from == *node {
                        self.deliver(to, bytes);
                    }
                }
            }
            _ => panic!("unknown step {step} {numbers:?}"),
        }
    }

    fn send_map(&mut self) {
        for node in self.nodes.values_mut() {
            node.peers.update_map(&self.map, at(self.now));
        }
        for node in Vec::from_iter(self.nodes.keys().copied()) {
            self.wake(node);
        }
    }

    fn node(&mut self, node: u64) -> &mut Node {
        self.nodes.get_mut(&node).expect("the node is running")
    }

    fn start(&mut self, node: u64) {
        self.incarnations += 1;
        let mut peers = Peers::new(NodeId(node), self.incarnations);
        peers.update_map(&self.map, at(self.now));
        let started = Node {
            peers,
            wake: Some(self.now + self.random.below(250)),
            observations: PeerObservations::default(),
            applies: None,
            is_frozen: false,
            inbox: Vec::new(),
            stopping: BTreeMap::new(),
        };
        self.nodes.insert(node, started);
    }

    fn run(&mut self, millis: u64) {
        let end = self.now + millis;
        loop {
            let arrival = self.in_flight.keys().next().map(|(at, _)| *at);
            let awake = self.nodes.iter().filter(|(_, it)| !it.is_frozen);
            let wakes = awake.flat_map(|(node, it)| {
                let moments = [it.wake, it.applies.map(|(at, _)| at)];
                moments.into_iter().flatten().map(|at| (at, *node))
            });
            let wake = wakes.min();
            let next = arrival.into_iter().chain(wake.map(|(at, _)| at)).min();
            let Some(next) = next.filter(|it| *it <= end) else {
                break;
            };
            self.now = self.now.max(next);
            if arrival == Some(next) {
                let (_, (to, bytes)) = self.in_flight.pop_first().expect("a datagram is in flight");
                self.deliver(to, bytes);
            } else if let Some((_, node)) = wake {
                self.wake(node);
            }
        }
        self.now = end;
    }

    fn deliver(&mut self, to: u64, bytes: Vec<u8>) {
        let Some(node) = self.nodes.get_mut(&to) else {
            return;
        };
        node.inbox.push(bytes);
        if !node.is_frozen {
            self.wake(to);
        }
    }

    /// Reads all received datagrams before `poll`, as the agent does.
    fn wake(&mut self, id: u64) {
        let now = self.now;
        self.awake.insert((now, id));
        let node = self.node(id);
        for bytes in std::mem::take(&mut node.inbox) {
            node.peers
                .receive(&Datagram::read(&bytes).expect("a valid datagram"), at(now));
        }
        if let Some((_, version)) = node.applies.take_if(|(at, _)| *at <= now) {
            node.peers.mark_applied(version);
        }
        for peer in node.peers.take_probes(at(now)) {
            // The kernel of a frozen node answers.
            let is_on = self.nodes.contains_key(&peer.0) || self.killed == Some(peer.0);
            if is_on && self.arrives(id, peer.0) && self.arrives(peer.0, id) {
                self.node(id).peers.probe_answered(peer);
            }
        }
        let node = self.node(id);
        let (datagrams, wake) = node.peers.poll(at(now));
        // At least one millisecond later: the clock has no finer resolution.
        node.wake = wake.map(|it| (it.0 / 1_000_000 - 1_000).max(now + 1));
        let peers = &node.peers;
        let stopping = &mut node.stopping;
        let stopped: Vec<TaskId> = stopping
            .keys()
            .copied()
            .filter(|it| peers.is_withdrawn(*it))
            .collect();
        stopping.retain(|it, _| !stopped.contains(it));
        let observations = node.peers.observations().clone();
        let before = std::mem::replace(&mut node.observations, observations.clone());
        if observations != before {
            node.applies = Some((now + KERNEL_MS, observations.version));
        }
        self.send(datagrams);
        for task in stopped {
            self.observe(id, format!("{} is removed from load balancing", task.0));
        }
        self.compare(
            "is unresponsive",
            id,
            &ids(&before.unresponsive),
            &ids(&observations.unresponsive),
        );
        self.compare(
            "is distant",
            id,
            &ids(&before.distant),
            &ids(&observations.distant),
        );
        let tasks = |it: &PeerObservations| it.ended.iter().map(|it| it.0).collect();
        self.compare("has ended", id, &tasks(&before), &tasks(&observations));
    }

    fn compare(&mut self, what: &str, node: u64, before: &BTreeSet<u64>, now: &BTreeSet<u64>) {
        for one in now.difference(before) {
            self.observe(node, format!("{one} {what}"));
        }
        for one in before.difference(now) {
            self.observe(node, format!("{one} {what}, cleared"));
        }
    }

    fn observe(&mut self, node: u64, what: String) {
        let after = self.now - self.started_at;
        self.observations
            .entry(what)
            .or_default()
            .push((node, after));
    }

    fn summary(&self) -> String {
        let line = |(what, by): (&String, &Vec<(u64, u64)>)| {
            let nodes: BTreeSet<String> = by.iter().map(|(node, _)| format!("{node:>2}")).collect();
            let nodes: Vec<&str> = nodes.iter().map(|it| it.trim()).collect();
            let first = by
                .iter()
                .map(|(_, at)| at)
                .min()
                .expect("there is an observation");
            let last = by
                .iter()
                .map(|(_, at)| at)
                .max()
                .expect("there is an observation");
            let times = if by.len() > nodes.len() {
                ", repeatedly"
            } else {
                ""
            };
            format!(
                "{what}: {} after {first} to {last} ms{times}",
                nodes.join(" ")
            )
        };
        self.observations
            .iter()
            .map(line)
            .collect::<Vec<String>>()
            .join("\n")
    }

    fn arrives(&mut self, from: u64, to: u64) -> bool {
        self.random.below(100) >= self.loss_percent && !self.cut.contains(&(from, to))
    }

    fn send(&mut self, datagrams: Vec<Datagram>) {
        for mut datagram in datagrams {
            if datagram.from.0 == self.liar.0 {
                datagram.failure_reports.clone_from(&self.liar.1);
            }
            let from = datagram.from.0;
            let to = datagram.to.0;
            let bytes = datagram.write();
            self.sent += 1;
            self.recorded.push((from, to, bytes.clone()));
            if self.arrives(from, to) {
                let is_far = self.far_away.contains(&from) != self.far_away.contains(&to);
                let delay = if is_far { DISTANCE_MS } else { 1 };
                let arrives = self.now + delay + self.random.below(2);
                self.in_flight.insert((arrives, self.sent), (to, bytes));
            }
        }
    }
}

fn ids(nodes: &BTreeSet<NodeId>) -> BTreeSet<u64> {
    nodes.iter().map(|it| it.0).collect()
}
