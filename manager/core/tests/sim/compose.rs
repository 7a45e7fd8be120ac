//! A project of Docker Compose with one container, which a stack can take over.

use crate::world::World;
use common::stack::compose_project::{ComposeContainer, ComposeData, ComposeProject};
use common::volume::writers::{RunningWriter, WritableMount};
use common::{Name, NodeId};
use manager_core::features::compose_takeovers::NodeRequest;

/// It exists until `docker compose down`, whether or not its container runs.
#[derive(Debug, Clone)]
pub(crate) struct Project {
    pub(crate) name: Name,
    pub(crate) node: NodeId,
    pub(crate) container: RunningWriter,
    /// The node refuses what the leader asks for a takeover.
    pub(crate) has_failing_engine: bool,
}

impl World {
    pub(crate) fn compose_up(&mut self, project: Project) {
        let engine = &mut self.machine_mut(project.node).engine;
        engine.add_volume(&project.container.mounts[0].source);
        engine.foreign = Some(vec![project.container.clone()]);

        let node = project.node;
        self.compose = Some(project);
        crate::agent::images_changed(self, node);
    }

    pub(crate) fn is_compose_running(&self) -> bool {
        self.compose.as_ref().is_some_and(|project| {
            let writers = self.machine(project.node).engine.writers();
            writers.contains(&project.container)
        })
    }

    /// Carries out a step of a takeover. Returns `None` if the node doesn't answer.
    pub(crate) fn ask_compose_node(
        &mut self,
        node: NodeId,
        request: &NodeRequest,
    ) -> Option<Result<(), String>> {
        if !self.answers(node) {
            return None;
        }
        let Some(project) = self.compose.clone() else {
            return Some(Ok(()));
        };
        if project.has_failing_engine {
            return Some(Err("the engine has failed".to_owned()));
        }

        let running = match request {
            NodeRequest::GetImages(_) => return Some(Ok(())),
            NodeRequest::StopContainers => Vec::new(),
            NodeRequest::RestoreContainers => vec![project.container],
        };
        self.machine_mut(project.node).engine.foreign = Some(running);
        Some(Ok(()))
    }

    /// Returns what a node says when the leader asks it for a project.
    pub(crate) fn compose_project(
        &self,
        node: NodeId,
        name: &Name,
    ) -> Result<Option<ComposeProject>, String> {
        if !self.answers(node) {
            return Err("the node is down or disconnected".to_owned());
        }
        let Some(project) = &self.compose else {
            return Ok(None);
        };
        if project.node != node || project.name != *name {
            return Ok(None);
        }

        let writer = &project.container;
        let is_running = self.is_compose_running();
        let WritableMount { source, target } = writer.mounts[0].clone();
        let container = ComposeContainer {
            id: writer.container.clone(),
            name: writer.container.clone(),
            hostname: String::new(),
            service: writer.compose_service.clone().expect("it is from Compose"),
            image: writer.image.parse().ok(),
            is_running,
            is_unhealthy: false,
            restart_policy: if is_running { "always" } else { "no" }.to_owned(),
            data: vec![ComposeData {
                source,
                target,
                bytes: None,
            }],
        };
        Ok(Some(ComposeProject {
            containers: vec![container],
            ..ComposeProject::default()
        }))
    }
}
