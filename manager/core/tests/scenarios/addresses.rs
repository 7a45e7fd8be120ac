//! Address allocation, and the network map that nodes receive.

use crate::invariants;
use crate::new_cluster::cluster;
use common::container::{ContainerNetwork, ContainerSpec};
use common::network::map::{MappedService, NetworkMap};
use common::network::{
    AddressPool, Attachment, EndpointMode, ListeningPorts, NetworkSpec, Port, PortMode, Protocol,
};
use common::node::{Node, NodeKind, NodeSpec, NodeState, Role};
use common::service::update::UpdateOrder;
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::task::{Failure, Observation, TaskState};
use common::{IdGen, Name, NodeId, Stamp, TaskId, Version};
use manager_core::leader::map_version::MapVersion;
use manager_core::leader::network_map::NetworkMapBuilder;
use manager_core::leader::{AgentCommand, Hello, Input, Leader, Output, SessionId};
use manager_core::planner::draft::Draft;
use manager_core::planner::reported_state::ReportedState;
use manager_core::planner::{CREATED_PER_PLAN_MAX, Planner};
use manager_core::requests;
use manager_core::requests::networks;
use manager_core::state::State;
use manager_core::state::change::{Atomicity, Batch, Change};
use manager_core::state::obstacles;
use manager_core::state::outcome::{Conflict, Event};
use std::collections::BTreeMap;
use std::sync::Arc;

struct World {
    state: State,
    ids: IdGen,
    builder: NetworkMapBuilder,
    /// The map of a node that has received all updates.
    received: NetworkMap,
    /// The last versions, each of which a slow node may still have.
    versions: Vec<MapVersion>,
}

impl World {
    fn new(nodes: u8) -> World {
        let state = State::default();
        let builder = NetworkMapBuilder::new(&state);
        let ids = IdGen::from_seed(1);
        let received = NetworkMap::default();
        let mut world = World {
            state,
            ids,
            builder,
            received,
            versions: Vec::new(),
        };
        world.must(vec![Change::InitCluster(Box::new(cluster()))]);
        world.must((1..=nodes).map(node).collect());
        world
    }

    fn apply(&mut self, atomicity: Atomicity, changes: Vec<Change>) -> Vec<Conflict> {
        let version = Version(self.state.version().0 + 1);
        let applied = self
            .state
            .apply(version, &Batch::new(Stamp::default(), atomicity, changes));
        assert_eq!(invariants::violations(&self.state), Vec::<String>::new());
        for event in applied.events {
            self.builder.on_event(&self.state, event);
        }
        if let Some(update) = self.builder.update(&self.state) {
            self.received.update(update);
        }
        assert_eq!(
            &self.received,
            NetworkMapBuilder::new(&self.state).map(),
            "the updates lead to the complete map"
        );
        self.check_parts_of_nodes();

        applied
            .refused
            .into_iter()
            .map(|(_, conflict)| conflict)
            .collect()
    }

    /// From each earlier version, an update and a new session both lead to the node's current part.
    fn check_parts_of_nodes(&mut self) {
        let newest = MapVersion::new(&self.received);

        for old in self.versions.iter().rev().take(6) {
            let changes = newest.since(old);

            for node in (1..=3).map(NodeId) {
                let mut updated = part_of(old, node);
                let update = changes
                    .as_ref()
                    .and_then(|it| newest.update_for(node, old, it));
                updated.update(update.unwrap_or_default());
                assert_eq!(updated, part_of(&newest, node));

                let mut resumed = part_of(old, node);
                resumed.update(newest.first_update(node, resumed.digests()));
                assert_eq!(resumed, updated);
            }
        }
        self.versions.push(newest);
    }

    #[track_caller]
    fn must(&mut self, changes: Vec<Change>) {
        assert_eq!(self.apply(Atomicity::AllOrNothing, changes), []);
    }

