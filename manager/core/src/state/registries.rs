//! Logins to registries.

use crate::state::State;
use crate::state::outcome::{Conflict, Event, Outcome};
use common::NodeId;
use common::image::ImageRef;
use common::image::registry::{Registry, RegistryLogin};
use common::task::TaskState;
use std::sync::Arc;

impl State {
    pub fn logins(&self) -> impl Iterator<Item = (&Registry, &Arc<RegistryLogin>)> {
        self.tables.logins.iter()
    }

    pub fn login(&self, registry: &Registry) -> Option<&Arc<RegistryLogin>> {
        self.tables.logins.get(registry)
    }

    /// The login with which a node may pull an image. A node gets it only while one of its tasks
    /// with an image from this registry is starting.
    pub fn login_for_pull(&self, node: NodeId, image: &ImageRef) -> Option<&Arc<RegistryLogin>> {
        let registry = image.registry();
        let starting = self
            .tasks_on(node)
            .filter(|it| it.status.state < TaskState::Running);
        let mut specs = starting.filter_map(|it| self.task_spec(it));
        let is_needed = specs.any(|it| it.container.image.registry() == registry);

        if is_needed {
            self.login(&registry)
        } else {
            None
        }
    }

    /// Whether a task of the node has this image.
    pub fn needs_image(&self, node: NodeId, image: &ImageRef) -> bool {
        let mut specs = self.tasks_on(node).filter_map(|it| self.task_spec(it));
        specs.any(|it| it.container.image.full() == image.full())
    }

    /// Stores a login, or removes it if `login` is `None`. Only `apply` calls this method.
    pub(crate) fn set_login(
        &mut self,
        registry: &Registry,
        login: Option<&RegistryLogin>,
    ) -> Outcome {
        if let Some(login) = login {
            let login = RegistryLogin {
                since: self.clock(),
                ..login.clone()
            };
            self.tables.logins.insert(registry.clone(), Arc::new(login));
        } else if self.tables.logins.remove(registry).is_none() {
            return Err(Conflict::not_found("login to", registry));
        }
        Ok(Event::LoginsChanged)
    }
}
