//! A rollback with data brings back each row from before the upgrade, and none from after it.

use super::Life;
use super::file::{UPGRADED_IMAGE, name};
use super::steps::{Edit, Step, Which};
use common::IdGen;
use common::node::Role;
use common::volume::VolumeName;
use common::volume::snapshot::SnapshotKind;

const SECONDS_MAX: u64 = 300;

/// The web server changes between two images. The lives on hosts have only one.
pub(super) const DEPLOY_OTHER_IMAGE: &str = "stack deploy, with the other image";

const UPGRADE: Step = Step::Type(DEPLOY_OTHER_IMAGE, Which::Primary);
const ROLL_BACK: Step = Step::Type("stack rollback --with-data shop", Which::Primary);

/// Puts upgrades and rollbacks between the steps of a generated life.
pub(super) fn add_to(steps: &mut Vec<Step>, seed: u64) {
    let mut random = IdGen::from_seed(seed);
    let mut below = |count: usize| random.below(count as u64) as usize;

    // Without backups, the restore points are copies beside the standbys.
    if below(2) == 0 {
        steps.retain(|it| !matches!(it, Step::BackUp));
    }

    let skep = |command| Step::Type(command, Which::Primary);
    let choices: [&[Step]; 5] = [
        &[UPGRADE],
        &[UPGRADE],
        &[UPGRADE, skep("stack continue shop")],
        &[
            UPGRADE,
            Step::Wait { seconds: 1 },
            skep("stack cancel shop"),
        ],
        &[ROLL_BACK, skep("stack rollback --with-data --to 2 shop")],
    ];
    for _ in 0..12 {
        // The first steps set the cluster up.
        let position = steps.len() - below(steps.len() * 3 / 4);
        let chosen = choices[below(choices.len())];
        steps.splice(position..position, chosen.iter().copied());
    }
}

impl Life {
    /// Lives with an odd seed also have backups.
    fn with_standby(seed: u64) -> Life {
        let mut steps = vec![
            Step::Join(Role::Manager),
            Step::Join(Role::Manager),
            Step::Deploy(Edit::Standbys(1)),
            Step::Wait { seconds: 20 },
        ];
        if seed % 2 == 1 {
            steps.push(Step::BackUp);
        }
        Life::play(seed, &steps)
    }

    fn rows_in_use(&self) -> Vec<u32> {
        let volume = VolumeName::new(self.file.rows);
        let primary = self
            .world
            .log
            .state()
            .primary(&volume)
            .expect("it has a primary");
        self.cards[&primary].places[&volume].rows.clone()
    }

    /// A migration counts too.
    fn has_new_version_started(&self) -> bool {
        let state = self.world.log.state();
        state.active_services().any(|it| {
            it.spec
                .task
                .container
                .image
                .full()
                .ends_with(UPGRADED_IMAGE)
                && state.has_job_started(it.id)
        })
    }

    fn run_until(&mut self, is_reached: impl Fn(&Life) -> bool) {
        for _ in 0..SECONDS_MAX {
            if is_reached(self) {
                return;
            }
            self.run_for(1);
        }
        panic!(
            "{:#?} {:#?} {:#?}",
            self.ledger.story,
            self.world.violations.first().map(ToString::to_string),
            self.problems()
        );
    }
}

#[test]
fn a_rollback_has_the_rows_of_the_old_version_and_no_others() {
    for seed in 0..24 {
        let _running = crate::Running { seed };
        let mut life = Life::with_standby(seed);
        let before = life.rows_in_use();

        life.take(UPGRADE);
        life.run_until(Life::has_new_version_started);
        assert_eq!(
            life.world.log.state().restore_points(&name("shop")).len(),
            1
        );

        let count_before_migration = life.rows_in_use().len();
        life.run_for(60);
        let migrated = life.rows_in_use().split_off(count_before_migration);

        life.take(ROLL_BACK);
        life.run_until(|it| {
            let mut services = it.world.log.state().active_services();
            services.all(|it| !it.stop.is_stopped) && !it.has_new_version_started()
        });

        let after = life.rows_in_use();
        assert!(after.starts_with(&before));
        assert!(!after.contains(&migrated[0]));

        // The rows of the new version are in a snapshot.
        life.check_writes();
        assert!(life.world.violations.is_empty());
    }
}

#[test]
fn the_revert_of_an_upgrade_that_waits_for_its_point_replaces_it() {
    let mut life = Life::with_standby(0);
    life.take(Step::Unplug(Which::Standby));

    for step in [UPGRADE, UPGRADE, Step::Heal] {
        life.take(step);
        life.run_for(60);
        assert!(!life.has_new_version_started());
    }
}

#[test]
fn upgrades_leave_two_snapshots_and_a_rollback_asks_which_one() {
    let mut life = Life::with_standby(0);
    for _ in 0..5 {
        life.take(UPGRADE);
        life.run_for(60);
    }

    let state = life.world.log.state();
    let snapshots = state
        .snapshots()
        .filter(|it| it.kind == SnapshotKind::BeforeUpgrade);
    assert_eq!(snapshots.count(), 2);

    life.take(ROLL_BACK);
    let refusal = life.ledger.story.last().expect("the owner has typed it");
    assert_eq!(refusal.matches("`--to ").count(), 2, "{refusal}");
}

#[test]
fn a_recovery_does_not_resume_an_upgrade_that_waited_in_its_backup() {
    let mut life = Life::with_standby(0);
    life.take(UPGRADE);
    life.saved_state = Some(life.world.log.state().clone());

    for step in [ROLL_BACK, Step::RestoreCluster] {
        life.run_for(60);
        life.take(step);
    }

    life.run_for(60);
    assert!(
        life.world
            .log
            .state()
            .point_being_saved(&name("shop"))
            .is_none()
    );
    assert!(!life.has_new_version_started());
}
