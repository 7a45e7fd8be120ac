//! What only large clusters reach: limits of a plan, slow agents, the second node subnet.

use crate::new_cluster::cluster;
use common::cluster::FEATURE_LEVEL;
use common::container::ContainerSpec;
use common::network::map::NetworkMap;
use common::node::{Node, NodeKind, NodeSpec, NodeState, Role};
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::task::assignment::{AssignedTasks, AssignmentSet};
use common::task::{Observation, TaskState};
use common::{IdGen, NodeId, ServiceId, Stamp, Timestamp, Version};
use manager_core::features::forecast::{self, ClusterCopy, Managers};
use manager_core::leader::assignments;
use manager_core::leader::outbox::Congestion;
use manager_core::leader::{AgentCommand, Digests, Hello, Input, Leader, Output, SessionId};
use manager_core::planner::draft::Draft;
use manager_core::planner::{CREATED_PER_PLAN_MAX, Planner};
use manager_core::state::State;
use manager_core::state::change::{Atomicity, Batch, Change};
use manager_core::state::outcome::{Applied, Event};
use manager_core::status::ClusterView;
use std::assert_matches;
use std::sync::Arc;

fn at(millis: u64) -> Stamp {
    Stamp {
        at: Timestamp(millis),
        ..Stamp::default()
    }
}

fn apply(state: &mut State, changes: Vec<Change>) -> Applied {
    let batch = Batch::new(state.clock(), Atomicity::BestEffort, changes);
    state.apply(Version(state.version().0 + 1), &batch)
}

/// The first one is the manager.
fn node(id: u64) -> Change {
    let spec = NodeSpec::of_role(if id == 1 { Role::Manager } else { Role::Worker });
    let address = ([10, 0, 0, 1], 7373).into();
    let mut node = Node::joining(
        NodeId(id),
        format!("n{id}").parse().expect("it is valid"),
        spec,
        address,
        NodeKind::Full,
    );
    node.status.state = NodeState::Ready;
    node.description.feature_level = FEATURE_LEVEL;
    Change::AddNode(Box::new(node))
}

fn with_nodes(nodes: u64) -> State {
    let mut state = State::default();
    let init = Change::InitCluster(Box::new(cluster()));
    let nodes = (1..=nodes).map(node);
    assert_eq!(
        apply(&mut state, [init].into_iter().chain(nodes).collect()).refused,
        []
    );
    state
}

fn service(id: u64, replicas: u32) -> Change {
    let task = TaskSpec::of_container(ContainerSpec::of_image(
        "web:1".parse().expect("it is valid"),
    ));
    let name = format!("s{id}").parse().expect("it is valid");
    let spec = Box::new(ServiceSpec::new(name, Mode::Replicated { replicas }, task));
    Change::CreateService {
        id: ServiceId(id),
        spec,
    }
}

/// Returns the number of plans.
fn plan_all(state: &mut State, plans_max: usize) -> usize {
    let mut planner = Planner::new(CREATED_PER_PLAN_MAX);
    let mut ids = IdGen::from_seed(1);
    planner.on_event(state, Event::Resync);
    let is_last = |_: &usize| {
        let plan = planner.plan(Draft::new(state, &Default::default(), at(1), &mut ids));
        let is_last = !plan.unfinished && plan.changes.is_empty();
        apply(state, plan.changes)
            .events
            .into_iter()
            .for_each(|it| planner.on_event(state, it));
        is_last
    };
    (1..=plans_max).find(is_last).unwrap_or(plans_max)
}

fn connect(leader: &mut Leader, id: u64, digests: Digests) -> Vec<AgentCommand> {
    let Node {
        description,
        kind,
        address,
        ..
    } = Node::clone(leader.state().node(NodeId(id)).expect("it is valid"));
    let hello = Box::new(Hello {
        description,
        images: None,
        volumes: None,
        kind,
        address,
        digests,
        milestone: None,
    });
    let opened = Input::SessionOpened {
        session: SessionId(id),
        node: NodeId(id),
        hello,
    };
    commands(leader.handle(opened, at(0)))
}

fn commands(outputs: Vec<Output>) -> Vec<AgentCommand> {
    let command = |it| {
        if let Output::Send { message, .. } = it {
            Some(message)
        } else {
            None
        }
    };
    outputs.into_iter().filter_map(command).collect()
}

fn elect(state: &State) -> Leader {
    Leader::new(
        NodeId(1),
        Arc::new(state.clone()),
        IdGen::from_seed(1),
        None,
        at(0),
    )
}

