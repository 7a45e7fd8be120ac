//! Schedules, autoscaling, alerts and requests for rebalancing: what users ask for, and the loads
//! and timers that drive them.

use crate::bootstrap;
use crate::world::{SimEvent, World};
use common::automation::{Autoscale, MissedRuns, Overlap, Schedule};
use common::cluster::alert::{Receiver, ReceiverKind};
use common::container::ContainerSpec;
use common::node::load::{Load, NodeLoad};
use common::service::{Mode, RestartCondition, ServiceSpec, TaskSpec};
use common::{IdGen, NodeId, ServiceId, TaskId, WallTime};
use manager_core::features::alert_monitor::AlertMonitor;
use manager_core::leader::Input;
use manager_core::requests::{self, automation::Action};
use manager_core::state::alerts::AlertChange;
use manager_core::state::automation::AutomationChange;
use manager_core::state::change::Change;
use manager_core::status::{self, ClusterView, Quorum};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const TICK_MS: u64 = 1_000;
const NODE_LOAD_MS: u64 = 10_000;
const ALERT_CHECK_MS: u64 = 2_000;
/// Schedules go on after the faults. Then they are paused, so that the cluster can become idle.
const SCHEDULES_END_MS: u64 = 200_000;
/// The load of one replica at the target of autoscaling.
pub(crate) const TARGET_MILLICORES: u32 = 500;

#[derive(Debug, Default)]
pub(crate) struct Automation {
    /// Schedules are the only decisions that depend on wall clocks.
    pub(crate) is_without_schedules: bool,
    /// The load that the replicas of the autoscaled service share.
    pub(crate) millicores: u32,
    /// The scheduled times that have started a run, or were skipped.
    pub(crate) due_times: BTreeSet<(ServiceId, WallTime)>,
    /// Each leader has its own.
    monitor: AlertMonitor,
    monitor_term: u64,
}

pub(crate) fn tick(world: &mut World) {
    world.after(TICK_MS, SimEvent::Automation);

    if world.is_faulty() {
        act_as_user(world);
    } else if world.now >= SCHEDULES_END_MS {
        pause_schedules(world);
    }

    let nodes: Vec<NodeId> = world.machines.keys().copied().collect();
    nodes.into_iter().for_each(|it| report_loads(world, it));

    if world.now.is_multiple_of(ALERT_CHECK_MS) {
        check_alerts(world);
    }
}

fn act_as_user(world: &mut World) {
    match world.rng.below(100) {
        0 | 1 if !world.automation.is_without_schedules => create_scheduled_job(world),
        2 | 3 => create_autoscaled_service(world),
        4 => add_receiver(world),
        5..=12 => world.automation.millicores = world.rng.below(3_000) as u32,
        13..=18 => request(world, "cron", Action::Run),
        19 => request(world, "cron", Action::PauseSchedule),
        20..=22 => request(world, "cron", Action::ResumeSchedule),
        23..=25 => request(world, "scaled", Action::ResumeScaling),
        26..=45 => {
            let name = format!("service{}", world.rng.below(6));
            request(world, &name, Action::Rebalance);
        }
        _ => {}
    }
}

fn request(world: &mut World, service: &str, action: Action) {
    if let Ok(change) = requests::automation::act(world.log.state(), service, action) {
        world.request(vec![change]);
    }
}

fn spec(world: &mut World, name: &str, mode: Mode) -> ServiceSpec {
    let task = TaskSpec::of_container(ContainerSpec::of_image(bootstrap::any_image(world)));
    ServiceSpec::new(name.parse().expect("a valid name"), mode, task)
}

fn create(world: &mut World, spec: ServiceSpec) {
    let mut ids = IdGen::from_seed(world.rng.next_u64());
    if let Ok(created) = requests::create_service(world.log.state(), spec, &mut ids) {
        world.request(created.changes);
    }
}

