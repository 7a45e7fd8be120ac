//! The sender brings a replica to a consistent point, while the tasks of the volumes run.
//!
//! 1. It checks the volumes without a pause. If nothing has changed, it is done.
//! 2. It freezes the writers, and lists all files. If it can read the changed ones in a short time,
//!    it keeps their changed blocks, thaws, sends them and commits.
//! 3. Otherwise it thaws, copies the changed files while the writers run, and returns to step 2.
//! 4. The last round may read for the whole `max_pause`. If that is not enough, the replica keeps
//!    its previous point. A round that cannot succeed is left out, and a [`back_off`] follows.
//!
//! So a commit always follows one scan in which no writer ran, and which read every file that was
//! not clean. [`stamp`] explains when a file is clean. Where the file system has
//! [reflinks](scan::reflinks), taking one counts as reading the file.

mod back_off;
pub(crate) mod error;
pub(crate) mod folder_watch;
mod hashes;
pub(crate) mod in_place;
mod inventory;
pub(crate) mod markers;
mod mirror;
mod scan;
mod scratch;
pub(crate) mod source;
mod spool;
pub(crate) mod stamp;

use crate::format::block::Hasher;
use crate::format::connection::{Connection, ConnectionError};
use crate::format::entry::{self, Manifest, Point, Root};
use crate::format::messages::{Reply, Request};
use crate::pause::{self, Pause, PauseError};
use back_off::BackOff;
use common::volume::lineage::Lineage;
use error::SendError;
use in_place::{InPlace, Staging};
use markers::Markers;
use mirror::Mirror;
use scan::reflinks::Reflink;
use scan::{DirtyFile, Pass, Scan, Summary};
use source::{Source, Volume};
use spool::Spool;
use std::collections::BTreeSet;
use std::fmt;
use std::io::{ErrorKind, Read, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// This many rounds try to get by with a short pause, before one may use `max_pause`.
const SHORT_ROUNDS: u32 = 4;
const ROUNDS_MAX: u32 = SHORT_ROUNDS + 1;
/// The first copy fills the kernel's cache, so only the second one shows how fast a pause reads.
const FIRST_PREDICTED_ROUND: u32 = 3;
/// A short pause reads for about this long.
const SHORT_READ_TIME: Duration = Duration::from_millis(50);
/// This is the budget of a short pause until the speed is measured.
const FIRST_BUDGET_BYTES: u64 = 32 << 20;
/// For less than this, the time to open files would distort the measured speed.
const MEASURED_BYTES_MIN: u64 = 4 << 20;
const SCAN_WITHOUT_WRITERS_LIMIT: Duration = Duration::from_secs(3_600);
/// The settings of a sender: which volumes it copies, and how long it may pause their writers.
#[derive(Clone, Debug)]
pub struct Options {
    /// The volumes of the group. They get one point in common.
    pub volumes: Vec<Volume>,
    /// No pause is longer than this.
    pub max_pause: Duration,
    /// Hashes and changed blocks that do not fit into memory go to nameless files in this folder.
    pub scratch_folder: PathBuf,
    pub markers: Markers,
}

/// How far a round is with the files that it copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The first round is 1.
    pub round: u32,
    pub read_bytes: u64,
    pub total_bytes: u64,
}

/// Whether a sync has brought the replica to a consistent point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The replica has this new point on its disk.
    Committed(Point),
    /// The replica's point still equals the volumes.
    Unchanged(Point),
    /// `max_pause` was too short, and the replica keeps its previous point, if it has one.
    TooBusy,
}

/// The result of one sync, with its pauses and the amounts of data.
#[derive(Clone, Debug)]
pub struct Report {
    pub outcome: Outcome,
    pub pauses: Vec<Duration>,
    /// After [`Outcome::TooBusy`], a `max_pause` that would do, unless the cause was another one.
    pub needed_pause: Option<Duration>,
    pub file_count: u64,
    /// The space that the files of the volumes take.
    pub size_bytes: u64,
    pub read_bytes: u64,
    pub sent_bytes: u64,
}

