//! Nodes and their descriptions.

use super::Malformed;
use super::field::{Field, enums, nested, same_messages};
use crate::v1;
use common::cluster::MembershipVersion;
use common::image::NodeImage;
use common::network::Protocol;
use common::network::external::{ExternalContainer, ExternalEndpoint};
use common::node::{
    Availability, Engine, Node, NodeDescription, NodeKind, NodeSpec, NodeState, NodeStatus, Role,
    UnsupportedLimit,
};

same_messages! {
    "node": NodeSpec;
    "description": NodeDescription;
    "external_container": ExternalContainer;
    "external_endpoint": ExternalEndpoint;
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

impl From<v1::MembershipVersion> for MembershipVersion {
    fn from(v1::MembershipVersion { term, index }: v1::MembershipVersion) -> Self {
        Self { term, index }
    }
}

impl From<MembershipVersion> for v1::MembershipVersion {
    fn from(MembershipVersion { term, index }: MembershipVersion) -> Self {
        Self { term, index }
    }
}

impl Field<v1::ForeignPort> for (Protocol, u16) {
    fn read(wire: v1::ForeignPort, field: &'static str) -> Result<Self, Malformed> {
        let protocol = Field::read(wire.protocol, field)?;
        let number = Field::read(wire.number, field)?;
        Ok((protocol, number))
    }

    fn write(&self) -> v1::ForeignPort {
        let (protocol, number) = self;
        v1::ForeignPort {
            protocol: protocol.write(),
            number: number.write(),
        }
    }
}

impl From<v1::Engine> for Engine {
    fn from(wire: v1::Engine) -> Engine {
        // Unknown values are left out, because an agent can be newer than this manager.
        let unsupported_limits = wire
            .unsupported_limits
            .into_iter()
            .filter_map(|number| Field::read(number, "unsupported_limits").ok())
            .collect();

        Engine {
            version: wire.version,
            api_version: wire.api_version,
            labels: wire.labels,
            unsupported_limits,
            gpu_drivers: wire.gpu_drivers.into_iter().collect(),
            networks: wire.networks.into_iter().collect(),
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
            gpu_drivers: engine.gpu_drivers.iter().cloned().collect(),
            networks: engine.networks.iter().cloned().collect(),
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
            status: Some(v1::NodeStatus::from(&node.status)),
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
