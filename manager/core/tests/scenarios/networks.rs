//! Requests for networks: created, deployed with stacks, replaced, and removed.

use crate::invariants;
use crate::new_cluster::cluster;
use common::container::{ContainerNetwork, ContainerSpec};
use common::network::{AddressPool, Attachment, NetworkSpec, Port, PortMode, Protocol};
use common::node::{Node, NodeKind, NodeSpec, Role};
use common::service::update::UpdateState;
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::stack::{PlannedAction, PlannedNetwork, StackSpec};
use common::{IdGen, Name, NetworkId, NodeId, Stamp, Version};
use manager_core::planner::draft::Draft;
use manager_core::planner::reported_state::ReportedState;
use manager_core::planner::{CREATED_PER_PLAN_MAX, Planner};
use manager_core::requests;
use manager_core::requests::networks;
use manager_core::requests::stacks::{self, StackPlan};
use manager_core::state::State;
use manager_core::state::change::{Atomicity, Batch, Change, NetworkChange};
use manager_core::state::lookup;
use manager_core::state::outcome::Conflict;
use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;

struct World {
    state: State,
    ids: IdGen,
    version: u64,
}

impl World {
    fn new() -> World {
        let mut world = World {
            state: State::default(),
            ids: IdGen::from_seed(1),
            version: 0,
        };
        world.must(vec![Change::InitCluster(Box::new(cluster()))]);
        let address = ([192, 168, 1, 10], 7373).into();
        let mut node = Node::joining(
            NodeId(1),
            name("n1"),
            NodeSpec::of_role(Role::Worker),
            address,
            NodeKind::Full,
        );
        let subnets = ["192.168.1.0/24", "172.18.0.0/16", "172.16.0.0/12"];
        node.description.subnets = subnets.map(|it| it.parse().expect("a subnet")).into();
        world.must(vec![Change::AddNode(Box::new(node))]);
        world
    }

    fn apply(&mut self, changes: Vec<Change>) -> Vec<Conflict> {
        self.version += 1;
        let batch = Batch::new(Stamp::default(), Atomicity::AllOrNothing, changes);
        let applied = self.state.apply(Version(self.version), &batch);
        assert_eq!(invariants::violations(&self.state), Vec::<String>::new());
        applied
            .refused
            .into_iter()
            .map(|(_, conflict)| conflict)
            .collect()
    }

    #[track_caller]
    fn must(&mut self, changes: Vec<Change>) {
        assert_eq!(self.apply(changes), []);
    }

    fn create(&mut self, spec: NetworkSpec) -> Result<NetworkId, String> {
        let created = networks::create(&self.state, spec, &mut self.ids);
        let (id, changes) = created.map_err(|it| it.to_string())?;
        self.must(changes);
        Ok(id)
    }

    fn remove(&mut self, given: &str) -> Result<(), String> {
        let changes = networks::remove(&self.state, &[given.to_owned()]);
        self.must(changes.map_err(|it| it.to_string())?);
        Ok(())
    }

    fn service(&mut self, spec: ServiceSpec) -> Result<(), String> {
        let created = requests::create_service(&self.state, spec, &mut self.ids);
        self.must(created.map_err(|it| it.to_string())?.changes);
        Ok(())
    }

    fn deploy(
        &mut self,
        stack: &str,
        services: Vec<ServiceSpec>,
        networks: Vec<NetworkSpec>,
    ) -> Result<StackPlan, String> {
        let spec = StackSpec {
            name: name(stack),
            services: services.into_iter().map(|it| of_stack(stack, it)).collect(),
            configs: Vec::new(),
            networks: networks
                .into_iter()
                .map(|it| NetworkSpec {
                    stack: Some(name(stack)),
                    ..it
                })
                .collect(),
            migrations: Default::default(),
            prune: true,
            is_partial: false,
            file: Default::default(),
            node: None,
        };
        let deployment = stacks::deploy(&self.state, spec, false, &mut self.ids);
        let deployment = deployment.map_err(|it| it.to_string())?;
        self.must(deployment.changes.clone());
        Ok(deployment)
    }

    /// Plans until there are no more changes. No agent reports anything.
    fn settle(&mut self) {
        let mut planner = Planner::new(CREATED_PER_PLAN_MAX);
        for _ in 0..20 {
            planner.on_event(&self.state, manager_core::state::outcome::Event::Resync);
            let reported = ReportedState::default();
            let draft = Draft::new(&self.state, &reported, Stamp::default(), &mut self.ids);
            let plan = planner.plan(draft);
            if plan.changes.is_empty() {
                return;
            }
            self.must(plan.changes);
        }
        panic!("planning does not end");
    }

    fn names(&self) -> Vec<&str> {
        self.state
            .networks()
            .map(|it| it.spec.name.as_str())
            .collect()
    }
}

