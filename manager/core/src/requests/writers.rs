//! No surprise second writer: finds what else would write to the data of the services in a request.
//!
//! What one Compose file declares is intended. About anything else, the user is asked once. For
//! another service, the state itself is the stored answer: a pair that has shared the data before
//! the request is no surprise. For a container outside the cluster, the answer is a change.

use crate::state::State;
use crate::state::change::{Change, VolumeChange};
use crate::state::deployments::DeploymentStep;
use crate::state::lookup::node_name;
use crate::state::primaries::{self, TaskVolume, Tie};
use common::service::{Service, ServiceSpec};
use common::volume::VolumeName;
use common::volume::writers::{Relation, RunningWriter, WritableMount, is_same_program};
use common::{Name, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A request that creates or updates services.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub before: &'a State,
    pub after: &'a State,
    /// The services that the user has written down together.
    pub declared: &'a BTreeSet<Name>,
}

/// A volume of a service to which another service or container would write too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecondWriter {
    pub service: Name,
    pub volume: VolumeName,
    pub other: OtherWriter,
    pub relation: Relation,
}

/// The service or container that also writes to a service's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OtherWriter {
    Service(Name),
    Container { name: String, node: String },
}

impl Request<'_> {
    /// Returns the nodes whose containers matter for [`Request::second_writers`].
    pub fn nodes_to_ask(&self) -> BTreeSet<NodeId> {
        let mut nodes = BTreeSet::new();
        for service in self.services() {
            for volume in written(self.after, service) {
                nodes.extend(possible_nodes(self.after, service, &volume));
            }
        }

        nodes.retain(|it| self.after.is_up(*it));
        nodes
    }

    /// `containers` are those on each node that are not its tasks.
    pub fn second_writers(
        &self,
        containers: &BTreeMap<NodeId, Vec<RunningWriter>>,
    ) -> Vec<SecondWriter> {
        let mut found = Vec::new();
        for service in self.services() {
            for volume in written(self.after, service) {
                found.extend(self.other_services(service, &volume));
                found.extend(self.other_containers(service, &volume, containers));
            }
        }
        found
    }

    fn services(&self) -> impl Iterator<Item = &Service> {
        let named = self
            .declared
            .iter()
            .filter_map(|it| self.after.service_named(it.as_str()));
        named
            .map(|it| &**it)
            .filter(|it| !is_finished_job(self.after, it))
    }

    fn other_services(&self, service: &Service, volume: &TaskVolume<'_>) -> Vec<SecondWriter> {
        let mut found = Vec::new();
        if has_written(self.before, service, &volume.name) {
            return found;
        }

        for other in self
            .after
            .active_services()
            .filter(|it| !self.declared.contains(&it.spec.name))
            .filter(|it| !is_finished_job(self.after, it))
        {
            let Some(theirs) = written(self.after, other)
                .into_iter()
                .find(|it| it.name == volume.name)
            else {
                continue;
            };

            let is_same =
                theirs.source.target == volume.source.target && runs_the_same(service, other);
            found.push(SecondWriter {
                service: service.spec.name.clone(),
                volume: volume.name.clone(),
                other: OtherWriter::Service(other.spec.name.clone()),
                relation: if is_same {
                    Relation::SecondInstance
                } else {
                    Relation::Sharing
                },
            });
        }

        for other in self.awaiting_migration() {
            let mounts = WritableMount::all_of(&other.task);
            let writer = OtherWriter::Service(other.name.clone());

            if mounts.iter().any(|it| it.has_source(volume.name.source()))
                && found.iter().all(|it| it.other != writer)
            {
                found.push(SecondWriter {
                    service: service.spec.name.clone(),
                    volume: volume.name.clone(),
                    other: writer,
                    relation: Relation::Sharing,
                });
            }
        }
        found
    }

    /// Returns the specs that other deployments roll out later, when no user can be asked.
    fn awaiting_migration(&self) -> Vec<&ServiceSpec> {
        let mut specs = Vec::new();
        for (_, deployment) in self.before.deployments() {
            if let DeploymentStep::Migration(rollout) = &deployment.step {
                specs.extend(&rollout.services);
            }
        }

        specs.retain(|it| !self.declared.contains(&it.name));
        specs
    }

    fn other_containers(
        &self,
        service: &Service,
        volume: &TaskVolume<'_>,
        containers: &BTreeMap<NodeId, Vec<RunningWriter>>,
    ) -> Vec<SecondWriter> {
        let spec = &service.spec;
        let accepted = self.after.accepted_writers(spec);
        let mount = WritableMount {
            source: volume.name.source().to_owned(),
            target: volume.source.target.to_owned(),
        };

        let mut found = Vec::new();
        for node in possible_nodes(self.after, service, volume) {
            for writer in containers.get(&node).into_iter().flatten() {
                let relation = match writer.relation_to(
                    spec.name.as_str(),
                    &spec.task.container.image,
                    &mount,
                ) {
                    Some(Relation::Sharing) if accepted.contains(&writer.container) => continue,
                    Some(relation) => relation,
                    None => continue,
                };

                found.push(SecondWriter {
                    service: spec.name.clone(),
                    volume: volume.name.clone(),
                    other: OtherWriter::Container {
                        name: writer.container.clone(),
                        node: node_name(self.after, node),
                    },
                    relation,
                });
            }
        }
        found
    }
}

