//! Validation of placeholders: expands them once with sample values.

use common::image::platform::Platform;
use common::service::placeholder::{PlaceholderContext, PlaceholderError};
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::task::assignment::Assignment;
use common::task::{DesiredState, Slot};
use common::{NodeId, ServiceId, TaskId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The task spec as it would be on a node with the shortest possible name. If a value is invalid or
/// too long there, it is so on every node.
pub(super) fn sample(spec: &ServiceSpec) -> Result<Arc<TaskSpec>, PlaceholderError> {
    let node = NodeId(0);
    let assignment = Assignment {
        task: TaskId(0),
        service: ServiceId(0),
        service_name: spec.name.to_string(),
        service_labels: spec.labels.clone(),
        slot: match spec.mode {
            Mode::Replicated { .. } | Mode::ReplicatedJob { .. } => Slot::Replica(1),
            Mode::Global | Mode::GlobalJob => Slot::Node(node),
        },
        node,
        desired: DesiredState::Running,
        spec: Arc::clone(&spec.task),
        target_ports: Vec::new(),
        was_running: false,
        is_job: false,
        keeps_unhealthy: false,
        image_volumes: [].into(),
        required_volumes: Default::default(),
        volume_instances: BTreeMap::new(),
        accepted_writers: Default::default(),
        data_lease: None,
        created_at: Default::default(),
        network_container: None,
        addresses: BTreeMap::new(),
    };
    let platform = Platform::from_machine("linux", "armv7l");
    let context = PlaceholderContext {
        node_name: "n".to_owned(),
        platform,
    };
    Ok(assignment.expand_placeholders(&context)?.spec)
}