    fn network(&mut self, name: &str, subnet: &str) -> Result<String, String> {
        let spec = network(name, subnet);
        let created = networks::create(&self.state, spec, &mut self.ids);
        let (id, changes) = created.map_err(|it| it.to_string())?;
        if let Some(conflict) = self
            .apply(Atomicity::AllOrNothing, changes)
            .into_iter()
            .next()
        {
            return Err(conflict.to_string());
        }
        Ok(self
            .state
            .allocation(id)
            .expect("it has addresses")
            .subnet
            .to_string())
    }

    fn scale(&mut self, name: &str, replicas: u32) {
        let changes = requests::scale(&self.state, &[(name.to_owned(), replicas)]);
        self.must(changes.expect("it can be scaled"));
    }

    fn update(&mut self, name: &str, edit: impl Fn(&mut ServiceSpec)) {
        let service = self.state.service_named(name).expect(name);
        let mut spec = service.spec.clone();
        edit(&mut spec);
        let updated = requests::update_service(&self.state, service.id, service.version, spec);
        self.must(updated.expect("it can be updated").0);
    }

    fn tasks(&self, name: &str) -> Vec<TaskId> {
        let service = self.state.service_named(name).expect(name).id;
        self.state
            .tasks_of(service)
            .filter(|it| it.is_live())
            .map(|it| it.id)
            .collect()
    }

    fn service(&mut self, spec: ServiceSpec) -> Result<(), String> {
        let created = requests::create_service(&self.state, spec, &mut self.ids);
        let changes = created.map_err(|it| it.to_string())?.changes;
        match self
            .apply(Atomicity::AllOrNothing, changes)
            .into_iter()
            .next()
        {
            Some(conflict) => Err(conflict.to_string()),
            None => Ok(()),
        }
    }

    /// Plans until there are no more changes. Tasks start and stop immediately. Returns why tasks
    /// wait.
    fn settle(&mut self) -> Vec<String> {
        let mut planner = Planner::new(CREATED_PER_PLAN_MAX);
        for _ in 0..50 {
            planner.on_event(&self.state, Event::Resync);
            let reported = ReportedState::default();
            let draft = Draft::new(&self.state, &reported, Stamp::default(), &mut self.ids);
            let plan = planner.plan(draft);
            let mut changes = plan.changes;
            changes.extend(self.state.tasks().filter_map(|it| {
                let node = it.placement.node()?;
                let state = match it.desired <= common::task::DesiredState::Running {
                    true => TaskState::Running,
                    false => TaskState::Shutdown,
                };
                it.check_transition(state).ok()?;
                let observed = Observation::of(state);
                Some(Change::ObserveTask {
                    task: it.id,
                    node,
                    observed,
                })
            }));
            if changes.is_empty() {
                let waiting = plan.waiting.values().map(ToString::to_string);
                return waiting.collect();
            }
            self.apply(Atomicity::BestEffort, changes);
        }
        panic!("planning does not end");
    }

    fn mapped(&self, name: &str) -> &MappedService {
        let service = self.state.service_named(name).expect(name);
        &self.received.services[&service.id]
    }

    fn addresses(&self, name: &str) -> Vec<String> {
        let tasks = self.mapped(name).tasks.iter();
        tasks
            .flat_map(|it| it.addresses.values().map(ToString::to_string))
            .collect()
    }
}

fn node(id: u8) -> Change {
    let address = ([192, 168, 1, id], 7373).into();
    let spec = NodeSpec::of_role(Role::Worker);
    let mut node = Node::joining(
        NodeId(id.into()),
        name(&format!("n{id}")),
        spec,
        address,
        NodeKind::Full,
    );
    node.status.state = NodeState::Ready;
    Change::AddNode(Box::new(node))
}

fn name(text: &str) -> Name {
    text.parse().expect("a name")
}