#[test]
fn a_huge_service_does_not_starve_a_small_one() {
    let mut state = with_nodes(10);
    apply(&mut state, vec![service(1, 25_000), service(2, 3)]);
    plan_all(&mut state, 2);
    assert_eq!(state.tasks_of(ServiceId(2)).count(), 3);
    assert!(state.task_count() < 25_003);
}

#[test]
fn plans_continue_until_all_services_are_checked() {
    let mut state = with_nodes(10);
    apply(&mut state, (1..=50).map(|it| service(it, 1_000)).collect());
    assert!(plan_all(&mut state, 100) < 100);
    assert!(state.nodes().all(|it| state.load(it.id).tasks == 5_000));
    assert_eq!(
        plan_all(&mut state, 100),
        3,
        "each plan checks 20,000 tasks"
    );
}

#[test]
fn a_new_leader_sends_only_what_has_changed() {
    let mut state = with_nodes(2);
    apply(&mut state, vec![service(1, 4)]);
    plan_all(&mut state, 10);
    let mut digests = Digests::default();
    let mut known = NetworkMap::default();
    let mut assigned = AssignedTasks::default();
    let mut received = |state: &State| {
        let commands = connect(&mut elect(state), 2, digests.clone());
        let [
            ..,
            AgentCommand::NetworkMap(map),
            AgentCommand::Assignments(set),
        ] = &commands[..]
        else {
            panic!("{commands:?}");
        };
        assigned.apply(set);
        known.update(map.clone());
        digests = Digests {
            map: known.digests(),
            configs: Default::default(),
            assignments: Some(assigned.digest()),
        };
        (
            map.peers.put.len(),
            matches!(set, AssignmentSet::Complete(_)),
        )
    };
    assert_eq!(received(&state), (2, true));
    assert_eq!(received(&state), (0, false));
    apply(&mut state, vec![node(3)]);
    assert_eq!(received(&state), (3, false));
    let task = state.tasks_on(NodeId(2)).next().expect("it is valid").id;
    apply(&mut state, vec![Change::RemoveTask { task }]);
    assert_eq!(received(&state), (0, true));
}

#[test]
fn a_new_leader_ignores_only_reports_that_say_nothing_new() {
    let mut state = with_nodes(1);
    apply(&mut state, vec![service(1, 1)]);
    plan_all(&mut state, 10);
    let task = state.tasks().next().expect("it is valid").id;
    let node = NodeId(1);
    let observed = Observation::of(TaskState::Running);
    apply(
        &mut state,
        vec![Change::ObserveTask {
            task,
            node,
            observed,
        }],
    );
    let mut leader = elect(&state);
    connect(&mut leader, 1, Digests::default());
    let mut report = |state, message: &str| {
        let observed = Observation {
            message: message.to_owned(),
            ..Observation::of(state)
        };
        let session = SessionId(1);
        let reports = vec![(task, observed)];
        leader.handle(
            Input::TaskReports {
                session,
                number: 1,
                reports,
            },
            at(1),
        );
        let is_planned = leader
            .plan_and_send(at(1))
            .0
            .iter()
            .any(|it| matches!(it, Output::Propose(_)));
        (leader.reported().message(task, state).is_some(), is_planned)
    };
    assert_eq!(report(TaskState::Running, ""), (false, false));
    assert_eq!(report(TaskState::Running, "unhealthy"), (true, false));
    assert_eq!(report(TaskState::Running, ""), (false, false));
    assert_eq!(report(TaskState::Failed, ""), (false, true));
}

#[test]
fn further_nodes_get_addresses_from_a_second_subnet() {
    let mut state = with_nodes(4_094);
    assert_eq!(apply(&mut state, vec![node(4_095)]).refused, []);
    let addresses = [4_094, 4_095].map(|it| {
        state
            .overlay_node_address(NodeId(it))
            .expect("it is valid")
            .0
    });
    assert_eq!(
        addresses.map(|it| it.to_string()),
        ["10.255.255.254", "10.255.224.1"]
    );
}

