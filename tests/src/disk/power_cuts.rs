//! Simulates power cuts of a node's database.
//!
//! Each session runs `diskload` on the database and records all file operations. The test then cuts
//! the power at many points of the recording, and checks each resulting disk with a new process.
//! The next session continues on one of these disks.

use super::finding::Finding;
use super::journal::{self, Record};
use super::notes::Note;
use super::shim::Shim;
use super::simulated_disk::SimulatedDisk;
use crate::hosts::binary;
use anyhow::{Context, ensure};
use common::IdGen;
use std::collections::BTreeMap;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const CUTS_PER_SESSION: u64 = 15;
/// Then a new node starts with an empty database, so that first starts are cut off too.
const SESSIONS_PER_NODE: u64 = 4;
/// The first records of a session open the database, which repairs the damage of the last cut.
const OPENING_RECORDS: usize = 60;
/// `diskload` hangs if it runs longer.
const POLLS_MAX: u32 = 12_000;
const POLL_PERIOD: Duration = Duration::from_millis(10);

/// The options of a test run.
#[derive(Debug)]
pub struct PowerCuts {
    /// An existing, empty folder.
    pub home: PathBuf,
    pub seed: u64,
    pub count: u64,
    /// The folder for copies of damaged disks.
    pub keep: Option<PathBuf>,
}

#[derive(Debug, Default)]
pub struct Summary {
    pub intact: u64,
    /// Disks that lost unsynced data.
    pub with_lost_data: u64,
    pub not_opened: Vec<String>,
    pub lost_writes: Vec<String>,
}

/// The state of a disk at the start of a session, with the notes of all earlier ones.
#[derive(Clone, Default)]
struct DiskHistory {
    folder: PathBuf,
    notes: Vec<Note>,
}

impl DiskHistory {
    fn start_empty(&mut self, folder: PathBuf) -> anyhow::Result<()> {
        if self.folder.exists() {
            fs::remove_dir_all(&self.folder)?;
        }
        fs::create_dir(&folder)?;
        *self = DiskHistory {
            folder,
            notes: Vec::new(),
        };
        Ok(())
    }
}

impl PowerCuts {
    pub fn run(&self) -> anyhow::Result<Summary> {
        let mut rng = IdGen::from_seed(self.seed);
        let mut summary = Summary::default();
        let mut past = DiskHistory::default();
        for session in 0..self.count.div_ceil(CUTS_PER_SESSION) {
            if session % SESSIONS_PER_NODE == 0 {
                past.start_empty(self.home.join(format!("node-{session}")))?;
            }
            let count = CUTS_PER_SESSION.min(self.count - session * CUTS_PER_SESSION);
            past = self.run_session(session, count, &mut rng, past, &mut summary)?;
        }
        Ok(summary)
    }

    fn run_session(
        &self,
        session: u64,
        count: u64,
        rng: &mut IdGen,
        past: DiskHistory,
        summary: &mut Summary,
    ) -> anyhow::Result<DiskHistory> {
        let mut disk = SimulatedDisk::of(&past.folder)?;
        let records = self.record(session, rng.next_u64(), &past)?;
        let count_records = records.len();
        let cut_points = cut_points(&records, count, rng);
        // The next session continues on the first intact disk after a random cut.
        let continue_after = rng.below(count);
        let mut next = None;
        let mut notes = past.notes.clone();
        let mut applied = 0;
        for (cut, point) in (0..).zip(cut_points) {
            for record in &records[applied..point] {
                disk.apply(record)?;
                notes.extend(record.note().cloned());
            }
            applied = point;
            let seed = rng.next_u64();
            let name = format!("session {session}, cut {cut} at record {point} of {count_records}");
            let folder = self.home.join(format!("cut-{session}-{cut}"));
            let left = DiskHistory {
                folder,
                notes: notes.clone(),
            };
            self.cut(&disk, seed, &left)?;
            summary.with_lost_data += u64::from(files_of(&left.folder)? != disk.contents());
            let finding = self.check(&left)?;
            if next.is_none() && cut >= continue_after && finding == Finding::Intact {
                self.cut(&disk, seed, &left)?;
                next = Some(left);
            } else {
                self.discard(&disk, seed, &left, &finding)?;
            }
            summary.add(&name, finding);
        }
        for record in &records[applied..] {
            disk.apply(record)?;
        }
        let files = files_of(&past.folder)?;
        ensure!(
            disk.contents() == files,
            "the records of session {session} differ from its files"
        );
        fs::remove_dir_all(&past.folder)?;
        next.context("no cut of this session left an intact disk")
    }

