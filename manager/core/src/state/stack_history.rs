//! The previous versions of stacks. They keep their configs, secrets and networks in use.

use crate::state::State;
use crate::state::outcome::{Event, Outcome};
use common::service::Mode;
use common::service::ServiceSpec;
use common::stack::ComposeFile;
use common::{Name, Stamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The versions of restore points stay in addition to these.
const VERSIONS_MAX: u32 = 10;

/// A stack right after a deployment or a rollback.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackVersion {
    pub number: u32,
    pub since: Stamp,
    pub author: String,
    /// The number of the version that a rollback has restored.
    pub restored: Option<u32>,
    /// Sorted by name.
    pub services: Vec<ServiceSpec>,
    /// The Compose file. It is empty if it was too large to keep.
    pub file: ComposeFile,
}

impl State {
    /// Oldest first.
    pub fn stack_history(&self, stack: &Name) -> &[Arc<StackVersion>] {
        self.tables.stacks.get(stack).map_or(&[], Vec::as_slice)
    }

    /// The specs of the stack's services, sorted by name.
    pub(crate) fn stack_specs(&self, stack: &Name) -> Vec<ServiceSpec> {
        let specs = self.active_services().map(|it| &it.spec);
        let specs = specs.filter(|it| it.stack.as_ref() == Some(stack) && !it.is_update_hook());
        let mut specs: Vec<ServiceSpec> = specs.cloned().collect();
        // Autoscaling makes no new version.
        for ServiceSpec {
            mode, autoscale, ..
        } in &mut specs
        {
            *mode = autoscale
                .as_ref()
                .map_or(*mode, |it| Mode::Replicated { replicas: it.min });
        }
        specs.sort_by(|a, b| a.name.cmp(&b.name));
        specs
    }

    pub(super) fn record_stack(
        &mut self,
        stack: &Name,
        restored: Option<u32>,
        file: &ComposeFile,
        author: &str,
    ) -> Outcome {
        let number = self
            .stack_history(stack)
            .last()
            .map_or(1, |it| it.number + 1);
        let version = StackVersion {
            number,
            since: self.clock(),
            author: author.to_owned(),
            restored,
            services: self.stack_specs(stack),
            file: file.clone(),
        };

        let of_points =
            Vec::from_iter(self.restore_points(stack).iter().map(|it| it.stack_version));
        let versions = self.tables.stacks.get_or_default(stack.clone());

        // An edit that changes no service, such as one of a comment, is no version of its own.
        if let Some(last) = versions.last_mut()
            && restored.is_none()
            && last.services == version.services
        {
            Arc::make_mut(last).file = version.file;
            return Ok(Event::ClusterChanged);
        }

        versions.push(Arc::new(version));
        versions.retain(|it| number - it.number < VERSIONS_MAX || of_points.contains(&it.number));
        Ok(Event::ClusterChanged)
    }

    /// The history and the deployment of a stack end with its last service.
    pub(super) fn forget_removed_stack(&mut self, stack: &Name) {
        if !self
            .active_services()
            .any(|it| it.spec.stack.as_ref() == Some(stack))
        {
            self.tables.stacks.remove(stack);
            self.tables.deployments.remove(stack);
            self.retire_points(stack);
            self.forget_commit(stack);
        }
    }
}