impl SecondWriter {
    /// Returns the change that stores a user's yes. No answer lets a task start beside a second
    /// instance outside the cluster, because a script may say yes to everything.
    pub fn acceptance(&self) -> Option<Change> {
        let (OtherWriter::Container { name, .. }, Relation::Sharing) = (&self.other, self.relation)
        else {
            return None;
        };

        Some(Change::Volume(VolumeChange::AcceptWriter {
            service: self.service.clone(),
            container: name.clone(),
        }))
    }
}

impl fmt::Display for SecondWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = &self.service;
        let volume = self.volume.describe();

        let other = match (&self.other, self.relation) {
            (OtherWriter::Service(name), _) => format!("the service {name}"),
            (OtherWriter::Container { name, node }, Relation::Sharing) => {
                format!("the container {name} on {node}")
            }
            (OtherWriter::Container { name, node }, Relation::SecondInstance) => {
                return write!(
                    f,
                    "the container {name} on {node} runs the same program with {volume}, so {service} \
                     starts only after you have stopped it, such as with `docker compose down`"
                );
            }
        };
        write!(
            f,
            "{service} and {other} would both write to {volume}, which is fine for a folder that \
             they are meant to share, but corrupts a database"
        )
    }
}

/// Whether `new` is the service `old` under another name: it begins to write to the same data, at
/// the same place in its containers.
pub(super) fn is_renamed(before: &State, after: &State, old: &Service, new: &Service) -> bool {
    let of_old = written(before, old);
    let is_taken_over = |volume: &TaskVolume<'_>| {
        let is_same = |it: &TaskVolume<'_>| {
            it.name == volume.name && it.source.target == volume.source.target
        };
        of_old.iter().any(is_same) && !has_written(before, new, &volume.name)
    };

    old.spec.mode.is_job() == new.spec.mode.is_job()
        && written(after, new).iter().any(is_taken_over)
}

/// Returns the data to which the service writes. The jobs of migrations and of `skep run` only
/// borrow that of their service.
fn written<'a>(state: &State, service: &'a Service) -> Vec<TaskVolume<'a>> {
    if service.spec.is_one_off() || service.spec.is_update_hook() {
        return Vec::new();
    }

    let mut volumes = primaries::volumes_of_service(state, service);
    volumes.retain(TaskVolume::is_written_data);
    volumes
}

/// Whether the service is a job that has run with its current spec, and won't run again by itself.
fn is_finished_job(state: &State, service: &Service) -> bool {
    let tasks = || state.tasks_of(service.id);

    service.spec.mode.is_job()
        && service.spec.schedule.is_none()
        && tasks().any(|it| it.template == service.template)
        && tasks().all(|it| it.status.state.is_terminal())
}

fn has_written(before: &State, service: &Service, volume: &VolumeName) -> bool {
    let old = before.service(service.id);
    old.is_some_and(|old| written(before, old).iter().any(|it| it.name == *volume))
}

fn possible_nodes(state: &State, service: &Service, volume: &TaskVolume<'_>) -> Vec<NodeId> {
    if let (Tie::Primary, Some(primary)) = (volume.tie, state.primary(&volume.name)) {
        return vec![primary];
    }

    let allowed = state.nodes().filter(|it| service.spec.task.allows(it));
    allowed.map(|it| it.id).collect()
}

/// A web server and its queue worker often differ only in their command or environment.
fn runs_the_same(one: &Service, other: &Service) -> bool {
    let one = &one.spec.task.container;
    let other = &other.spec.task.container;

    is_same_program(&one.image, &other.image)
        && one.entrypoint == other.entrypoint
        && one.args == other.args
        && one.env == other.env
}
