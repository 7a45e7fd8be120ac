//! A service with autoscaling, and the loads that the agents report.

use crate::ticks::spec;
use crate::users::create;
use crate::world::World;
use common::node::load::{Load, NodeLoad};
use common::service::Mode;
use common::service::autoscaling::Autoscale;
use common::{NodeId, TaskId};
use manager_core::leader::Input;
use std::time::Duration;

const NODE_LOAD_MS: u64 = 10_000;
/// The load of one replica at the target of autoscaling.
pub(crate) const TARGET_MILLICORES: u32 = 500;

pub(crate) fn create_service(world: &mut World) {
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

pub(crate) fn report_loads(world: &mut World, node: NodeId) {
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

    let millicores = world.autoscaled_millicores / replicas.max(1);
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
