//! The log reader while tasks and nodes come and go.

use common::container::ContainerSpec;
use common::node::{DownReason, Node, NodeKind, NodeSpec, NodeState, Role};
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::task::{DesiredState, Observation, Placement, Slot, Task, TaskState, TaskStatus};
use common::{NodeId, ServiceId, Stamp, TaskId, Timestamp, Version};
use manager_core::features::log_reader::{
    LineSource, LogReader, MissingLogs, Output, Query, SubscriptionEnd, SubscriptionId, Target,
};
use manager_core::state::State;
use manager_core::state::change::{Atomicity, Batch, Change};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const SERVICE: ServiceId = ServiceId(7);
const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const ONE: TaskId = TaskId(11);
const TWO: TaskId = TaskId(12);
const EARLY: &str = "2026-03-01T12:00:00.100000000Z";
const LATE: &str = "2026-03-01T12:00:05.200000000Z";
const EARLY_SECONDS: i64 = 1_772_366_400;
const PLAIN: Query = Query {
    follow: false,
    tail: Some(5),
    since_seconds: 0,
    until_seconds: 0,
};
const FOLLOW: Query = Query {
    follow: true,
    ..PLAIN
};

struct World {
    state: State,
    version: u64,
    connected: BTreeSet<NodeId>,
}

impl World {
    /// Two connected nodes and a service without tasks.
    fn new() -> World {
        let mut world = World {
            state: State::default(),
            version: 0,
            connected: [A, B].into(),
        };
        for (id, name) in [(A, "a"), (B, "b")] {
            let address = ([10, 0, 0, 1], 7373).into();
            let spec = NodeSpec::of_role(Role::Worker);
            let mut node = Node::joining(
                id,
                name.parse().expect("a name"),
                spec,
                address,
                NodeKind::Full,
            );
            node.status.state = NodeState::Ready;
            world.commit(Change::AddNode(Box::new(node)));
        }
        let image = "web:1".parse().expect("an image");
        let name = "web".parse().expect("a name");
        let task = TaskSpec::of_container(ContainerSpec::of_image(image));
        let spec = ServiceSpec::new(name, Mode::Replicated { replicas: 2 }, task);
        world.commit(Change::CreateService {
            id: SERVICE,
            spec: Box::new(spec),
        });
        world
    }

    fn commit(&mut self, change: Change) {
        self.version += 1;
        let stamp = Stamp {
            at: Timestamp(self.version),
            ..Stamp::default()
        };
        let batch = Batch::new(stamp, Atomicity::AllOrNothing, vec![change]);
        let applied = self.state.apply(Version(self.version), &batch);
        assert!(applied.refused.is_empty(), "{:?}", applied.refused);
    }

    fn task(&mut self, id: TaskId, slot: u32, node: NodeId) {
        let created = Stamp {
            at: Timestamp(self.version),
            ..Stamp::default()
        };
        self.commit(Change::CreateTask(Box::new(Task {
            network_owner: None,
            id,
            service: SERVICE,
            slot: Slot::Replica(slot),
            template: self.state.service(SERVICE).expect("it exists").template,
            placement: Placement::OnNode(node),
            desired: DesiredState::Running,
            status: TaskStatus {
                state: TaskState::Assigned,
                since: created,
                failure: None,
            },
            created,
            ran: None,
            addresses: BTreeMap::new(),
        })));
    }

    fn runs(&mut self, task: TaskId, node: NodeId) {
        let observed = Observation::of(TaskState::Running);
        self.commit(Change::ObserveTask {
            task,
            node,
            observed,
        });
    }

    fn set_state(&mut self, node: NodeId, state: NodeState) {
        let schedulable_at = Timestamp(0);
        self.commit(Change::SetNodeState {
            node,
            state,
            schedulable_at,
            flaps: 0,
        });
    }

    fn fails(&mut self, node: NodeId) {
        let reason = DownReason::Silent {
            for_at_least: Duration::from_secs(2),
        };
        self.set_state(node, NodeState::Down(reason));
    }

    fn update(&self, reader: &mut LogReader) -> Vec<Output> {
        reader.update(&self.state, |node| self.connected.contains(&node))
    }

    fn read(&self, query: Query) -> (LogReader, Vec<Output>) {
        let mut reader = LogReader::new(vec![Target::Service(SERVICE)], query, BTreeMap::new());
        let out = self.update(&mut reader);
        (reader, out)
    }
}

fn subscribed(output: &Output) -> (SubscriptionId, NodeId, Query) {
    match output {
        Output::Subscribe {
            subscription,
            node,
            query,
            ..
        } => (*subscription, *node, *query),
        Output::Missing(_) => panic!("not a subscription: {output:?}"),
    }
}

fn missing(node: NodeId, task: TaskId) -> MissingLogs {
    MissingLogs {
        node,
        tasks: vec![task],
    }
}