fn network(text: &str, subnet: &str) -> NetworkSpec {
    let pool = |subnet| AddressPool {
        subnet,
        range: None,
        gateway: None,
        taken: BTreeMap::new(),
    };
    let pools = subnet.parse().ok().map(pool).into_iter().collect();
    NetworkSpec {
        pools,
        ..NetworkSpec::new(name(text))
    }
}

fn service(text: &str, networks: &[&str], replicas: u32) -> ServiceSpec {
    let container = ContainerSpec::of_image("web:1".parse().expect("an image"));
    let mut task = TaskSpec::of_container(container);
    task.networks = networks
        .iter()
        .map(|it| ((*it).to_owned(), Attachment::default()))
        .collect();
    ServiceSpec::new(name(text), Mode::Replicated { replicas }, task)
}

fn publishing(spec: ServiceSpec, published: Option<u16>) -> ServiceSpec {
    let protocol = Protocol::Tcp;
    let mode = PortMode::Ingress;
    let host_ip = None;
    let port = Port {
        target: 80,
        published,
        protocol,
        mode,
        host_ip,
        ipv6: false,
        allowed_sources: Vec::new(),
    };
    ServiceSpec {
        ports: vec![port],
        ..spec
    }
}

#[test]
fn the_map_contains_the_addresses_of_a_service() {
    let mut world = World::new(2);
    assert_eq!(world.network("back", ""), Ok("10.192.0.0/20".to_owned()));
    world
        .service(publishing(service("web", &["back"], 4), Some(8080)))
        .expect("a service");
    assert_eq!(world.settle(), Vec::<String>::new());
    let web = world.mapped("web");
    let network = *web.endpoints.keys().next().expect("an endpoint");
    let segment = &world.received.segments[&network];
    let virtual_ip = web.endpoints[&network].virtual_ip.expect("it has one");
    assert!(segment.virtual_ips.contains(virtual_ip));
    assert_eq!(
        (web.ports[0].published, web.ports[0].network),
        (8080, network)
    );
    assert_eq!(web.tasks.iter().filter(|it| it.serves).count(), 4);
    for task in &web.tasks {
        let address = task.addresses[&network];
        let (_, owner) = segment
            .blocks
            .iter()
            .find(|it| it.0.contains(address))
            .expect("a block");
        assert_eq!(*owner, task.node);
    }
    assert_eq!(world.received.peers.len(), 2);
    assert_eq!(
        world.received.peers[&NodeId(2)].inner.to_string(),
        "10.255.240.2"
    );
}

#[test]
fn a_service_with_published_ports_is_on_the_ingress_network() {
    let mut world = World::new(1);
    world
        .service(publishing(service("web", &[], 1), None))
        .expect("a service");
    world.settle();
    let web = world.mapped("web");
    let ingress = world
        .state
        .network_named("ingress")
        .expect("it was made")
        .id;
    assert_eq!((web.endpoints.len(), web.ports[0].network), (0, ingress));
    assert!((30_000..=32_767).contains(&web.ports[0].published));
}

#[test]
fn an_exhausted_network_is_named_in_the_error() {
    let mut world = World::new(2);
    // Four addresses are for tasks, minus the network address and the gateway.
    world.network("back", "172.30.0.0/29").expect("a network");
    world
        .service(service("web", &["back"], 3))
        .expect("a service");
    let waiting = world.settle();
    assert_eq!(world.addresses("web").len(), 2);
    let [waiting] = &waiting[..] else {
        panic!("one has no address: {waiting:?}")
    };
    assert!(
        waiting.contains("network back has no free address"),
        "{waiting}"
    );
    // A task gets the address as soon as it is free.
    world.scale("web", 1);
    world
        .service(service("other", &["back"], 1))
        .expect("a service");
    assert_eq!(world.settle(), Vec::<String>::new());
    for number in 0..10 {
        let error = world.service(service(&format!("more{number}"), &["back"], 0));
        if let Err(error) = error {
            assert!(
                error.contains("no free virtual IP for another service"),
                "{error}"
            );
            return;
        }
    }
    panic!("more services than addresses");
}

