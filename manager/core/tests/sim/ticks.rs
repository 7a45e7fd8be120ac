//! What happens every second: users' requests about schedules, autoscaling and alerts,
//! and the loads and timers that drive these.

use crate::world::{SimEvent, World};
use crate::{alerts, autoscaling, bootstrap, schedules};
use common::NodeId;
use common::command::Command;
use common::container::ContainerSpec;
use common::service::{Mode, ServiceSpec, TaskSpec};

const TICK_MS: u64 = 1_000;
/// Schedules go on after the faults. Then they are paused, so that the cluster can become idle.
const SCHEDULES_END_MS: u64 = 200_000;

pub(crate) fn tick(world: &mut World) {
    world.after(TICK_MS, SimEvent::Second);

    if world.is_faulty() {
        act_as_user(world);
    } else if world.now >= SCHEDULES_END_MS {
        schedules::pause(world);
    }

    let nodes: Vec<NodeId> = world.machines.keys().copied().collect();
    nodes
        .into_iter()
        .for_each(|it| autoscaling::report_loads(world, it));
}

fn act_as_user(world: &mut World) {
    let job = "cron".to_owned();
    let service = "scaled".to_owned();

    match world.rng.below(100) {
        0 | 1 if !world.schedules.is_off => schedules::create_job(world),
        2 | 3 => autoscaling::create_service(world),
        4 => alerts::add_receiver(world),
        5..=12 => world.autoscaled_millicores = world.rng.below(3_000) as u32,
        13..=18 => world.execute(&Command::RunJob { job }),
        19 => world.execute(&Command::PauseSchedule { job }),
        20..=22 => world.execute(&Command::ResumeSchedule { job }),
        23..=25 => world.execute(&Command::ResumeAutoscaling { service }),
        _ => {}
    }
}

pub(crate) fn spec(world: &mut World, name: &str, mode: Mode) -> ServiceSpec {
    let task = TaskSpec::of_container(ContainerSpec::of_image(bootstrap::any_image(world)));
    ServiceSpec::new(name.parse().expect("a valid name"), mode, task)
}
