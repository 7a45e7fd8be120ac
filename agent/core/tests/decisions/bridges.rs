//! The calls that a slow engine gets for the bridge networks of a node.

use crate::network::view;
use agent_core::lease::BootTime;
use agent_core::network::LocalView;
use agent_core::network::bridges::{
    BridgeCall, BridgeFailure, BridgeOutcome, BridgePlanner, BridgeStatus, ExistingNetwork,
};
use common::NetworkId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The network of the service in [`view`].
const FRONT: NetworkId = NetworkId(1);
const BACK: NetworkId = NetworkId(2);

struct Node {
    planner: BridgePlanner,
    view: LocalView,
    awaited: BTreeSet<NetworkId>,
    now: BootTime,
}

impl Node {
    /// A node with a task on `FRONT`, whose engine has listed these networks.
    fn with_bridges(listed: Vec<ExistingNetwork>) -> Node {
        let mut view = view();
        let segment = Arc::clone(&view.map.segments[&FRONT]);
        view.map.segments.insert(BACK, segment);

        let mut node = Node {
            planner: BridgePlanner::default(),
            view,
            awaited: BTreeSet::new(),
            now: BootTime(0),
        };
        node.planner.refresh();
        assert_eq!(node.next(), Some(BridgeCall::List));
        node.finish(BridgeOutcome::Listed(Ok(listed)));
        node
    }

    fn next(&mut self) -> Option<BridgeCall> {
        self.planner.next_call(&self.view, &self.awaited, self.now)
    }

    /// Sleeps as long as the planner asks for.
    fn next_after_sleep(&mut self) -> Option<BridgeCall> {
        assert_eq!(self.next(), None);
        self.now = self.planner.next_check(self.now)?;
        self.next()
    }

    fn finish(&mut self, outcome: BridgeOutcome) {
        self.planner.finished(outcome, self.now);
    }

    fn end_tasks(&mut self) {
        for service in self.view.map.services.values_mut() {
            Arc::make_mut(service).tasks.clear();
        }
    }

    fn is_ready(&self, network: NetworkId) -> bool {
        matches!(self.planner.status(network), BridgeStatus::Ready(_))
    }
}

fn existing(network: NetworkId) -> ExistingNetwork {
    ExistingNetwork {
        network,
        name: network.to_string(),
        is_outdated: false,
    }
}

fn unanswered() -> BridgeFailure {
    let detail = "no answer".to_owned();
    BridgeFailure::Unanswered { detail }
}

fn collided() -> BridgeFailure {
    let detail = "pool overlaps".to_owned();
    BridgeFailure::Collided { detail }
}

fn refused() -> BridgeFailure {
    let detail = "refused".to_owned();
    BridgeFailure::Refused { detail }
}

#[test]
fn the_engine_gets_one_call_at_a_time() {
    let mut node = Node::with_bridges(Vec::new());
    node.awaited = [FRONT, BACK].into();
    node.planner.refresh();

    for network in [FRONT, BACK] {
        assert_eq!(node.next(), Some(BridgeCall::Create(network)));
        assert_eq!(node.next(), None);
        node.finish(BridgeOutcome::Created(network, Ok(existing(network))));
        assert!(node.is_ready(network));
    }
    assert_eq!(node.next(), Some(BridgeCall::List));
}

#[test]
fn unanswered_creations_are_repeated_in_turns_and_fail_no_task() {
    let mut node = Node::with_bridges(Vec::new());
    node.awaited = [FRONT, BACK].into();
    assert_eq!(node.next(), Some(BridgeCall::Create(FRONT)));

    for (failed, next) in [(FRONT, BACK), (BACK, FRONT), (FRONT, BACK)] {
        node.now = node.now + Duration::from_secs(600);
        node.finish(BridgeOutcome::Created(failed, Err(unanswered())));
        assert_eq!(node.planner.status(failed), BridgeStatus::Pending);
        assert_eq!(node.next_after_sleep(), Some(BridgeCall::Create(next)));
    }
}

#[test]
fn a_collision_becomes_a_refusal_only_if_it_lasts() {
    let mut node = Node::with_bridges(Vec::new());
    node.awaited = [FRONT].into();
    assert_eq!(node.next(), Some(BridgeCall::Create(FRONT)));

    for _ in 0..3 {
        node.finish(BridgeOutcome::Created(FRONT, Err(collided())));
        assert_eq!(node.planner.status(FRONT), BridgeStatus::Pending);
        assert_eq!(node.next_after_sleep(), Some(BridgeCall::Create(FRONT)));
        node.now = node.now + Duration::from_secs(60);
    }

    node.finish(BridgeOutcome::Created(FRONT, Err(collided())));
    assert_eq!(
        node.planner.status(FRONT),
        BridgeStatus::Refused(&collided())
    );
}

#[test]
fn a_refusal_waits_for_its_task_and_the_next_task_gets_another_attempt() {
    let mut node = Node::with_bridges(Vec::new());
    node.awaited = [FRONT].into();
    assert_eq!(node.next(), Some(BridgeCall::Create(FRONT)));

    node.awaited.clear();
    node.finish(BridgeOutcome::Created(FRONT, Err(refused())));
    assert_eq!(node.next_after_sleep(), None);
    assert_eq!(
        node.planner.status(FRONT),
        BridgeStatus::Refused(&refused())
    );

    node.planner.forget_refusal(FRONT);
    assert_eq!(node.next(), None);
    node.awaited = [FRONT].into();
    assert_eq!(node.next(), Some(BridgeCall::Create(FRONT)));
}

#[test]
fn a_bridge_outlasts_the_back_off_of_its_task_but_not_its_service() {
    let removal = Some(BridgeCall::Remove(existing(FRONT)));

    let mut node = Node::with_bridges(vec![existing(FRONT)]);
    assert_eq!(node.next_after_sleep(), None);
    node.end_tasks();
    assert_eq!(node.next_after_sleep(), removal);
    assert!(BootTime(0).until(node.now) > Duration::from_secs(300));

    let mut node = Node::with_bridges(vec![existing(FRONT)]);
    node.view.map.services.clear();
    assert_eq!(node.next(), removal);
}

#[test]
fn no_container_gets_a_bridge_whose_removal_is_unanswered() {
    let mut node = Node::with_bridges(vec![existing(BACK)]);
    let removal = Some(BridgeCall::Remove(existing(BACK)));
    assert_eq!(node.next(), removal);

    node.awaited = [BACK].into();
    node.finish(BridgeOutcome::Removed(BACK, Err(unanswered())));
    assert!(!node.is_ready(BACK));
    assert_eq!(node.next_after_sleep(), removal);

    node.finish(BridgeOutcome::Removed(BACK, Ok(())));
    assert_eq!(node.next(), Some(BridgeCall::Create(BACK)));
}

#[test]
fn an_outdated_bridge_in_use_stays_and_delays_no_creation() {
    let outdated = ExistingNetwork {
        is_outdated: true,
        ..existing(FRONT)
    };
    let mut node = Node::with_bridges(vec![outdated.clone()]);
    let removal = Some(BridgeCall::Remove(outdated));
    assert!(!node.is_ready(FRONT));
    assert_eq!(node.next(), removal);

    node.finish(BridgeOutcome::Removed(FRONT, Err(refused())));
    assert!(node.is_ready(FRONT));
    assert_eq!(node.next_after_sleep(), None);

    node.planner.retry_removals();
    node.awaited = [BACK].into();
    assert_eq!(node.next(), Some(BridgeCall::Create(BACK)));
    node.finish(BridgeOutcome::Created(BACK, Ok(existing(BACK))));
    assert_eq!(node.next(), removal);
}