fn of_stack(stack: &str, spec: ServiceSpec) -> ServiceSpec {
    ServiceSpec {
        stack: Some(name(stack)),
        ..spec
    }
}

fn name(text: &str) -> Name {
    text.parse().expect("a name")
}

fn network(text: &str, subnets: &[&str]) -> NetworkSpec {
    NetworkSpec {
        pools: subnets.iter().map(|it| pool(it)).collect(),
        ..NetworkSpec::new(name(text))
    }
}

fn pool(subnet: &str) -> AddressPool {
    let range = None;
    let gateway = None;
    AddressPool {
        subnet: subnet.parse().expect("a subnet"),
        range,
        gateway,
        taken: BTreeMap::new(),
    }
}

fn service(text: &str, networks: &[&str]) -> ServiceSpec {
    let container = ContainerSpec::of_image("web:1".parse().expect("an image"));
    let mut task = TaskSpec::of_container(container);
    task.networks = networks
        .iter()
        .map(|it| ((*it).to_owned(), Attachment::default()))
        .collect();
    ServiceSpec::new(name(text), Mode::Replicated { replicas: 1 }, task)
}

#[test]
fn invalid_networks_are_rejected_with_the_reason() {
    let mut world = World::new();
    world
        .create(network("back", &["10.1.0.0/16"]))
        .expect("a network");
    let with = |edit: fn(&mut NetworkSpec)| {
        let mut spec = network("front", &["10.2.0.0/16"]);
        edit(&mut spec);
        spec
    };
    let cases: [(NetworkSpec, &str); 13] = [
        (network("back", &[]), "a network named back already exists"),
        (
            network("host", &[]),
            "every engine has its own network `host`",
        ),
        (
            network("front", &["10.1.9.0/24"]),
            "network back already uses 10.1.0.0/16",
        ),
        (
            network("front", &["10.0.0.0/8"]),
            "network back already uses 10.1.0.0/16",
        ),
        (
            network("front", &["10.2.0.0/16", "10.2.5.0/24"]),
            "overlap each other",
        ),
        (
            network("front", &["192.168.0.0/16"]),
            "contains 192.168.1.10, the address of node n1",
        ),
        (
            network("front", &["172.18.5.0/24"]),
            "overlaps with 172.18.0.0/16, to which node n1",
        ),
        (network("front", &["10.2.0.0/30"]), "is too small"),
        (
            network("front", &["127.0.0.0/8"]),
            "no addresses that tasks can use",
        ),
        (network("front", &["fd00::/64"]), "needs IPv6"),
        (
            with(|it| it.pools[0].gateway = Some([10, 3, 0, 1].into())),
            "gateway: 10.3.0.1 is not in",
        ),
        (
            with(|it| it.pools[0].range = "10.0.0.0/8".parse().ok()),
            "the range 10.0.0.0/8 is not in 10.2.0.0/16",
        ),
        (
            with(|it| it.pools[0].range = "10.2.0.0/31".parse().ok()),
            "10.2.0.0/31 is too small",
        ),
    ];
    for (spec, expected) in cases {
        let debug = format!("{spec:?}");
        let error = world.create(spec).expect_err(&debug);
        assert!(error.contains(expected), "{debug}: {error}");
    }
    world
        .create(with(|it| it.pools[0].gateway = Some([10, 2, 0, 1].into())))
        .expect("a network");
    // Very large routed subnets such as 172.16.0.0/12 do not count as used.
    world
        .create(network("other", &["172.20.0.0/16"]))
        .expect("a network");
}

#[test]
fn networks_in_use_cannot_be_removed() {
    let mut world = World::new();
    let error = world
        .service(service("web", &["back"]))
        .expect_err("there is no network");
    assert!(
        error.contains("create it with `skep network create back`"),
        "{error}"
    );
    let error = world
        .service(service("web", &["bridge"]))
        .expect_err("an engine network");
    assert!(
        error.contains("create a network with `skep network create NAME`"),
        "{error}"
    );
    let id = world.create(network("back", &[])).expect("a network");
    world.create(network("idle", &[])).expect("a network");
    world.service(service("web", &["back"])).expect("a service");
    let found = &world
        .state
        .service_named("web")
        .expect("a service")
        .spec
        .task
        .networks["back"];
    assert_eq!(found.network, Some(id));
    // A service can also refer to the network by its ID.
    let other = service("other", &[&id.to_string()]);
    let created =
        requests::create_service(&world.state, other, &mut world.ids).expect("it is accepted");
    let [Change::CreateService { spec, .. }] = &created.changes[..] else {
        panic!("{created:?}")
    };
    assert_eq!(spec.task.networks["back"].network, Some(id));
    let error = world.remove("back").expect_err("it is in use");
    assert!(error.contains("network back is in use by web"), "{error}");
    let (names, changes) = networks::prune(&world.state, &[]);
    assert_eq!(names, [name("idle")]);
    world.must(changes);
    let service = world.state.service_named("web").expect("a service");
    let mut spec = service.spec.clone();
    Arc::make_mut(&mut spec.task).networks.clear();
    let (changes, _) = requests::update_service(&world.state, service.id, service.version, spec)
        .expect("an update");
    world.must(changes);
    world.remove("back").expect("it is unused");
    assert!(lookup::network(&world.state, "back").is_err());
    let error =
        requests::roll_back(&world.state, "web", None).expect_err("its network was removed");
    let expected = "version 1 of web used the network back, which was removed";
    assert!(error.to_string().contains(expected), "{error}");
}

