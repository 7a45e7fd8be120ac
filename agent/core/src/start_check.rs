//! The last look at a task's data, just before its container starts.
//!
//! The managers know which tasks share data, and have asked the user about that. They do not know
//! what else runs on the node at this moment: a container of Docker Compose, or a task that they
//! have given up while the node was away, and that is still stopping.

use crate::container::OperationFailure;
use common::TaskId;
use common::task::DesiredState;
use common::task::assignment::Assignment;
use common::volume::VolumeName;
use common::volume::writers::{Relation, RunningWriter, WritableMount};
use std::collections::BTreeSet;

/// Fails if the image declares a `VOLUME` that the managers must record before the task starts.
pub fn check_image_volumes(
    assignment: &Assignment,
    of_image: &[String],
) -> Result<(), OperationFailure> {
    let paths = assignment.unrecorded_volumes(of_image);
    if paths.is_empty() {
        return Ok(());
    }

    Err(OperationFailure::UnrecordedVolumes { paths })
}

/// The check for other containers that write to a task's data, just before the task starts.
#[derive(Debug, Clone)]
pub struct StartCheck {
    assignment: Assignment,
    mounts: Vec<WritableMount>,
    /// The tasks that are meant to run beside this one.
    neighbors: BTreeSet<TaskId>,
}

impl StartCheck {
    /// Returns `None` if there is nothing to check. The placeholders must be expanded already.
    pub fn of<'a>(
        assignment: &Assignment,
        on_node: impl Iterator<Item = &'a Assignment>,
    ) -> Option<StartCheck> {
        let mounts = WritableMount::of_task(assignment);
        // With `skep run`, a user asks for a command beside the service.
        if mounts.is_empty() || assignment.is_one_off() {
            return None;
        }

        let is_neighbor = |other: &&Assignment| {
            let is_other_replica =
                other.service == assignment.service && other.slot != assignment.slot;
            is_other_replica || other.desired <= DesiredState::Running
        };
        Some(StartCheck {
            assignment: assignment.clone(),
            mounts,
            neighbors: on_node.filter(is_neighbor).map(|it| it.task).collect(),
        })
    }

    /// Fails with what the task must wait for.
    pub fn check(&self, running: &[RunningWriter]) -> Result<(), OperationFailure> {
        for mount in &self.mounts {
            for writer in running {
                let Some(remedy) = self.objection(writer, mount) else {
                    continue;
                };

                let container = &writer.container;
                let volume = VolumeName::new(&mount.source).describe();
                let detail = format!("the container {container} writes to {volume}: {remedy}");
                return Err(OperationFailure::OtherContainer { detail });
            }
        }
        Ok(())
    }

    /// Returns what a user can do, if the task must not start beside this container.
    fn objection(&self, writer: &RunningWriter, mount: &WritableMount) -> Option<&'static str> {
        let Assignment {
            service_name,
            spec,
            accepted_writers,
            ..
        } = &self.assignment;
        let relation = writer.relation_to(service_name, &spec.container.image, mount)?;

        match (writer.task, relation) {
            (Some(task), Relation::SecondInstance) if !self.neighbors.contains(&task) => {
                Some("waiting until it has stopped")
            }
            (Some(_), _) => None,
            (None, Relation::SecondInstance) => Some("stop it, such as with `docker compose down`"),
            (None, Relation::Sharing) if accepted_writers.contains(&writer.container) => None,
            (None, Relation::Sharing) => {
                Some("stop it, or deploy again to confirm that both write")
            }
        }
    }
}