#[test]
fn every_node_has_addresses_for_external_containers() {
    let mut world = World::new(2);
    let spec = NetworkSpec {
        attachable: true,
        ..network("open", "10.9.0.0/24")
    };
    let created = networks::create(&world.state, spec, &mut world.ids);
    let (open, changes) = created.expect("it is accepted");
    world.must(changes);
    world.must(vec![node(3)]);
    world
        .service(service("web", &["open"], 30))
        .expect("a service");
    assert_eq!(world.settle(), Vec::<String>::new());
    let tasks: Vec<_> = world
        .mapped("web")
        .tasks
        .iter()
        .map(|it| it.addresses[&open])
        .collect();
    for node in 1..=3 {
        let range = world.received.segments[&open]
            .external_range(NodeId(node))
            .expect("a range");
        assert_eq!(range.host_bits(), 2);
        assert!(
            !tasks.iter().any(|it| range.contains(*it)),
            "{range} {tasks:?}"
        );
    }
}

#[test]
fn services_cannot_publish_the_ports_of_skep() {
    let mut world = World::new(1);
    for port in 7374..=7377 {
        let mut spec = publishing(service("web", &[], 1), Some(port));
        spec.ports[0].protocol = Protocol::Udp;
        let error = world.service(spec).expect_err("it is taken");
        assert!(error.contains("reserved for skep"), "{error}");
    }
}

#[test]
fn a_service_can_have_a_fixed_address() {
    let mut world = World::new(3);
    world.network("back", "172.30.0.0/24").expect("a network");
    let fixed = |text: &str, last: u8| {
        let mut spec = service(text, &["back"], 1);
        let networks = &mut Arc::make_mut(&mut spec.task).networks;
        let attachment = networks.get_mut("back").expect("it exists");
        attachment.ipv4_address = Some([172, 30, 0, last].into());
        spec
    };
    world.service(fixed("db", 77)).expect("a service");
    for (last, expected) in [
        (77, "in use by db"),
        (1, "but not the first"),
        (250, "the range for virtual IPs"),
    ] {
        let error = world
            .service(fixed("other", last))
            .expect_err("the address is not free");
        assert!(error.contains(expected), "{error}");
    }
    let several = ServiceSpec {
        mode: Mode::Replicated { replicas: 2 },
        ..fixed("other", 78)
    };
    let error = world
        .service(several)
        .expect_err("two tasks cannot share it");
    assert!(
        error.contains("only one task can have the address"),
        "{error}"
    );
    world.settle();
    assert_eq!(world.addresses("db"), ["172.30.0.77"]);
    let first = world.mapped("db").tasks[0].id;
    world.update("db", |spec| {
        // Has no effect here: two tasks cannot share the address, not even for a moment.
        spec.update.order = UpdateOrder::StartFirst;
        Arc::make_mut(&mut spec.task).force += 1;
    });
    world.settle();
    assert_eq!(world.addresses("db"), ["172.30.0.77"]);
    let task = &world.mapped("db").tasks[0];
    assert_ne!(task.id, first);
    let segment = world.received.segments.values().next().expect("a network");
    let own = "172.30.0.77/32".parse().expect("a subnet");
    assert_eq!(segment.blocks.get(&own), Some(&task.node));
}

#[test]
fn a_named_container_keeps_its_address() {
    let mut world = World::new(1);
    world.network("back", "172.30.0.0/24").expect("a network");
    let mut spec = service("db", &["back"], 1);
    Arc::make_mut(&mut spec.task).container.name = Some("database".to_owned());
    world.service(spec).expect("a service");
    world.settle();
    let tasks = world.tasks("db");
    let addresses = world.addresses("db");

    world.update("db", |spec| Arc::make_mut(&mut spec.task).force += 1);
    world.settle();

    assert_ne!(world.tasks("db"), tasks);
    assert_eq!(world.addresses("db"), addresses);
}

