//! Random user requests, chosen by the seed.

use crate::bootstrap::{self, MANAGERS, STEADY_NODE};
use crate::databases;
use crate::machine::Membership;
use crate::world::World;
use common::command::{Command, NodeUpdate, Replicas, StackRequest, VolumeRemoval};
use common::container::{Access, ContainerSpec, ImageShare, Mount, MountSource, VolumeMount};
use common::image::ResolveImage;
use common::network::{
    AddressPool, Attachment, EndpointMode, NetworkSpec, Port, PortMode, Protocol,
};
use common::node::resources::Resources;
use common::node::{Availability, NodeSpec};
use common::secret::Secret;
use common::service::update::{FailureAction, Ratio, UpdateOrder, UpdatePolicy};
use common::service::{Dependency, DependencyCondition, Mode, Service, ServiceSpec, TaskSpec};
use common::stack::StackSpec;
use common::stack::git::GitDeployment;
use common::volume::{VolumeName, VolumePolicy};
use common::{IdGen, NodeId};
use manager_core::state::change::Change;
use std::sync::Arc;
use std::time::Duration;

pub(crate) fn create_service(world: &mut World) {
    let number = world.rng.below(6);
    let mut task = TaskSpec::of_container(ContainerSpec::of_image(bootstrap::any_image(world)));
    task.container.image_share = [ImageShare::Prefer, ImageShare::Never][number as usize % 2];
    task.restart.delay =
        [Some(Duration::ZERO), None, Some(Duration::from_secs(5))][world.rng.below(3) as usize];
    if world.one_in(4) {
        mount(world, &mut task);
    }
    let mode = match world.rng.below(8) {
        0 => Mode::Global,
        1 | 2 => Mode::ReplicatedJob {
            completions: world.between(1, 4) as u32,
            concurrent_max: world.rng.below(3) as u32,
        },
        replicas => Mode::Replicated {
            replicas: replicas as u32 - 2,
        },
    };
    // A global service must fit on every node.
    if mode != Mode::Global && !bootstrap::has_data(&task) {
        task.reservations = any_reservation(world);
    }
    task.at_most_one = world.one_in(3);
    let (ports, endpoint) = connect(world, number, &mut task);
    let name = format!("service{number}").parse().expect("a valid name");
    let mut update = any_policy(world);
    let mut rollback = any_policy(world);
    rollback.on_failure = FailureAction::Pause;
    if task.at_most_one {
        update.order = UpdateOrder::StopFirst;
        rollback.order = UpdateOrder::StopFirst;
    }
    let depends_on = any_dependency(world, number).into_iter().collect();
    let plain = ServiceSpec::new(name, mode, task);
    let spec = ServiceSpec {
        depends_on,
        update,
        rollback,
        ports,
        endpoint,
        ..plain
    };
    create(world, spec);
}

pub(crate) fn create(world: &mut World, spec: ServiceSpec) {
    world.execute(&Command::CreateService {
        spec: Box::new(spec),
        resolve_image: ResolveImage::Never,
    });
}

/// Returns the command that gives a service this spec.
pub(crate) fn update(service: &Service, spec: ServiceSpec) -> Command {
    Command::UpdateService {
        id: service.id,
        version: service.version,
        old: Box::new(service.spec.clone()),
        new: Box::new(spec),
        resolve_image: ResolveImage::Never,
    }
}

/// Returns the command that deploys a stack.
pub(crate) fn deploy(spec: StackSpec, git: Option<GitDeployment>) -> Command {
    let stack = Box::new(StackRequest {
        spec,
        resolve_image: ResolveImage::Never,
        built_images: Vec::new(),
        git,
    });
    Command::DeployStack { stack }
}