/// How a pause has ended.
enum Paused {
    Scanned(Summary),
    /// It has reached `max_pause`.
    TooLong,
    /// A writer has started, or another program has thawed one.
    Disturbed,
}

/// The sending side of one connection. Connecting makes both sides read all data once, so a sender
/// should be kept for many points.
pub struct Sender<S> {
    options: Options,
    connection: Connection<S>,
    mirror: Mirror,
    spool: Spool,
    /// The replica's point.
    manifest: Option<Manifest>,
    budget_bytes: u64,
    back_off: Option<BackOff>,
    has_ended: bool,
    /// These three are for the report of the current call.
    pauses: Vec<Duration>,
    size_bytes: u64,
    file_count: u64,
    read_bytes: u64,
}

impl<S: Read + Write> Sender<S> {
    /// Connects to [`Replica::receive`](crate::Replica::receive) at the other end of the stream.
    pub fn connect(stream: S, options: Options) -> Result<Self, SendError> {
        check_names(&options.volumes)?;
        let sources = Source::open_all(&options.volumes)?;
        let hasher = Hasher::random().map_err(SendError::Random)?;

        let mut connection = Connection::open(stream)?;
        connection.send(&Request::Hello(Box::new(hasher.clone())))?;
        connection.flush()?;

        let reply = connection.receive()?;
        let Reply::Welcome {
            manifest,
            next_object,
        } = reply
        else {
            return Err(inventory::refusal(reply));
        };

        // This comes before the inventory, so that each further attempt costs little.
        if let Some(manifest) = &manifest {
            options.markers.check(manifest, &sources)?;
        }

        let mut mirror = Mirror::new(hasher, next_object, &options.scratch_folder);
        let mut spool = Spool::new(&options.scratch_folder);
        inventory::receive(&mut connection, &sources, &mut mirror, &mut |it| {
            spool.push(it)
        })?;
        spool.drain(&mut connection)?;

        Ok(Self {
            options,
            connection,
            mirror,
            spool,
            manifest,
            budget_bytes: FIRST_BUDGET_BYTES,
            back_off: None,
            has_ended: false,
            pauses: Vec::new(),
            file_count: 0,
            size_bytes: 0,
            read_bytes: 0,
        })
    }

