//! The commands that the owner types, and why the others are left out.

use super::file::name;
use common::IdGen;
use common::container::VolumeMount;
use common::node::{Availability, Role};
use manager_core::planner::draft::Draft;
use manager_core::requests::backups::{self, VolumeRestore};
use manager_core::requests::volumes::{self, VolumeRemoval};
use manager_core::requests::{self, NodeUpdate, RequestError, kept_copies, replications, stacks};
use manager_core::state::change::Change;
use manager_core::state::lookup;
use manager_core::status;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Each of these must succeed in some life.
pub(super) const PLAYED: &str = "stack deploy, stack cancel, stack rollback, stack stop, \
    stack start, stack rm, service rollback, service scale, service rm, restart, join, rejoin, \
    node update, node drain, node promote, node demote, node rm, volume create, volume mv, \
    volume failover, volume restore, volume kept use, volume kept rm, volume update, volume rm, \
    stack continue, stack follow, backup run, restore, recover";

/// Reasons, each with its commands.
const LEFT_OUT: &[(&str, &str)] = &[
    (
        "it only reads",
        "stack plan, stack watch, stack config, stack ls, stack ps, stack services, stack \
         history, service ls, service ps, service inspect, service history, service \
         logs, cron ls, outdated, ps, logs, forward, node ls, node \
         inspect, node ps, context show, context ls, completion, image ls, image inspect, \
         network ls, network inspect, volume ls, volume inspect, volume kept ls, volume export, \
         config ls, config inspect, secret ls, secret inspect, domain ls, domain logs, domain \
         ca, address ls, backup ls, backup check, backup save, status, \
         alert ls, alert test, events, top, why, version",
    ),
    (
        "it makes the same changes as a command that is played",
        "service create, service update, add, volume prune, backup setup, dashboard, stack \
         unfollow",
    ),
    ("each life begins with it", "init, daemon"),
    (
        "it concerns neither a volume, nor a member, nor where a task with data runs",
        "build, join-token, context create, context use, context rm, image rm, image \
         prune, image push, network create, network rm, network connect, network disconnect, \
         network prune, config create, config rm, secret create, secret rm, login, logout, \
         domain config, domain retry, address add, address rm, \
         autolock, unlock, ca, alert add, alert rm, doctor, node stolen",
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

/// The refusal of a command that the lives do not have.
pub(super) const NOT_PLAYED: &str = "it changes nothing";

type Changes = Result<Vec<Change>, RequestError>;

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

/// Returns the changes of a command, without the word `skep`.
pub(super) fn request(
    view: status::ClusterView<'_>,
    draft: &Draft<'_>,
    words: &[&str],
    ids: &mut IdGen,
) -> Changes {
    let state = view.state;
    if let Some(removal) = volume_removal(words) {
        return volumes::remove(state, &removal);
    }

    let mut restore = |volume: &str, node: Option<&str>, snapshot: Option<&str>| {
        let given = VolumeRestore {
            volume: volume.to_owned(),
            snapshot: snapshot.map(|it| it.parse().expect("it is the ID of a snapshot")),
            node: node.map(str::to_owned),
            ..VolumeRestore::default()
        };
        backups::restore(draft, &given, ids).map(|it| it.changes)
    };
    let update_node = |node, role, availability| {
        let update = NodeUpdate {
            role,
            availability,
            ..NodeUpdate::default()
        };
        requests::update_node(state, node, update, |it| state.is_up(it)).map(|(changes, _)| changes)
    };

    match *words {
        ["node", "promote", node] => update_node(node, Some(Role::Manager), None),
        ["node", "demote", node] => update_node(node, Some(Role::Worker), None),
        ["node", "drain", node] => update_node(node, None, Some(Availability::Drain)),
        ["node", "drain", "--move-volumes", node] => {
            Ok(replications::drain_with_volumes(draft, node, ids)?.changes)
        }
        ["node", "update", "--availability", "active", node] => {
            update_node(node, None, Some(Availability::Active))
        }
        ["node", "rm", "--force", node] => requests::remove_node(state, node, true),
        ["rejoin", "--name", node] => Ok(replications::fail_over_for_rejoin(
            draft,
            lookup::node(state, node)?.id,
        )),

        ["restart", service] | ["service", "update", "--force", service] => {
            let service = lookup::service(state, service)?;
            let mut spec = service.spec.clone();
            Arc::make_mut(&mut spec.task).force += 1;
            Ok(requests::update_service(state, service.id, service.version, spec)?.0)
        }
        ["service", "rm", service] => requests::remove_services(state, &[service.to_owned()]),
        ["service", "rollback", service] => {
            Ok(vec![requests::roll_back(state, service, None)?.change])
        }
        ["service", "scale", scale] => {
            let (service, replicas) = scale.split_once('=').expect("it has a number");
            let replicas = replicas.parse().expect("it is a number");
            requests::scale(state, &[(service.to_owned(), replicas)])
        }

        ["stack", "cancel", stack] => stacks::cancel(state, &name(stack)),
        ["stack", "stop", stack] => stacks::stop_services(state, &name(stack)),
        ["stack", "start", stack] => stacks::start_services(state, &name(stack)),
        ["stack", "rm", stack] => stacks::remove(state, &[stack.to_owned()]),
        ["stack", "continue", stack] => stacks::skip_restore_point(state, &name(stack)),
        ["stack", "rollback", "--with-data", stack] => {
            Ok(stacks::roll_back_with_data(draft, &name(stack), None, ids)?
                .0
                .changes)
        }
        ["stack", "rollback", stack] => {
            Ok(stacks::roll_back(state, &name(stack), None, ids)?.changes)
        }

        ["volume", "create", "--node", node, volume] => {
            let mount = VolumeMount {
                name: Some(volume.to_owned()),
                ..VolumeMount::default()
            };
            Ok(volumes::create(state, node, mount)?.1)
        }
        ["volume", "mv", "--cancel", volume] => replications::cancel(state, volume),
        ["volume", "mv", volume, node] => {
            Ok(replications::start_move(draft, volume, node, ids)?.changes)
        }
        ["volume", "failover", volume] => Ok(replications::fail_over(draft, volume, None)?.changes),
        ["volume", "update", "--home", node, volume] => volumes::set_home(state, volume, node),
        ["volume", "update", "--accept-loss", volume] => {
            replications::accept_lost_writes(state, volume)
        }
        ["volume", "kept", "use", id] => Ok(kept_copies::put_to_use(draft, id)?.changes),
        ["volume", "kept", "rm", id] => Ok(kept_copies::remove(draft, id)?.changes),
        ["volume", "restore", volume] => restore(volume, None, None),
        ["volume", "restore", "--node", node, volume] => restore(volume, Some(node), None),
        ["volume", "restore", "--snapshot", snapshot, volume] => {
            restore(volume, None, Some(snapshot))
        }
        _ => Err(RequestError::Invalid(NOT_PLAYED.to_owned())),
    }
}

/// Returns `None` unless the command is `volume rm`.
pub(super) fn volume_removal(words: &[&str]) -> Option<VolumeRemoval> {
    let (volume, nodes) = match *words {
        ["volume", "rm", "--node", node, volume] => (volume, vec![node.to_owned()]),
        ["volume", "rm", .., volume] => (volume, Vec::new()),
        _ => return None,
    };
    Some(VolumeRemoval {
        volumes: vec![volume.to_owned()],
        nodes,
        forget: words.contains(&"--forget"),
    })
}
