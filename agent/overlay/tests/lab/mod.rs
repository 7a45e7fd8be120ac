//! A virtual network lab: three machines and an outside client on one switch, and containers with
//! small servers. All of them are network namespaces of this host.

mod namespace;
mod servers;
mod sniffer;

use agent_core::network::{DNS_PORT, LocalView, bridge_name};
use common::network::floating::{FloatingAddress, MappedAddress};
use common::network::map::{
    MappedEndpoint, MappedService, MappedTask, NetworkMap, Peer, PublishedPort, Segment,
};
use common::network::{Protocol, PublicKey, Subnet};
use common::task::Slot;
use common::{NetworkId, NodeId, ServiceId, TaskId};
use namespace::Netns;
use overlay::{KernelNetwork, WireGuardKeys};
use sniffer::Sniffer;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::runtime::{Builder, Runtime};

/// Prefix of the test's namespaces.
const PREFIX: &str = "skov";
const MACHINES: u8 = 3;
/// The last one is encrypted.
const NETWORKS: u8 = 4;
/// Port of the containers' servers.
const PORT: u16 = 80;

/// (name, machine, networks); the servers of each service answer with the name.
pub(crate) const CONTAINERS: [(&str, u8, &[u8]); 11] = [
    ("web1", 1, &[1]),
    ("web2", 1, &[1]),
    ("web3", 2, &[1]),
    ("data1", 2, &[2]),
    ("data2", 1, &[2]),
    ("both", 2, &[1, 2]),
    ("vault1", 1, &[3]),
    ("vault2", 2, &[3]),
    ("safe1", 1, &[4]),
    ("safe2", 2, &[4]),
    ("safe3", 2, &[4]),
];

pub(crate) struct Lab {
    name: String,
    pub(crate) machines: Vec<Machine>,
    /// Namespaces by name: the containers, `client` and `switch`.
    spaces: BTreeMap<String, Netns>,
}

pub(crate) struct Machine {
    /// The configuration before skep changed anything.
    pub(crate) before: BTreeSet<String>,
    pub(crate) number: u8,
    pub(crate) view: LocalView,
    pub(crate) kernel: KernelNetwork,
    directory: tempfile::TempDir,
    runtime: Runtime,
    space: Netns,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BridgeNetfilter {
    On,
    Off,
}

impl Machine {
    fn new(number: u8, space: Netns) -> Machine {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        let directory = tempfile::tempdir().expect("a directory");
        let open = || {
            runtime.block_on(KernelNetwork::open(
                &directory.path().join("settings"),
                keys(&directory),
            ))
        };
        let kernel = space.run(open).expect("a kernel");
        let view = LocalView {
            own: NodeId(number.into()),
            ..LocalView::default()
        };
        Machine {
            before: BTreeSet::new(),
            number,
            view,
            kernel,
            directory,
            runtime,
            space,
        }
    }

    /// The machine's WireGuard public key.
    fn public_key(&self) -> PublicKey {
        keys(&self.directory)
            .current_public_key()
            .expect("it can be stored")
    }

    /// Simulates a restart of the agent.
    pub(crate) fn restart(&mut self) {
        let path = self.directory.path().join("settings");
        let open = || {
            self.runtime
                .block_on(KernelNetwork::open(&path, keys(&self.directory)))
        };
        self.kernel = self.space.run(open).expect("a kernel");
    }

    pub(crate) fn program(&mut self) {
        let Machine {
            kernel,
            runtime,
            view,
            space,
            ..
        } = self;
        // The agent awaits this future on any thread, so it must be `Send`.
        fn assert_send<T: Send>(future: T) -> T {
            future
        }
        let program = || runtime.block_on(assert_send(kernel.program(view)));
        space
            .run(program)
            .expect("the kernel accepts the configuration");
        assert!(
            kernel.encryption_error().is_none(),
            "{:?}",
            kernel.encryption_error()
        );
    }

    pub(crate) fn repair(&mut self) {
        let Machine {
            kernel,
            runtime,
            view,
            space,
            ..
        } = self;
        let repair = || runtime.block_on(kernel.repair(view));
        space
            .run(repair)
            .expect("the kernel accepts the configuration");
    }

    pub(crate) fn clear(&mut self) {
        let Machine {
            kernel,
            runtime,
            space,
            ..
        } = self;
        let clear = || runtime.block_on(kernel.clear());
        space.run(clear).expect("it can be cleared");
    }

