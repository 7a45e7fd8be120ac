//! The life of a cluster with a database: what its owner types, and the accidents of a primary.
//!
//! A seed gives a list of [`steps`]. The [`owner`] plays them against the real requests, planner
//! and decisions of the agents, on simulated [`cards`]. The [`ledger`] has the rules. A life that
//! breaks one is shrunk to the steps that matter, and printed as commands.

mod cards;
mod commands;
mod commits;
mod compose;
mod file;
mod forecasts;
mod health;
mod ledger;
mod listing;
mod owner;
mod stack_affinity;
mod statements;
mod steps;
mod upgrades;

use crate::checks::Violation;
use crate::world::World;
use cards::Card;
use common::backup::BackupId;
use common::cluster::FEATURE_LEVEL;
use common::volume::snapshot::SnapshotKind;
use common::{IdGen, NodeId};
use file::File;
use ledger::Ledger;
use manager_core::state::State;
use std::collections::BTreeMap;
use std::io::Write as _;
use steps::Step;

const LIVES: u64 = 200;
const TICK_MS: u64 = 250;

struct Life {
    world: World,
    file: File,
    cards: BTreeMap<NodeId, Card>,
    /// The last image that the owner has made of each card.
    images: BTreeMap<NodeId, Card>,
    backups: BTreeMap<BackupId, cards::Rows>,
    /// The state in the last backup.
    saved_state: Option<State>,
    repository: Option<commits::Repository>,
    ledger: Ledger,
    health: health::Observations,
}

/// Long runs have found bugs with these seeds.
#[test]
fn the_lives_that_have_found_bugs_pass() {
    for seed in [
        519, 1326, 1824, 1985, 2504, 2757, 2912, 3145, 4952, 9280, 12330, 27041,
    ] {
        let life = Life::play(seed, &steps_of(seed));

        if let Some(violation) = life.world.violations.first() {
            panic!("seed {seed}: {violation}");
        }
    }
}

fn steps_of(seed: u64) -> Vec<Step> {
    let mut steps = steps::generate(seed);
    match seed % 4 {
        1 => compose::add_to(&mut steps, seed),
        2 => commits::add_to(&mut steps, seed),
        3 => upgrades::add_to(&mut steps, seed),
        _ => {}
    }
    steps
}

#[test]
fn no_life_loses_a_confirmed_write() {
    let first = crate::number("SKEP_SIM_FROM").unwrap_or(0);
    let seeds = match crate::number("SKEP_SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => first..first + crate::number("SKEP_SIM_SEEDS").unwrap_or(LIVES),
    };

    let mut failures = 0;
    let mut kinds = Vec::new();
    let mut has_expected_failover = false;
    let mut unplayed = Vec::from_iter(commands::PLAYED.split(", ").map(|it| format!("skep {it}")));
    unplayed
        .extend([compose::TAKEN_OVER, compose::GIVEN_BACK, commits::DEPLOYED].map(str::to_owned));

    for seed in seeds.clone() {
        let _running = crate::Running { seed };
        let steps = steps_of(seed);
        let life = Life::play(seed, &steps);
        has_expected_failover |= life.ledger.has_expected_failover;
        kinds.extend(life.world.log.state().snapshots().map(|it| it.kind));
        for line in life
            .ledger
            .story
            .iter()
            .filter(|it| !it.contains("# refused"))
        {
            unplayed.retain(|it| !line.starts_with(it));
        }

        let Some(violation) = life.world.violations.first() else {
            continue;
        };
        assert!(
            crate::number("SKEP_SIM_KEEP_GOING").is_some(),
            "{}",
            describe(seed, &shrink(seed, steps, violation))
        );

        drop(writeln!(std::io::stderr(), "seed {seed}: {violation}"));
        failures += 1;
    }
    assert_eq!(failures, 0, "lives have failed");

    // Lives in which nothing happens would break no rule either.
    if seeds.count() as u64 >= LIVES {
        assert!(unplayed.is_empty(), "no life has {unplayed:?}");
        assert!(has_expected_failover, "no life expects a failover");

        use SnapshotKind::{BeforeUpgrade, Daily, FormerPrimary, FormerStandby};
        for kind in [Daily, BeforeUpgrade, FormerPrimary, FormerStandby] {
            assert!(
                kinds.contains(&kind),
                "no life has a snapshot of the kind {kind}"
            );
        }
    }
}

/// Leaves out each step without which the same rule is still broken.
fn shrink(seed: u64, mut steps: Vec<Step>, violation: &Violation) -> Vec<Step> {
    loop {
        let count = steps.len();
        let chunks = [16, 4, 1].into_iter().flat_map(|length| {
            (0..count)
                .step_by(length)
                .rev()
                .map(move |start| start..start + length)
        });
        for chunk in chunks {
            if chunk.start >= steps.len() {
                continue;
            }
            let mut fewer = steps.clone();
            fewer.drain(chunk.start..chunk.end.min(steps.len()));

            let life = Life::play(seed, &fewer);
            if life
                .world
                .violations
                .first()
                .is_some_and(|it| it.rule == violation.rule)
            {
                steps = fewer;
            }
        }

        if steps.len() == count {
            return steps;
        }
    }
}

fn describe(seed: u64, steps: &[Step]) -> String {
    let life = Life::play(seed, steps);
    let violation = &life.world.violations[0];
    format!(
        "seed {seed}: {violation}\n    {}",
        life.ledger.story.join("\n    ")
    )
}

impl Life {
    fn play(seed: u64, steps: &[Step]) -> Life {
        let mut world = World::with_nodes(seed, 1, 0);
        world.trace_line(|| "a life begins".to_owned());
        for machine in world.machines.values_mut() {
            machine.engine.foreign = Some(Vec::new());
            machine.feature_level = FEATURE_LEVEL;
        }
        world.run_for(10_000);

        let mut life = Life {
            file: File::of_seed(seed),
            cards: world
                .machines
                .keys()
                .map(|it| (*it, Card::default()))
                .collect(),
            images: BTreeMap::new(),
            backups: BTreeMap::new(),
            saved_state: None,
            repository: None,
            ledger: Ledger::default(),
            health: health::Observations::default(),
            world,
        };

        for step in steps {
            life.take(*step);
            life.check_remedies_are_accepted();
            life.check_writes();
            if !life.world.violations.is_empty() {
                return life;
            }
        }

        life.recover();
        life.run_for(15);
        life.check_all_snapshots_are_listed();
        life.check_leases_are_needed();
        life.check_remedies_help();
        life.check_stack_is_on_one_node();
        life.check_writes();
        life
    }

    fn run_for(&mut self, seconds: u64) {
        for _ in 0..seconds * 1_000 / TICK_MS {
            if !self.world.violations.is_empty() {
                return;
            }

            let was_compose_running = self.world.is_compose_running();
            self.world.run_for(TICK_MS);
            self.tell_about_takeover(was_compose_running);

            self.write();
            self.carry_out_orders();
            self.check_status();
            self.look_at_repository();
            self.continue_backup();
        }
    }

    fn ids(&mut self) -> IdGen {
        IdGen::from_seed(self.world.rng.next_u64())
    }

    fn card(&mut self, node: NodeId) -> &mut Card {
        self.cards.get_mut(&node).expect("each machine has a card")
    }
}
