//! Configs and secrets: created, changed, referenced, delivered and removed.

use crate::invariants;
use common::config::{
    CONFIG_BYTES_MAX, ConfigContent, ConfigKind, ConfigRef, Digest, Extent, NewConfig, SEAL_BYTES,
    SECRET_BYTES_MAX,
};
use common::container::{Access, ContainerSpec, Mount, MountSource, TmpfsMount};
use common::node::{Node, NodeKind, NodeSpec, Role};
use common::secret::Secret;
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::stack::StackSpec;
use common::task::{DesiredState, Observation, Placement, Slot, Task, TaskState, TaskStatus};
use common::{ConfigId, IdGen, Name, NodeId, ServiceId, Stamp, TaskId, Version};
use manager_core::leader::config_assignments;
use manager_core::planner::draft::Draft;
use manager_core::planner::reported_state::ReportedState;
use manager_core::planner::{CREATED_PER_PLAN_MAX, Planner};
use manager_core::requests::configs::{self, set_labels};
use manager_core::requests::{self, RequestError, stacks};
use manager_core::state::State;
use manager_core::state::change::{Atomicity, Batch, Change, ConfigChange};
use manager_core::state::lookup;
use manager_core::state::outcome::{Conflict, Event};
use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];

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
        for id in NODES {
            let address = ([10, 0, 0, 1], 7373).into();
            let name = format!("n{}", id.0).parse().expect("a name");
            let node = Node::joining(
                id,
                name,
                NodeSpec::of_role(Role::Worker),
                address,
                NodeKind::Full,
            );
            world.must(vec![Change::AddNode(Box::new(node))]);
        }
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

    fn create(&mut self, name: &str, content: ConfigContent) -> Result<ConfigId, RequestError> {
        let (id, changes) = configs::create(&self.state, new(name, content), &mut self.ids)?;
        self.must(changes);
        Ok(id)
    }

    fn service(
        &mut self,
        name: &str,
        config_refs: Vec<ConfigRef>,
    ) -> Result<ServiceId, RequestError> {
        let created =
            requests::create_service(&self.state, spec(name, config_refs), &mut self.ids)?;
        self.must(created.changes);
        Ok(created.id)
    }

    fn task(&mut self, service: ServiceId, node: NodeId) -> TaskId {
        let id = self.ids.task();
        let template = self.state.service(service).expect("a service").template;
        let status = TaskStatus {
            state: TaskState::New,
            since: Stamp::default(),
            failure: None,
        };
        let task = Task {
            network_owner: None,
            id,
            service,
            slot: Slot::Replica(u32::try_from(self.version).expect("few changes")),
            template,
            placement: Placement::Unplaced,
            desired: DesiredState::Running,
            status,
            created: Stamp::default(),
            ran: None,
            addresses: BTreeMap::new(),
        };
        self.must(vec![
            Change::CreateTask(Box::new(task)),
            Change::PlaceTask { task: id, node },
        ]);
        id
    }
}

fn new(name: &str, content: ConfigContent) -> NewConfig {
    NewConfig {
        name: name.parse().expect("a name"),
        labels: BTreeMap::new(),
        stack: None,
        digest: Digest([1; 32]),
        content,
    }
}

fn config(bytes: usize) -> ConfigContent {
    ConfigContent::Config(vec![7; bytes].into())
}

fn secret(bytes: usize) -> ConfigContent {
    ConfigContent::Secret(vec![7; bytes + SEAL_BYTES].into())
}

fn reference(id: ConfigId, kind: ConfigKind, name: &str) -> ConfigRef {
    ConfigRef::of(id, kind, name.parse().expect("a name"))
}

fn spec(name: &str, config_refs: Vec<ConfigRef>) -> ServiceSpec {
    let image = "box:1".parse().expect("an image");
    let container = ContainerSpec {
        config_refs,
        ..ContainerSpec::of_image(image)
    };
    let mode = Mode::Replicated { replicas: 1 };
    ServiceSpec::new(
        name.parse().expect("a name"),
        mode,
        TaskSpec::of_container(container),
    )
}

#[test]
fn sizes_and_names_are_checked() {
    let mut world = World::new();
    let cases = [
        ("a", config(1), ""),
        ("b", config(CONFIG_BYTES_MAX), ""),
        ("c", config(CONFIG_BYTES_MAX + 1), "1000KiB at most"),
        ("d", config(0), "is empty"),
        // Configs and secrets have separate names.
        ("a", secret(SECRET_BYTES_MAX), ""),
        ("e", secret(SECRET_BYTES_MAX + 1), "500KiB at most"),
        ("f", secret(0), "is empty"),
        ("a", secret(1), "a secret named a already exists"),
    ];
    for (name, content, expected) in cases {
        match world.create(name, content).map_err(|it| it.to_string()) {
            Ok(_) => assert_eq!(expected, "", "{name}"),
            Err(error) => {
                assert!(
                    !expected.is_empty() && error.contains(expected),
                    "{name}: {error}"
                );
            }
        }
    }
    assert_eq!(world.state.configs(ConfigKind::Config).count(), 2);
    assert_eq!(world.state.configs(ConfigKind::Secret).count(), 1);
    let rebuilt = State::from(world.state.tables().clone());
    assert_eq!(rebuilt, world.state);
}