#[test]
fn networks_of_a_stack_are_created_and_removed_with_it() {
    let mut world = World::new();
    let web = || service("shop_web", &["shop_back"]);
    let deployed = world.deploy(
        "shop",
        vec![web()],
        vec![network("shop_back", &["10.1.0.0/16"])],
    );
    let deployed = deployed.expect("it is accepted");
    assert_matches!(deployed.networks[0].action, PlannedNetwork::Create { .. });
    world.settle();
    assert_eq!(world.names(), ["shop_back"]);
    let again = world.deploy(
        "shop",
        vec![web()],
        vec![network("shop_back", &["10.1.0.0/16"])],
    );
    assert_eq!(again.expect("it is accepted").changes, []);
    let error = world
        .deploy("blog", vec![], vec![network("shop_back", &[])])
        .expect_err("taken");
    assert!(error.contains("belongs to the stack shop"), "{error}");
    let error = world.deploy("blog", vec![service("blog_web", &["outer"])], vec![]);
    let error = error.expect_err("there is no such network");
    assert!(
        error.contains("blog_web: there is no network outer"),
        "{error}"
    );
    world
        .deploy("blog", vec![service("blog_web", &["shop_back"])], vec![])
        .expect("it is accepted");
    for (stack, left) in [("shop", &["shop_back"][..]), ("blog", &[])] {
        world.must(stacks::remove(&world.state, &[stack.to_owned()]).expect("a stack"));
        world.settle();
        assert_eq!(world.names(), left, "after {stack}");
    }
}

#[test]
fn a_network_with_changed_settings_is_replaced() {
    let mut world = World::new();
    let web = || service("shop_web", &["shop_back"]);
    let back = |subnet: &str| network("shop_back", &[subnet]);
    world
        .deploy("shop", vec![web()], vec![back("10.1.0.0/16")])
        .expect("it is accepted");
    world
        .service(service("other", &["shop_back"]))
        .expect("a service");
    world.settle();
    let old = world
        .state
        .network_named("shop_back")
        .expect("it exists")
        .id;

    let labelled = NetworkSpec {
        labels: [("a".to_owned(), "b".to_owned())].into(),
        ..back("10.1.0.0/16")
    };
    let deployed = world
        .deploy("shop", vec![web()], vec![labelled])
        .expect("it is accepted");
    assert_matches!(deployed.networks[0].action, PlannedNetwork::Update { .. });
    assert_eq!(
        world
            .state
            .network_named("shop_back")
            .expect("it exists")
            .id,
        old
    );

    let inner = NetworkSpec {
        internal: true,
        ..back("10.1.0.0/16")
    };
    let error = world
        .deploy("shop", vec![web()], vec![inner])
        .expect_err("both would use the subnet");
    assert!(
        error.contains("the old one uses 10.1.0.0/16 until all its tasks have been replaced"),
        "{error}"
    );

    let deployed = world
        .deploy("shop", vec![web()], vec![back("10.2.0.0/16")])
        .expect("it is accepted");
    assert_matches!(deployed.networks[0].action, PlannedNetwork::Replace { .. });
    let expected = "network shop_back is replaced by a new one; these services stay on the old one \
                    until they are deployed or updated: other";
    assert_eq!(deployed.warnings, [expected]);
    let new = world
        .state
        .network_named("shop_back")
        .expect("it exists")
        .id;
    assert_ne!(new, old);
    let service = world.state.service_named("shop_web").expect("a service");
    assert_eq!(service.spec.task.networks["shop_back"].network, Some(new));
    world.settle();
    // The service `other` still uses the old network.
    assert_eq!(world.names().len(), 2);
    let error = world
        .create(network("third", &["10.1.0.0/16"]))
        .expect_err("taken");
    assert!(
        error.contains("network shop_back already uses 10.1.0.0/16"),
        "{error}"
    );
}

