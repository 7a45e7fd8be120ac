//! The status of services and tasks.

use super::field::{enums, messages, oneof_messages, oneofs, same_messages};
use crate::v1::progress::Failed;
use crate::v1::remedy_action::{FailOver, LimitMemory, MoveVolume, Scale};
use crate::v1::{self, Empty, progress, remedy_action};
use common::cluster::event::{ClusterEvent, ObjectKind};
use common::status::{
    Diagnosis, Finding, Progress, Remedy, RemedyAction, ServiceStatus, TaskView, VolumeLocation,
};

same_messages! {
    "status": ServiceStatus;
    "event": ClusterEvent;
    "diagnosis": Diagnosis;
    "finding": Finding;
    "remedy": Remedy;
    "volume": VolumeLocation;
}

enums! {
    "event.kind": v1::cluster_event::Kind = ObjectKind {
        Alert Cluster Config Domain Network Node Registry Secret Service Stack Task Volume
    }
}

messages! {
    "task": v1::TaskView = TaskView {
        id service service_name slot image host_ports node node_name desired is_job state since
        created failure remark lacks_image primary template addresses container_name,
        node_is_down = node_down
    }
}

oneof_messages! {
    "progress": v1::Progress = Progress;
    "remedy.action": v1::RemedyAction = RemedyAction;
}

oneofs! {
    progress::Of = Progress {
        [Converged(Empty {})] = [Converged];
        [Progressing(reason)] = [Progressing { reason }] reason;
        [Failed(Failed { reason, exit_code })]
            = [Failed { reason, exit_code }] reason exit_code;
    }
    remedy_action::Of = RemedyAction {
        [RollBack(service)] = [RollBack { service }] service;
        [Restart(service)] = [Restart { service }] service;
        [Scale(Scale { service, replicas })] = [Scale { service, replicas }] service replicas;
        [LimitMemory(LimitMemory { service, mebibytes })]
            = [LimitMemory { service, mebibytes }] service mebibytes;
        [StartStack(stack)] = [StartStack { stack }] stack;
        [ActivateNode(node)] = [ActivateNode { node }] node;
        [FailOver(FailOver { volume, loss_millis: loss })]
            = [FailOver { volume, loss }] volume loss;
        [MoveVolume(MoveVolume { volume, node })] = [MoveVolume { volume, node }] volume node;
        [CancelMove(volume)] = [CancelMove { volume }] volume;
        [AcceptLoss(volume)] = [AcceptLoss { volume }] volume;
        [PruneImages(Empty {})] = [PruneImages];
        [BackUp(Empty {})] = [BackUp];
        [ShowLogs(service)] = [ShowLogs { service }] service;
        [ShowService(service)] = [ShowService { service }] service;
        [ShowNode(node)] = [ShowNode { node }] node;
    }
}