#[test]
fn an_unhealthy_task_serves_only_while_no_healthy_one_does() {
    let mut world = World::new(1);
    world.network("back", "172.30.0.0/24").expect("a network");
    world
        .service(service("web", &["back"], 2))
        .expect("a service");
    world.settle();

    let mut fail_check = |replica: usize| {
        let task = &world.mapped("web").tasks[replica];
        let detail = String::new();
        world.must(vec![Change::ObserveTask {
            task: task.id,
            node: task.node,
            observed: Observation::failed(TaskState::Running, Failure::Unhealthy { detail }),
        }]);
        Vec::from_iter(world.mapped("web").tasks.iter().map(|it| it.serves))
    };
    assert_eq!(fail_check(0), [false, true]);
    assert_eq!(fail_check(1), [true, true]);
}

#[test]
fn the_endpoints_of_a_service_can_change() {
    let mut world = World::new(1);
    world.network("back", "").expect("a network");
    world.network("front", "").expect("a network");
    world
        .service(service("web", &["back"], 2))
        .expect("a service");
    world.settle();
    let virtual_ips = |world: &World| -> Vec<Option<std::net::IpAddr>> {
        world
            .mapped("web")
            .endpoints
            .values()
            .map(|it| it.virtual_ip)
            .collect()
    };
    let before = virtual_ips(&world);
    world.update("web", |spec| Arc::make_mut(&mut spec.task).force += 1);
    world.settle();
    assert_eq!(virtual_ips(&world), before, "it keeps its address");
    world.update("web", |spec| spec.endpoint = EndpointMode::DnsRoundRobin);
    assert_eq!(virtual_ips(&world), [None]);
    world.update("web", |spec| {
        spec.endpoint = EndpointMode::VirtualIp;
        let front = ("front".to_owned(), Attachment::default());
        Arc::make_mut(&mut spec.task).networks = [front].into();
    });
    // The service is on both networks until all its tasks are replaced.
    assert_eq!(world.mapped("web").endpoints.len(), 2);
    world.settle();
    assert_eq!(world.mapped("web").endpoints.len(), 1);
}

/// Other services that are being removed may still need it.
#[test]
fn a_removed_service_stays_in_the_map_until_its_tasks_have_stopped() {
    let mut world = World::new(1);
    let db = || publishing(service("db", &["back"], 1), Some(5432));
    world.network("back", "").expect("a network");
    world.service(db()).expect("a service");
    world.settle();
    let id = world.state.service_named("db").expect("db").id;
    let before = world.mapped("db").clone();
    let remove = |world: &mut World| {
        let changes = requests::remove_services(&world.state, &["db".to_owned()]);
        world.must(changes.expect("it can be removed"));
    };
    remove(&mut world);
    assert_eq!(
        *world.received.services[&id],
        MappedService {
            ports: Vec::new(),
            ..before
        }
    );
    // The name now belongs to the new service.
    world.service(db()).expect("the name and the port are free");
    assert_eq!(world.received.services.get(&id), None);
    remove(&mut world);
    assert!(world.received.services.contains_key(&id));
    world.settle();
    assert_eq!(world.received.services.len(), 0);
}

#[test]
fn very_large_routed_subnets_do_not_block_a_network() {
    let mut world = World::new(1);
    let node = world.state.node(NodeId(1)).expect("a node").clone();
    let mut description = Box::new(node.description.clone());
    description.subnets = vec!["10.0.0.0/8".parse().expect("a subnet")];
    let kind = node.kind;
    let address = node.address;
    world.must(vec![Change::DescribeNode {
        node: node.id,
        description,
        kind,
        address,
    }]);
    assert_eq!(world.network("a", ""), Ok("172.16.0.0/20".to_owned()));
    assert_eq!(world.network("b", ""), Ok("172.16.16.0/20".to_owned()));
    assert_eq!(
        world.network("c", "10.77.0.0/24"),
        Ok("10.77.0.0/24".to_owned())
    );
}

