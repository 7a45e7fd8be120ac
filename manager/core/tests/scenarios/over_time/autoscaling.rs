//! Load curves. The target is 60 % of a core, so 600 millicores need one replica.

use super::NAME;
use crate::world::{World, web};
use common::node::load::Load;
use common::service::ServiceSpec;
use common::service::autoscaling::Autoscale;
use common::{IdGen, Stamp};
use manager_core::requests;
use manager_core::state::autoscaling::AutoscalingChange;
use manager_core::state::change::Change;
use std::f64::consts::TAU;
use std::sync::Arc;
use std::time::Duration;

fn scaled(reserved_mib: u64) -> ServiceSpec {
    let mut spec = web(1);
    spec.autoscale = Some(Autoscale {
        max: 6,
        cpu_percent: Some(60),
        ..Autoscale::default()
    });
    Arc::make_mut(&mut spec.task).reservations.memory_bytes = reserved_mib << 20;
    spec
}

impl World {
    /// The tasks share the load, but cannot use more than a core. While starting, they use it all.
    fn serve(&mut self, seconds: u64, mut millicores: impl FnMut(u64) -> f64) {
        for _ in 0..seconds {
            self.advance(Duration::from_secs(1));
            let tasks = self.all_running();
            let total = millicores(self.wall.0 / 1000);
            for task in &tasks {
                let is_starting = task.ran.is_some_and(|it| self.now.since(it).as_secs() < 3);
                let share = if is_starting {
                    1e3
                } else {
                    (total / tasks.len() as f64).min(1e3)
                };
                let load = Load {
                    millicores: share as u32,
                    ..Load::default()
                };
                self.reported.add_task_load(task.id, load, self.now);
                self.planner.on_load_reported(task.service);
            }
            self.converge();
        }
    }

    /// The second of each decision, and the new number of replicas.
    fn steps(&self) -> Vec<(u64, u32)> {
        let steps = self.log.iter().filter_map(|(now, change)| {
            let Change::Autoscaling {
                change: AutoscalingChange::Scale { from, to, .. },
                ..
            } = change
            else {
                return None;
            };
            assert!(*to <= 2 * from && to + 1 >= *from, "{change:?}");
            (from != to).then_some((now.wall.0 / 1000, *to))
        });
        steps.collect()
    }
}

#[test]
fn a_step_scales_up_at_once_and_down_after_five_quiet_minutes() {
    let mut cluster = World::with_service(scaled(0), Stamp::default());
    cluster.serve(1_200, |second| {
        if (100..400).contains(&second) {
            2_900.0
        } else {
            100.0
        }
    });
    let steps = cluster.steps();
    assert_eq!(steps[..3], [(101, 2), (106, 4), (111, 5)]);
    assert_eq!(steps[3..], [(700, 4), (730, 3), (760, 2), (790, 1)]);
}

#[test]
fn noise_and_single_peaks_cause_no_flapping() {
    for (seed, base) in (100..3_600).step_by(125).enumerate() {
        let mut cluster = World::with_service(scaled(0), Stamp::default());
        let mut random = IdGen::from_seed(seed as u64);
        cluster.serve(3_600, |second| {
            let factor = if second % 97 == 0 {
                300
            } else {
                85 + random.below(31)
            };
            f64::from(base) * factor as f64 / 100.0
        });
        let steps = cluster.steps();
        assert!(steps.is_sorted_by_key(|it| it.1), "{base}: {steps:?}");
        let replicas = cluster.all_running().len() as i32;
        assert!(
            (base / 660..=base / 500 + 1).contains(&replicas),
            "{base}: {steps:?}"
        );
    }
}

#[test]
fn waves_are_followed_only_if_they_are_slow() {
    for (period, turns) in [(120.0, 0), (3_600.0, 3)] {
        let mut cluster = World::with_service(scaled(0), Stamp::default());
        cluster.serve(7_200, |second| {
            1_500.0 - 1_400.0 * (TAU * second as f64 / period).cos()
        });
        let is_up: Vec<bool> = cluster
            .steps()
            .windows(2)
            .map(|it| it[1].1 > it[0].1)
            .collect();
        assert_eq!(
            is_up.windows(2).filter(|it| it[0] != it[1]).count(),
            turns,
            "{period}"
        );
    }
}

#[test]
fn a_node_and_the_leader_are_lost_at_the_peak() {
    let mut cluster = World::with_service(scaled(1_024), Stamp::default());
    cluster.set_up(3, false);
    cluster.serve(60, |_| 3_500.0);
    let described = cluster.service(NAME).describe_autoscaling();
    assert_eq!(described.as_deref(), Some("1–6, wants 6, room for 4"));
    assert_eq!(
        (
            cluster.all_running().len(),
            cluster.state.unplaced().count()
        ),
        (4, 0)
    );
    let changes = cluster.log.len();
    cluster.serve(600, |_| 3_500.0);
    assert_eq!(cluster.log.len(), changes, "nothing is written meanwhile");

    cluster.set_up(3, true);
    cluster.serve(10, |_| 3_500.0);
    assert_eq!(
        cluster.service(NAME).describe_autoscaling().as_deref(),
        Some("1–6")
    );
    cluster.set_up(2, false);
    cluster.restart_planner();
    cluster.serve(600, |_| 3_500.0);
    cluster.set_up(2, true);
    cluster.serve(60, |_| 3_500.0);
    assert_eq!(
        cluster.steps().iter().map(|it| it.1).collect::<Vec<_>>(),
        [2, 4, 6]
    );
    assert_eq!(cluster.all_running().len(), 6);
}

#[test]
fn an_update_and_a_user_keep_the_replicas() {
    let mut cluster = World::with_service(scaled(0), Stamp::default());
    cluster.serve(30, |_| 1_700.0);
    let update = cluster.edit(NAME, |spec| {
        Arc::make_mut(&mut spec.task).force = 1;
        spec.update.delay = Duration::from_secs(300);
    });
    cluster.propose(update);
    cluster.serve(800, |_| 0.0);
    assert_eq!(cluster.steps().last().unwrap().1, 3);

    cluster.propose(requests::scale(&cluster.state, &[(NAME.to_owned(), 7)]).unwrap());
    cluster.serve(2_000, |_| 0.0);
    assert_eq!(cluster.all_running().len(), 7);
    let resume = requests::autoscaling::resume(&cluster.state, NAME);
    cluster.propose(vec![resume.unwrap()]);
    cluster.serve(600, |_| 0.0);
    assert_eq!(cluster.all_running().len(), 1);
}

#[test]
fn a_huge_load_doubles_step_by_step_and_pending_tasks_do_not_block_the_way_down() {
    let mut spec = scaled(1_024);
    spec.autoscale
        .iter_mut()
        .for_each(|it| it.cpu_percent = Some(5));
    let mut cluster = World::with_service(spec, Stamp::default());
    cluster.serve(30, |_| 3_500.0);
    assert_eq!(cluster.steps(), [(5, 2), (10, 4), (15, 6)]);
    cluster.set_up(3, false);
    cluster.serve(600, |_| 0.0);
    assert_eq!(cluster.state.tasks().filter(|it| it.is_live()).count(), 1);
}