    pub(crate) fn forget_closed_connections(&self, task: Ipv4Addr) {
        let forget = || {
            self.runtime
                .block_on(overlay::forget_closed_connections(task))
        };
        self.space.run(forget).expect("the kernel has conntrack");
    }

    pub(crate) fn connection_count(&self) -> usize {
        let count = run(
            &self.space,
            &["cat", "/proc/sys/net/netfilter/nf_conntrack_count"],
        );
        count.trim().parse().expect("a number")
    }

    /// Everything that skep may change, except flags of bridge ports, which disappear with their
    /// containers.
    pub(crate) fn dump(&self) -> BTreeSet<String> {
        let script = "ip -br link | sed 's/ UP / UNKNOWN /;s/  */ /g'; ip -o -4 addr; ip -4 route show table all; ip rule; ip neigh \
                      show nud permanent; for it in vxskep vxskep-sealed; \
                      do bridge fdb show dev $it; done; nft -s list ruleset; \
                      iptables-save | sed 's/^#.*//;s/\\[.*//'; cd /proc/sys/net; grep -r . \
                      ipv4/ip_forward ipv4/conf ipv4/neigh";
        run(&self.space, &["sh", "-c", script])
            .lines()
            .map(str::to_owned)
            .collect()
    }
}

impl Lab {
    pub(crate) fn new(name: &str, bridge_netfilter: BridgeNetfilter) -> Lab {
        namespace::delete_all(&format!("{PREFIX}-{name}-"));
        let mut lab = Lab {
            name: name.to_owned(),
            machines: Vec::new(),
            spaces: BTreeMap::new(),
        };
        lab.space("switch");
        ip(
            &lab.spaces["switch"],
            "link add br0 type bridge\nlink set br0 up",
        );
        for number in 1..=MACHINES {
            let space = lab.connected_space(&format!("m{number}"), number);
            machine(&space, bridge_netfilter);
            lab.machines.push(Machine::new(number, space));
        }
        let client = lab.connected_space("client", 9);
        lab.spaces.insert("client".to_owned(), client);
        for network in 1..=NETWORKS {
            for machine in machines_of(network) {
                lab.bridge(network, machine);
            }
        }
        for (container, machine, networks) in CONTAINERS {
            lab.container(container, machine, networks);
        }
        let map = map(&lab.machines);
        for machine in &mut lab.machines {
            machine.view.map = map.clone();
            machine.before = machine.dump();
            machine.program();
        }
        servers::serve("client", lab.at("client"), any(PORT));
        servers::serve("names", lab.at("m1"), any(DNS_PORT));
        lab
    }

    /// Sets the allowed sources of all published ports.
    pub(crate) fn allow_only(&mut self, sources: &[&str]) {
        let sources: Vec<Subnet> = sources
            .iter()
            .map(|it| it.parse().expect("a subnet"))
            .collect();
        for machine in &mut self.machines {
            let services = machine.view.map.services.values_mut();
            for port in services.flat_map(|it| &mut Arc::make_mut(it).ports) {
                port.allowed_sources.clone_from(&sources);
            }
            machine.program();
        }
    }

    /// Tells all machines of a floating address, which none of them holds.
    pub(crate) fn add_floating_address(&mut self, address: &str) {
        let mapped = MappedAddress {
            floating: FloatingAddress {
                address: address.parse().expect("an address"),
                uses_node_mac: false,
            },
            candidates: Vec::new(),
            substitutes: Vec::new(),
        };
        for machine in &mut self.machines {
            machine.view.map.floating.all.push(mapped.clone());
            machine.program();
        }
    }

    /// Connects a machine or the client to the switch a second time, as with Wi-Fi or a VPN.
    pub(crate) fn add_device(&mut self, at: &str, address: Ipv4Addr) {
        let namespace = self.namespace(at);
        let port = format!("second-{at}");
        let switch = &self.spaces["switch"];
        ip(
            switch,
            &format!("link add {port} type veth peer name eth1 netns {namespace}"),
        );
        ip(switch, &format!("link set {port} master br0 up"));
        ip(self.at(at), &format!("addr add {address}/24 dev eth1"));
        ip(self.at(at), "link set eth1 up");

        // The kernel acts on a new carrier up to a second later, and drops packets until then.
        let is_forwarding = || {
            let device = run(self.at(at), &["ip", "link", "show", "eth1"]);
            let port = run(switch, &["ip", "-details", "link", "show", &port]);
            device.contains("state UP") && port.contains("state forwarding")
        };
        let polls = std::iter::repeat_with(|| std::thread::sleep(Duration::from_millis(20)));
        assert!(
            polls.take(500).any(|()| is_forwarding()),
            "{port} does not forward packets"
        );

        let Some(number) = at.strip_prefix('m') else {
            return;
        };
        let node = NodeId(number.parse().expect("a number"));
        for machine in &mut self.machines {
            let peer = machine.view.map.peers.get_mut(&node).expect("it exists");
            Arc::make_mut(peer).other_addresses.push(address.into());
            machine.program();
        }
    }

