//! Plays the lives of the simulation on hosts, with the command line and a real database.
//!
//! A seed gives a list of [`steps`]: commands of the [`owner`], and [`accidents`]. The [`history`]
//! and the [`ledger`] have the rules. Each step is printed as a command or a comment.

mod accidents;
mod file;
mod history;
mod ledger;
mod owner;
#[path = "../../../manager/core/tests/sim/lives/steps.rs"]
mod steps;
mod view;

use anyhow::ensure;
use common::IdGen;
use common::time::calendar::rfc3339;
use file::File;
use ledger::Ledger;
use owner::Admission;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};
use steps::{DiskFault, Edit, Step, Which};
use tests::database::Database;
use tests::hosts::{Clock, Engine, Lab};
use view::View;

/// A host boots only when it joins, and a removed one is not used again.
const HOSTS: usize = 30;
/// A node that has failed often gets new tasks only after 300 s.
const RECOVERY_ROUNDS: usize = 30;
const RECOVERY_ROUND_SECONDS: u64 = 15;
/// `skep status` states only the loss of the last failover, and two are further apart than this.
const VIEW_SECONDS: u64 = 10;

/// The error is the reason why a step is skipped. A violation is a panic.
type Played = anyhow::Result<()>;

struct Life<'a> {
    lab: &'a Lab,
    random: IdGen,
    database: Database,
    image: Vec<u8>,
    file: File,
    ledger: Ledger,
    view: View,
    /// The numbers of the hosts that have booted, and that the owner has not removed.
    boards: BTreeSet<usize>,
    last_board: usize,
    /// The boards whose `join` or `rejoin` has not succeeded yet.
    outsiders: BTreeMap<usize, Admission>,
    pulled_cables: BTreeSet<usize>,
    stopped_engines: BTreeSet<usize>,
    bad_disks: BTreeMap<usize, DiskFault>,
    clocks: BTreeMap<usize, Clock>,
}

/// Plays at least one life, and finishes the last one.
pub(crate) fn run(first_seed: u64, duration: Duration) -> ExitCode {
    let started = Instant::now();

    for seed in first_seed.. {
        let name = format!("life-{seed}-{}", std::process::id());
        let lab = Lab::turned_off(&name, &[Engine::default(); HOSTS]);

        let play = || Life::new(&lab, seed).play(&steps::generate(seed));
        if catch_unwind(AssertUnwindSafe(play)).is_err() {
            lab.report();
            eprintln!("seed {seed}: a violation");
            eprintln!("repeat it: deploy/dev/chaos --lives --seed {seed} --minutes 0");
            return ExitCode::FAILURE;
        }

        let count = seed - first_seed + 1;
        let seconds = started.elapsed().as_secs();
        eprintln!("seed {seed}: no violation after {count} lives in {seconds} s");
        if started.elapsed() >= duration {
            break;
        }
    }
    ExitCode::SUCCESS
}

impl Life<'_> {
    fn new(lab: &Lab, seed: u64) -> Life<'_> {
        let database = Database::of_seed(seed);
        eprintln!("seed {seed}: a life with {database:?}");

        Life {
            lab,
            random: IdGen::from_seed(seed),
            database,
            image: database.image().archive(),
            file: File::of_seed(seed),
            ledger: Ledger::create(lab),
            view: View::default(),
            boards: BTreeSet::new(),
            last_board: 0,
            outsiders: BTreeMap::new(),
            pulled_cables: BTreeSet::new(),
            stopped_engines: BTreeSet::new(),
            bad_disks: BTreeMap::new(),
            clocks: BTreeMap::new(),
        }
    }

    fn play(&mut self, steps: &[Step]) {
        self.init();

        for (position, step) in steps.iter().enumerate() {
            if !matches!(step, Step::Wait { .. }) {
                eprintln!("# {} {step:?}", rfc3339(runtime::clock::wall()));
            }
            if let Err(reason) = self.take(*step, &steps[position..]) {
                eprintln!("# skipped {step:?}: {reason}");
            }
        }

        self.recover();
        self.check_rows();
    }

    fn take(&mut self, step: Step, remaining: &[Step]) -> Played {
        if !matches!(step, Step::Wait { .. } | Step::Heal) {
            self.refresh_view();
        }

        match step {
            Step::Wait { seconds } => self.wait(seconds),
            Step::Deploy(edit) => {
                self.file.edit(edit);
                self.deploy("shop")?;
            }
            Step::DeployOtherStack => self.deploy("other")?,
            Step::Type(command, which) => self.type_command(&self.fill_in(command, which))?,
            Step::Join(role) => self.join(role)?,
            Step::RestoreSnapshot(position) => self.restore_snapshot(self.file.rows, position)?,
            Step::RemoveSnapshot(position) => self.remove_snapshot(position)?,
            Step::BackUp => self.back_up()?,
            Step::RestoreCluster => anyhow::bail!("only the simulation plays it"),
            Step::Recover => self.recover_cluster()?,
            Step::FollowRemedies => self.follow_remedy()?,

            Step::ComposeUp(which) => self.compose_up(self.board(which))?,
            Step::EmptyVolume => self.empty_volume(self.board(Which::Primary))?,
            Step::Compact => self.ledger.ask_for_compaction(),
            Step::Prune(which) => self.prune(self.board(which))?,
            Step::SaveImages => {
                let is_needed = remaining.iter().any(|it| matches!(it, Step::OldImage(_)));
                ensure!(is_needed, "no later step uses them");
                self.save_images();
            }
            Step::OldImage(which) => self.start_old_image(self.board(which))?,
            Step::NewCard(which) => self.start_new_card(self.board(which))?,
            Step::BreakDisk(which, fault) => self.break_disk(self.board(which), fault)?,
            Step::Unplug(which) => self.unplug(self.board(which)),
            Step::ShutDown(which) => self.shut_down(self.board(which))?,
            Step::LosePrimary(death) => self.lose_primary(death)?,
            Step::ToggleCable(which) => self.toggle_cable(self.board(which)),
            Step::Blackout => self.black_out(self.boards.clone()),
            Step::BlackoutWithOneSurvivor(which) => self.black_out([self.board(which)]),
            Step::Disturb(which) => self.disturb(self.board(which))?,
            Step::Heal => self.heal(),
        }
        Ok(())
    }

    fn wait(&mut self, seconds: u64) {
        eprintln!("sleep {seconds}");
        for _ in 0..seconds / VIEW_SECONDS {
            sleep(Duration::from_secs(VIEW_SECONDS));
            self.refresh_view();
        }
        sleep(Duration::from_secs(seconds % VIEW_SECONDS));
    }

    /// When the faults end and the owner follows the printed remedies, the database runs again.
    fn recover(&mut self) {
        self.heal();

        for _ in 0..RECOVERY_ROUNDS {
            self.wait(RECOVERY_ROUND_SECONDS);
            self.refresh_view();
            self.admit_outsiders();
            if self.view.manager.is_some() && self.ledger.gets_rows() {
                return;
            }

            let mut played = self.follow_remedy();
            if self.database_services().is_empty() {
                played = self.take(Step::Deploy(Edit::Nothing), &[]);
            }
            if let Err(reason) = played {
                eprintln!("# the database does not run: {reason}");
            }
        }
        panic!(
            "the database does not run again: {:#?}",
            self.query(&["why"])
        );
    }
}
