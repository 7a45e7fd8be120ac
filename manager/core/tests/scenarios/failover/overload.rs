//! Slow is not dead: nodes that are overloaded or have just booted.

use crate::world::{Starts, World, description, spec, web};
use common::container::{Access, Mount, MountSource, VolumeMount};
use common::node::{Engine, NodeDescription};
use common::service::{Mode, ServiceSpec};
use common::task::TaskState;
use common::volume::{NamedVolume, VolumePolicy};
use common::{NodeId, TaskId};
use manager_core::leader::Input;
use std::sync::Arc;

const MINUTE_MS: u64 = 60_000;

impl World {
    fn overload(&mut self, node: u64, starts: Starts) {
        self.agents.overloaded.insert(node, starts);
        self.run(1_000);
    }

    /// Deploys the service so that the start of its task on this node hangs.
    fn deploy_with_hanging_start(&mut self, spec: ServiceSpec, node: u64) {
        self.agents.unnoticed_hang = Some(node);
        self.deploy(spec);
        self.agents.unnoticed_hang = None;
        self.overload(node, Starts::Hang);
    }

    fn force_update(&mut self, name: &str) {
        let changes = self.edit(name, |it| Arc::make_mut(&mut it.task).force += 1);
        self.request(changes);
    }

    fn starting_task(&self, node: u64) -> TaskId {
        let mut tasks = self.state.tasks_on(NodeId(node));
        let starting = tasks.find(|it| it.is_live() && it.status.state == TaskState::Assigned);
        starting.expect("a task is starting").id
    }
}

fn replicated(name: &str, replicas: u32) -> ServiceSpec {
    spec(name, Mode::Replicated { replicas })
}

fn with_volume(mut spec: ServiceSpec, name: Option<&str>) -> ServiceSpec {
    Arc::make_mut(&mut spec.task).container.mounts.push(Mount {
        target: "/data".to_owned(),
        access: Access::ReadWrite,
        source: MountSource::Volume(VolumeMount {
            name: name.map(str::to_owned),
            ..VolumeMount::default()
        }),
    });
    spec
}

#[test]
fn an_overloaded_node_keeps_its_tasks_and_gets_only_global_ones() {
    let mut cluster = World::with_leader(1, 2);
    cluster.deploy(web(3));
    cluster.overload(2, Starts::Finish);

    cluster.deploy(replicated("api", 6));
    cluster.deploy(spec("logs", Mode::Global));
    cluster.run(10 * MINUTE_MS);

    assert_eq!(cluster.created, []);
    assert_eq!(cluster.spread("web"), [1, 1, 1]);
    assert_eq!(cluster.spread("api"), [3, 0, 3]);
    assert_eq!(cluster.spread("logs"), [1, 1, 1]);
    assert_eq!(cluster.problems("node-down"), Vec::<String>::new());
    assert_eq!(
        cluster.problems("overloaded"),
        ["node rasp2 is overloaded, so new tasks prefer other nodes: it is slow"]
    );

    cluster.agents.overloaded.clear();
    cluster.run_until(|it| it.spread("api") == [2, 2, 2]);
    assert_eq!(cluster.problems("overloaded"), Vec::<String>::new());
}

#[test]
fn tasks_start_although_all_nodes_are_overloaded() {
    for workers in [0, 2] {
        let mut cluster = World::with_leader(1, workers);
        for node in 1..=1 + workers {
            cluster.overload(node, Starts::Hang);
        }

        // No task is replaced, however long it waits for its turn.
        cluster.deploy(web(6));
        cluster.run(8 * MINUTE_MS);
        for starts in cluster.agents.overloaded.values_mut() {
            *starts = Starts::Finish;
        }

        cluster.run_until(|it| it.running("web").count() == 6);
        assert_eq!(cluster.created, []);
    }
}

#[test]
fn a_task_whose_start_hangs_moves_after_five_minutes() {
    let mut cluster = World::with_leader(1, 1);
    cluster.deploy(replicated("api", 2));
    cluster.deploy_with_hanging_start(web(2), 2);

    cluster.run(4 * MINUTE_MS);
    assert_eq!(cluster.spread("web"), [1, 0]);
    assert_eq!(
        cluster.why("web"),
        ["on rasp2: its node is overloaded: it is slow"]
    );

    cluster.run_until(|it| it.spread("web") == [2, 0]);
    assert_eq!(cluster.spread("api"), [1, 1]);
    assert_eq!(cluster.created.len(), 1);
}

#[test]
fn a_task_waits_for_the_overloaded_primary_of_its_volume() {
    let mut cluster = World::with_leader(1, 1);
    cluster.deploy_with_hanging_start(with_volume(web(1), Some("data")), 1);
    let task = cluster.starting_task(1);

    cluster.run(8 * MINUTE_MS);
    assert_eq!(cluster.starting_task(1), task);

    cluster.overload(1, Starts::Finish);
    assert_eq!(cluster.spread("web"), [1, 0]);
    assert_eq!(cluster.created, []);
}