#[test]
fn concurrent_requests_cannot_use_the_same_subnet() {
    let mut world = World::new();
    let create = |id: u64, text: &str, subnet: &str| {
        let spec = Box::new(network(text, &[subnet]));
        Change::Network(NetworkChange::Create {
            fixed_addresses: Vec::new(),
            id: NetworkId(id),
            spec,
        })
    };
    world.must(vec![create(1, "a", "10.1.0.0/16")]);
    let subnet = "10.1.0.0/16".parse().expect("a subnet");
    let expected = Conflict::SubnetTaken {
        name: name("b"),
        subnet,
        owner: name("a"),
    };
    assert_eq!(world.apply(vec![create(2, "b", "10.1.0.0/24")]), [expected]);
    assert_eq!(
        world.apply(vec![create(2, "a", "10.2.0.0/24")]),
        [Conflict::NameTaken {
            kind: "network",
            name: name("a")
        }]
    );
}

fn published(text: &str, ports: &[(u16, PortMode)]) -> ServiceSpec {
    let port = |(published, mode): &(u16, PortMode)| Port {
        target: 80,
        published: Some(*published),
        protocol: Protocol::Tcp,
        mode: *mode,
        host_ip: None,
        ipv6: false,
        allowed_sources: Vec::new(),
    };
    ServiceSpec {
        ports: ports.iter().map(port).collect(),
        ..service(text, &[])
    }
}

#[test]
fn an_ingress_port_belongs_to_one_service() {
    use PortMode::{Host, Ingress};
    let mut world = World::new();
    let a = || published("shop_a", &[(80, Ingress)]);
    world
        .deploy("shop", vec![a(), service("shop_b", &[])], vec![])
        .expect("it is accepted");
    let b = published("shop_b", &[(80, Ingress)]);
    let error = world
        .deploy("shop", vec![a(), b.clone()], vec![])
        .expect_err("both publish the port");
    let expected = "shop_b: port 80/tcp is already published by shop_a on all nodes; publish \
                    another port, or give both ports `mode: host` and run the services on \
                    different nodes";
    assert_eq!(error, expected);
    let own = published("own", &[(80, Host)]);
    let created =
        requests::create_service(&world.state, own, &mut world.ids).expect("it is accepted");
    assert_eq!(
        world.apply(created.changes).len(),
        1,
        "the port is used on every node"
    );
    world
        .service(published("own", &[(82, Host), (81, Ingress)]))
        .expect("other ports are free");
    world
        .deploy("shop", vec![b, service("shop_a", &[])], vec![])
        .expect("the port moves to another service");
    let created = requests::create_service(&world.state, a(), &mut world.ids);
    assert!(created.is_err(), "the name is taken");
    let other = published("other", &[(80, Ingress)]);
    let created =
        requests::create_service(&world.state, other, &mut world.ids).expect("it is accepted");
    let protocol = Protocol::Tcp;
    let owner = name("shop_b");
    let expected = Conflict::PortTaken {
        name: name("other"),
        port: 80,
        protocol,
        owner,
    };
    assert_eq!(world.apply(created.changes), [expected]);
}

#[test]
fn a_service_with_the_host_network_publishes_no_ports() {
    let mut world = World::new();
    let mut spec = published("own", &[(80, PortMode::Ingress), (81, PortMode::Host)]);
    Arc::make_mut(&mut spec.task).container.network = ContainerNetwork::Host;
    let created =
        requests::create_service(&world.state, spec, &mut world.ids).expect("it is accepted");
    let [warning] = &created.warnings[..] else {
        panic!("{:?}", created.warnings)
    };
    assert!(warning.contains("published ports are ignored"), "{warning}");
    world.must(created.changes);
    let others = published("other", &[(80, PortMode::Ingress), (81, PortMode::Ingress)]);
    world.service(others).expect("both are free");
}

#[test]
fn deploying_the_same_stack_again_resumes_a_paused_update() {
    let mut world = World::new();
    let web = |image: &str| {
        let mut spec = service("shop_web", &[]);
        Arc::make_mut(&mut spec.task).container.image = image.parse().expect("an image");
        spec
    };
    world
        .deploy("shop", vec![web("web:1")], vec![])
        .expect("it is accepted");
    world
        .deploy("shop", vec![web("web:2")], vec![])
        .expect("it is accepted");
    let found = world
        .state
        .service_named("shop_web")
        .expect("a service")
        .clone();
    let service = found.id;
    let number = found.number;
    let state = UpdateState::Paused;
    world.must(vec![Change::SetUpdateState {
        service,
        number,
        state,
        trouble: None,
    }]);
    let deployed = world
        .deploy("shop", vec![web("web:2")], vec![])
        .expect("it is accepted");
    assert_eq!(deployed.services[0].action, PlannedAction::Keep);
    assert_eq!(deployed.warnings, ["shop_web: its paused update continues"]);
    let found = world.state.service_named("shop_web").expect("a service");
    let update = found.update.as_ref().expect("an update");
    assert_eq!(
        (update.state, found.number),
        (UpdateState::Updating, number)
    );
}