#[test]
fn the_total_size_is_limited() {
    let mut world = World::new();
    let mut created = 0;
    let error = loop {
        match world.create(&format!("c{created}"), config(CONFIG_BYTES_MAX)) {
            Ok(_) => created += 1,
            Err(error) => break error.to_string(),
        }
    };
    assert!((30..34).contains(&created), "{created}");
    assert!(error.contains("exceed 32MiB"), "{error}");
    // Two concurrent requests pass the first check.
    let create = |world: &mut World, name: &str| {
        configs::create(&world.state, new(name, config(400 << 10)), &mut world.ids)
            .unwrap()
            .1
    };
    let one = create(&mut world, "x");
    let other = create(&mut world, "y");
    world.must(one);
    assert_eq!(
        world.apply(other),
        [Conflict::ConfigsTooLarge {
            bytes_max: manager_core::state::configs::CONFIGS_BYTES_MAX
        }]
    );
}

#[test]
fn secrets_in_use_cannot_be_removed() {
    let mut world = World::new();
    let id = world.create("db-password", secret(3)).unwrap();
    let references = [reference(id, ConfigKind::Secret, "db-password")];
    let web = world.service("web", references.to_vec()).unwrap();
    world.service("db", references.to_vec()).unwrap();
    let remove = |world: &World, given: &str| {
        configs::remove(&world.state, ConfigKind::Secret, &[given.to_owned()])
    };
    let error = remove(&world, "db-password").unwrap_err().to_string();
    let one = error.contains("web");
    let other = error.contains("db");
    assert!(one && other && error.contains("in use by"), "{error}");
    // A service may start to use the secret between the check and the commit.
    assert_matches!(
        world.apply(vec![Change::Config(ConfigChange::Remove { config: id })])[..],
        [Conflict::InUse { .. }]
    );
    for name in ["web", "db"] {
        let changes = requests::remove_services(&world.state, &[name.to_owned()]).unwrap();
        world.must(changes);
    }
    assert!(
        world.state.service(web).is_some(),
        "a service that is being removed does not count"
    );
    let prefix = &id.to_string()[..4];
    let changes = remove(&world, prefix).unwrap();
    world.must(changes);
    assert_eq!(world.state.config(id), None);
    let error = remove(&world, "db-password").unwrap_err().to_string();
    assert!(
        error.contains("no such secret: db-password (`skep secret ls`"),
        "{error}"
    );
}

#[test]
fn references_to_missing_configs_are_rejected() {
    let mut world = World::new();
    let id = world.create("app.conf", config(3)).unwrap();
    let cases = [
        reference(ConfigId(9), ConfigKind::Config, "app.conf"),
        reference(id, ConfigKind::Secret, "app.conf"),
        reference(id, ConfigKind::Config, "other.conf"),
    ];
    for reference in cases {
        let error = world
            .service("web", vec![reference.clone()])
            .unwrap_err()
            .to_string();
        assert!(error.contains("does not exist"), "{error}");
        let create = Change::CreateService {
            id: ServiceId(1),
            spec: Box::new(spec("web", vec![reference])),
        };
        assert_matches!(
            world.apply(vec![create])[..],
            [Conflict::MissingConfig { .. }]
        );
    }
    // One batch can create a secret and a service that uses it, as in a stack deployment.
    let (secret, mut changes) =
        configs::create(&world.state, new("new", secret(1)), &mut world.ids).unwrap();
    let spec = spec("web", vec![reference(secret, ConfigKind::Secret, "new")]);
    changes.push(Change::CreateService {
        id: ServiceId(1),
        spec: Box::new(spec),
    });
    world.must(changes);
}

#[test]
fn users_refer_to_configs_by_name_or_id() {
    let mut world = World::new();
    let id = world.create("app.conf", config(3)).unwrap();
    for (service, given) in [("a", "app.conf"), ("b", &id.to_string()[..5])] {
        let given = reference(ConfigId::default(), ConfigKind::Config, given);
        let given = ConfigRef {
            target: String::new(),
            ..given
        };
        let service = world.service(service, vec![given]).unwrap();
        let resolved = &world
            .state
            .service(service)
            .unwrap()
            .spec
            .task
            .container
            .config_refs;
        assert_eq!(*resolved, [reference(id, ConfigKind::Config, "app.conf")]);
    }
}

