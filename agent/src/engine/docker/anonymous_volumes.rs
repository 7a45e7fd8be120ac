//! Anonymous volumes that the next container of a slot takes over.
//!
//! Those of a first replica or a global service are [named volumes](common::volume::anonymous).
//! This module looks after those of further replicas, which the managers do not record.
//!
//! Their names follow from the service, the slot and the path, so the agent keeps no record. Docker
//! counts them as named volumes and does not remove them with a container. Instead, the agent
//! removes each one when the last container that mounts it is gone, but only if it is empty. One
//! with files may be a database, and stays as after `docker compose down`.
//!
//! They stay when the node leaves its cluster. Each has the ID of its node as a label, so that a
//! later membership of the same machine does not remove them either.

use super::convert::NODE_LABEL;
use super::{Docker, allow_missing, image_digests, volume_files};
use crate::engine::{EngineResult, OperationResult};
use agent_core::start_check::check_image_volumes;
use archive::Digest;
use bollard::query_parameters::{ListVolumesOptionsBuilder, RemoveVolumeOptions};
use common::NodeId;
use common::task::assignment::Assignment;
use std::collections::HashMap;
use std::sync::{Arc, atomic::Ordering};

/// Its value is the name of the slot, for users of `docker volume inspect`.
pub(super) const LABEL: &str = "skep.anonymous-volume";

/// Returns the assignment with a name for each anonymous volume, including those of the image.
pub(super) async fn name_volumes(
    client: &bollard::Docker,
    node: NodeId,
    assignment: &Assignment,
    image: &str,
) -> OperationResult<Assignment> {
    let mut named = assignment.clone();
    if assignment.is_job {
        return Ok(named);
    }

    let of_image = image_digests::defaults(client, image).await?.volumes;
    check_image_volumes(assignment, &of_image)?;
    named.add_image_volumes(of_image);

    let mut spec = named.spec_with_named_volumes();
    if !assignment.names_anonymous_volumes() {
        let container = &assignment.spec.container;
        for target in container.anonymous_volumes(named.image_volumes.keys()) {
            let volume = spec.container.anonymous_volume_mut(target);
            volume.name = Some(name(assignment, target));

            let labels = &mut volume.labels;
            labels.insert(LABEL.to_owned(), assignment.slot_name());
            labels.insert(NODE_LABEL.to_owned(), node.to_string());
        }
    }

    named.spec = Arc::new(spec);
    Ok(named)
}

/// The name has the form of Docker's own names, so that all tools treat the volume as anonymous.
fn name(assignment: &Assignment, target: &str) -> String {
    let owner = format!("{} {} {target}", assignment.service, assignment.slot);
    Digest::of(owner.as_bytes()).hex().to_owned()
}

impl Docker {
    /// From now on, this client and its clones remove containers without their anonymous volumes.
    pub(crate) fn keep_anonymous_volumes(&self) {
        self.keeps_volumes.store(true, Ordering::Relaxed);
    }

    /// After an error, the removal of the next container tries again.
    pub(super) async fn remove_unused_anonymous_volumes(&self, client: &bollard::Docker) {
        if let Err(error) = self.remove_dangling(client).await {
            tracing::debug!(%error, "cannot remove an anonymous volume");
        }
    }

    async fn remove_dangling(&self, client: &bollard::Docker) -> EngineResult {
        if self.keeps_volumes.load(Ordering::Relaxed) {
            return Ok(());
        }
        let Some(node) = self.node.get() else {
            return Ok(());
        };
        let of_node = format!("{NODE_LABEL}={node}");

        // Docker would ask other drivers one by one, and one that hangs would block the list.
        let filters = HashMap::from([
            ("driver", vec!["local"]),
            ("label", vec![LABEL, &of_node]),
            ("dangling", vec!["true"]),
        ]);
        let options = ListVolumesOptionsBuilder::new().filters(&filters).build();
        let unused = self.quickly(client.list_volumes(Some(options))).await?;

        let unused = unused.volumes.unwrap_or_default();
        if unused.is_empty() {
            return Ok(());
        }

        let unused = volume_files::look_into_all(unused).await;
        for (name, _) in unused.iter().filter(|(_, it)| it.is_empty) {
            tracing::info!(volume = %name, "removing an anonymous volume that is empty and unused");
            let removed = client.remove_volume(name, None::<RemoveVolumeOptions>);
            self.quickly(Box::pin(async { allow_missing(removed.await) }))
                .await?;
        }
        Ok(())
    }
}