fn create_scheduled_job(world: &mut World) {
    let mode = match world.one_in(3) {
        true => Mode::GlobalJob,
        false => Mode::ReplicatedJob {
            completions: world.between(1, 3) as u32,
            concurrent_max: 0,
        },
    };
    let mut spec = spec(world, "cron", mode);

    let mut schedule = Schedule::new("* * * * *".parse().expect("a valid schedule"));
    schedule.overlap = [Overlap::Skip, Overlap::Queue, Overlap::Stop][world.rng.below(3) as usize];
    schedule.missed = [MissedRuns::Once, MissedRuns::Skip][world.rng.below(2) as usize];
    spec.schedule = Some(schedule);

    if world.one_in(2) {
        Arc::make_mut(&mut spec.task).restart.condition = RestartCondition::Never;
    }
    create(world, spec);
}

fn create_autoscaled_service(world: &mut World) {
    let mut spec = spec(world, "scaled", Mode::Replicated { replicas: 1 });
    spec.autoscale = Some(Autoscale {
        min: world.between(1, 2) as u32,
        max: world.between(2, 6) as u32,
        cpu_percent: Some(TARGET_MILLICORES / 10),
        down_delay: Duration::from_secs(10),
        ..Autoscale::default()
    });
    create(world, spec);
}

fn add_receiver(world: &mut World) {
    let name = "phone".parse().expect("a valid name");
    let receiver = Receiver {
        kind: ReceiverKind::Ntfy,
        url: <_>::default(),
        host: String::new(),
    };
    world.request(vec![Change::Alert(AlertChange::SetReceiver {
        name,
        receiver: Some(receiver),
    })]);
}

fn pause_schedules(world: &mut World) {
    let Some(service) = world.log.state().service_named("cron") else {
        return;
    };

    if !service.automation.is_schedule_paused {
        let change = AutomationChange::PauseSchedule(true);
        world.request(vec![Change::Automate {
            service: service.id,
            change,
        }]);
    }
}

fn report_loads(world: &mut World, node: NodeId) {
    let machine = world.machine(node);
    let Some(session) = machine.agent.session().filter(|_| machine.frozen.is_none()) else {
        return;
    };

    let tasks = task_loads(world, node);
    let load = world.now.is_multiple_of(NODE_LOAD_MS).then(|| NodeLoad {
        memory_bytes: (100 + 10 * machine.engine.running().count() as u64) << 20,
        memory_total_bytes: 1 << 30,
        certificate_seconds_left: 80 * 86_400,
        ..NodeLoad::default()
    });

    if load.is_some() || !tasks.is_empty() {
        world.send_to_leader(
            node,
            session,
            Input::Loads {
                session,
                node: load,
                tasks,
            },
        );
    }
}

fn task_loads(world: &World, node: NodeId) -> Vec<(TaskId, Load)> {
    let state = world.log.state();
    let Some(service) = state.service_named("scaled") else {
        return Vec::new();
    };
    let Mode::Replicated { replicas } = service.spec.mode else {
        return Vec::new();
    };

    let millicores = world.automation.millicores / replicas.max(1);
    let running = world.machine(node).engine.running();
    let own = running.filter(|it| state.task(*it).is_some_and(|it| it.service == service.id));
    own.map(|it| {
        (
            it,
            Load {
                millicores,
                ..Load::default()
            },
        )
    })
    .collect()
}

fn check_alerts(world: &mut World) {
    let now = world.stamp();
    let state = world.log.state();
    let Some(leading) = world
        .leader
        .as_ref()
        .filter(|_| !state.alerts().receivers.is_empty())
    else {
        return;
    };

    if world.automation.monitor_term != leading.term {
        world.automation.monitor = AlertMonitor::default();
        world.automation.monitor_term = leading.term;
    }

    let reachable = world
        .managers
        .iter()
        .filter(|it| world.reaches(leading.node, **it))
        .count();
    let quorum = Quorum {
        reachable,
        voters: world.managers.len(),
        has_leader: true,
    };
    let core = &leading.core;
    let view = ClusterView {
        state,
        reported: core.reported(),
        waiting: core.waiting(),
        now,
    };

    let changes = world
        .automation
        .monitor
        .check(view, &status::problems(view, quorum));
    if !changes.is_empty() {
        world.request(changes.into_iter().map(Change::Alert).collect());
    }
}
