//! Starts the half of the agent that needs a real host: Docker Engine, the kernel, the disks and a
//! port for other nodes. An agent with a fake engine runs tasks without any of it.

use crate::agent::offline::Offline;
use crate::agent::operations::DockerExtras;
use crate::agent::task_io::TaskIo;
use crate::agent::wiring::Wiring;
use crate::doctor::network_watch;
use crate::engine::docker::Docker;
use crate::images::Images;
use crate::network::firewall_watch;
use crate::replication::{self, Replications};
use crate::transfer::Peers;
use crate::usage::sampler::Sampler;
use agent_core::floating::ProxyHealth;
use runtime::supervisor::OnFailure;

/// The subsystems that the agent's loop calls. The others only watch the host, and report on it.
pub(super) struct Subsystems {
    pub(super) docker: Docker,
    pub(super) images: Images,
    pub(super) task_io: TaskIo,
    pub(super) replications: Replications,
    pub(super) offline: Offline,
}

impl Subsystems {
    pub(super) fn start(wiring: &Wiring<'_>, docker: &Docker) -> Subsystems {
        let Wiring { scope, config, .. } = wiring;

        start_sampler(wiring, docker);
        watch_firewall(wiring);
        watch_network(wiring, docker);
        watch_compose(wiring, docker);

        let peers = Peers::new(wiring.credentials.clone(), wiring.networks.clone());
        let replications = start_replications(wiring, docker, &peers);
        let offline = Offline::start(wiring, &peers);
        let images = start_images(wiring, docker, &peers);

        // These three answer other nodes, on one port.
        let routes = images.routes(scope);
        let routes = replications.add_routes(routes);
        let routes = offline.add_routes(routes);
        peers.serve(scope, config.address.ip(), routes);

        Subsystems {
            docker: docker.clone(),
            images,
            task_io: TaskIo::start(scope, docker, &config.run_dir),
            replications,
            offline,
        }
    }

    pub(super) fn for_operations(&self) -> DockerExtras {
        DockerExtras {
            docker: self.docker.clone(),
            images: self.images.clone(),
            task_io: self.task_io.clone(),
        }
    }
}

fn start_sampler(wiring: &Wiring<'_>, docker: &Docker) {
    let Wiring {
        scope, channels, ..
    } = wiring;

    let sampler = Sampler::new(
        docker.clone(),
        wiring.credentials.clone(),
        wiring.config.usage.clone(),
        channels.loads.clone(),
    );
    let sampling = sampler.run(channels.sampled.subscribe());
    scope.spawn_until_cancelled("sampler", OnFailure::Log, sampling);
}

fn watch_firewall(wiring: &Wiring<'_>) {
    let watch = firewall_watch::run(wiring.networks.clone());
    wiring
        .scope
        .spawn_until_cancelled("firewall watch", OnFailure::Log, watch);
}

fn watch_compose(wiring: &Wiring<'_>, docker: &Docker) {
    let watch = docker.clone().kill_compose_duplicates(
        wiring.config.node,
        wiring.engine.other_containers.clone(),
        wiring.channels.network.clone(),
    );
    wiring
        .scope
        .spawn_until_cancelled("compose watch", OnFailure::Log, watch);
}

/// Starts a task for each part of the network report.
fn watch_network(wiring: &Wiring<'_>, docker: &Docker) {
    let Wiring {
        scope,
        networks,
        channels,
        ..
    } = wiring;
    let report = &channels.network;

    let paths =
        network_watch::watch_paths(wiring.config.node, networks.watch_map(), report.clone());
    scope.spawn_until_cancelled("path watch", OnFailure::Log, paths);

    let managers = network_watch::watch_managers(channels.membership.subscribe(), report.clone());
    scope.spawn_until_cancelled("manager watch", OnFailure::Log, managers);

    let health = networks.proxy_health.subscribe();
    let proxy = network_watch::pass_on(health, report.clone(), |health, report| {
        report.is_proxy_down = *health == ProxyHealth::Down;
    });
    scope.spawn_until_cancelled("proxy watch", OnFailure::Log, proxy);

    let tasks = wiring.engine.paused_tasks.clone();
    let paused = network_watch::pass_on(tasks, report.clone(), |tasks, report| {
        report.paused_tasks.clone_from(tasks);
    });
    scope.spawn_until_cancelled("pause watch", OnFailure::Log, paused);

    let addresses = networks.address_conflicts.subscribe();
    let conflicts = network_watch::pass_on(addresses, report.clone(), |addresses, report| {
        report.address_conflicts.clone_from(addresses);
    });
    scope.spawn_until_cancelled("address watch", OnFailure::Log, conflicts);

    let map = networks.watch_map();
    let tasks = channels.sampled.subscribe();
    let ports = network_watch::watch_ports(docker.clone(), map, tasks, report.clone());
    scope.spawn_until_cancelled("port watch", OnFailure::Log, ports);
}

fn start_replications(wiring: &Wiring<'_>, docker: &Docker, peers: &Peers) -> Replications {
    let Wiring {
        scope,
        config,
        channels,
        ..
    } = *wiring;

    // The previous agent may have been killed together with the process that reads volumes.
    replication::thaw_after_crash(&config.run_dir);

    let tasks = channels.sampled.subscribe();
    let checks = replication::stale_mounts::report(docker.clone(), tasks, channels.primary.clone());
    scope.spawn_until_cancelled("stale mounts", OnFailure::Log, checks);

    let context = replication::Context {
        inventory: replication::Inventory::at(&config.data_dir),
        docker: docker.clone(),
        peers: peers.clone(),
        data_dir: config.data_dir.clone(),
        run_dir: config.run_dir.clone(),
        tasks: channels.sampled.subscribe(),
    };
    let reports = channels.replications.clone();
    Replications::new(scope.clone(), context, reports, channels.primary.clone())
}

fn start_images(wiring: &Wiring<'_>, docker: &Docker, peers: &Peers) -> Images {
    let Wiring { scope, config, .. } = wiring;

    let images = Images::new(
        docker.clone(),
        peers.clone(),
        wiring.channels.membership.subscribe(),
        wiring.engine.own_images.clone(),
        config.images.min_free_space,
    );
    let pruning = images.clone().keep_space_free();
    scope.spawn_until_cancelled("free space", OnFailure::Log, pruning);
    images
}
