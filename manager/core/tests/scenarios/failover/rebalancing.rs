//! Stateless services spread to nodes that return or join.

use crate::world::{World, web};
use common::container::{Access, BindMount, ContainerNetwork, Mount, MountSource};
use common::network::ListeningPorts;
use common::node::load::NodeLoad;
use common::service::{ServiceSpec, TaskSpec};
use common::task::{Observation, TaskState};
use common::volume::VolumePolicy;
use expect_test::expect;
use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

/// `rasp1` has all tasks, and two more nodes have just joined.
fn lopsided(spec: ServiceSpec) -> World {
    let mut cluster = World::with_leader(1, 0);
    cluster.deploy(spec);
    cluster.join();
    cluster.join();
    cluster.run(1_000);
    cluster
}

/// Does what `skep status` advises for an uneven service.
fn restart(cluster: &mut World) {
    let update = cluster.edit("web", |it| Arc::make_mut(&mut it.task).force += 1);
    cluster.request(update);
}

fn bind_mount(access: Access) -> Mount {
    let source = MountSource::Bind(BindMount::of_path("/srv"));
    Mount {
        target: "/data".to_owned(),
        access,
        source,
    }
}

fn mount_docker_socket(task: &mut TaskSpec) {
    let source = MountSource::Bind(BindMount::of_path("/var/run/docker.sock"));
    task.container.mounts = vec![Mount {
        source,
        ..bind_mount(Access::ReadWrite)
    }];
}

fn read_with_policy(task: &mut TaskSpec, policy: VolumePolicy) {
    task.container.mounts = vec![bind_mount(Access::ReadOnly)];
    task.volume_policies.insert("/srv".to_owned(), policy);
}

#[test]
fn a_returned_node_gets_tasks_one_at_a_time_and_start_first() {
    let mut cluster = World::with_leader(1, 2);
    cluster.deploy(ServiceSpec {
        name: "api".parse().expect("a name"),
        ..web(6)
    });
    cluster.deploy(web(6));
    cluster.cut(&[3]);
    cluster.run(10_000);

    cluster.heal(&[3]);
    cluster.created.clear();
    let waited = cluster.run_until(|it| !it.created.is_empty());
    assert_eq!(waited / 1_000, 60);

    cluster.run_until(|it| {
        let running = ["api", "web"].map(|name| it.running(name).count());
        assert_matches!(running, [6, 6] | [6, 7] | [7, 6]);
        it.spread("api") == [2, 2, 2] && it.spread("web") == [2, 2, 2]
    });

    cluster.run(200_000);
    assert_eq!(cluster.created.len(), 4, "no task moves twice");
}

#[test]
fn a_node_that_comes_and_goes_gets_no_tasks() {
    let mut cluster = World::with_leader(1, 2);
    cluster.deploy(web(6));

    for _ in 0..5 {
        cluster.cut(&[3]);
        cluster.run(5_000);
        cluster.heal(&[3]);
        cluster.run(45_000);
    }

    assert_eq!(
        cluster.created.len(),
        2,
        "only the first failover replaces tasks"
    );
}

#[test]
fn only_stateless_services_move() {
    type Case = (fn(&mut TaskSpec), [usize; 3]);
    let cases: [Case; 8] = [
        (
            |it| it.container.mounts = vec![bind_mount(Access::ReadOnly)],
            [3, 0, 0],
        ),
        (|it| read_with_policy(it, VolumePolicy::None), [1, 1, 1]),
        (mount_docker_socket, [1, 1, 1]),
        (
            |it| it.container.mounts = vec![bind_mount(Access::ReadWrite)],
            [3, 0, 0],
        ),
        (|it| read_with_policy(it, VolumePolicy::Strict), [3, 0, 0]),
        (|it| it.at_most_one = true, [3, 0, 0]),
        (
            |it| it.container.network = ContainerNetwork::Host,
            [3, 0, 0],
        ),
        (
            |it| it.constraints = vec!["node.hostname!=rasp2".parse().expect("valid")],
            [2, 0, 1],
        ),
    ];

    for (number, (edit, spread)) in cases.into_iter().enumerate() {
        let mut spec = web(3);
        edit(Arc::make_mut(&mut spec.task));

        let mut cluster = lopsided(spec);
        cluster.run(100_000);

        assert_eq!(cluster.spread("web"), spread, "case {number}");
    }
}

#[test]
fn a_node_without_free_memory_gets_no_tasks() {
    let mut cluster = lopsided(web(4));
    let full = NodeLoad {
        memory_bytes: 450 << 20,
        memory_total_bytes: 512 << 20,
        ..NodeLoad::default()
    };

    cluster.agents.loads.insert(2, full);
    cluster.run(100_000);

    assert_eq!(cluster.spread("web"), [2, 0, 2]);
}

