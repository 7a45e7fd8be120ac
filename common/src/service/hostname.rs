//! The host names of a Compose file's services that have no `hostname`.
//!
//! Under Compose, a container keeps its host name through restarts, and programs such as RabbitMQ
//! store their data under it. skep restarts a task in a new container, so it sets a name that
//! lasts. After a takeover, that is the name of the old container.

use super::ServiceSpec;
use crate::container::ContainerNetwork;
use std::sync::Arc;

/// The host name that a service has inherited from its container under Docker Compose.
pub const INHERITED_HOSTNAME_LABEL: &str = "skep.stack.hostname";
/// This leaves room for the slot in a DNS label.
const SERVICE_CHARACTERS_MAX: usize = 48;

impl ServiceSpec {
    /// Sets a host name such as `db-1`, unless the container has one or shares that of another.
    pub fn set_default_hostname(&mut self) {
        let container = &self.task.container;
        let has_own_network = matches!(
            container.network,
            ContainerNetwork::Engine | ContainerNetwork::None
        );

        if container.hostname.is_none() && container.kernel.uts.is_none() && has_own_network {
            self.set_hostname(self.default_hostname());
        }
    }

    /// Replaces the default host name of a single replica.
    pub fn inherit_hostname(&mut self, hostname: &str) {
        if self.is_single() && self.task.container.hostname == Some(self.default_hostname()) {
            self.set_hostname(hostname.to_owned());
            self.labels
                .insert(INHERITED_HOSTNAME_LABEL.to_owned(), hostname.to_owned());
        }
    }

    /// Call this on the spec of a deployment, which knows nothing of an earlier takeover.
    pub fn keep_inherited_hostname(&mut self, current: &ServiceSpec) {
        if let Some(hostname) = current.labels.get(INHERITED_HOSTNAME_LABEL) {
            self.inherit_hostname(hostname);
        }
    }

    /// Whether skep has chosen the host name, and not the user.
    pub fn has_automatic_hostname(&self) -> bool {
        self.task.container.hostname.as_ref().is_some_and(|it| {
            *it == self.default_hostname() || self.labels.get(INHERITED_HOSTNAME_LABEL) == Some(it)
        })
    }

    fn default_hostname(&self) -> String {
        let prefix = self.stack.as_ref().map(|it| format!("{it}_"));
        let short_name = self.name.as_str().trim_prefix(&prefix.unwrap_or_default());

        // Programs reject underscores, and take a dot for the beginning of the domain.
        let service = short_name.replace(['_', '.'], "-");
        format!("{service:.SERVICE_CHARACTERS_MAX$}-{{{{.Task.Slot}}}}")
    }

    fn set_hostname(&mut self, hostname: String) {
        Arc::make_mut(&mut self.task).container.hostname = Some(hostname);
    }
}