    /// Brings the replica to a new point while the tasks run. The replica stores `time_ms` with it.
    /// `on_progress` is never called in a pause.
    pub fn sync(
        &mut self,
        pause: &mut dyn Pause,
        time_ms: u64,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<Report, SendError> {
        self.with_report(|sender| sender.run_rounds(pause, time_ms, &mut on_progress))
    }

    /// Brings the replica to the final state of stopped tasks, as the last step of a move. This has
    /// no time limit, so the outcome is never [`Outcome::TooBusy`].
    pub fn sync_stopped(
        &mut self,
        time_ms: u64,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<Report, SendError> {
        self.with_report(|sender| sender.run_final_round(time_ms, &mut on_progress))
    }

    /// Copies volumes that never change, and that have no markers.
    pub(crate) fn copy_snapshot(&mut self) -> Result<Report, SendError> {
        self.with_report(|sender| {
            let copied = sender.scan(Pass::Snapshot, &mut |_| {})?;
            sender.remove_deleted()?;
            sender.commit(copied.roots, Vec::new(), 0)
        })
    }

    /// Call this before the sync if the other end is
    /// [`Replica::receive_staged`](crate::Replica::receive_staged). Each volume needs a rule.
    /// Returns for each volume how many bytes must be copied.
    pub fn stage(&mut self, rules: Vec<InPlace>) -> Result<Vec<u64>, SendError> {
        let flushed_at = stamp::file_clock();
        for source in Source::open_all(&self.options.volumes)? {
            source::unless_read_only(rustix::fs::syncfs(&source.folder))
                .map_err(|it| source.volume.error(it))?;
        }

        self.mirror.staging = Some(Staging { rules, flushed_at });
        Ok(self.scan(Pass::List, &mut |_| {})?.dirty_bytes_by_volume)
    }

    pub fn set_max_pause(&mut self, max_pause: Duration) {
        self.options.max_pause = max_pause;
    }

    pub fn set_epoch(&mut self, epoch: u64) {
        self.options.markers.epoch = epoch;
    }

    fn with_report(
        &mut self,
        run: impl FnOnce(&mut Self) -> Result<Outcome, SendError>,
    ) -> Result<Report, SendError> {
        // The flag stays set after a panic, which may have come between a hash and its message.
        if std::mem::replace(&mut self.has_ended, true) {
            return Err(SendError::Ended);
        }
        self.pauses.clear();
        self.read_bytes = 0;
        let sent_bytes_before = self.connection.sent_bytes();

        let result = run(self);
        self.has_ended = result.as_ref().is_err_and(SendError::ends_connection);
        let outcome = result.map_err(|it| self.explain(it))?;

        Ok(Report {
            outcome,
            pauses: self.pauses.clone(),
            needed_pause: self
                .back_off
                .as_ref()
                .filter(|_| outcome == Outcome::TooBusy)
                .map(|it| it.needed_pause),
            file_count: self.file_count,
            size_bytes: self.size_bytes,
            read_bytes: self.read_bytes,
            sent_bytes: self.connection.sent_bytes() - sent_bytes_before,
        })
    }

    fn run_rounds(
        &mut self,
        pause: &mut dyn Pause,
        time_ms: u64,
        on_progress: &mut dyn FnMut(Progress),
    ) -> Result<Outcome, SendError> {
        // This also loads all inodes into the kernel's cache, which shortens the pause.
        let checked = self.scan(Pass::Check, &mut |_| {})?;
        if !checked.is_incomplete
            && let Some(point) = self.unchanged_point(&checked.roots)
        {
            self.confirm_markers(&checked)?;
            return Ok(Outcome::Unchanged(point));
        }

        if self.is_backing_off(pause, &checked)? {
            return Ok(Outcome::TooBusy);
        }
        self.back_off = None;

        let started_at = Instant::now();
        let mut short_budget_bytes = u64::MAX;
        let mut copied = Summary::default();
        let mut needed_pause = Duration::ZERO;

        // The replica checks its free space in round 1, so only attempts that copy count.
        let mut round = 1;

        for attempt in 1..=ROUNDS_MAX {
            let is_short = attempt <= SHORT_ROUNDS;
            let budget_bytes = if is_short {
                self.budget_bytes.min(short_budget_bytes)
            } else {
                u64::MAX
            };

            let pause_count = self.pauses.len();
            let paused = match self.scan_in_pause(pause, budget_bytes)? {
                Paused::Scanned(paused) => paused,
                Paused::TooLong if self.mirror.reflink_time > self.options.max_pause / 2 => {
                    // The disk may only have stalled.
                    if attempt == 1 {
                        continue;
                    }

                    // The kernel does not interrupt a reflink, so the pause shows what it needs.
                    let pause_time = self.pauses.last().copied().unwrap_or_default();
                    self.copy(Pass::Copy, round, checked.dirty_bytes, on_progress)?;
                    return Ok(self.give_up(pause_time, None, started_at));
                }
                Paused::TooLong if !is_short => {
                    return Ok(self.give_up(needed_pause, checked.largest_dirty, started_at));
                }
                // The disk is slower than the budget assumes. A pause that only lists may fit.
                Paused::TooLong if budget_bytes > 0 => {
                    self.budget_bytes = 2 * MEASURED_BYTES_MIN;
                    short_budget_bytes = 0;
                    continue;
                }
                // Further pauses would fail too. Copying still shortens the last round of a move.
                Paused::TooLong => {
                    self.copy(Pass::Copy, round, checked.dirty_bytes, on_progress)?;
                    let list_started_at = Instant::now();
                    self.scan(Pass::List, &mut |_| {})?;
                    return Ok(self.give_up(list_started_at.elapsed(), None, started_at));
                }
                Paused::Disturbed => {
                    self.copy(Pass::Copy, round, checked.dirty_bytes, on_progress)?;
                    break;
                }
            };

            self.remove_deleted()?;

            if !paused.is_incomplete {
                self.read_reflinks(paused.reflinks, round, on_progress)?;
                return self.commit(paused.roots, paused.lineages, time_ms);
            }

            // Without writers no pause is recorded, and none is too long.
            if let Some(pause_time) = self.pauses.get(pause_count)
                && round >= FIRST_PREDICTED_ROUND
            {
                needed_pause = *pause_time
                    + copied.time_to_read(paused.dirty_bytes.saturating_sub(paused.read_bytes));

                let is_catching_up = paused.dirty_bytes < copied.dirty_bytes / 2;
                if needed_pause > self.options.max_pause && !is_catching_up {
                    return Ok(self.give_up(needed_pause, paused.largest_dirty, started_at));
                }
            }

            let reflink_bytes: u64 = paused.reflinks.into_iter().map(|it| it.stored_bytes).sum();
            let expected_bytes = paused.dirty_bytes + reflink_bytes;
            copied = self.copy(Pass::Copy, round, expected_bytes, on_progress)?;
            round += 1;
            if !is_short {
                break;
            }
        }
        Ok(Outcome::TooBusy)
    }

    /// A sync without writers always succeeds, and may be the last one before a shutdown.
    fn is_backing_off(
        &mut self,
        pause: &mut dyn Pause,
        checked: &Summary,
    ) -> Result<bool, SendError> {
        let Some(back_off) = &mut self.back_off else {
            return Ok(false);
        };
        if back_off.has_ended(
            self.options.max_pause,
            checked.largest_dirty,
            Instant::now(),
        ) {
            return Ok(false);
        }

        pause.prepare()?;
        let has_writers = pause.has_writers();
        // This releases what `prepare` holds. Nothing was read, so a new writer does no harm.
        drop(pause.verify());
        Ok(has_writers)
    }

    fn give_up(
        &mut self,
        estimate: Duration,
        busy_file: Option<DirtyFile>,
        started_at: Instant,
    ) -> Outcome {
        // The margin is for a disk whose speed varies, and for files that grow.
        let max_pause = self.options.max_pause;
        let needed_pause = estimate.max(max_pause) * 3 / 2;

        let now = Instant::now();
        self.back_off = Some(BackOff::new(
            needed_pause,
            max_pause,
            busy_file,
            now - started_at,
            now,
        ));
        Outcome::TooBusy
    }

    fn run_final_round(
        &mut self,
        time_ms: u64,
        on_progress: &mut dyn FnMut(Progress),
    ) -> Result<Outcome, SendError> {
        let listed = self.scan(Pass::List, &mut |_| {})?;
        let copied = self.copy(Pass::Stopped, 1, listed.dirty_bytes, on_progress)?;

        // Nothing enforces that the writers have ended, so two scans must agree.
        for (index, volume) in self.options.volumes.iter().enumerate() {
            if listed.fingerprints[index] != copied.fingerprints[index] {
                return Err(SendError::OtherWriter(volume.path.clone()));
            }
        }

        self.remove_deleted()?;

        let sources = Source::open_all(&self.options.volumes)?;
        let lineages = self
            .options
            .markers
            .count(&sources, Some(&copied.fingerprints));
        self.commit(copied.roots, lineages, time_ms)
    }

    fn copy(
        &mut self,
        pass: Pass,
        round: u32,
        expected_bytes: u64,
        on_progress: &mut dyn FnMut(Progress),
    ) -> Result<Summary, SendError> {
        self.scan(pass, &mut |read_bytes| {
            on_progress(Progress {
                round,
                read_bytes,
                total_bytes: expected_bytes.max(read_bytes),
            });
        })
    }

    fn read_reflinks(
        &mut self,
        reflinks: Vec<Reflink>,
        round: u32,
        on_progress: &mut dyn FnMut(Progress),
    ) -> Result<(), SendError> {
        let expected_bytes: u64 = reflinks.iter().map(|it| it.stored_bytes).sum();
        let mut on_read = |read_bytes| {
            on_progress(Progress {
                round,
                read_bytes,
                total_bytes: expected_bytes.max(read_bytes),
            });
        };
        let mut send = |it: &Request<'_>| Ok(self.connection.send(it)?);

        let scan = Scan::new(Pass::Copy, &mut self.mirror, &mut send, &mut on_read);
        self.read_bytes += scan.read_reflinks(reflinks)?;
        Ok(())
    }

    /// Scans outside a pause, and sends each block at once.
    fn scan(&mut self, pass: Pass, on_read: &mut dyn FnMut(u64)) -> Result<Summary, SendError> {
        let sources = Source::open_all(&self.options.volumes)?;
        self.check_descent(&sources)?;

        let mut send_time = Duration::ZERO;
        let mut send = |it: &Request<'_>| {
            let started_at = Instant::now();
            self.connection.send(it)?;
            send_time += started_at.elapsed();
            Ok(())
        };
        let mut summary = Scan::new(pass, &mut self.mirror, &mut send, on_read).run(&sources)?;
        self.connection.flush()?;

        // A pause does not wait for the network, so that is no part of the speed.
        summary.read_time = summary.read_time.saturating_sub(send_time);
        self.read_bytes += summary.read_bytes;
        self.file_count = summary.file_count;
        self.size_bytes = summary.size_bytes;
        Ok(summary)
    }

    fn scan_in_pause(
        &mut self,
        pause: &mut dyn Pause,
        budget_bytes: u64,
    ) -> Result<Paused, SendError> {
        let sources = Source::open_all(&self.options.volumes)?;
        self.check_descent(&sources)?;

        pause.prepare()?;
        let started_at = Instant::now();
        let has_writers = pause.has_writers();
        let deadline = started_at
            + if has_writers {
                self.options.max_pause
            } else {
                SCAN_WITHOUT_WRITERS_LIMIT
            };
        let mut scanned = None;
        let held = pause::while_frozen(pause, deadline, || {
            let pass = Pass::Paused {
                deadline,
                budget_bytes,
                file_clock: stamp::file_clock(),
            };
            let mut keep = |it: &Request<'_>| self.spool.push(it);
            scanned = Some(Scan::new(pass, &mut self.mirror, &mut keep, &mut |_| {}).run(&sources));
        });
        if has_writers {
            self.pauses.push(started_at.elapsed());
        }
        let is_overdue = Instant::now() >= deadline;

        // The pauses of several senders don't overlap, so their counts have the order of their
        // scans.
        if let (Ok(()), Some(Ok(summary))) = (&held, &mut scanned)
            && !summary.is_incomplete
        {
            let stamps = (!has_writers).then_some(&summary.fingerprints[..]);
            summary.lineages = self.options.markers.count(&sources, stamps);
        }
        let held = held.and(pause.verify());

        // After such an error the mirror is wrong, and a failed pause must not hide that.
        let scanned = match scanned.transpose() {
            Err(error) if error.ends_connection() => return Err(error),
            other => other,
        };

        // The mirror includes these blocks even if the scan has failed.
        self.spool.drain(&mut self.connection)?;

        match held.map_err(SendError::Pause).and(scanned) {
            Ok(summary) => {
                let summary = summary.expect("a pause that has held has run the scan");
                self.measure(&summary);
                Ok(Paused::Scanned(summary))
            }
            Err(error) => {
                self.mirror.discard_listed();
                match error {
                    SendError::Pause(PauseError::Expired) if is_overdue => Ok(Paused::TooLong),
                    SendError::Pause(PauseError::Expired) => Ok(Paused::Disturbed),
                    other => Err(other),
                }
            }
        }
    }

    /// Adapts the budget of short pauses to the speed of this one.
    fn measure(&mut self, paused: &Summary) {
        self.read_bytes += paused.read_bytes;

        if paused.read_bytes >= MEASURED_BYTES_MIN {
            let factor = SHORT_READ_TIME.div_duration_f64(paused.read_time);
            let budget_bytes = (paused.read_bytes as f64 * factor) as u64;
            // With a smaller budget, no short pause would measure the speed again.
            self.budget_bytes = budget_bytes.max(2 * MEASURED_BYTES_MIN);
        }
    }

    /// This must follow a scan without writers, because other scans can miss a renamed file.
    fn remove_deleted(&mut self) -> Result<(), SendError> {
        self.mirror
            .remove_unseen(&mut |it| Ok(self.connection.send(it)?))
    }

    fn commit(
        &mut self,
        roots: Vec<Root>,
        lineages: Vec<Lineage>,
        time_ms: u64,
    ) -> Result<Outcome, SendError> {
        // The replica must get the count of the markers, or it would not seem to be the newest
        // state.
        let has_count = self
            .manifest
            .as_ref()
            .is_some_and(|it| it.lineages == lineages);
        if has_count && let Some(point) = self.unchanged_point(&roots) {
            return Ok(Outcome::Unchanged(point));
        }

        let size_bytes = self.size_bytes;
        self.connection.send(&Request::Commit {
            time_ms,
            size_bytes,
            lineages: lineages.clone(),
            roots: roots.clone(),
        })?;
        self.connection.flush()?;

        let reply = self.connection.receive()?;
        let Reply::Committed(point) = reply else {
            return Err(inventory::refusal(reply));
        };

        self.mirror.has_changes = false;
        self.manifest = Some(Manifest {
            point,
            size_bytes,
            lineages,
            roots,
        });
        Ok(Outcome::Committed(point))
    }

    /// Returns the replica's point if a commit of these roots would not change it.
    fn unchanged_point(&self, roots: &[Root]) -> Option<Point> {
        let manifest = self.manifest.as_ref()?;
        (!self.mirror.has_changes && manifest.roots == roots).then_some(manifest.point)
    }

    fn check_descent(&self, sources: &[Source<'_>]) -> Result<(), SendError> {
        match &self.manifest {
            Some(manifest) => self.options.markers.check(manifest, sources),
            None => Ok(()),
        }
    }

    /// `checked` has found all files clean, and equal to the replica.
    fn confirm_markers(&self, checked: &Summary) -> Result<(), SendError> {
        if let Some(manifest) = &self.manifest {
            let sources = Source::open_all(&self.options.volumes)?;
            self.options
                .markers
                .confirm(manifest, &sources, &checked.fingerprints);
        }
        Ok(())
    }

    /// A replica that fails sends the reason and closes the stream, usually while the sender is
    /// still writing. The reason is more useful than the broken pipe.
    fn explain(&mut self, error: SendError) -> SendError {
        if let SendError::Connection(ConnectionError::Io(cause)) = &error
            && matches!(
                cause.kind(),
                ErrorKind::BrokenPipe | ErrorKind::ConnectionReset
            )
            && let Ok(reply) = self.connection.receive()
        {
            return inventory::refusal(reply);
        }
        error
    }
}

impl<S> fmt::Debug for Sender<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Sender")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

fn check_names(volumes: &[Volume]) -> Result<(), SendError> {
    let mut names = BTreeSet::new();
    for Volume { name, .. } in volumes {
        if entry::validate_name(name.as_bytes()).is_err() || !names.insert(name) {
            return Err(SendError::VolumeName(name.clone()));
        }
    }
    Ok(())
}