#[test]
fn a_forecast_is_short_and_counts_the_nodes_that_it_has_not_examined() {
    let mut state = with_nodes(1_000);
    apply(&mut state, (1..=1_000).map(|it| service(it, 1)).collect());

    let reported = Default::default();
    let mut ids = IdGen::from_seed(1);
    let mut planner = Planner::new(CREATED_PER_PLAN_MAX);
    planner.on_event(&state, Event::Resync);
    while state.task_count() < 1_000 {
        let plan = planner.plan(Draft::new(&state, &reported, at(1), &mut ids));
        assert_ne!(apply(&mut state, plan.changes).events, []);
    }

    let view = ClusterView {
        state: &state,
        reported: &reported,
        waiting: &Default::default(),
        now: at(2),
    };
    let managers = Managers {
        voters: [NodeId(1)].into(),
        responding: [NodeId(1)].into(),
    };
    let cluster = ClusterCopy::new(view, managers);

    let all = forecast::of_cluster(&cluster);
    assert_eq!(all.nodes.len(), 8);
    assert_eq!(all.nodes[0].node.as_str(), "n1");
    assert_eq!(all.omitted + all.unexamined, 992);
    assert!(all.unexamined > 900, "{}", all.unexamined);

    assert_eq!(forecast::of_node(&cluster, NodeId(1_000)).nodes.len(), 1);
}

/// Returns a leader that holds back all changes for the first node.
fn with_congested_session(state: &State) -> (Leader, SessionId) {
    let mut leader = elect(state);
    let session = SessionId(1);
    connect(&mut leader, 1, Digests::default());
    leader.plan_and_send(at(0));

    let congestion = Congestion::AssignmentsAndMap;
    leader.handle(
        Input::SessionCongested {
            session,
            congestion,
        },
        at(0),
    );
    (leader, session)
}

#[test]
fn a_slow_agent_skips_versions() {
    let mut state = with_nodes(1);
    let (mut leader, session) = with_congested_session(&state);

    for id in 2..6 {
        apply(&mut state, vec![node(id), service(id, 5)]);
        plan_all(&mut state, 10);

        let changed = Input::StateChanged {
            state: Arc::new(state.clone()),
            events: vec![Event::Resync],
        };
        leader.handle(changed, at(id));
        assert_eq!(commands(leader.plan_and_send(at(id)).0), []);
    }

    let sent = commands(leader.handle(Input::SessionDrained { session }, at(9)));
    let [
        AgentCommand::NetworkMap(map),
        AgentCommand::Assignments(set),
    ] = &sent[..]
    else {
        panic!("{sent:?}");
    };
    let mut assigned = AssignedTasks::default();
    assigned.apply(set);

    assert_eq!(map.peers.put.len(), 4);
    assert_eq!(assigned.0.len(), state.tasks_on(NodeId(1)).count());
}

#[test]
fn an_agent_that_waits_for_its_assignments_still_gets_the_map() {
    let mut state = with_nodes(1);
    let (mut leader, session) = with_congested_session(&state);

    apply(&mut state, vec![node(2), service(2, 5)]);
    plan_all(&mut state, 10);
    let changed = Input::StateChanged {
        state: Arc::new(state),
        events: vec![Event::Resync],
    };
    leader.handle(changed, at(2));
    assert_eq!(commands(leader.plan_and_send(at(2)).0), []);

    let congestion = Congestion::Assignments;
    leader.handle(
        Input::SessionCongested {
            session,
            congestion,
        },
        at(3),
    );
    let sent = commands(leader.plan_and_send(at(3)).0);
    assert_matches!(sent[..], [AgentCommand::NetworkMap(_)]);
}

/// Without the volume in its assignment, a node would not count the task as a writer of it.
#[test]
fn an_agent_that_has_missed_the_volume_of_an_image_gets_it_later() {
    for reconnects in [false, true] {
        let mut state = with_nodes(1);
        apply(&mut state, vec![service(1, 1)]);
        plan_all(&mut state, 10);
        let (mut leader, session) = with_congested_session(&state);

        let task = state.tasks_on(NodeId(1)).next().expect("it has a task").id;
        let paths = ["/data".to_owned()].into();
        let applied = apply(&mut state, vec![Change::AddImageVolumes { task, paths }]);
        let changed = Input::StateChanged {
            state: Arc::new(state.clone()),
            events: applied.events,
        };
        leader.handle(changed, at(1));
        assert_eq!(commands(leader.plan_and_send(at(1)).0), []);

        let sent = if reconnects {
            let digests = Digests {
                assignments: Some(assignments::assigned_to(&state, NodeId(1)).digest()),
                ..Digests::default()
            };
            connect(&mut leader, 1, digests);
            leader.plan_and_send(at(2)).0
        } else {
            leader.handle(Input::SessionDrained { session }, at(2))
        };

        let has_volume = |command: &AgentCommand| {
            let AgentCommand::Assignments(AssignmentSet::Changes { put, .. }) = command else {
                return false;
            };
            put.iter().any(|it| it.image_volumes.contains_key("/data"))
        };
        let sent = commands(sent);
        assert!(sent.iter().any(has_volume), "{reconnects}: {sent:?}");
    }
}