#[test]
fn one_node_cannot_use_up_all_subnets() {
    let mut world = World::new(2);
    for (id, routed) in [(1, "0.0.0.0/0"), (2, "10.192.0.0/20")] {
        let node = world.state.node(NodeId(id)).expect("a node").clone();
        let mut description = Box::new(node.description.clone());
        description.subnets = vec![routed.parse().expect("a subnet")];
        let kind = node.kind;
        let address = node.address;
        world.must(vec![Change::DescribeNode {
            node: node.id,
            description,
            kind,
            address,
        }]);
    }
    assert_eq!(world.network("a", ""), Ok("10.192.16.0/20".to_owned()));
}

/// Nodes may join, and other programs may start, after the networks were created.
#[test]
fn conflicts_on_a_node_are_reported() {
    let mut world = World::new(1);
    world.network("back", "192.168.7.0/24").expect("a network");
    world
        .service(publishing(service("web", &["back"], 1), Some(80)))
        .expect("a service");
    let node = world.state.node(NodeId(1)).expect("a node").clone();
    let mut description = Box::new(node.description.clone());
    description.subnets = vec!["192.168.0.0/16".parse().expect("a subnet")];
    description.foreign_ports = [(Protocol::Tcp, 80)].into();
    let kind = node.kind;
    let address = node.address;
    world.must(vec![Change::DescribeNode {
        node: node.id,
        description,
        kind,
        address,
    }]);
    let node = world.state.node(NodeId(1)).expect("a node");
    let networks = world.state.networks().map(|it| it.id);
    let conflicts = obstacles::of_networks(&world.state, node, networks);
    let [conflict] = &conflicts[..] else {
        panic!("not one conflict: {conflicts:?}")
    };
    assert!(conflict.starts_with("network back: 192.168.7.0/24 overlaps with 192.168.0.0/16"));
    let web = world.state.service_named("web").expect("web");
    let id = web.id;
    let base = web.version;
    let spec = web.spec.clone();
    let (_, warnings) =
        requests::update_service(&world.state, id, base, spec).expect("it is accepted");
    assert_eq!(
        warnings,
        ["port 80/tcp is in use by another program on n1 (see `ss -lnp` there)"]
    );
}

#[test]
fn networks_do_not_overlap() {
    let mut world = World::new(1);
    assert_eq!(
        world.network("a", "10.192.0.0/16"),
        Ok("10.192.0.0/16".to_owned())
    );
    assert_eq!(world.network("b", ""), Ok("10.193.0.0/20".to_owned()));
    let error = world.network("c", "10.193.0.0/24").expect_err("b has it");
    assert!(
        error.contains("network b already uses 10.193.0.0/20"),
        "{error}"
    );
    let error = world
        .network("c", "10.255.0.0/16")
        .expect_err("nodes have it");
    assert!(error.contains("reserved for addresses of nodes"), "{error}");
    world.must(networks::remove(&world.state, &["b".to_owned()]).expect("it is unused"));
    assert_eq!(
        world.network("c", ""),
        Ok("10.193.16.0/20".to_owned()),
        "the subnet of b is not reused yet"
    );
}

#[test]
fn a_port_belongs_to_one_service() {
    let mut world = World::new(1);
    world
        .service(publishing(service("web", &[], 1), Some(8080)))
        .expect("a service");
    let error = world.service(publishing(service("other", &[], 1), Some(8080)));
    assert!(
        error
            .expect_err("it is taken")
            .contains("already published by web")
    );
    let error = world.service(publishing(service("other", &[], 1), Some(7373)));
    assert!(
        error
            .expect_err("nodes need it")
            .contains("reserved for skep")
    );
    let error = world
        .service(service("other", &["ingress"], 1))
        .expect_err("it is reserved");
    assert!(error.contains("attached automatically"), "{error}");
    let removed = networks::remove(&world.state, &["ingress".to_owned()]);
    assert!(
        removed
            .expect_err("it is in use")
            .to_string()
            .contains("in use by web")
    );
    world.update("web", |spec| spec.ports.clear());
    world.settle();
    world.must(networks::remove(&world.state, &["ingress".to_owned()]).expect("unused"));
}

