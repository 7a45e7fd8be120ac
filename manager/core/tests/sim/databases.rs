//! Services with data, and the rules about it.
//!
//! The rules do not use skep's records. They look at the disks of the machines, as a user would.

use crate::agent;
use crate::bootstrap;
use crate::checks::Rule;
use crate::machine::{Machine, Membership};
use crate::users;
use crate::world::World;
use common::container::{
    Access, BindMount, ContainerSpec, Device, Mount, MountSource, VolumeMount,
};
use common::node::{Node, NodeKind, NodeSpec, Role};
use common::service::update::UpdateOrder;
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::stack::StackSpec;
use common::task::Slot;
use common::task::assignment::Assignment;
use common::volume::VolumePolicy;
use common::{IdGen, NodeId, TaskId};
use manager_core::requests::joining;
use manager_core::state::change::Change;
use std::collections::BTreeMap;
use std::sync::Arc;

/// All machines have it, but only one of them has the stick that the service has paired.
pub(crate) const DEVICE: &str = "/dev/ttyUSB0";
const SHARED_PATH: &str = "/mnt/nas";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Named,
    PerSlot,
    Absolute,
    Relative,
    Device,
    Shared,
}

pub(crate) const KINDS: [Kind; 6] = [
    Kind::Named,
    Kind::PerSlot,
    Kind::Absolute,
    Kind::Relative,
    Kind::Device,
    Kind::Shared,
];

/// What has happened to the data.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The host name of the machine where each volume or path was first written.
    first_written_on: BTreeMap<String, String>,
    /// The tasks of databases that have had a container.
    tasks: BTreeMap<TaskId, Writer>,
    /// How often a task has started with data that an earlier one had written.
    pub(crate) restarts: u64,
}

#[derive(Debug, Clone)]
struct Writer {
    kind: Kind,
    slot: Slot,
    source: String,
}

impl Ledger {
    /// A user has given up the data.
    pub(crate) fn forget(&mut self, source: &str) {
        self.first_written_on.remove(source);
    }
}

