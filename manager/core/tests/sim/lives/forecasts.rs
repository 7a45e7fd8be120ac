//! Takes the forecast, cuts the power of one node, and compares it with what the engines run.
//!
//! Each cluster has had the beginning of a life, and has further services with random settings.
//! `SKEP_SIM_FORECASTS` sets the number of failures.

use super::{Life, TICK_MS, steps};
use crate::{bootstrap, engine, faults, users};
use common::forecast::{Affected, Caveat, NodeForecast, Outcome, QuorumOutcome};
use common::service::Service;
use common::task::{Slot, Task};
use common::volume::VolumeName;
use common::{Name, NodeId};
use manager_core::features::forecast::{self, ClusterCopy, Managers};
use manager_core::state::{State, primaries, volume_groups};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::time::Duration;

const FAILURES: u64 = 200;
const FAILURES_PER_LIFE: u64 = 5;
const STEPS: usize = 14;
const SERVICES: usize = 6;
/// The time before each failure, in which the cluster recovers from the previous one.
const CALM_SECONDS: u64 = 15;
/// A service that is down for so long counts as staying down.
const WATCH_SECONDS: u64 = 40;
/// By then, a leader has reacted to the failure.
const REACTION_SECONDS: u64 = 12;
/// A planned move stops and starts a task within this time.
const MOVE_TIME: Duration = Duration::from_secs(2);
const PESSIMISTIC_PERCENT_MAX: u64 = 5;

/// Numbers of failures.
#[derive(Debug, Default)]
struct Tally {
    failures: u64,
    /// A service has returned that was to stay down, or has continued that was to be interrupted.
    pessimistic: u64,
    without_quorum: u64,
    with_lasting_outage: u64,
    with_data_failover: u64,
    /// The descriptions of what was worse than its forecast.
    optimistic: Vec<String>,
}

/// The services that run before a failure, each with its slots whose data is on the node.
type Watched = BTreeMap<Name, BTreeSet<Slot>>;

#[test]
fn no_forecast_is_too_optimistic() {
    let wanted = crate::number("SKEP_SIM_FORECASTS").unwrap_or(FAILURES);
    let first = crate::number("SKEP_SIM_FROM").unwrap_or(0);
    let seeds = match crate::number("SKEP_SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => first..first + wanted.div_ceil(FAILURES_PER_LIFE),
    };

    let mut tally = Tally::default();
    for seed in seeds {
        let _running = crate::Running { seed };
        let mut life = Life::with_services(seed);
        for _ in 0..FAILURES_PER_LIFE {
            life.compare_forecast(seed, &mut tally);
        }
    }

    drop(writeln!(std::io::stderr(), "{tally:#?}"));
    assert!(tally.optimistic.is_empty());
    if tally.failures >= FAILURES {
        assert!(tally.pessimistic * 100 < tally.failures * PESSIMISTIC_PERCENT_MAX);
        assert!(tally.without_quorum > 0 && tally.with_lasting_outage > 0);
        assert!(tally.with_data_failover > 0);
    }
}

impl Life {
    fn with_services(seed: u64) -> Life {
        let mut life = Life::play(seed, &steps::generate(seed)[..STEPS]);

        // The images are local builds, which some nodes lack.
        let world = &mut life.world;
        world.registry.images.clear();
        let nodes = Vec::from_iter(world.log.state().nodes().map(|it| it.id));
        for node in nodes.into_iter().skip(1) {
            let image = bootstrap::any_image(world);
            engine::set_image(world, node, image.full(), false);
        }

        for _ in 0..SERVICES {
            users::create_service(world);
        }
        life
    }

    fn compare_forecast(&mut self, seed: u64, tally: &mut Tally) {
        faults::power_on(&mut self.world);
        self.run_for(CALM_SECONDS);

        let before = self.world.log.state().clone();
        let rows = VolumeName::new(self.file.rows);
        let mut nodes = Vec::from_iter(before.nodes().map(|it| it.id));
        // The primary fails more often, because it has the most to lose.
        nodes.extend(before.primary(&rows).filter(|it| before.is_up(*it)));
        let node = nodes[self.world.rng.below(nodes.len() as u64) as usize];

        let forecast = self.forecast(node);
        let watched = self.running_services(node);
        self.world.trace_line(|| format!("{forecast:?}"));

        faults::lose_machine(&mut self.world, node);
        let downtimes = self.measure_downtimes(&watched, &forecast);
        if let Some(violation) = self.world.violations.first() {
            panic!("{violation}");
        }

        let mut is_pessimistic = false;
        for (name, real) in &downtimes {
            let subject = Affected::Service(name.clone());
            let effect = forecast.effects.iter().find(|it| it.subject == subject);
            let outcome = effect.map_or(&Outcome::Continues, |it| &it.outcome);

            if *real > outcome.downtime() {
                let text = format!("seed {seed}: {name} was down for {real:?}, not {outcome:?}");
                tally.optimistic.push(text);
            }
            is_pessimistic |= match outcome {
                Outcome::Continues => false,
                Outcome::BackWithin(_) => real.is_zero(),
                Outcome::StaysDown(_) => *real < Duration::MAX,
            };
        }

        if before.primary(&rows) == Some(node)
            && let Some(lost) = self.lost_time(&rows, node, &before)
        {
            let mut caveats = forecast.effects.iter().flat_map(|it| &it.caveats);
            let covers = |it: &Caveat| matches!(it, Caveat::LosesChanges(time) if *time >= lost);
            if !lost.is_zero() && !is_pessimistic && !caveats.any(covers) {
                tally
                    .optimistic
                    .push(format!("seed {seed}: {lost:?} are lost"));
            }
            tally.with_data_failover += 1;
        }

        let has_leader = self.world.leader.is_some();
        assert_eq!(forecast.quorum == QuorumOutcome::Kept, has_leader);

        tally.failures += 1;
        tally.pessimistic += u64::from(is_pessimistic);
        tally.without_quorum += u64::from(!has_leader);
        tally.with_lasting_outage += u64::from(downtimes.values().any(|it| *it == Duration::MAX));
    }