    fn record(&self, session: u64, seed: u64, past: &DiskHistory) -> anyhow::Result<Vec<Record>> {
        let journal = self.home.join(format!("journal-{session}"));
        let shim = Shim::build(&self.home, &past.folder).with_journal(journal.clone());
        let mut command = self.diskload("run", past)?;
        command.arg(seed.to_string()).envs(shim.variables());
        let finding = finish(command)?;
        ensure!(
            finding == Finding::Intact,
            "session {session} on an intact disk: {finding:?}"
        );
        let records = journal::read(&journal)?;
        fs::remove_file(&journal)?;
        Ok(records)
    }

    fn check(&self, left: &DiskHistory) -> anyhow::Result<Finding> {
        finish(self.diskload("check", left)?)
    }

    fn diskload(&self, verb: &str, past: &DiskHistory) -> anyhow::Result<Command> {
        let lines: Result<Vec<String>, _> = past.notes.iter().map(serde_json::to_string).collect();
        let path = past.folder.with_extension("notes");
        fs::write(&path, lines?.join("\n"))?;
        let mut command = Command::new(binary("diskload"));
        command.arg(verb).arg(&past.folder).arg(path);
        Ok(command)
    }

    fn cut(&self, disk: &SimulatedDisk, seed: u64, left: &DiskHistory) -> anyhow::Result<()> {
        if left.folder.exists() {
            fs::remove_dir_all(&left.folder)?;
        }
        fs::create_dir(&left.folder)?;
        disk.cut(&mut IdGen::from_seed(seed), &left.folder)
    }

    /// Deletes a checked disk. Keeps a copy of a damaged one.
    fn discard(
        &self,
        disk: &SimulatedDisk,
        seed: u64,
        left: &DiskHistory,
        finding: &Finding,
    ) -> anyhow::Result<()> {
        let notes = left.folder.with_extension("notes");
        if let (Some(keep), true) = (&self.keep, *finding != Finding::Intact) {
            let name = left.folder.file_name().context("the folder has no name")?;
            let kept = DiskHistory {
                folder: keep.join(name),
                notes: Vec::new(),
            };
            self.cut(disk, seed, &kept)?;
            fs::copy(&notes, kept.folder.with_extension("notes"))?;
        }
        fs::remove_dir_all(&left.folder)?;
        Ok(fs::remove_file(notes)?)
    }
}

/// Random positions, sorted. A quarter is in the first records, and half where much is unsynced.
fn cut_points(records: &[Record], count: u64, rng: &mut IdGen) -> Vec<usize> {
    let mut unsynced_bytes = 0;
    let unsynced: Vec<usize> = records
        .iter()
        .map(|record| {
            match record {
                Record::Write { data, .. } => unsynced_bytes += data.len(),
                Record::SyncEnd { .. } => unsynced_bytes = 0,
                Record::Create { .. }
                | Record::Folder { .. }
                | Record::Resize { .. }
                | Record::Rename { .. }
                | Record::Remove { .. }
                | Record::SyncBegin { .. }
                | Record::Note(_) => {}
            }
            unsynced_bytes
        })
        .collect();
    let mut points: Vec<usize> = (0..count)
        .map(|cut| {
            let within = if cut % 4 == 0 {
                OPENING_RECORDS
            } else {
                records.len()
            };
            let tries = if cut % 4 < 2 { 1 } else { 8 };
            let drawn = (0..tries).map(|_| rng.below(within.min(records.len()) as u64) as usize);
            drawn
                .max_by_key(|it| unsynced[*it])
                .expect("there is at least one try")
        })
        .collect();
    points.sort_unstable();
    points
}

impl Summary {
    fn add(&mut self, name: &str, finding: Finding) {
        match finding {
            Finding::Intact => self.intact += 1,
            Finding::NotOpened(text) => self.not_opened.push(format!("{name}: {text}")),
            Finding::LostWrites(text) => self.lost_writes.push(format!("{name}: {text}")),
        }
    }
}

impl Record {
    fn note(&self) -> Option<&Note> {
        if let Record::Note(note) = self {
            Some(note)
        } else {
            None
        }
    }
}

fn finish(mut command: Command) -> anyhow::Result<Finding> {
    let mut child = Running(command.stderr(Stdio::piped()).spawn()?);
    let mut stderr = child
        .0
        .stderr
        .take()
        .context("standard error is not piped")?;
    let reader = std::thread::spawn(move || {
        let mut text = String::new();
        stderr.read_to_string(&mut text).map(|_| text)
    });
    for _ in 0..POLLS_MAX {
        if let Some(status) = child.0.try_wait()? {
            let text = reader.join().ok().context("the reader panicked")??;
            return Finding::from_code(status.code(), text);
        }
        std::thread::sleep(POLL_PERIOD);
    }
    anyhow::bail!("{command:?} hangs")
}

/// Kills the process when dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // Both fail if the process has been waited for.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn files_of(folder: &Path) -> anyhow::Result<BTreeMap<String, Vec<u8>>> {
    Ok(SimulatedDisk::of(folder)?.contents())
}