impl Kind {
    pub(crate) fn stack(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(crate) fn service(self) -> String {
        format!("{}_db", self.stack())
    }

    fn task(self, world: &mut World) -> TaskSpec {
        let mut task = TaskSpec::of_container(ContainerSpec::of_image(bootstrap::any_image(world)));
        let volume = |name: &str| {
            MountSource::Volume(VolumeMount {
                name: Some(name.to_owned()),
                ..Default::default()
            })
        };
        let source = match self {
            Kind::Named => volume("rows"),
            Kind::PerSlot => volume("shard-{{.Task.Slot}}"),
            Kind::Absolute => MountSource::Bind(BindMount::of_path("/srv/db")),
            Kind::Relative => MountSource::Bind(BindMount {
                is_relative: true,
                ..BindMount::of_path("/app/db")
            }),
            Kind::Shared => {
                task.volume_policies
                    .insert(SHARED_PATH.to_owned(), VolumePolicy::Shared);
                MountSource::Bind(BindMount::of_path(SHARED_PATH))
            }
            Kind::Device => {
                task.container.kernel.devices.push(Device {
                    source: DEVICE.to_owned(),
                    target: DEVICE.to_owned(),
                    permissions: "rw".to_owned(),
                });
                return task;
            }
        };

        let target = "/data".to_owned();
        task.container.mounts.push(Mount {
            target,
            access: Access::ReadWrite,
            source,
        });
        task
    }
}

/// The changes of `skep stack deploy` on this manager, for a file with one replica.
pub(crate) fn deployment(world: &mut World, kind: Kind, manager: NodeId) -> Vec<Change> {
    let name = kind.service().parse().expect("a valid name");
    let mut service = ServiceSpec::new(name, Mode::Replicated { replicas: 1 }, kind.task(world));
    let stack = kind.stack().parse().expect("a valid name");
    service.stack = Some(common::Name::clone(&stack));
    Arc::make_mut(&mut service.task).at_most_one = service.is_at_most_one_by_default();

    // Files ask for this for all their services. It must not give a database a second writer.
    if matches!(kind, Kind::Relative | Kind::PerSlot | Kind::Shared) {
        service.update.order = UpdateOrder::StartFirst;
    }

    let spec = StackSpec {
        name: stack,
        services: vec![service],
        configs: Vec::new(),
        networks: Vec::new(),
        migrations: Default::default(),
        prune: false,
        is_partial: false,
        file: Default::default(),
        node: Some(manager),
    };
    let mut ids = IdGen::from_seed(world.rng.next_u64());
    let decided = world.decide_with_consent(&users::deploy(spec, None), &mut ids);
    decided
        .and_then(Result::ok)
        .map(|it| it.changes)
        .unwrap_or_default()
}

pub(crate) fn deploy_any(world: &mut World) {
    let kind = KINDS[world.rng.below(KINDS.len() as u64) as usize];
    let manager = NodeId(world.between(1, bootstrap::MANAGERS));
    let changes = deployment(world, kind, manager);
    world.request(changes);
}

/// The machine of a removed node joins as a new node, with its disk.
pub(crate) fn join_again(world: &mut World, removed: NodeId) {
    let old = world.machine(removed);
    if old.membership != Membership::Removed || old.hostname.is_empty() {
        return;
    }
    let id = NodeId(world.machines.len() as u64 + 1);
    let name = "joining".parse().expect("a valid name");
    let address = ([10, 0, 0, 1], 7373).into();
    let mut node = Node::joining(
        id,
        name,
        NodeSpec::of_role(Role::Worker),
        address,
        NodeKind::Full,
    );
    node.description.hostname = old.hostname.clone();

    let (_, changes) = joining::admit(world.log.state(), &node, None).expect("a name is free");
    world.request(changes);
    if world.log.state().node(id).is_none() {
        return;
    }

    world.trace_line(|| format!("{removed} joins again as {id}"));
    agent::connection_lost(world, removed);
    let machine = Machine::in_place_of(id, world.machine_mut(removed));
    world.machines.insert(id, machine);
    agent::start(world, id);
}

/// Call this when the task gets a container.
pub(crate) fn created(world: &mut World, assignment: &Assignment) {
    let Some(kind) = KINDS
        .into_iter()
        .find(|it| it.service() == assignment.service_name)
    else {
        return;
    };
    let mut sources = bootstrap::sources(&assignment.spec, assignment.slot);
    let source = sources.next().expect("a database has data");
    world.ledger.tasks.insert(
        assignment.task,
        Writer {
            kind,
            slot: assignment.slot,
            source,
        },
    );
}

/// Call this when the task's process starts, and so begins to write.
pub(crate) fn started(world: &mut World, node: NodeId, task: TaskId) {
    let Some(writer) = world.ledger.tasks.get(&task).cloned() else {
        return;
    };
    if let Some(other) = other_writer(world, node, task, &writer) {
        let detail = format!("{task} on {node} and {other} write to {}", writer.source);
        world.report_violation(Rule::OneWriter, detail);
    }

    let hostname = world.machine(node).hostname.clone();
    let Some(first) = world.ledger.first_written_on.get(&writer.source) else {
        world
            .ledger
            .first_written_on
            .insert(writer.source, hostname);
        return;
    };
    if *first != hostname && writer.kind != Kind::Shared {
        let detail = format!(
            "{task} starts on {hostname}, but {} is on {first}",
            writer.source
        );
        world.report_violation(Rule::StartsWithItsData, detail);
    }
    world.ledger.restarts += 1;
}

fn other_writer(world: &World, node: NodeId, task: TaskId, writer: &Writer) -> Option<TaskId> {
    // On shared storage, a user has confirmed that the replicas write beside each other.
    let conflicts = |other: &Writer| writer.kind != Kind::Shared || other.slot == writer.slot;
    let is_writing = |other: &TaskId| {
        let other = world.ledger.tasks.get(other).filter(|_| *other != task);
        other.is_some_and(|it| it.source == writer.source && conflicts(it))
    };

    let machines = world.machines.values();
    let with_access = machines.filter(|it| it.node == node || writer.kind == Kind::Shared);
    with_access
        .flat_map(|it| it.engine.running())
        .find(is_writing)
}

/// Whether the rules still apply after the service is scaled. One that is scaled before it has data
/// counts as deployed with that number of replicas.
pub(crate) fn may_scale(world: &World, service: &str) -> bool {
    let Some(kind) = KINDS.into_iter().find(|it| it.service() == service) else {
        return true;
    };

    let mut writers = world.ledger.tasks.values().filter(|it| it.kind == kind);
    writers.any(|it| world.ledger.first_written_on.contains_key(&it.source))
}
