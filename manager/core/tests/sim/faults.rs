//! Random faults and user requests, chosen by the seed.

use crate::agent;
use crate::bootstrap::{self, MANAGERS, STEADY_NODE};
use crate::checks;
use crate::databases;
use crate::engine;
use crate::machine::Membership;
use crate::users;
use crate::world::{SimEvent, World};
use agent_core::container::Exit;
use common::config::{ConfigSet, Extent};
use common::node::DownReason;
use common::{NodeId, TaskId};
use manager_core::leader::{AgentCommand, Disconnect};

pub(crate) fn inject(world: &mut World) {
    if !world.is_faulty() {
        return;
    }
    let next = world.between(50, 3_000);
    world.after(next, SimEvent::Fault);
    let violation = checks::work::duplicate_containers(world);
    world.violations.extend(violation);
    let id = any(world);
    if world.one_in(12) {
        databases::deploy_any(world);
    }
    if world.one_in(2) {
        databases::join_again(world, id);
    }
    match world.rng.below(40) {
        0 => lose_machine(world, id),
        1 => lose_agent(world, id),
        2 => toggle_cable(world, id),
        3 => power_on(world),
        4 => lose_leader(world),
        5 => world.log.fail_until(world.now + 2_000),
        6 => container_ends(world, id),
        7 => container_is_removed(world, id),
        8 => toggle_hang(world, id),
        9 | 10 => image_comes_or_goes(world, id),
        11 | 12 => users::create_service(world),
        13 => users::scale(world),
        14 => users::remove_service(world),
        15 => users::toggle_availability(world, id),
        16 => users::remove_node(world, id),
        17 => restart_engine(world, id),
        18 => agent::lose_session(world, id),
        19 => world.registry.answers = !world.registry.answers,
        20 => shut_down(world, id),
        21 => restart_agent(world, id),
        22 => hand_over(world),
        23..=26 => users::update_service(world),
        27 => users::roll_back(world),
        28 if world.one_in(2) => users::remove_network(world),
        28 => users::remove_volume(world),
        29 | 30 => freeze(world, id),
        31 => toggle_link(world, id),
        32 => isolate_from_managers(world),
        33 => world.cut_links.clear(),
        34 => upgrade(world, id),
        35 => users::use_newer_feature(world),
        36 => toggle_slowness(world, id),
        37 | 38 => fill_link(world, id),
        _ => cut_all_power(world),
    }
}

/// Injects or ends a fault of a machine or of the network. It changes no service and no member.
pub(crate) fn disturb_node(world: &mut World, id: NodeId) {
    match world.rng.below(15) {
        0 | 1 => lose_machine(world, id),
        2 => lose_agent(world, id),
        3 => toggle_cable(world, id),
        4 => lose_leader(world),
        5 => freeze(world, id),
        6 => toggle_link(world, id),
        7 => isolate_from_managers(world),
        8 => world.log.fail_until(world.now + 2_000),
        9 => restart_engine(world, id),
        10 => fill_link(world, id),
        _ => heal(world),
    }
}

pub(crate) fn heal(world: &mut World) {
    world.cut_links.clear();
    for machine in world.machines.values_mut() {
        machine.is_cut = false;
        machine.link_full_until = 0;
    }
    power_on(world);
}

pub(crate) fn any(world: &mut World) -> NodeId {
    let at = world.rng.below(world.machines.len() as u64) as usize;
    world
        .machines
        .keys()
        .copied()
        .nth(at)
        .expect("there is a node")
}

pub(crate) fn cut_power(world: &mut World, id: NodeId) {
    world.stop_leader_on(id);
    agent::connection_lost(world, id);
    world.machine_mut(id).lose_power();
}

pub(crate) fn lose_machine(world: &mut World, id: NodeId) {
    world.trace_line(|| format!("{id} loses its power"));
    cut_power(world, id);
}

/// Stops the agent and the manager for a while, as with SIGSTOP. The containers keep running.
fn freeze(world: &mut World, id: NodeId) {
    let machine = world.machine_mut(id);
    if machine.has_power() && machine.frozen.is_none() {
        machine.frozen = Some(Vec::new());
        world.trace_line(|| format!("{id} freezes"));
        let freeze = world.between(100, 25_000);
        world.after(freeze, SimEvent::Thaw { node: id });
    }
}

/// A manager in the same process stops too.
fn lose_agent(world: &mut World, id: NodeId) {
    world.trace_line(|| format!("{id} loses its agent"));
    world.stop_leader_on(id);
    agent::connection_lost(world, id);
    world.machine_mut(id).lose_agent();
    agent::start(world, id);
}

pub(crate) fn power_on(world: &mut World) {
    let off = world
        .machines
        .values()
        .filter(|it| !it.has_power() && it.membership != Membership::Lost);
    let off: Vec<NodeId> = off.map(|it| it.node).collect();
    for id in off {
        world.trace_line(|| format!("{id} has power again"));
        world.machine_mut(id).get_power();
        agent::start(world, id);
    }
}

pub(crate) fn toggle_cable(world: &mut World, id: NodeId) {
    let machine = world.machine_mut(id);
    machine.is_cut = !machine.is_cut;
    let cut = machine.is_cut;
    world.trace_line(|| format!("{id} cut: {cut}"));
}

/// The leader's commands for the node wait for a while, as behind large configs on a slow link.
fn fill_link(world: &mut World, id: NodeId) {
    let until = world.now + world.between(1_000, 40_000);
    world.machine_mut(id).link_full_until = until;
    world.trace_line(|| format!("the link to {id} is full until {until}"));

    // The few changes of a small cluster would rarely congest the outbox by themselves.
    let Some(session) = world.machine(id).agent.session() else {
        return;
    };
    let no_changes = ConfigSet {
        extent: Extent::Changes {
            remove: Default::default(),
        },
        key: None,
        put: Vec::new(),
    };
    for _ in 0..world.between(0, 30) {
        world.enqueue(session, AgentCommand::Configs(no_changes.clone()));
    }
}

