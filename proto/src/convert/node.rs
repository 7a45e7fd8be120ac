//! Nodes and their descriptions.

use super::field::{Field, enums, fields, nested, same_messages};
use crate::v1;
use common::image::NodeImage;
use common::network::Protocol;
use common::node::{
    Availability, Engine, Node, NodeDescription, NodeKind, NodeSpec, NodeState, NodeStatus, Role,
    UnsupportedLimit,
};

same_messages! {
    "node": NodeSpec;
    "description": NodeDescription;
    "image": NodeImage;
}

enums! {
    "role": v1::Role = Role { Worker Manager }
    "availability": v1::Availability = Availability { Active Pause Drain }
    "kind": v1::NodeKind = NodeKind { Full AgentOnly }
    "unsupported_limits": v1::engine::UnsupportedLimit = UnsupportedLimit {
        MemoryLimit CpuLimit PidsLimit
    }
}

fields! {
    (Protocol, u16) as v1::ForeignPort:
        |wire, field| Ok((Field::read(wire.protocol, field)?, Field::read(wire.number, field)?)),
        |it| v1::ForeignPort { protocol: it.0.write(), number: it.1.write() };
}

impl From<v1::Engine> for Engine {
    fn from(wire: v1::Engine) -> Engine {
        // Ignores unknown values: agents can be newer than this manager.
        let limits = wire.unsupported_limits.into_iter();
        Engine {
            version: wire.version,
            api_version: wire.api_version,
            labels: wire.labels,
            unsupported_limits: limits.filter_map(|it| Field::read(it, "").ok()).collect(),
        }
    }
}

impl From<&Engine> for v1::Engine {
    fn from(engine: &Engine) -> v1::Engine {
        v1::Engine {
            version: engine.version.clone(),
            api_version: engine.api_version.clone(),
            labels: engine.labels.clone(),
            unsupported_limits: engine.unsupported_limits.write(),
        }
    }
}

nested! { : v1::Engine, Engine }

impl From<&NodeStatus> for v1::NodeStatus {
    fn from(status: &NodeStatus) -> v1::NodeStatus {
        use v1::node_status::State;
        let (state, reason) = match &status.state {
            NodeState::Joining => (State::Joining, String::new()),
            NodeState::Ready => (State::Ready, String::new()),
            NodeState::Down(reason) => (State::Down, reason.to_string()),
        };
        v1::NodeStatus {
            state: state.into(),
            reason,
            since: status.since.write(),
        }
    }
}

impl From<&Node> for v1::Node {
    fn from(node: &Node) -> v1::Node {
        v1::Node {
            id: node.id.write(),
            version: node.version.write(),
            created: node.created.write(),
            updated: node.updated.write(),
            name: node.name.to_string(),
            spec: node.spec.write(),
            address: node.address.to_string(),
            kind: node.kind.write(),
            description: node.description.write(),
            status: Some((&node.status).into()),
        }
    }
}

/// Converts an availability. One that is not specified means active.
pub fn availability(wire: v1::Availability) -> Availability {
    match wire {
        v1::Availability::Unspecified | v1::Availability::Active => Availability::Active,
        v1::Availability::Pause => Availability::Pause,
        v1::Availability::Drain => Availability::Drain,
    }
}