#[test]
fn a_task_that_waits_for_its_networks_stays_with_its_anonymous_volume() {
    let mut cluster = World::with_leader(1, 1);
    let mut without_primary = with_volume(web(1), None);
    let policies = &mut Arc::make_mut(&mut without_primary.task).volume_policies;
    policies.insert("web-anonymous-data".to_owned(), VolumePolicy::None);

    cluster.deploy(without_primary);
    assert_eq!(cluster.spread("web"), [1, 0]);
    cluster.agents.creating_networks = Some(1);

    // The second update replaces a task that is stuck.
    for _ in 0..2 {
        cluster.force_update("web");
        cluster.run(7 * MINUTE_MS);
    }
    assert_eq!(cluster.created.len(), 2);
    let task = cluster.starting_task(1);

    cluster.agents.creating_networks = None;
    cluster.run_until(|it| it.running("web").any(|it| it.id == task));
}

#[test]
fn a_volume_gets_no_primary_until_a_slow_engine_has_listed_its_volumes() {
    let mut cluster = World::with_leader(1, 1);
    cluster.agents.listing_volumes = Some(2);
    cluster.elect(1);

    cluster.deploy(with_volume(web(1), Some("data")));
    cluster.run(2 * MINUTE_MS);
    assert_eq!(cluster.spread("web"), [0, 0]);

    cluster.input(Input::Volumes {
        session: cluster.agents.sessions[&2],
        volumes: [("data".to_owned(), NamedVolume::default())].into(),
    });
    cluster.run(1_000);
    assert_eq!(cluster.spread("web"), [0, 1]);
}

#[test]
fn an_at_most_one_task_is_not_replaced_while_its_start_may_finish() {
    let mut cluster = World::with_leader(1, 1);
    let mut spec = web(1);
    Arc::make_mut(&mut spec.task).at_most_one = true;
    cluster.deploy_with_hanging_start(spec, 1);

    cluster.run(8 * MINUTE_MS);
    assert_eq!(cluster.spread("web"), [0, 0]);
    assert_eq!(
        cluster.why("web"),
        ["waits until the previous task on rasp1 has stopped"]
    );

    cluster.overload(1, Starts::Finish);
    cluster.run_until(|it| it.spread("web") == [0, 1]);
}

#[test]
fn an_update_waits_half_an_hour_for_an_overloaded_node() {
    let mut cluster = World::with_leader(1, 0);
    cluster.deploy(web(1));
    cluster.overload(1, Starts::Hang);
    cluster.force_update("web");

    let is_paused = |cluster: &World| {
        let update = cluster.service("web").update.as_ref();
        update.is_some_and(|it| it.state.is_paused())
    };
    cluster.run(29 * MINUTE_MS);
    assert!(!is_paused(&cluster));
    cluster.run_until(is_paused);
}

#[test]
fn a_node_that_boots_or_is_overloaded_may_be_silent_for_some_seconds() {
    let strains: [fn(&mut World); 2] = [
        |cluster| cluster.agents.booting = Some(4),
        |cluster| cluster.overload(4, Starts::Finish),
    ];
    for strain in strains {
        let mut cluster = World::with_leader(1, 3);
        cluster.deploy(web(4));
        strain(&mut cluster);
        cluster.run(1_000);

        cluster.cut(&[4]);
        cluster.run(5_000);
        assert!(cluster.state.is_up(NodeId(4)));

        cluster.run(2_000);
        assert!(!cluster.state.is_up(NodeId(4)));
    }
}

#[test]
fn a_node_keeps_the_description_of_its_engine_until_that_answers_again() {
    let mut cluster = World::with_leader(1, 1);
    let with_engine = NodeDescription {
        engine: Engine {
            version: "26.1.5".to_owned(),
            ..Engine::default()
        },
        ..description()
    };

    for reported in [with_engine.clone(), NodeDescription::default()] {
        cluster.input(Input::Described {
            session: cluster.agents.sessions[&2],
            description: Box::new(reported),
        });
        cluster.run(1_000);

        let node = cluster.state.node(NodeId(2)).expect("it is a member");
        assert_eq!(node.description, with_engine);
    }
}

#[test]
fn a_description_that_lasts_a_moment_does_not_stay_in_the_state() {
    let mut cluster = World::with_leader(1, 1);
    let stored = |cluster: &World| {
        cluster
            .state
            .node(NodeId(2))
            .expect("it is a member")
            .description
            .clone()
    };
    let usual = stored(&cluster);
    let holding = NodeDescription {
        floating_addresses: [[192, 168, 1, 50].into()].into(),
        ..usual.clone()
    };

    for reported in [holding, usual.clone()] {
        cluster.input(Input::Described {
            session: cluster.agents.sessions[&2],
            description: Box::new(reported),
        });
    }
    cluster.run(1_000);
    assert_eq!(stored(&cluster), usual);
}

#[test]
fn a_node_that_has_just_joined_gets_time_to_start_its_agent() {
    let mut cluster = World::with_leader(1, 1);
    cluster.cut(&[3]);
    cluster.join();

    let waited_ms = cluster.run_until(|it| {
        let node = it.state.node(NodeId(3)).expect("it has joined");
        node.status.state.is_down()
    });
    assert!((29_000..35_000).contains(&waited_ms), "{waited_ms}");
}