    fn forecast(&self, node: NodeId) -> NodeForecast {
        let voters = BTreeSet::from_iter(self.world.managers.iter().copied());
        let managers = Managers {
            responding: voters.clone(),
            voters,
        };
        let cluster = ClusterCopy::new(self.world.view().expect("there is a leader"), managers);

        let mut forecast = forecast::of_node(&cluster, node);
        forecast.nodes.pop().expect("the node is up")
    }

    fn running_services(&self, node: NodeId) -> Watched {
        let state = self.world.log.state();
        let mut watched = Watched::new();

        for service in state.active_services().filter(|it| !it.spec.mode.is_job()) {
            let mut slots = self.running_slots(service);
            if !slots.is_empty() {
                slots.retain(|slot| {
                    let mut tasks = state.tasks_of(service.id).filter(|it| it.is_live());
                    tasks.any(|it| {
                        it.slot == *slot && primaries::pinning_volume(state, it, node).is_some()
                    })
                });
                watched.insert(service.spec.name.clone(), slots);
            }
        }
        watched
    }

    fn running_slots(&self, service: &Service) -> BTreeSet<Slot> {
        let machines = self.world.machines.values();
        machines
            .flat_map(|it| it.engine.running())
            .filter_map(|it| self.world.log.state().task(it))
            .filter(|it| it.service == service.id)
            .map(|it| it.slot)
            .collect()
    }

    /// Returns until when each service was down, and `Duration::MAX` if it still is.
    fn measure_downtimes(
        &mut self,
        watched: &Watched,
        forecast: &NodeForecast,
    ) -> BTreeMap<Name, Duration> {
        let returning = forecast
            .effects
            .iter()
            .filter(|it| it.outcome.cause().is_none());
        let stated = returning.map(|it| it.outcome.downtime().as_secs());
        let seconds = stated.fold(WATCH_SECONDS, u64::max);

        let mut downtimes = BTreeMap::new();
        for second in 0..=seconds {
            for name in watched.keys() {
                let downtime = downtimes.entry(name.clone()).or_default();
                if !self.works(name, watched) {
                    *downtime = Duration::MAX;
                } else if *downtime == Duration::MAX {
                    *downtime = Duration::from_secs(second);
                }
            }

            let works = downtimes.values().all(|it| *it < Duration::MAX);
            if works && second >= REACTION_SECONDS && forecast.quorum == QuorumOutcome::Kept {
                break;
            }
            self.run_for(1);
        }
        downtimes
    }

    fn works(&self, name: &Name, watched: &Watched) -> bool {
        let state = self.world.log.state();
        let service = state
            .service_named(name.as_str())
            .expect("it is not removed");
        let slots = self.running_slots(service);

        let dependencies = service.spec.depends_on.iter();
        let mut needed = dependencies.filter(|it| it.required && watched.contains_key(&it.service));

        let runs = !slots.is_empty() && slots.is_superset(&watched[name]);
        (runs || self.is_returning_to_data(service))
            && needed.all(|it| self.works(&it.service, watched))
    }

    /// Whether the single replica of a stack has just been stopped on a working node, to start on
    /// another one that works. That pause also comes without a failure.
    fn is_returning_to_data(&self, service: &Service) -> bool {
        let state = self.world.log.state();
        let mut tasks = Vec::from_iter(state.tasks_of(service.id));
        tasks.sort_by_key(|it| it.created.at);
        let [.., old, new] = tasks[..] else {
            return false;
        };

        let is_sound = |task: &Task| {
            let has_session = |node| self.world.machine(node).agent.session().is_some();
            task.status.failure.is_none() && task.placement.node().is_some_and(has_session)
        };
        service.spec.stack.is_some()
            && service.spec.mode.slot_count() == 1
            && old.placement != new.placement
            && is_sound(old)
            && is_sound(new)
            && self
                .world
                .view()
                .is_some_and(|it| it.now.at.since(new.created.at) < MOVE_TIME)
    }

    /// Returns the time whose rows the new primary lacks, if the volume has failed over.
    fn lost_time(&self, volume: &VolumeName, former: NodeId, before: &State) -> Option<Duration> {
        let primary = self
            .world
            .log
            .state()
            .primary(volume)
            .filter(|it| *it != former)?;
        let written = &self.cards[&former].places.get(volume)?.rows;
        let found = &self.cards[&primary].places.get(volume)?.rows;

        let kept = written
            .iter()
            .zip(found)
            .take_while(|(a, b)| a == b)
            .count();
        let writers = volume_groups::group_of(before, volume)?.writers.len();
        let ticks = (written.len() - kept) / writers.max(1);
        Some(Duration::from_millis(ticks as u64 * TICK_MS))
    }
}
