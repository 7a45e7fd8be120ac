//! Commands and their replies.

use super::field::{messages, oneof_messages, oneofs, same_messages};
use crate::v1::{self, Empty, command, reply, risks};
use common::command::{
    Command, NewVolume, NodeUpdate, Receipt, Replicas, Reply, Risks, StackRequest, VolumeRemoval,
    VolumeRestore,
};

// `build.rs` generates the conversion of each command from its message.
include!(concat!(env!("OUT_DIR"), "/commands.rs"));

oneof_messages! {
    "command": v1::Command = Command;
    "reply": v1::Reply = Reply;
    "risks": v1::Risks = Risks;
}

same_messages! {
    "node": NodeUpdate;
    "receipt": Receipt;
    "removal": VolumeRemoval;
    "replicas": Replicas;
    "restore": VolumeRestore;
    "stack": StackRequest;
}

messages! {
    "volume": v1::CreateVolumeRequest = NewVolume { name node driver options labels }
}

oneofs! {
    risks::Of = Risks {
        [Refuse(Empty {})] = [Refuse];
        [CannotAsk(Empty {})] = [CannotAsk];
        [Accept(risks::Confirmed { lines })] = [Accept(lines)] lines;
        [AcceptAll(Empty {})] = [AcceptAll];
    }
    reply::Of = Reply {
        [Done(Empty {})] = [Done];
        [Service(revision)] = [Service(revision)] revision;
        [RolledBack(reply::RolledBack { revision, to })]
            = [RolledBack { revision, to }] revision to;
        [Scaled(reply::Scaled { services })] = [Scaled { services }] services;
        [Run(number)] = [Run(number)] number;
        [Planned(plan)] = [Planned(plan)] plan;
        [Deployed(reply::Deployed { plan, deployment })]
            = [Deployed { plan, deployment }] plan deployment;
        [Cancelled(deployment)] = [Cancelled(deployment)] deployment;
        [Config(id)] = [Config(id)] id;
        [Network(id)] = [Network(id)] id;
        [Pruned(reply::Pruned { networks })] = [Pruned { networks }] networks;
        [Draining(reply::Draining { node, services })]
            = [Draining { node, services }] node services;
        [TheftReported(reply::TheftReported { steps })] = [TheftReported { steps }] steps;
    }
}

impl v1::ExecuteRequest {
    pub fn new(command: &Command, risks: Risks) -> v1::ExecuteRequest {
        v1::ExecuteRequest {
            command: Some(command.into()),
            risks: Some((&risks).into()),
        }
    }
}
