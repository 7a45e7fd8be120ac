//! Tasks, their observed states and their assignments to nodes.

use super::Malformed;
use super::field::{Field, enums, oneof_messages, oneofs, same_messages};
use crate::v1::failure::{Exited, ImageCopyFailed, NoSuchImage, RegistryUnreachable};
use crate::v1::{self, Empty, failure, slot};
use common::TaskId;
use common::network::ListeningPorts;
use common::task::assignment::{Assignment, AssignmentSet, SlotTask};
use common::task::{DesiredState, Failure, Observation, Slot, TaskState};

same_messages! {
    "observation": Observation;
    "listening_ports": ListeningPorts;
    "assignment": Assignment;
    "task of a slot": SlotTask;
}

enums! {
    "desired": v1::DesiredState = DesiredState { Ready Running Shutdown Remove }
    "state": v1::TaskState = TaskState {
        New Pending Assigned Accepted Preparing Ready Starting Running
        Complete Shutdown Failed Rejected Orphaned
    }
}

oneof_messages! {
    "slot": v1::Slot = Slot;
    "failure": v1::Failure = Failure;
}

oneofs! {
    slot::Of = Slot {
        [Replica(number)] = [Replica(number)] number;
        [Node(node)] = [Node(node)] node;
    }
    failure::Of = Failure {
        [Exited(Exited { code, out_of_memory })]
            = [Exited { code, out_of_memory }] code out_of_memory;
        [MachineRestarted(Empty {})] = [MachineRestarted];
        [ContainerGone(Empty {})] = [ContainerGone];
        [NoSuchImage(NoSuchImage { image, detail })] = [NoSuchImage { image, detail }] image detail;
        [RegistryUnreachable(RegistryUnreachable { image, detail, tries })]
            = [RegistryUnreachable { image, detail, tries }] image detail tries;
        [BindSourceMissing(path)] = [BindSourceMissing { path }] path;
        [EngineRefused(detail)] = [EngineRefused { detail }] detail;
        [NodeLost(Empty {})] = [NodeLost];
        [Unhealthy(detail)] = [Unhealthy { detail }] detail;
        [CutOff(Empty {})] = [CutOff];
        [ImageCopyFailed(ImageCopyFailed { image, detail, tries })]
            = [ImageCopyFailed { image, detail, tries }] image detail tries;
    }
}

impl TryFrom<v1::Assignments> for AssignmentSet {
    type Error = Malformed;

    fn try_from(wire: v1::Assignments) -> Result<AssignmentSet, Malformed> {
        let put = Field::read(wire.put, "assignments.put")?;
        let remove: Vec<TaskId> = Field::read(wire.remove, "assignments.remove")?;

        if !wire.complete {
            return Ok(AssignmentSet::Changes { put, remove });
        }
        if !remove.is_empty() {
            return Err(Malformed::removals("assignments.remove"));
        }
        Ok(AssignmentSet::Complete(put))
    }
}

impl From<&AssignmentSet> for v1::Assignments {
    fn from(set: &AssignmentSet) -> v1::Assignments {
        match set {
            AssignmentSet::Complete(all) => v1::Assignments {
                complete: true,
                put: all.write(),
                remove: Vec::new(),
            },
            AssignmentSet::Changes { put, remove } => v1::Assignments {
                complete: false,
                put: put.write(),
                remove: remove.write(),
            },
        }
    }
}