/// Adds random networks and published ports. Creates missing networks.
fn connect(world: &mut World, number: u64, task: &mut TaskSpec) -> (Vec<Port>, EndpointMode) {
    for name in ["net0", "net1"] {
        if world.one_in(3) {
            create_network(world, name);
            task.networks.insert(name.to_owned(), Attachment::default());
        }
    }
    if world.one_in(4) {
        return (Vec::new(), EndpointMode::DnsRoundRobin);
    }
    let published = [None, Some(8_000 + number as u16 / 2)][world.rng.below(2) as usize];
    let protocol = Protocol::Tcp;
    let mode = PortMode::Ingress;
    let host_ip = None;
    let port = Port {
        target: 80,
        published,
        protocol,
        mode,
        host_ip,
        ipv6: false,
        allowed_sources: Vec::new(),
    };
    let ports = if world.one_in(3) {
        vec![port]
    } else {
        Vec::new()
    };
    (ports, EndpointMode::VirtualIp)
}

fn create_network(world: &mut World, name: &str) {
    let mut spec = NetworkSpec::new(name.parse().expect("a valid name"));
    spec.internal = world.one_in(3);
    // Small subnets, so that addresses are reused soon.
    if world.one_in(2) {
        let subnet = format!("172.30.{}.0/24", world.rng.below(2));
        let subnet = subnet.parse().expect("a valid subnet");
        spec.pools = vec![AddressPool {
            subnet,
            range: None,
            gateway: None,
            taken: [].into(),
        }];
    }
    world.execute(&Command::CreateNetwork { spec });
}

pub(crate) fn remove_network(world: &mut World) {
    let name = ["net0", "net1", "ingress"][world.rng.below(3) as usize].to_owned();
    world.execute(&Command::RemoveNetworks {
        networks: vec![name],
    });
}

/// A service with a smaller number, to avoid circular dependencies. It may not exist.
fn any_dependency(world: &mut World, number: u64) -> Option<Dependency> {
    if number == 0 || !world.one_in(3) {
        return None;
    }
    let service = format!("service{}", world.rng.below(number));
    let known = world.log.state().service_named(&service);
    let condition = match known.map(|it| it.spec.mode.is_job()) {
        Some(true) => DependencyCondition::CompletedSuccessfully,
        Some(false) if world.one_in(2) => DependencyCondition::Healthy,
        Some(false) | None => DependencyCondition::Started,
    };
    let service = service.parse().expect("a valid name");
    Some(Dependency {
        service,
        condition,
        required: !world.one_in(4),
    })
}

/// Mounts one of a few volumes, which another service may use too. The task is bound to the node of
/// the volume and must fit there, so it reserves no resources.
fn mount(world: &mut World, task: &mut TaskSpec) {
    let name = format!("volume{}", world.rng.below(3));
    let volume = VolumeMount {
        name: Some(name.clone()),
        ..VolumeMount::default()
    };
    let source = MountSource::Volume(volume);
    let target = "/data".to_owned();
    task.container.mounts = vec![Mount {
        target,
        access: Access::ReadWrite,
        source,
    }];
    let policies = [VolumePolicy::Strict, VolumePolicy::None];
    if let Some(policy) = policies.get(world.rng.below(4) as usize) {
        task.volume_policies.insert(name, *policy);
    }
}

pub(crate) fn remove_volume(world: &mut World) {
    let names: Vec<String> = world
        .log
        .state()
        .volumes()
        .map(|it| it.name.to_string())
        .collect();
    let Some(name) = names.get(world.rng.below(3) as usize) else {
        return;
    };
    let removal = VolumeRemoval {
        volumes: vec![name.clone()],
        nodes: Vec::new(),
        forget: false,
    };
    let mut ids = IdGen::from_seed(0);
    let decided = world.decide_with_consent(&Command::RemoveVolumes { removal }, &mut ids);
    if let Some(Ok(decision)) = decided {
        world.ledger.forget(VolumeName::new(name).source());
        world.request(decision.changes);
    }
}

fn any_reservation(world: &mut World) -> Resources {
    let memory_bytes = [0, 128 << 20, 300 << 20][world.rng.below(3) as usize];
    Resources {
        cpu_nanos: 0,
        memory_bytes,
    }
}