#[test]
fn without_follow_a_client_gets_the_existing_logs() {
    let mut world = World::new();
    world.task(ONE, 1, A);
    world.task(TWO, 2, B);
    world.runs(ONE, A);
    let (mut reader, out) = world.read(PLAIN);
    let [first, second] = &out[..] else {
        panic!("not two subscriptions: {out:?}")
    };
    let (first, at_a, query) = subscribed(first);
    let (second, at_b, _) = subscribed(second);
    assert_eq!((at_a, at_b, query), (A, B, PLAIN));
    let source = LineSource {
        task_name: "web.1",
        node_name: "a",
    };
    assert_eq!(reader.line(first, ONE, EARLY), Some(source));
    assert_eq!(
        reader.line(first, TWO, EARLY),
        None,
        "a task of another node"
    );
    assert_eq!(reader.ended(first, SubscriptionEnd::Complete), None);
    assert!(!reader.is_complete(&world.state));
    assert_eq!(reader.ended(second, SubscriptionEnd::Complete), None);
    assert!(reader.is_complete(&world.state));
    assert_eq!(world.update(&mut reader), []);
}

#[test]
fn an_unavailable_node_does_not_delay_the_client() {
    let mut world = World::new();
    world.task(ONE, 1, A);
    world.task(TWO, 2, B);
    let (mut reader, out) = world.read(PLAIN);
    assert_eq!(
        reader.ended(subscribed(&out[0]).0, SubscriptionEnd::Complete),
        None
    );
    let lost = reader.ended(subscribed(&out[1]).0, SubscriptionEnd::Interrupted);
    assert_eq!(lost, Some(missing(B, TWO)));
    assert!(reader.is_complete(&world.state));
    world.fails(B);
    let (_, out) = world.read(PLAIN);
    assert_eq!(out[0], Output::Missing(missing(B, TWO)));
    assert_eq!((subscribed(&out[1]).1, out.len()), (A, 2));
}

#[test]
fn with_follow_a_client_gets_the_logs_of_new_tasks() {
    let mut world = World::new();
    let (mut reader, out) = world.read(FOLLOW);
    assert_eq!(out, []);
    world.task(ONE, 1, A);
    assert_eq!(
        world.update(&mut reader),
        [],
        "there may be no container yet"
    );
    world.runs(ONE, A);
    let out = world.update(&mut reader);
    let (subscription, node, query) = subscribed(&out[0]);
    assert_eq!(
        (node, query),
        (
            A,
            Query {
                tail: None,
                ..FOLLOW
            }
        ),
        "all lines of a new task"
    );
    assert_eq!(world.update(&mut reader), [], "only one subscription");
    world.task(TWO, 2, B);
    world.runs(TWO, B);
    let out = world.update(&mut reader);
    let (other, node, _) = subscribed(&out[0]);
    assert_eq!(node, B);
    assert_eq!(reader.ended(subscription, SubscriptionEnd::Complete), None);
    assert_eq!(world.update(&mut reader), [], "the log is complete");
    let base = world.state.service(SERVICE).expect("it exists").version;
    world.commit(Change::RemoveService {
        service: SERVICE,
        base,
    });
    assert!(
        !reader.is_complete(&world.state),
        "the last lines are still missing"
    );
    assert_eq!(reader.ended(other, SubscriptionEnd::Complete), None);
    assert!(reader.is_complete(&world.state));
}

#[test]
fn with_follow_a_client_continues_when_a_node_returns() {
    let mut world = World::new();
    world.task(ONE, 1, A);
    world.runs(ONE, A);
    let (mut reader, out) = world.read(FOLLOW);
    let subscription = subscribed(&out[0]).0;
    assert!(reader.line(subscription, ONE, EARLY).is_some());
    world.fails(A);
    assert_eq!(
        reader.ended(subscription, SubscriptionEnd::Interrupted),
        None
    );
    assert_eq!(
        world.update(&mut reader),
        [Output::Missing(missing(A, ONE))]
    );
    assert_eq!(world.update(&mut reader), [], "only one notification");
    world.connected.remove(&A);
    world.set_state(A, NodeState::Ready);
    assert_eq!(
        world.update(&mut reader),
        [],
        "the agent is not connected yet"
    );
    world.connected.insert(A);
    let out = world.update(&mut reader);
    let (again, _, query) = subscribed(&out[0]);
    assert_eq!((query.tail, query.since_seconds), (None, EARLY_SECONDS));
    assert_eq!(
        reader.line(subscription, ONE, LATE),
        None,
        "the old subscription has ended"
    );
    assert_eq!(reader.line(again, ONE, EARLY), None, "already delivered");
    assert!(reader.line(again, ONE, LATE).is_some());
    // The engine was restarted.
    assert_eq!(reader.ended(again, SubscriptionEnd::Interrupted), None);
    let out = world.update(&mut reader);
    assert_eq!((subscribed(&out[0]).1, out.len()), (A, 1));
}

#[test]
fn a_node_that_opens_no_stream_is_reported_and_gets_a_new_subscription() {
    let mut world = World::new();
    world.task(ONE, 1, A);
    world.runs(ONE, A);
    let (mut reader, out) = world.read(FOLLOW);
    let ended = reader.ended(subscribed(&out[0]).0, SubscriptionEnd::NotOpened);
    assert_eq!(ended, Some(missing(A, ONE)));
    let out = world.update(&mut reader);
    assert_eq!((subscribed(&out[0]).1, out.len()), (A, 1));
    let ended = reader.ended(subscribed(&out[0]).0, SubscriptionEnd::NotOpened);
    assert_eq!(ended, None, "only one notification");
}
