//! The commands that the owner types, and why the others are left out.

use super::file::name;
use crate::users;
use common::command::{Command, NewVolume, NodeUpdate, Replicas, VolumeRemoval, VolumeRestore};
use common::node::{Availability, Role};
use manager_core::state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Each of these must succeed in some life.
pub(super) const PLAYED: &str = "stack deploy, stack cancel, stack rollback, stack stop, \
    stack start, stack rm, service rollback, service scale, service rm, restart, join, rejoin, \
    node update, node drain, node promote, node demote, node rm, volume create, volume mv, \
    volume failover, snapshot restore, snapshot rm, volume update, volume rm, \
    stack continue, stack follow, backup run, restore, recover";

/// Reasons, each with its commands.
const LEFT_OUT: &[(&str, &str)] = &[
    (
        "it only reads",
        "stack plan, stack watch, stack config, stack ls, stack ps, stack services, stack \
         history, service ls, service ps, service inspect, service history, service \
         logs, cron ls, outdated, ps, logs, node ls, node \
         inspect, node ps, context show, context ls, completion, image ls, image inspect, \
         network ls, network inspect, volume ls, volume inspect, snapshot ls, volume export, \
         config ls, config inspect, secret ls, secret inspect, domain ls, domain logs, domain \
         ca, address ls, backup ls, backup check, backup save, status, \
         alert ls, alert test, events, top, why, version, ls, plan",
    ),
    (
        "it makes the same changes as a command that is played",
        "service create, service update, add, volume prune, backup setup, dashboard, stack \
         unfollow, up, down, start, stop, scale, rollback",
    ),
    ("each life begins with it", "init, daemon"),
    (
        "it concerns neither a volume, nor a member, nor where a task with data runs",
        "build, join-token, context create, context use, context rm, image rm, image \
         prune, network create, network rm, network connect, network disconnect, \
         network prune, config create, config rm, secret create, secret rm, login, logout, \
         domain config, domain retry, address add, address rm, pull, image build, \
         autolock, unlock, ca, alert add, alert rm, alert updates, doctor",
    ),
    (
        "it asks for a further writer, or pauses one",
        "exec, run, cp, cron run, cron pause, cron resume",
    ),
    (
        "it works on a daemon's own files, so only the tests on hosts have it",
        "leave, upgrade, purge",
    ),
];

/// Another test makes sure that the reference has all commands of the program.
#[test]
fn each_command_is_played_or_left_out_for_a_reason() {
    let reference = include_str!("../../../../../docs/reference/commands.md");
    let all: BTreeSet<&str> = reference
        .lines()
        .filter_map(|it| it.split_once("[`skep ")?.1.split('`').next())
        .collect();
    let is_group = |name: &str| all.iter().any(|it| it.starts_with(&format!("{name} ")));
    let existing: Vec<&str> = all.iter().copied().filter(|it| !is_group(it)).collect();

    let lists = LEFT_OUT
        .iter()
        .map(|(_, commands)| *commands)
        .chain([PLAYED]);
    let mut listed: Vec<&str> = lists.flat_map(|it| it.split(", ")).collect();

    listed.sort_unstable();
    assert_eq!(listed, existing);
}