fn any_policy(world: &mut World) -> UpdatePolicy {
    let actions = [
        FailureAction::Pause,
        FailureAction::Continue,
        FailureAction::Rollback,
    ];
    let start_first = world.one_in(2);
    UpdatePolicy {
        parallelism: world.rng.below(4) as u32,
        delay: Duration::from_millis(world.rng.below(3) * 1_000),
        on_failure: actions[world.rng.below(3) as usize],
        monitor: Duration::from_millis(world.rng.below(3) * 2_000),
        failure_ratio_max: [Ratio::ZERO, Ratio(500_000)][world.rng.below(2) as usize],
        order: if start_first {
            UpdateOrder::StartFirst
        } else {
            UpdateOrder::StopFirst
        },
        progress_deadline: Duration::from_secs(20),
    }
}

/// Changes the image or another setting, or only forces new tasks. Sometimes the new image does not
/// work, and the update is rolled back automatically.
pub(crate) fn update_service(world: &mut World) {
    let Some(name) = some_service(world) else {
        return;
    };
    let Some(service) = world.log.state().service_named(&name).cloned() else {
        return;
    };
    let mut spec = service.spec.clone();
    let task = Arc::make_mut(&mut spec.task);
    match world.rng.below(7) {
        0 => task.force += 1,
        5 => {
            task.networks.remove("ingress");
            create_network(world, "net0");
            if task.networks.remove("net0").is_none() {
                task.networks
                    .insert("net0".to_owned(), Attachment::default());
            }
        }
        6 if spec.ports.is_empty() => {
            spec.endpoint = match spec.endpoint {
                EndpointMode::VirtualIp => EndpointMode::DnsRoundRobin,
                EndpointMode::DnsRoundRobin => EndpointMode::VirtualIp,
            };
        }
        1 if spec.mode != Mode::Global && !bootstrap::has_data(task) => {
            task.reservations = any_reservation(world)
        }
        2 => {
            spec.labels.insert("time".to_owned(), world.now.to_string());
        }
        3 if !spec.mode.is_job() => {
            task.container.image = bootstrap::bad_image();
            spec.update.on_failure = if world.one_in(2) {
                FailureAction::Rollback
            } else {
                FailureAction::Pause
            };
            spec.update.monitor = Duration::from_secs(3);
            if world.one_in(2) {
                spec.update.order = UpdateOrder::StartFirst;
            }
        }
        _ => {
            task.container.image = bootstrap::any_image(world);
            task.force += 1;
        }
    }
    world.execute(&update(&service, spec));
}

pub(crate) fn roll_back(world: &mut World) {
    let Some(name) = some_service(world) else {
        return;
    };
    let state = world.log.state();
    let previous = state.service_named(&name).and_then(|it| it.history.last());
    if previous.is_some_and(|it| it.spec.task.container.image == bootstrap::bad_image()) {
        return;
    }
    world.execute(&Command::RollBackService {
        service: name,
        to: None,
    });
}

fn some_service(world: &mut World) -> Option<String> {
    let active = world.log.state().active_services();
    let names: Vec<String> = active.map(|it| it.spec.name.to_string()).collect();
    let at = world.rng.below(names.len().max(1) as u64) as usize;
    names.get(at).cloned()
}

pub(crate) fn scale(world: &mut World) {
    let replicas = world.rng.below(8) as u32;
    let Some(name) = some_service(world) else {
        return;
    };
    if !databases::may_scale(world, &name) {
        return;
    }
    let replicas = vec![Replicas {
        service: name,
        count: replicas,
    }];
    world.execute(&Command::ScaleServices { replicas });
}

pub(crate) fn remove_service(world: &mut World) {
    let Some(name) = some_service(world) else {
        return;
    };
    // Sometimes together with all others, as in a stack.
    let all: Vec<String> = world
        .log
        .state()
        .active_services()
        .map(|it| it.spec.name.to_string())
        .collect();
    let services = if world.one_in(3) { all } else { vec![name] };
    world.execute(&Command::RemoveServices { services });
}