#[test]
fn zones_count_more_than_nodes() {
    let mut spec = web(8);
    Arc::make_mut(&mut spec.task).spread = vec!["node.labels.zone".to_owned()];
    let mut cluster = lopsided(spec);

    let labels = [("zone".to_owned(), "b".to_owned())].into();
    let changes = cluster.edit_node("rasp3", |it| it.labels = labels);
    cluster.request(changes);
    cluster.run(150_000);

    assert_eq!(cluster.spread("web"), [2, 2, 4]);
}

#[test]
fn a_restart_spreads_the_tasks_if_rebalancing_is_off() {
    let mut cluster = lopsided(ServiceSpec {
        no_rebalance: true,
        ..web(6)
    });
    cluster.run(100_000);
    expect![[r#"
        [
            "service web runs all tasks on one node: automatic rebalancing is off",
        ]
    "#]]
    .assert_debug_eq(&cluster.problems("unbalanced"));

    restart(&mut cluster);
    cluster.run(100_000);
    assert_eq!(cluster.spread("web"), [2, 2, 2]);
}

#[test]
fn the_next_leader_finishes_a_move() {
    let mut cluster = lopsided(web(6));
    cluster.run_until(|it| it.service("web").rebalancing.task_move.is_some());

    cluster.elect(1);
    let took = cluster.run_until(|it| it.service("web").rebalancing.task_move.is_none());
    cluster.run(100_000);

    assert_eq!(cluster.spread("web"), [2, 2, 2]);
    assert_eq!(cluster.created.len(), 4);
    assert!(took < 20_000, "{took} ms");
}

#[test]
fn a_failed_move_keeps_the_old_task_and_is_not_repeated() {
    let mut cluster = lopsided(web(3));
    let before = Vec::from_iter(cluster.running("web").map(|it| it.id));

    cluster.agents.failing = [2, 3].into();
    cluster.run(250_000);

    assert_eq!(
        Vec::from_iter(cluster.running("web").map(|it| it.id)),
        before
    );
    assert_eq!(cluster.created.len(), 1);
    assert!(cluster.why("web").is_empty());
    expect![[r#"
        [
            "service web is spread unevenly: cannot move web.3 on rasp3: exited with code 1",
        ]
    "#]]
    .assert_debug_eq(&cluster.problems("unbalanced"));

    cluster.agents.failing.clear();
    restart(&mut cluster);
    cluster.run_until(|it| it.spread("web") == [1, 1, 1]);
}

#[test]
fn an_update_cancels_a_move_and_no_other_one_begins() {
    let mut cluster = lopsided(web(6));
    cluster.run_until(|it| it.service("web").rebalancing.task_move.is_some());

    let update = cluster.edit("web", |spec| {
        Arc::make_mut(&mut spec.task).force = 1;
        spec.update.delay = Duration::from_secs(30);
    });
    cluster.request(update);

    cluster.run(100);
    cluster.run_until(|it| {
        let service = it.service("web");
        assert_eq!(service.rebalancing.task_move, None);
        service
            .update
            .as_ref()
            .is_some_and(|it| !it.state.is_under_way())
    });
}

#[test]
fn a_single_replica_returns_to_the_data_of_its_stack() {
    let of_stack = |name: &str| ServiceSpec {
        name: name.parse().expect("a name"),
        stack: Some("shop".parse().expect("a name")),
        ..web(1)
    };
    let mut database = of_stack("db");
    let task = Arc::make_mut(&mut database.task);
    task.container.mounts = vec![bind_mount(Access::ReadWrite)];
    task.constraints = vec!["node.hostname==rasp2".parse().expect("a constraint")];

    let mut cluster = World::with_leader(1, 1);
    cluster.deploy(database);
    cluster.run(20_000);
    cluster.deploy(of_stack("web"));
    assert_eq!(cluster.spread("web"), [0, 1]);

    cluster.cut(&[2]);
    cluster.run(100_000);
    assert_eq!(cluster.spread("web"), [1, 0]);

    cluster.heal(&[2]);
    cluster.run_until(|it| {
        assert!(it.running("web").count() <= 1);
        it.spread("web") == [0, 1]
    });
}

#[test]
fn single_replicas_stay_where_they_are() {
    let names = ["a", "b", "c", "d", "e", "f"];
    let mut cluster = World::with_leader(1, 0);
    for name in names {
        cluster.deploy(ServiceSpec {
            name: name.parse().expect("a name"),
            ..web(1)
        });
    }
    cluster.join();
    cluster.join();
    cluster.run(100_000);
    assert_eq!(cluster.created, []);
}

#[test]
fn a_service_that_listens_late_is_not_moved() {
    let mut cluster = lopsided(web(3));
    let task = cluster.running("web").next().expect("it runs").id;

    let observed = Observation {
        message: "port 80 was not open 5 s after the start".to_owned(),
        listening_ports: Some(ListeningPorts::new([80].into())),
        ..Observation::of(TaskState::Running)
    };
    cluster.report_to_leader(task, observed);
    cluster.run(100_000);

    assert_eq!(cluster.spread("web"), [3, 0, 0]);
}
