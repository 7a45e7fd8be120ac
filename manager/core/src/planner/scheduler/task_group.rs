//! The unit of scheduling: tasks that are alike.

use common::Version;
use common::service::{Service, TaskSpec};

/// Tasks of one service with the same template. They are placed in one pass.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TaskGroup<'a> {
    pub(crate) service: &'a Service,
    pub(crate) template: Version,
    pub(crate) spec: &'a TaskSpec,
}

impl<'a> TaskGroup<'a> {
    pub(crate) fn of(service: &'a Service, template: Version) -> TaskGroup<'a> {
        TaskGroup {
            service,
            template,
            spec: service.task_spec(template),
        }
    }
}