/// Translates the words after `skep`, as the command line does. Returns `None` for a command that
/// the lives don't have.
pub(super) fn parse(state: &State, words: &[&str]) -> Option<Command> {
    let text = |word: &str| word.to_owned();

    let command = match *words {
        ["node", "promote", node] => set_role(node, Role::Manager),
        ["node", "demote", node] => set_role(node, Role::Worker),
        ["node", "drain", node] => set_availability(node, Availability::Drain),
        ["node", "drain", "--move-volumes", node] => Command::EmptyNode { node: text(node) },
        ["node", "update", "--availability", "active", node] => {
            set_availability(node, Availability::Active)
        }
        ["node", "rm", "--force", node] => Command::RemoveNode {
            node: text(node),
            force: true,
        },

        ["restart", service] | ["service", "update", "--force", service] => {
            let service = state.service_named(service)?;
            let mut spec = service.spec.clone();
            Arc::make_mut(&mut spec.task).force += 1;
            users::update(service, spec)
        }
        ["service", "rm", service] => Command::RemoveServices {
            services: vec![text(service)],
        },
        ["service", "rollback", service] => Command::RollBackService {
            service: text(service),
            to: None,
        },
        ["service", "scale", scale] => {
            let (service, count) = scale.split_once('=').expect("it has a number");
            let replicas = vec![Replicas {
                service: text(service),
                count: count.parse().expect("it is a number"),
            }];
            Command::ScaleServices { replicas }
        }

        ["stack", "cancel", stack] => Command::CancelDeployment { stack: name(stack) },
        ["stack", "stop", stack] => Command::StopStack {
            stack: name(stack),
            services: Vec::new(),
        },
        ["stack", "start", stack] => Command::StartStack {
            stack: name(stack),
            services: Vec::new(),
        },
        ["stack", "rm", stack] => Command::RemoveStacks {
            stacks: vec![text(stack)],
        },
        ["stack", "continue", stack] => Command::SkipRestorePoint { stack: name(stack) },
        ["stack", "rollback", "--with-data", "--to", to, stack] => Command::RollBackStackWithData {
            stack: name(stack),
            to: to.parse().ok(),
        },
        ["stack", "rollback", "--with-data", stack] => Command::RollBackStackWithData {
            stack: name(stack),
            to: None,
        },
        ["stack", "rollback", stack] => Command::RollBackStack {
            stack: name(stack),
            to: None,
        },

        ["volume", "create", "--node", node, volume] => Command::CreateVolume {
            volume: NewVolume {
                name: name(volume),
                node: text(node),
                driver: text("local"),
                options: BTreeMap::new(),
                labels: BTreeMap::new(),
            },
        },
        ["volume", "mv", "--cancel", volume] => Command::CancelVolumeMove {
            volume: text(volume),
        },
        ["volume", "mv", volume, node] => Command::MoveVolume {
            volume: text(volume),
            node: text(node),
        },
        ["volume", "failover", volume] => Command::FailOverVolume {
            volume: text(volume),
            node: None,
        },
        ["volume", "update", "--primary", node, volume] => Command::SetVolumePrimary {
            volume: text(volume),
            node: text(node),
        },
        ["volume", "update", "--accept-loss", volume] => Command::AcceptLostWrites {
            volume: text(volume),
        },
        ["snapshot", "rm", id] => Command::RemoveSnapshot { id: text(id) },
        ["snapshot", "restore", volume] => restore(volume, None, None),
        ["snapshot", "restore", "--node", node, volume] => restore(volume, Some(node), None),
        ["snapshot", "restore", volume, snapshot] => restore(volume, None, Some(snapshot)),
        ["volume", "rm", "--node", node, volume] => remove(volume, vec![text(node)], false),
        ["volume", "rm", .., volume] => remove(volume, Vec::new(), words.contains(&"--forget")),
        _ => return None,
    };
    Some(command)
}

fn set_role(node: &str, role: Role) -> Command {
    let node = node.to_owned();
    let update = NodeUpdate {
        role: Some(role),
        ..NodeUpdate::default()
    };
    Command::UpdateNode { node, update }
}

fn set_availability(node: &str, availability: Availability) -> Command {
    let node = node.to_owned();
    let update = NodeUpdate {
        availability: Some(availability),
        ..NodeUpdate::default()
    };
    Command::UpdateNode { node, update }
}

fn restore(volume: &str, node: Option<&str>, snapshot: Option<&str>) -> Command {
    let restore = VolumeRestore {
        volume: volume.to_owned(),
        snapshot: snapshot.map(str::to_owned),
        node: node.map(str::to_owned),
        ..VolumeRestore::default()
    };
    Command::RestoreVolume { restore }
}

fn remove(volume: &str, nodes: Vec<String>, forget: bool) -> Command {
    let volumes = vec![volume.to_owned()];
    let removal = VolumeRemoval {
        volumes,
        nodes,
        forget,
    };
    Command::RemoveVolumes { removal }
}
