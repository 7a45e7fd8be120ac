//! Services, their specs and their updates.

use super::Malformed;
use super::field::{Field, enums, messages, oneof_messages, oneofs, same_messages};
use crate::v1::update_failure::TasksFailed;
use crate::v1::{self, Global, GlobalJob, Replicated, ReplicatedJob};
use crate::v1::{service_spec, update_failure, update_policy};
use common::image::LocalTag;
use common::network::{Attachment, EndpointMode, Port, PortMode, Protocol};
use common::service::stop::StopState;
use common::service::update::{
    FailureAction, Update, UpdateFailure, UpdateOrder, UpdatePolicy, UpdateState,
};
use common::service::{
    Dependency, DependencyCondition, Mode, OnUnhealthy, PreviousVersion, RestartCondition,
    RestartPolicy, Service, ServiceEndpoint, ServicePhase, ServiceSpec, TaskSpec,
};
use common::volume::VolumePolicy;
use std::collections::BTreeMap;

same_messages! {
    "previous_version": PreviousVersion;
    "endpoint": ServiceEndpoint;
    "service": ServiceSpec;
    "task": TaskSpec;
    "local_tag": LocalTag;
    "depends_on": Dependency;
    "port": Port;
    "attachment": Attachment;
    "update": Update;
}

messages! {
    "service": v1::Service = Service {
        id version created updated spec template number renewed author history update endpoint
        autoscaling schedule rebalancing stop image_volumes;
        // Managers send only active services.
        phase: ServicePhase::Active
    }
    default "stop": v1::StopState = StopState {
        is_stopped,
        started_at = started_at_millis
    }
    default "restart": v1::RestartPolicy = RestartPolicy {
        condition attempts_max,
        delay = delay_nanos,
        window = window_millis
    }
    default "update": v1::UpdatePolicy = UpdatePolicy {
        parallelism on_failure order,
        delay = delay_nanos,
        monitor = monitor_millis,
        failure_ratio_max = failure_ratio_max_millionths,
        progress_deadline = progress_deadline_millis
    }
}

enums! {
    default "on_unhealthy": service_spec::OnUnhealthy = OnUnhealthy { Replace Keep }
    "restart.condition": v1::restart_policy::Condition = RestartCondition { Never OnFailure Any }
    "depends_on.condition": v1::dependency::DependencyCondition = DependencyCondition {
        Started Healthy CompletedSuccessfully
    }
    "task.volume_policies": v1::VolumePolicy = VolumePolicy { Strict None Shared }
    "port.protocol": v1::port::Protocol = Protocol { Tcp Udp Sctp }
    "port.mode": v1::port::PortMode = PortMode { Ingress Host }
    default "endpoint": service_spec::EndpointMode = EndpointMode { VirtualIp DnsRoundRobin }
    "update.on_failure": update_policy::FailureAction = FailureAction { Pause Continue Rollback }
    "update.order": update_policy::UpdateOrder = UpdateOrder { StopFirst StartFirst }
    "update.state": v1::update::UpdateState = UpdateState {
        Updating Paused Completed RollingBack RollbackPaused RolledBack
    }
}

oneof_messages! {
    "update.trouble": v1::UpdateFailure = UpdateFailure;
}

oneofs! {
    service_spec::Mode = Mode {
        [Replicated(Replicated { replicas })] = [Replicated { replicas }] replicas;
        [Global(Global {})] = [Global];
        [ReplicatedJob(ReplicatedJob { completions, concurrent_max })]
            = [ReplicatedJob { completions, concurrent_max }] completions concurrent_max;
        [GlobalJob(GlobalJob {})] = [GlobalJob];
    }
    update_failure::Of = UpdateFailure {
        [TasksFailed(TasksFailed { slots, of, task, failure })]
            = [TasksFailed { slots, of, task, failure }] slots of task failure;
        [ImageUnavailable(image)] = [ImageUnavailable { image }] image;
        [NoProgressMillis(for_at_least)] = [NoProgress { for_at_least }] for_at_least;
    }
}

/// The assigned ports are a list in protobuf, whose maps cannot have a key with two parts.
impl Field<Vec<v1::AssignedPort>> for BTreeMap<(Protocol, u16), u16> {
    fn read(wire: Vec<v1::AssignedPort>, field: &'static str) -> Result<Self, Malformed> {
        let mut ports = BTreeMap::new();
        for port in wire {
            let protocol = Field::read(port.protocol, field)?;
            let target = Field::read(port.target, field)?;
            let published = Field::read(port.published, field)?;
            ports.insert((protocol, target), published);
        }
        Ok(ports)
    }

    fn write(&self) -> Vec<v1::AssignedPort> {
        let mut wire = Vec::new();
        for ((protocol, target), published) in self {
            wire.push(v1::AssignedPort {
                protocol: protocol.write(),
                target: target.write(),
                published: published.write(),
            });
        }
        wire
    }
}