/// Both nodes still reach all others.
fn toggle_link(world: &mut World, one: NodeId) {
    let other = any(world);
    let link = (one.min(other), one.max(other));
    let is_cut = one != other && !world.cut_links.remove(&link) && world.cut_links.insert(link);
    world.trace_line(|| format!("the link between {one} and {other} is cut: {is_cut}"));
}

/// The workers still reach the leader, while the other managers elect a new one.
fn isolate_from_managers(world: &mut World) {
    let Some(leader) = world.leader.as_ref().map(|it| it.node) else {
        return;
    };
    world.trace_line(|| format!("{leader} is cut off from the other managers"));
    let others = world.managers.iter().filter(|it| **it != leader);
    world
        .cut_links
        .extend(others.map(|it| (leader.min(*it), leader.max(*it))));
}

fn toggle_hang(world: &mut World, id: NodeId) {
    let hung = !engine::is_hung(world, id);
    world.trace_line(|| format!("{id}'s engine hangs: {hung}"));
    engine::set_hung(world, id, hung);
}

fn toggle_slowness(world: &mut World, id: NodeId) {
    let is_slow = !engine::is_slow(world, id);
    world.trace_line(|| format!("{id}'s engine is slow: {is_slow}"));
    engine::set_slow(world, id, is_slow);
}

fn restart_engine(world: &mut World, id: NodeId) {
    if world.machine(id).has_power() {
        world.trace_line(|| format!("{id}'s engine is restarted"));
        engine::restart(world, id);
    }
}

pub(crate) fn lose_leader(world: &mut World) {
    if let Some(id) = world.leader.as_ref().map(|it| it.node) {
        lose_machine(world, id);
    }
}

fn hand_over(world: &mut World) {
    if let Some(id) = world.leader.as_ref().map(|it| it.node) {
        world.hand_over();
        world.machine_mut(id).lose_agent();
        agent::start(world, id);
    }
}

/// An orderly shutdown: the agent announces it, and its tasks move immediately.
pub(crate) fn shut_down(world: &mut World, id: NodeId) {
    world.trace_line(|| format!("{id} is shut down"));
    agent::send_disconnect(world, id, Disconnect::Down(DownReason::ShutDown));
    cut_power(world, id);
}

/// An orderly restart of the agent: it announces it, and its tasks stay.
fn restart_agent(world: &mut World, id: NodeId) {
    if world.machine(id).has_power() {
        agent::send_disconnect(world, id, Disconnect::Restart);
        lose_agent(world, id);
    }
}

fn upgrade(world: &mut World, id: NodeId) {
    world.trace_line(|| format!("{id} is upgraded"));
    world.machine_mut(id).feature_level = bootstrap::NEWEST_LEVEL;
    restart_agent(world, id);
}

fn cut_all_power(world: &mut World) {
    if !world.one_in(4) {
        return;
    }
    world.trace_line(|| "all lose power".to_owned());
    let all: Vec<NodeId> = world.machines.keys().copied().collect();
    all.into_iter().for_each(|id| cut_power(world, id));
    power_on(world);
}

fn some_running(world: &mut World, id: NodeId) -> Option<TaskId> {
    let tasks: Vec<TaskId> = world.machine(id).engine.running().collect();
    let at = world.rng.below(tasks.len().max(1) as u64) as usize;
    tasks.get(at).copied()
}

fn container_ends(world: &mut World, id: NodeId) {
    let code = world.rng.below(2) as i64;
    let Some(task) = some_running(world, id) else {
        return;
    };
    world.trace_line(|| format!("{task} on {id} exits with {code}"));
    engine::end(
        world,
        id,
        task,
        Exit {
            code,
            out_of_memory: false,
        },
    );
}

/// By a user, without the agent.
fn container_is_removed(world: &mut World, id: NodeId) {
    let Some(task) = some_running(world, id) else {
        return;
    };
    world.trace_line(|| format!("{task} on {id} is removed by hand"));
    engine::remove_by_hand(world, id, task);
}

fn image_comes_or_goes(world: &mut World, id: NodeId) {
    let image = bootstrap::any_image(world).full().to_owned();
    let there = id == STEADY_NODE || !world.machine(id).engine.images().contains(&image);
    engine::set_image(world, id, &image, there);
}

/// Ends all faults. One machine may be lost forever.
pub(crate) fn end(world: &mut World) {
    world.trace_line(|| "the faults end".to_owned());
    world.log.fail_until(0);
    world.cut_links.clear();
    let all: Vec<NodeId> = world.machines.keys().copied().collect();
    if world.one_in(3) {
        let id = any(world);
        let may_go = id != STEADY_NODE && world.machine(id).membership == Membership::Member;
        if may_go && world.managers.len() as u64 == MANAGERS {
            world.trace_line(|| format!("{id} is lost forever"));
            cut_power(world, id);
            world.machine_mut(id).membership = Membership::Lost;
        }
    }
    for id in all {
        world.machine_mut(id).is_cut = false;
        world.machine_mut(id).link_full_until = 0;
        world.thaw(id);
        engine::set_hung(world, id, false);
        engine::set_slow(world, id, false);
        // Otherwise tasks could wait forever for a missing image.
        for image in bootstrap::all_images() {
            engine::set_image(world, id, &image, true);
        }
    }
    world.registry.answers = true;
    power_on(world);
    users::end(world);
}