/// Connects the only node to a new leader, and returns the listening ports of `web` in its map.
fn report_to_new_leader(
    world: &World,
    map: &mut NetworkMap,
    reported: &[(TaskId, &[u16])],
) -> Option<Vec<u16>> {
    let session = SessionId(1);
    let now = Stamp::default();
    let node = world.state.node(NodeId(1)).expect("it exists");
    let hello = Box::new(Hello {
        digests: Default::default(),
        milestone: None,
        description: node.description.clone(),
        images: None,
        volumes: None,
        kind: node.kind,
        address: node.address,
    });
    let report = |(task, ports): &(TaskId, &[u16])| {
        let listening_ports = Some(ListeningPorts::new(ports.iter().copied().collect()));
        (
            *task,
            Observation {
                listening_ports,
                ..Observation::of(TaskState::Running)
            },
        )
    };
    let reports = reported.iter().map(report).collect();

    let state = Arc::new(world.state.clone());
    let mut leader = Leader::new(NodeId(1), state, IdGen::from_seed(1), None, now);
    let mut outputs = leader.handle(
        Input::SessionOpened {
            session,
            node: node.id,
            hello,
        },
        now,
    );
    outputs.extend(leader.handle(
        Input::TaskReports {
            session,
            number: 1,
            reports,
        },
        now,
    ));
    outputs.extend(leader.plan_and_send(now).0);

    for output in outputs {
        if let Output::Send {
            message: AgentCommand::NetworkMap(update),
            ..
        } = output
        {
            map.update(update);
        }
    }
    let web = world.state.service_named("web").expect("it exists");
    let ports = map.services[&web.id].listening_ports.as_ref()?;
    Some(ports.tcp.iter().copied().collect())
}

#[test]
fn the_map_has_the_ports_on_which_tasks_listen() {
    let mut world = World::new(1);
    world.network("back", "").expect("it is created");
    world
        .service(service("web", &["back"], 2))
        .expect("it is created");
    world.settle();
    let old = world.tasks("web");
    let mut map = NetworkMap::default();
    assert_eq!(report_to_new_leader(&world, &mut map, &[]), None);

    // One replica has an additional port.
    let reported: [(TaskId, &[u16]); 2] = [(old[0], &[4001, 7000]), (old[1], &[4001])];
    assert_eq!(
        report_to_new_leader(&world, &mut map, &reported),
        Some(vec![4001])
    );

    // The node keeps the ports while the next leader has no reports.
    assert_eq!(
        report_to_new_leader(&world, &mut map, &[]),
        Some(vec![4001])
    );

    // An update that changes the port has replaced one of the tasks.
    world.update("web", |spec| {
        spec.update.delay = std::time::Duration::from_secs(60);
        Arc::make_mut(&mut spec.task).container.image = "web:2".parse().expect("an image");
    });
    world.settle();
    let (kept, new): (Vec<_>, Vec<_>) = world
        .tasks("web")
        .into_iter()
        .partition(|it| old.contains(it));
    let reported: [(TaskId, &[u16]); 2] = [(kept[0], &[4001]), (new[0], &[4002, 9090])];
    assert_eq!(
        report_to_new_leader(&world, &mut map, &reported),
        Some(vec![4002, 9090])
    );
}

#[test]
fn a_removed_node_is_no_longer_a_peer_of_the_tunnels() {
    let mut world = World::new(2);
    let node = NodeId(2);
    let base = world.state.node(node).expect("a node").version;

    world.must(vec![Change::RemoveNode { node, base }]);
    assert!(world.received.peers.keys().eq([&NodeId(1)]));
}

