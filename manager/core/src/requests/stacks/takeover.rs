//! Plans how a new stack takes over the project of `docker compose` that has its name.
//!
//! The tasks get the images and the data of the old containers. Whatever would start the
//! application on other data is refused here, while it still runs.

use super::{StackPlan, removal, services};
use crate::planner::reported_state::ReportedState;
use crate::planner::scheduler::filter;
use crate::requests::{Answer, conflict};
use crate::state::change::{Change, VolumeChange};
use crate::state::compose_takeovers::{
    ComposeTakeover, ReplacedProject, TakeoverChange, TakeoverStep,
};
use crate::state::{State, lookup, primaries};
use common::container::MountSource;
use common::formats::text::{joined, quoted};
use common::formats::units::display_bytes;
use common::node::{Node, Role};
use common::service::{RestartCondition, ServiceSpec};
use common::stack::StackSpec;
use common::stack::compose_project::{
    ComposeContainer, ComposeData, ComposeProject, ReplacedContainer,
};
use common::volume::writers::is_same_path;
use common::volume::{Primary, PrimaryReason, VolumeName, is_anonymous};
use common::{Name, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const ALL_NODES_ASKED_MAX: usize = 32;

/// How a new stack takes over the containers and the data of a Docker Compose project.
#[derive(Debug)]
pub struct TakeoverPlan {
    pub node: NodeId,
    stack: Name,
    project: ComposeProject,
    /// The containers that have a service in the stack.
    replaced: Vec<ReplacedContainer>,
    /// The anonymous volumes that the services continue with.
    adopted: Vec<AdoptedVolume>,
    /// The services whose containers are unhealthy.
    unhealthy: BTreeSet<Name>,
    /// What happens to the containers. The user must confirm it.
    pub description: Vec<String>,
    /// The images and data that the services continue with.
    pub details: Vec<String>,
}

#[derive(Debug)]
struct AdoptedVolume {
    volume: VolumeName,
    service: Name,
    target: String,
}

impl TakeoverPlan {
    /// Only a stack that does not exist yet takes anything over.
    pub fn is_possible(state: &State, stack: &Name) -> bool {
        services(state, stack).is_empty() && state.takeover_under_way(stack).is_none()
    }

    /// Returns the nodes to ask for a project of Docker Compose. In a large cluster, asking all
    /// would cost more than the deployment, so a worker must have shown that it uses Compose.
    pub fn nodes_to_ask(state: &State, reported: &ReportedState) -> Vec<NodeId> {
        let may_have_project = |node: &Node| {
            let mut writers = reported.other_writers(node.id).iter();

            state.node_count() <= ALL_NODES_ASKED_MAX
                || node.spec.role == Role::Manager
                || writers.any(|it| it.compose_service.is_some())
        };

        let up = state.nodes().filter(|it| state.is_up(it.id));
        up.filter(|it| may_have_project(it))
            .map(|it| it.id)
            .collect()
    }

    /// Gives the spec the images of the old containers. `found` has the projects with the name of
    /// the stack. Returns `None` if there is nothing to take over.
    pub fn new(
        state: &State,
        spec: &mut StackSpec,
        found: BTreeMap<NodeId, ComposeProject>,
    ) -> Answer<Option<TakeoverPlan>> {
        let Some((node, project)) = choose_project(state, spec, found)? else {
            return Ok(None);
        };
        check_project(state, spec, node, &project)?;

        let heading = format!(
            "this takes over the project {} from Docker Compose on {}. Its containers are stopped, \
             and run again if the stack does not start",
            spec.name,
            lookup::node_name(state, node)
        );
        let mut plan = TakeoverPlan {
            node,
            stack: spec.name.clone(),
            project,
            replaced: Vec::new(),
            adopted: Vec::new(),
            unhealthy: BTreeSet::new(),
            description: vec![heading],
            details: Vec::new(),
        };

        for file in &plan.project.env_files {
            let remark = format!("it was started with `--env-file {file}`, which skep needs too");
            plan.description.push(remark);
        }

        let levels = dependency_levels(&spec.services);
        let mut containers = plan.project.containers.clone();
        containers.sort_by(|a, b| a.name.cmp(&b.name));

        for container in &containers {
            let mut services = spec.services.iter_mut();
            match services.find(|it| replaces(it, container)) {
                Some(service) => plan.replace(container, levels[&service.name], service)?,
                None if container.is_running => plan.description.push(format!(
                    "{} keeps running, but cannot reach the stack, which has no service {}: was that \
                     renamed, or does it need `--profile`?",
                    container.name, container.service
                )),
                None => {}
            }
        }
        Ok(Some(plan))
    }

    /// Whether the takeover stops this container of its node.
    pub fn stops(&self, container: &str) -> bool {
        self.replaced.iter().any(|it| it.name == container)
    }

    /// Calls `plan` with a state in which the services own the anonymous volumes of the old
    /// containers, so that the tasks and the migrations get them. Its changes begin with that.
    pub fn with_anonymous_volumes(
        &self,
        state: &State,
        plan: impl FnOnce(&State) -> Answer<StackPlan>,
    ) -> Answer<StackPlan> {
        let mut changes = Vec::new();
        for adopted in &self.adopted {
            if state.primary(&adopted.volume).is_none() {
                changes.push(self.set_primary(adopted.volume.clone()));
            }
            changes.push(Change::Volume(VolumeChange::Adopt {
                volume: adopted.volume.clone(),
                service: adopted.service.clone(),
                target: adopted.target.clone(),
            }));
        }

        let mut plan = plan(&state.dry_run(changes.clone())?)?;
        plan.changes.splice(..0, changes);
        Ok(plan)
    }

    fn set_primary(&self, volume: VolumeName) -> Change {
        let primary = Primary {
            node: self.node,
            reason: PrimaryReason::ExistingData,
        };
        Change::Volume(VolumeChange::SetPrimary { volume, primary })
    }

    /// Returns the changes that follow those of the deployment. `after` has all of its services.
    pub fn changes(&self, after: &State) -> Answer<Vec<Change>> {
        let volumes = self.volumes_to_keep(after)?;

        let mut changes = Vec::new();
        for volume in volumes.iter().cloned() {
            match after.primary(&volume) {
                None => changes.push(self.set_primary(volume)),
                Some(primary) if primary == self.node => {}
                Some(primary) => {
                    return conflict(format!(
                        "Docker Compose uses {} on {}, but its primary is {}, which has other data: \
                         see `skep volume inspect {volume}`. To use the data of the primary, run \
                         `docker compose down` first",
                        volume.describe(),
                        lookup::node_name(after, self.node),
                        after.describe_holder(&volume, primary),
                    ));
                }
            }
        }

        changes.push(Change::ComposeTakeover {
            stack: self.stack.clone(),
            change: TakeoverChange::Begin(ReplacedProject {
                node: self.node,
                containers: self.replaced.clone(),
                volumes,
                unhealthy: self.unhealthy.clone(),
            }),
        });
        Ok(changes)
    }

    /// Returns the data of the old containers that must have its primary on their node.
    fn volumes_to_keep(&self, after: &State) -> Answer<BTreeSet<VolumeName>> {
        let node = lookup::node(after, &self.node.to_string())?;
        let mut volumes = BTreeSet::new();

        for service in services(after, &self.stack) {
            let name = &service.spec.name;

            for volume in primaries::volumes_of_service(after, service) {
                let mut old_data = self.project.containers.iter().flat_map(|it| &it.data);
                let is_old = old_data.any(|it| is_same_path(&it.source, volume.name.source()));
                if !is_old || !volume.tie.sets_primary() {
                    continue;
                }

                if let Err(refusal) = filter::check_constraints(node, &service.spec.task) {
                    return conflict(format!(
                        "{name} could not run on {}, which has its data, but is {refusal}: take \
                         over there, and then use `skep volume mv`",
                        node.name
                    ));
                }
                volumes.insert(volume.name);
            }
        }
        Ok(volumes)
    }

    fn replace(
        &mut self,
        container: &ComposeContainer,
        level: u32,
        service: &mut ServiceSpec,
    ) -> Answer<()> {
        self.replaced.push(ReplacedContainer {
            id: container.id.clone(),
            name: container.name.clone(),
            was_running: container.is_running,
            restart_policy: container.restart_policy.clone(),
            level,
        });
        if container.is_unhealthy {
            self.unhealthy.insert(service.name.clone());
        }

        if self.has_one_container(service) && !container.hostname.is_empty() {
            service.inherit_hostname(&container.hostname);
        }

        let mut remarks = Vec::from_iter(keep_image(container, service)?);
        for data in &container.data {
            let remark = self.keep_data(container, data, service)?;
            remarks.push(format!("{}: {remark}", data.target));
        }

        let is_restarted = service.task.restart.condition == RestartCondition::Any;
        if is_restarted && !container.is_running && self.project.is_running() {
            return conflict(format!(
                "the container {0} has ended, but skep would start {1} repeatedly. If it is \
                 meant to run once, add `restart: \"no\"` to it. Otherwise run `docker start {0}`",
                container.name, container.service
            ));
        }

        for remark in remarks {
            self.details.push(format!("{} {remark}", container.name));
        }
        Ok(())
    }

    /// Returns what the service will find where the container has this data.
    fn keep_data(
        &mut self,
        container: &ComposeContainer,
        data: &ComposeData,
        service: &ServiceSpec,
    ) -> Answer<String> {
        let source = &data.source;
        let content = match data.bytes {
            Some(0) => "starts empty, as it is now".to_owned(),
            Some(bytes) => format!("existing data, {}", display_bytes(bytes)),
            None => "existing data".to_owned(),
        };
        let is_single = service.mode.slot_count() == 1 && !service.mode.is_per_node();
        let can_adopt = service.has_single_replica() && self.has_one_container(service);

        match source_at(service, &data.target) {
            Some(new) if is_same_path(new, source) && is_single => {
                Ok(format!("{content} ({source})"))
            }
            Some(new) if is_same_path(new, source) => Ok(format!(
                "{content} ({source}), but replicas on other nodes may start empty"
            )),
            Some(new) => conflict(format!(
                "the container {} of Docker Compose has {} in {source}, but {} would use {new}. \
                 Mount {source} in the file, or deploy in {} on its node, if that is a manager. If \
                 this is another application, give the stack another name",
                container.name,
                data.target,
                service.name,
                quoted(&self.project.directory),
            )),
            None if is_anonymous(source) && can_adopt => {
                self.adopted.push(AdoptedVolume {
                    volume: VolumeName::new(source),
                    service: service.name.clone(),
                    target: data.target.trim_end_matches('/').to_owned(),
                });
                Ok(format!("{content} (anonymous volume {source:.12})"))
            }
            None => Ok(format!("starts empty; its present files stay in {source}")),
        }
    }

    fn has_one_container(&self, service: &ServiceSpec) -> bool {
        let containers = self.project.containers.iter();
        containers.filter(|it| replaces(service, it)).count() == 1
    }
}

/// Removes the stack, so that the old containers can run again.
pub(crate) fn give_back(
    state: &State,
    stack: &Name,
    takeover: &ComposeTakeover,
    reason: String,
) -> Vec<Change> {
    let step = TakeoverStep::GivingBack {
        reason,
        obstacle: None,
    };

    let mut changes = vec![takeover.continue_with(stack, Some(step))];
    changes.extend(remove_services(state, stack));
    changes
}

pub(crate) fn remove_services(state: &State, stack: &Name) -> Vec<Change> {
    let all = services(state, stack);
    all.into_iter().map(|it| removal(it)).collect()
}

pub(super) fn cancel(
    state: &State,
    stack: &Name,
    takeover: &ComposeTakeover,
) -> Answer<Vec<Change>> {
    match &takeover.step {
        TakeoverStep::Preparing | TakeoverStep::Starting => {
            let reason = "a user cancelled it".to_owned();
            Ok(give_back(state, stack, takeover, reason))
        }
        // The engine would finish the stop after the restart.
        TakeoverStep::Stopping => conflict(format!(
            "the containers of {stack} are being stopped: try again when that is done"
        )),
        // The user looks after the old containers.
        TakeoverStep::GivingBack {
            obstacle: Some(_), ..
        } => Ok(vec![takeover.continue_with(stack, None)]),
        TakeoverStep::GivingBack { .. } | TakeoverStep::GivenBack { .. } => conflict(format!(
            "{stack} is already being handed back to Docker Compose"
        )),
    }
}

fn choose_project(
    state: &State,
    spec: &StackSpec,
    mut found: BTreeMap<NodeId, ComposeProject>,
) -> Answer<Option<(NodeId, ComposeProject)>> {
    found.retain(|_, project| needs_takeover(state, spec, project));
    if found.values().any(ComposeProject::is_running) {
        found.retain(|_, project| project.is_running());
    }

    if let Some(of_user) = spec.node.and_then(|it| found.remove_entry(&it)) {
        return Ok(Some(of_user));
    }
    if found.len() > 1 {
        let nodes = Vec::from_iter(found.keys().map(|it| lookup::node_name(state, *it)));
        return conflict(format!(
            "Docker Compose has a project {} on each of {}: deploy on the node whose data you \
             want, or run `docker compose down` on the others",
            spec.name,
            joined(&nodes, ", ")
        ));
    }
    Ok(found.pop_first())
}

/// A project that will not run again still has its container names, host names and anonymous
/// volumes. An earlier takeover has left it only the volumes. If the cluster has its data already,
/// its containers are outdated.
fn needs_takeover(state: &State, spec: &StackSpec, project: &ComposeProject) -> bool {
    let has_service =
        |container: &&ComposeContainer| spec.services.iter().any(|it| replaces(it, container));
    let containers = Vec::from_iter(project.containers.iter().filter(has_service));
    if containers.is_empty() {
        // The services may have been renamed, and would then run twice.
        return project.is_running();
    }
    if !containers.iter().all(|it| it.is_retired()) {
        return true;
    }

    let sources = || {
        containers
            .iter()
            .flat_map(|it| &it.data)
            .map(|it| &it.source)
    };
    let has_names = containers.iter().any(|it| !it.was_replaced());
    (has_names || sources().any(|it| is_anonymous(it)))
        && sources().all(|it| state.primary(&VolumeName::new(it)).is_none())
}

fn check_project(
    state: &State,
    spec: &StackSpec,
    node: NodeId,
    project: &ComposeProject,
) -> Answer<()> {
    let stack = &spec.name;
    let node = lookup::node(state, &node.to_string())?;
    let situation = format!("Docker Compose has the project {stack} on {}", node.name);

    if spec.is_partial {
        return conflict(format!(
            "{situation}: deploy all of its services, to take it over"
        ));
    }
    if let Err(refusal) = filter::check_availability(node) {
        return conflict(format!(
            "{situation}, which cannot start tasks while it is {refusal}"
        ));
    }

    // The old containers need their network to run again, and Docker allows no two with one subnet.
    for pool in spec.networks.iter().flat_map(|it| &it.pools) {
        if let Some(subnet) = project.subnets.iter().find(|it| it.overlaps(pool.subnet)) {
            return conflict(format!(
                "{situation}, with the fixed subnet {subnet}. Its network is kept so that you \
                 can go back, so choose another subnet in the file, or remove `ipam`"
            ));
        }
    }
    Ok(())
}

fn replaces(service: &ServiceSpec, container: &ComposeContainer) -> bool {
    let stack = service.stack.as_ref();
    stack.is_some_and(|it| service.name.as_str() == format!("{it}_{}", container.service))
}

/// Gives the service the version that the container runs: a newer one could migrate the data, which
/// would end the way back. Returns a remark if the file names another image.
fn keep_image(container: &ComposeContainer, service: &mut ServiceSpec) -> Answer<Option<String>> {
    let image = &mut Arc::make_mut(&mut service.task).container.image;
    let Some(old) = &container.image else {
        // Docker does not list an image without a name if another one is built on it.
        return conflict(format!(
            "the container {0} runs an earlier version of {image}, which no longer has a name. \
             Give it one: `docker tag $(docker inspect -f {{{{.Image}}}} {0}) {0}:old`",
            container.name
        ));
    };
    let in_file = std::mem::replace(image, old.clone());

    let name = old.without_digest().unwrap_or_else(|| old.clone());
    let is_same = [old.full(), name.full()].contains(&in_file.full());
    Ok((!is_same).then(|| format!("keeps its image {name}; the next deployment brings {in_file}")))
}

/// Returns what the service mounts at the path, unless that is an anonymous volume.
fn source_at<'a>(service: &'a ServiceSpec, target: &str) -> Option<&'a str> {
    let mut mounts = service.task.container.mounts.iter();

    match &mounts.find(|it| is_same_path(&it.target, target))?.source {
        MountSource::Bind(bind) => Some(&bind.path),
        MountSource::Volume(volume) => volume.name.as_deref(),
        MountSource::Tmpfs(_) => Some("a tmpfs"),
    }
}

/// Computes [`ReplacedContainer::level`] for each service.
fn dependency_levels(services: &[ServiceSpec]) -> BTreeMap<Name, u32> {
    let mut levels = BTreeMap::new();

    // Each round follows one more link, and no chain is longer than the list.
    for _ in services {
        for service in services {
            let below = service
                .depends_on
                .iter()
                .filter_map(|it| levels.get(&it.service));
            let level = below.max().map_or(0, |it| it + 1);
            levels.insert(service.name.clone(), level);
        }
    }
    levels
}