#[test]
fn a_stack_replaces_secrets_whose_content_has_changed() {
    let mut world = World::new();
    let mut deploy = |name: &str, digest| {
        let stack: Name = "shop".parse().unwrap();
        let config_refs = vec![reference(ConfigId::default(), ConfigKind::Secret, name)];
        let web = ServiceSpec {
            stack: Some(stack.clone()),
            ..spec("web", config_refs)
        };
        let deployed = StackSpec {
            name: stack,
            services: vec![web],
            configs: vec![NewConfig {
                digest: Digest([digest; 32]),
                ..new("a", secret(1))
            }],
            networks: Vec::new(),
            migrations: Default::default(),
            prune: false,
            is_partial: false,
            file: Default::default(),
            node: None,
        };
        let deployment = stacks::deploy(&world.state, deployed, false, &mut world.ids);
        world.must(deployment.map_err(|it| it.to_string())?.changes);
        let web = world.state.service_named("web").unwrap();
        Ok::<_, String>(web.spec.task.container.config_refs[0].file)
    };
    let first = deploy("a", 1).unwrap();
    assert_eq!(deploy("a", 1), Ok(first));
    assert_ne!(deploy("a", 2).unwrap(), first);
    let error = deploy("b", 2).unwrap_err();
    assert!(
        error.starts_with("external secret b does not exist: create it"),
        "{error}"
    );
}

#[test]
fn old_versions_of_sent_files_do_not_fill_the_cluster() {
    let mut world = World::new();

    for version in 1..=12 {
        let stack: Name = "shop".parse().unwrap();
        let site = ConfigRef {
            target: "/site".to_owned(),
            ..reference(ConfigId::default(), ConfigKind::Files, "site")
        };
        let web = ServiceSpec {
            stack: Some(stack.clone()),
            ..spec("web", vec![site])
        };
        let content = ConfigContent::Files(vec![7; 2 << 20].into());
        let deployed = StackSpec {
            name: stack,
            services: vec![web],
            configs: vec![NewConfig {
                digest: Digest([version; 32]),
                ..new("site", content)
            }],
            networks: Vec::new(),
            migrations: Default::default(),
            prune: false,
            is_partial: false,
            file: Default::default(),
            node: None,
        };
        let deployment = stacks::deploy(&world.state, deployed, false, &mut world.ids);
        world.must(deployment.unwrap().changes);

        let mut planner = Planner::new(CREATED_PER_PLAN_MAX);
        planner.on_event(&world.state, Event::Resync);
        let reported = ReportedState::default();
        let draft = Draft::new(&world.state, &reported, Stamp::default(), &mut world.ids);
        let changes = planner.plan(draft).changes;
        world.must(changes);
    }

    let files = world.state.configs(ConfigKind::Files);
    let kept: BTreeSet<u8> = files.map(|it| it.digest.0[0]).collect();
    assert_eq!(kept, (7..=12).collect(), "two recent ones, and 8 MiB");
}

#[test]
fn targets_are_checked() {
    let mut world = World::new();
    let id = world.create("app.conf", config(3)).unwrap();
    let good = reference(id, ConfigKind::Config, "app.conf");
    let at = |target: &str| ConfigRef {
        target: target.to_owned(),
        ..good.clone()
    };
    let bad = ["", "/", "../x", "/etc/../x", "a//b", "/etc/", "a\nb", "./a"];
    for target in bad {
        let error = world
            .service("web", vec![at(target)])
            .unwrap_err()
            .to_string();
        assert!(error.contains("is not a target"), "{target}: {error}");
    }
    let twice = vec![at("app"), at("/app")];
    let error = world.service("web", twice).unwrap_err().to_string();
    assert!(error.contains("target /app already"), "{error}");
    let mut over_mount = spec("web", vec![at("/data")]);
    let container = &mut std::sync::Arc::make_mut(&mut over_mount.task).container;
    container.mounts.push(Mount {
        target: "/data/".to_owned(),
        access: Access::ReadWrite,
        source: MountSource::Tmpfs(TmpfsMount::default()),
    });
    assert!(configs::check_config_targets(&over_mount).is_err());
    let mode = ConfigRef {
        mode: 0o4755,
        ..good.clone()
    };
    assert!(
        world
            .service("web", vec![mode])
            .unwrap_err()
            .to_string()
            .contains("4755")
    );
    world
        .service("web", vec![at("a/b"), at("/etc/app")])
        .unwrap();
}