fn site(service: &str, network: &str, port: u16) -> ServiceSpec {
    let container = ContainerSpec {
        network: ContainerNetwork::parse_mode(network).unwrap_or_default(),
        ..ContainerSpec::of_image("box:1".parse().expect("an image"))
    };
    let task = TaskSpec::of_container(container);

    ServiceSpec {
        domains: vec![format!("{service}.local:{port}").parse().expect("a route")],
        ..ServiceSpec::new(name(service), Mode::Replicated { replicas: 1 }, task)
    }
}

#[test]
fn a_route_leads_to_the_network_that_its_task_shares() {
    let mut world = World::new(1);
    world.service(site("hub", "host", 8123)).unwrap();
    world.service(site("addon", "service:hub", 81)).unwrap();
    world.service(site("vpn", "", 82)).unwrap();
    world.service(site("app", "service:vpn", 83)).unwrap();
    world.settle();

    let target = |service: &str| {
        let mapped = world.mapped(service);
        mapped.routes[0].target(&mapped.tasks[0]).unwrap()
    };
    assert_eq!(target("hub").to_string(), "10.255.128.1:8123");
    assert_eq!(target("addon").to_string(), "10.255.128.1:81");
    assert_eq!(target("app"), (target("vpn").ip(), 83).into());

    let refusal = world.service(site("loop", "host", 80)).unwrap_err();
    assert!(refusal.contains("the proxy itself"), "{refusal}");
    let refusal = world.network("taken", "10.255.130.0/24").unwrap_err();
    assert!(refusal.contains("is reserved"), "{refusal}");
}

#[test]
fn a_network_holds_more_nodes_than_it_has_blocks() {
    let mut world = World::new(100);
    world.network("back", "").expect("it is created");
    let global = ServiceSpec {
        mode: Mode::Global,
        ..service("web", &["back"], 1)
    };
    world.service(global).expect("it is created");
    world.settle();

    let map = &world.received;
    let tasks = Vec::from_iter(map.services.values().flat_map(|it| &it.tasks));
    assert_eq!(tasks.len(), 100);

    for task in tasks {
        let (network, address) = task.addresses.first_key_value().expect("it has one");
        let routes = map.segments[network]
            .blocks
            .iter()
            .filter(|(it, _)| it.contains(*address));
        let best = routes.max_by_key(|(it, _)| it.prefix_bits());
        assert_eq!(best.map(|(_, node)| *node), Some(task.node));
    }
}

fn part_of(version: &MapVersion, node: NodeId) -> NetworkMap {
    let mut map = NetworkMap::default();
    map.update(version.first_update(node, Default::default()));
    map
}

#[test]
fn one_more_replica_is_one_row_for_the_nodes_of_its_network() {
    let mut world = World::new(3);
    world.network("back", "").expect("it is created");
    let mut web = service("web", &["back"], 20);
    Arc::make_mut(&mut web.task).constraints =
        vec![format!("node.id!={}", NodeId(3)).parse().unwrap()];
    world.service(web).expect("it is created");
    world.settle();

    let old = MapVersion::new(&world.received);
    world.scale("web", 21);
    world.settle();
    let new = MapVersion::new(&world.received);
    let changes = new.since(&old).expect("it has changed");

    let update = new
        .update_for(NodeId(1), &old, &changes)
        .expect("it is on the network");
    let rows = update.service_rows.values().flat_map(|it| &it.put);
    assert_eq!((update.services.put.len(), rows.count()), (0, 1));
    assert_eq!(new.update_for(NodeId(3), &old, &changes), None);

    let resumed = new.first_update(NodeId(1), part_of(&new, NodeId(1)).digests());
    assert!(resumed.keeps_peers && resumed.keeps_networks);
}