    pub(crate) fn capture(&self) -> Sniffer {
        Sniffer::new(&self.spaces["switch"])
    }

    /// Renews a machine's key, as after 30 days.
    pub(crate) fn renew_key(&mut self, number: u8) {
        let machine = self.machine(number);
        let file = std::fs::File::options()
            .write(true)
            .open(machine.directory.path().join("keys"));
        file.and_then(|it| it.set_modified(SystemTime::UNIX_EPOCH))
            .expect("the file is writable");
        let new = Some(machine.public_key());
        for machine in &mut self.machines {
            let peer = machine.view.map.peers.get_mut(&NodeId(number.into()));
            Arc::make_mut(peer.expect("it exists")).public_key = new;
            machine.program();
        }
    }

    pub(crate) fn machine(&mut self, number: u8) -> &mut Machine {
        &mut self.machines[usize::from(number) - 1]
    }

    /// The namespace of a machine (`m1`), a container or the client.
    pub(crate) fn at(&self, name: &str) -> &Netns {
        let machine = self
            .machines
            .iter()
            .find(|it| name == format!("m{}", it.number));
        machine.map_or_else(|| &self.spaces[name], |it| &it.space)
    }

    /// Runs a shell command.
    pub(crate) fn run(&self, at: &str, command: &str) {
        run(self.at(at), &["sh", "-c", command]);
    }

    /// Starts a server on one of the machine's own addresses.
    pub(crate) fn serve(&self, at: &str, address: &str) {
        let address = address.parse().expect("an address with a port");
        servers::serve(at, self.at(at), address);
    }

    /// A UDP flow with a constant source port.
    pub(crate) fn udp_flow(&self, from: &str, to: &str) -> UdpFlow {
        UdpFlow(self.at(from).run(|| servers::connect_udp(to)))
    }

    /// Returns the server's name and the client that it sees: `web1 sees client`.
    pub(crate) fn ask(&self, from: &str, protocol: Protocol, to: &str) -> String {
        let to = to.parse().expect("an address with a port");
        let answer = self.at(from).run(|| servers::ask(protocol, to));
        let Some((name, client)) = answer.split_once(' ') else {
            return answer;
        };
        format!("{name} sees {}", self.name_of(client))
    }

    /// Sends a TCP request and waits long enough for retries.
    pub(crate) fn ask_with_retries(&self, from: &str, to: &str) -> String {
        let to = to.parse().expect("an address with a port");
        self.at(from).run(|| servers::ask_with_retries(to))
    }

    /// Sends requests until exactly the expected answers have arrived, at most 200.
    #[track_caller]
    pub(crate) fn check(&self, from: &str, protocol: Protocol, to: &str, expected: &[&str]) {
        let expected: BTreeSet<String> = expected.iter().map(|it| (*it).to_owned()).collect();
        let mut answers = BTreeSet::new();
        for _ in 0..200 {
            answers.insert(self.ask(from, protocol, to));
            if answers == expected || !answers.is_subset(&expected) {
                break;
            }
        }
        assert_eq!(answers, expected, "{from} asks {to} by {protocol:?}");
    }

    fn name_of(&self, address: &str) -> String {
        let address: Ipv4Addr = address.parse().expect("an address");
        let [first, network, kind, last] = address.octets();
        match (network, kind) {
            _ if first == 127 => "m1".to_owned(),
            _ if first == 240 => format!("m{last} encrypted"),
            (97 | 98, _) if last == 9 => "client".to_owned(),
            (97 | 98, _) => format!("m{last}"),
            (99, _) => format!("m{last} tunnel"),
            (_, 0) if last == 1 => "gateway".to_owned(),
            _ => {
                let container = CONTAINERS
                    .iter()
                    .enumerate()
                    .find(|(index, (_, machine, _))| {
                        container_address(network - 60, *machine, *index) == address
                    });
                container.map_or_else(|| address.to_string(), |(_, (name, ..))| (*name).to_owned())
            }
        }
    }

    fn space(&mut self, name: &str) -> &Netns {
        let space = Netns::create(&self.namespace(name));
        ip(&space, "link set lo up");
        self.spaces.entry(name.to_owned()).or_insert(space)
    }

