//! Finds the containers that a habitual `docker compose up` has started beside the tasks.
//!
//! After a takeover, that command starts a second database on the files of the first. This is the
//! only other writer that the node kills, because only here the labels prove that the container is
//! the task's own service. Any other writer may be intended.

use crate::container::ContainerId;
use common::TaskId;
use common::volume::writers::{WritableMount, is_data};

/// A running container of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskContainer {
    pub id: ContainerId,
    pub task: TaskId,
    /// The name in the cluster: `STACK_SERVICE`.
    pub service: String,
    pub stack: String,
    pub mounts: Vec<WritableMount>,
}

/// A running container of `docker compose up`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ComposeContainer {
    pub id: ContainerId,
    pub name: String,
    pub project: String,
    /// The name in the Compose file.
    pub service: String,
    pub mounts: Vec<WritableMount>,
}

impl ComposeContainer {
    /// Returns the task that runs the same service with the same data.
    pub fn duplicated_task<'a>(&self, tasks: &'a [TaskContainer]) -> Option<&'a TaskContainer> {
        tasks
            .iter()
            .find(|it| self.is_service_of(it) && self.shares_data_with(it))
    }

    fn is_service_of(&self, task: &TaskContainer) -> bool {
        task.stack == self.project && task.service == format!("{}_{}", self.project, self.service)
    }

    fn shares_data_with(&self, task: &TaskContainer) -> bool {
        let mut data = task.mounts.iter().filter(|it| is_data(&it.source));
        data.any(|of_task| self.mounts.iter().any(|it| it.has_source(&of_task.source)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mounts(sources: &[&str]) -> Vec<WritableMount> {
        let mount = |source: &&str| WritableMount {
            source: (*source).to_owned(),
            target: "/data".to_owned(),
        };
        sources.iter().map(mount).collect()
    }

    #[test]
    fn a_duplicate_has_the_project_the_service_and_the_data_of_a_task() {
        let tasks = [TaskContainer {
            id: ContainerId("t".to_owned()),
            task: TaskId(1),
            service: "my_shop_db".to_owned(),
            stack: "my_shop".to_owned(),
            mounts: mounts(&["rows", "/srv/pg", "/var/run/docker.sock"]),
        }];

        for (project, service, source, is_duplicate) in [
            ("my_shop", "db", "rows", true),
            ("my_shop", "db", "/srv/pg/", true),
            ("my_shop", "db", "other_rows", false),
            ("my_shop", "db", "/var/run/docker.sock", false),
            ("my_shop", "backup", "rows", false),
            ("blog", "db", "rows", false),
            ("my", "shop_db", "rows", false),
        ] {
            let container = ComposeContainer {
                id: ContainerId("c".to_owned()),
                name: "other".to_owned(),
                project: project.to_owned(),
                service: service.to_owned(),
                mounts: mounts(&[source]),
            };

            let found = container.duplicated_task(&tasks);
            assert_eq!(found.is_some(), is_duplicate, "{container:?}");
        }
    }
}