/// Drains or pauses an active node, or makes a node active again.
pub(crate) fn toggle_availability(world: &mut World, id: NodeId) {
    let other = if world.one_in(3) {
        Availability::Pause
    } else {
        Availability::Drain
    };
    let Some(node) = world.log.state().node(id) else {
        return;
    };
    let availability = match node.spec.availability {
        Availability::Active if id != STEADY_NODE => other,
        Availability::Active | Availability::Pause | Availability::Drain => Availability::Active,
    };
    if availability != node.spec.availability {
        let update = NodeUpdate {
            availability: Some(availability),
            ..NodeUpdate::default()
        };
        world.execute(&Command::UpdateNode {
            node: id.to_string(),
            update,
        });
    }
}

/// Removes a node in any state, except managers, which would have to be demoted first.
pub(crate) fn remove_node(world: &mut World, id: NodeId) {
    if id.0 <= MANAGERS || world.log.state().was_removed(id) {
        return;
    }
    world.execute(&Command::RemoveNode {
        node: id.to_string(),
        force: true,
    });
    if world.log.state().was_removed(id) {
        world.machine_mut(id).membership = Membership::Removed;
    }
}

/// Makes a change that older versions cannot apply, unless the leader refuses it.
pub(crate) fn use_newer_feature(world: &mut World) {
    let key = Secret::new(world.now.to_le_bytes().repeat(4));
    let change = match world.one_in(2) {
        true => Change::SetPeerKey { key },
        false => Change::SetUnlockKey { key: Some(key) },
    };
    // Real managers become voters only after they have connected.
    let state = world.log.state();
    let has_connected = |it: &NodeId| state.node(*it).is_some_and(|it| it.has_connected());
    let too_old = state.nodes_below_level(bootstrap::level_of(&change), &change);
    if world.managers.iter().all(has_connected) && too_old.is_none() {
        world.request(vec![change]);
    }
}

fn has_primary_volume(world: &World, node: NodeId) -> bool {
    world
        .log
        .state()
        .volumes()
        .any(|it| it.primary_node() == Some(node))
}

/// The last requests: all services get a spec that works. Some nodes stay drained.
pub(crate) fn end(world: &mut World) {
    let nodes: Vec<_> = world.log.state().nodes().cloned().collect();
    let mut changes = Vec::new();
    for node in nodes {
        let is_kept = match node.spec.availability {
            Availability::Active => true,
            Availability::Pause => false,
            // Tasks would wait forever for a volume on a drained node.
            Availability::Drain => !has_primary_volume(world, node.id) && world.one_in(3),
        };
        if !is_kept {
            let spec = NodeSpec {
                availability: Availability::Active,
                ..node.spec.clone()
            };
            changes.push(Change::SetNodeSpec {
                node: node.id,
                base: node.version,
                spec,
            });
        }
    }
    let services: Vec<_> = world.log.state().active_services().cloned().collect();
    for service in services {
        let is_paused = service
            .update
            .as_ref()
            .is_some_and(|it| it.state.is_paused());
        let is_bad = service.spec.task.container.image == bootstrap::bad_image();
        let is_under_way = service
            .update
            .as_ref()
            .is_some_and(|it| it.state.is_under_way());
        let mut spec = service.spec.clone();
        let progress_deadline = Duration::from_secs(300);
        if is_paused || is_bad {
            // All slots at once: if one slot has no free node, the others must not keep the bad
            // image.
            let parallelism = 0;
            let default = UpdatePolicy::default();
            spec.update = UpdatePolicy {
                progress_deadline,
                parallelism,
                ..default
            };
            let task = Arc::make_mut(&mut spec.task);
            task.container.image = bootstrap::any_image(world);
            task.force += 1;
        } else if is_under_way {
            // The update could pause before all nodes have returned, and no user would resume it.
            spec.update.progress_deadline = progress_deadline;
        } else {
            continue;
        }
        changes.push(Change::SetServiceSpec {
            service: service.id,
            base: service.version,
            spec: Box::new(spec),
        });
    }
    world.commit_unconditionally(changes);
}