    fn namespace(&self, name: &str) -> String {
        format!("{PREFIX}-{}-{name}", self.name)
    }

    fn connected_space(&mut self, name: &str, number: u8) -> Netns {
        self.space(name);
        let space = self.spaces.remove(name).expect("it was created above");
        let namespace = self.namespace(name);
        let port = format!("port{number}");
        ip(
            &self.spaces["switch"],
            &format!(
                "link add {port} type veth peer name eth0 netns {namespace}\nlink set {port} \
                 master br0 up"
            ),
        );
        ip(
            &space,
            &format!("addr add 10.98.0.{number}/24 dev eth0\nlink set eth0 up"),
        );
        space
    }

    fn bridge(&self, network: u8, machine: u8) {
        let name = bridge_name(id(network));
        let last = 16 * machine + network;
        let second = 60 + network;
        ip(
            self.at(&format!("m{machine}")),
            &format!(
                "link add {name} address 02:00:00:00:00:{last:02x} type bridge\naddr add \
                 10.{second}.0.1/20 dev {name}\nlink set {name} up mtu {}",
                mtu(network)
            ),
        );
    }

    fn container(&mut self, name: &str, machine: u8, networks: &[u8]) {
        self.space(name);
        let namespace = self.namespace(name);
        let index = CONTAINERS
            .iter()
            .position(|it| it.0 == name)
            .expect("it is in the list");
        for (number, network) in networks.iter().enumerate() {
            let port = format!("{name}-{network}");
            let bridge = bridge_name(id(*network));
            ip(
                self.at(&format!("m{machine}")),
                &format!(
                    "link add {port} type veth peer name eth{number} netns {namespace}\nlink set \
                     {port} master {bridge} up"
                ),
            );
            let address = container_address(*network, machine, index);
            let device = format!("eth{number}");
            let space = &self.spaces[name];
            ip(
                space,
                &format!(
                    "addr add {address}/20 dev {device}\nlink set {device} up mtu {}",
                    mtu(*network)
                ),
            );
            if number == 0 && *network != 3 {
                ip(
                    space,
                    &format!("route add default via 10.{}.0.1", 60 + network),
                );
            }
        }
        servers::serve(name, &self.spaces[name], any(PORT));
    }
}

pub(crate) struct UdpFlow(std::net::UdpSocket);

impl UdpFlow {
    /// Returns the name of the server that answers.
    pub(crate) fn ask(&self) -> String {
        let answer = servers::describe(servers::exchange(&self.0));
        answer.split(' ').next().unwrap_or_default().to_owned()
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        namespace::delete_all(&self.namespace(""));
    }
}

fn any(port: u16) -> SocketAddr {
    (Ipv4Addr::UNSPECIFIED, port).into()
}

/// Adds iptables rules like Docker's, which drop all other packets.
fn machine(space: &Netns, bridge_netfilter: BridgeNetfilter) {
    let value = if bridge_netfilter == BridgeNetfilter::On {
        "1"
    } else {
        "0"
    };
    let rules = "*filter\n:INPUT DROP [0:0]\n:FORWARD DROP [0:0]\n:OUTPUT ACCEPT \
                 [0:0]\n:DOCKER-USER - [0:0]\n-A INPUT -i lo -j ACCEPT\n-A INPUT -m conntrack \
                 --ctstate ESTABLISHED,RELATED -j ACCEPT\n-A INPUT -p icmp -j ACCEPT\n-A FORWARD \
                 -j DOCKER-USER\n-A FORWARD -o sk+ -m conntrack --ctstate RELATED,ESTABLISHED -j \
                 ACCEPT\n-A FORWARD -i sk+ -j ACCEPT\nCOMMIT\n";
    let script = format!(
        "printf '{rules}' | iptables-restore && sysctl -q -w \
         net.bridge.bridge-nf-call-iptables={value}"
    );
    run(space, &["sh", "-c", &script]);
}

/// The machines that have containers on a network.
fn machines_of(network: u8) -> BTreeSet<u8> {
    let here = CONTAINERS
        .iter()
        .filter(|(.., networks)| networks.contains(&network));
    here.map(|(_, machine, _)| *machine).collect()
}

fn mtu(network: u8) -> u16 {
    if network == NETWORKS { 1370 } else { 1450 }
}

fn keys(folder: &tempfile::TempDir) -> WireGuardKeys {
    WireGuardKeys::at(&folder.path().join("keys"))
}

fn id(network: u8) -> NetworkId {
    NetworkId(network.into())
}

fn container_address(network: u8, machine: u8, index: usize) -> Ipv4Addr {
    let index = u8::try_from(index).expect("there are few");
    Ipv4Addr::new(10, 60 + network, machine, 10 + index)
}

/// The services `web`, `data`, `vault` and `safe` with the virtual IPs 10.6N.15.1. All but `vault`
/// publish ports.
fn map(machines: &[Machine]) -> NetworkMap {
    let peer = |machine: &Machine| {
        let number = machine.number;
        let address = [10, 98, 0, number].into();
        let inner = [10, 99, 0, number].into();
        let public_key = Some(machine.public_key());
        let peer = Peer {
            address,
            inner,
            number: number.into(),
            public_key,
            serial_min: 0,
            other_addresses: Vec::new(),
            external_containers: Vec::new(),
        };
        (NodeId(number.into()), Arc::new(peer))
    };
    let subnet = |text: String| text.parse::<Subnet>().expect("a subnet");
    let segment = |network: u8| {
        let second = 60 + network;
        let block = |machine| {
            (
                subnet(format!("10.{second}.{machine}.0/24")),
                NodeId(machine as u64),
            )
        };
        let segment = Segment {
            name: format!("net{network}").parse().expect("a name"),
            subnet: subnet(format!("10.{second}.0.0/20")),
            gateway: [10, second, 0, 1].into(),
            virtual_ips: subnet(format!("10.{second}.15.0/24")),
            internal: network == 3,
            attachable: false,
            encrypted: network == NETWORKS,
            mtu: None,
            blocks: (1..=MACHINES).map(block).collect(),
        };
        (id(network), Arc::new(segment))
    };
    let published_ports =
        [(8080, 1), (8081, 2), (8084, 4)].map(|(published, network)| (published, id(network)));
    let services = [("web", 1), ("data", 2), ("vault", 3), ("safe", 4)].map(|(name, network)| {
        let address = IpAddr::from([10, 60 + network, 15, 1]);
        let published_ports = published_ports.iter().filter(|it| it.1 == id(network));
        let port = |(published, network): &(u16, NetworkId), protocol| PublishedPort {
            published: *published,
            protocol,
            target: 80,
            network: *network,
            allowed_sources: Vec::new(),
            ipv6: false,
            previous_targets: [].into(),
        };
        let service = MappedService {
            name: name.parse().expect("a name"),
            endpoints: [(
                id(network),
                MappedEndpoint {
                    virtual_ip: Some(address),
                    ..MappedEndpoint::default()
                },
            )]
            .into(),
            ports: published_ports
                .flat_map(|it| [Protocol::Tcp, Protocol::Udp].map(|by| port(it, by)))
                .collect(),
            routes: Vec::new(),
            listening_ports: None,
            name_servers: Vec::new(),
            tasks: tasks(name, network),
        };
        (ServiceId(network.into()), Arc::new(service))
    });
    NetworkMap {
        proxy: Default::default(),
        floating: Default::default(),
        key: None,
        peers: machines.iter().map(peer).collect(),
        segments: (1..=NETWORKS).map(segment).collect(),
        services: services.into(),
    }
}

fn tasks(service: &str, network: u8) -> Vec<MappedTask> {
    let all = CONTAINERS
        .iter()
        .enumerate()
        .filter(|(_, (name, ..))| name.starts_with(service));
    let task = |(index, (_, machine, _)): (usize, &(&str, u8, &[u8]))| MappedTask {
        id: TaskId(index as u64),
        slot: Slot::Replica(index as u32 + 1),
        node: NodeId((*machine).into()),
        serves: true,
        addresses: [(
            id(network),
            container_address(network, *machine, index).into(),
        )]
        .into(),
    };
    all.map(task).collect()
}

/// Runs commands of `ip`, one per line.
fn ip(space: &Netns, commands: &str) {
    let write = || {
        let mut ip = Command::new("ip")
            .args(["-batch", "-"])
            .stdin(Stdio::piped())
            .spawn()?;
        ip.stdin
            .take()
            .expect("it reads commands")
            .write_all(commands.as_bytes())?;
        ip.wait()
    };
    let ended = space.run(write).expect("`ip` runs");
    assert!(ended.success(), "{commands}");
}

fn run(space: &Netns, words: &[&str]) -> String {
    let run = || Command::new(words[0]).args(&words[1..]).output();
    let output = space.run(run).expect("it runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{words:?}: {error}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}