#[test]
fn only_labels_can_change() {
    let mut world = World::new();
    let id = world.create("app.conf", config(3)).unwrap();
    let labels = BTreeMap::from([("a".to_owned(), "b".to_owned())]);
    let bad = BTreeMap::from([("a b".to_owned(), String::new())]);
    assert!(set_labels(&world.state, ConfigKind::Config, "app.conf", bad).is_err());
    assert!(set_labels(&world.state, ConfigKind::Secret, "app.conf", labels.clone()).is_err());
    let changes = set_labels(&world.state, ConfigKind::Config, "app.conf", labels.clone()).unwrap();
    world.must(changes.clone());
    let file = lookup::config(&world.state, ConfigKind::Config, "app.conf").unwrap();
    assert_eq!(
        (file.id, &file.labels, file.version),
        (id, &labels, Version(world.version))
    );
    assert_eq!(world.apply(changes), [Conflict::Outdated]);
    let same = set_labels(&world.state, ConfigKind::Config, "app.conf", labels).unwrap();
    assert_eq!(same, []);
}

#[test]
fn a_node_receives_each_config_once_and_only_while_its_tasks_need_it() {
    let mut world = World::new();
    let key = init_cluster(&mut world);
    let app = world.create("app.conf", config(3)).unwrap();
    let password = world.create("password", secret(3)).unwrap();
    let (nothing, mut sent) = config_assignments::complete(&world.state, NODES[0]);
    assert_eq!(
        (nothing.extent, nothing.key, nothing.put.len()),
        (Extent::Complete, None, 0)
    );
    let (_, mut sent_other) = config_assignments::complete(&world.state, NODES[1]);

    let plain = world
        .service(
            "plain",
            vec![reference(app, ConfigKind::Config, "app.conf")],
        )
        .unwrap();
    world.task(plain, NODES[0]);
    let set = config_assignments::difference(&world.state, NODES[0], &mut sent).unwrap();
    assert_eq!(
        (set.key, set.put[0].file),
        (None, app),
        "a config needs no key"
    );

    let both = vec![
        reference(app, ConfigKind::Config, "app.conf"),
        reference(password, ConfigKind::Secret, "password"),
    ];
    let web = world.service("web", both).unwrap();
    let tasks = [world.task(web, NODES[0]), world.task(web, NODES[0])];
    let set = config_assignments::difference(&world.state, NODES[0], &mut sent).unwrap();
    assert_eq!(
        (set.put.len(), set.put[0].file),
        (1, password),
        "configs are sent only once"
    );
    assert_eq!(
        (set.key, set.extent),
        (Some(key), Extent::Changes { remove: Vec::new() })
    );
    assert_eq!(
        config_assignments::difference(&world.state, NODES[0], &mut sent),
        None
    );
    assert_eq!(
        config_assignments::difference(&world.state, NODES[1], &mut sent_other),
        None
    );
    let (all, sent_all) = config_assignments::complete(&world.state, NODES[0]);
    assert_eq!(
        (all.put.len(), &sent_all),
        (2, &sent),
        "a new session receives everything"
    );

    // One task completes, the other one is stopped: now no task needs the secret.
    let task = tasks[0];
    let node = NODES[0];
    let observed = Observation::of(TaskState::Complete);
    world.must(vec![Change::ObserveTask {
        task,
        node,
        observed,
    }]);
    assert_eq!(
        config_assignments::difference(&world.state, NODES[0], &mut sent),
        None
    );
    world.must(vec![Change::RaiseDesired {
        task: tasks[1],
        desired: DesiredState::Shutdown,
    }]);
    let set = config_assignments::difference(&world.state, NODES[0], &mut sent).unwrap();
    assert_eq!((set.key, set.put.len()), (None, 0));
    assert_eq!(
        set.extent,
        Extent::Changes {
            remove: vec![password]
        }
    );
}

/// Creates the cluster and its secrets key.
fn init_cluster(world: &mut World) -> Secret {
    let cluster = crate::new_cluster::cluster();
    let key = cluster.secrets_key.clone();
    let cluster = common::cluster::Cluster {
        task_history: 2,
        ..cluster
    };
    world.must(vec![Change::InitCluster(Box::new(cluster))]);
    key
}

#[test]
fn no_rollback_to_a_version_whose_secret_was_removed() {
    let mut world = World::new();
    let old = world.create("a", secret(1)).expect("a secret");
    let service = world
        .service("web", vec![reference(old, ConfigKind::Secret, "a")])
        .expect("a service");
    let base = world.state.service(service).expect("a service").version;
    let (changes, _) =
        requests::update_service(&world.state, service, base, spec("web", Vec::new()))
            .expect("an update");
    world.must(changes);
    assert!(requests::roll_back(&world.state, "web", None).is_ok());
    let given = [old.to_string()];
    let changes =
        configs::remove(&world.state, ConfigKind::Secret, &given).expect("nothing uses it");
    world.must(changes);
    let error = requests::roll_back(&world.state, "web", None)
        .unwrap_err()
        .to_string();
    assert_eq!(
        error,
        "version 1 of web used a version of secret a that was removed: roll back to another \
         version (`skep service history web` lists them, `skep service rollback --to` selects \
         one), or update the service"
    );
}
