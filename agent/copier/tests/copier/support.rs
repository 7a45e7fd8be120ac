//! A group of two volumes, a replica in another thread, and a pause that the test controls.

pub(crate) mod cgroup;
pub(crate) mod mount;
pub(crate) mod snapshot;
pub(crate) mod workload;

use copier::{MarkedVolume, Markers, Options, Outcome, Pause, PauseError, Replica, ReplicaError};
use copier::{Report, SendError, Sender, Volume};
use rustix::fs::FallocateFlags;
use rustix::time::{ClockId, clock_gettime};
use snapshot::Snapshot;
use std::assert_matches;
use std::fs::{self, File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tempfile::TempDir;

pub(crate) const BLOCK: usize = 16 << 10;
/// No test depends on this time. It only ends one that would hang.
pub(crate) const WAIT_LIMIT: Duration = Duration::from_secs(120);

/// The volumes `a` and `b`, and room for their replica.
pub(crate) struct Group {
    pub(crate) options: Options,
    pub(crate) replica: PathBuf,
    folder: TempDir,
}

/// A sender that is connected to a replica.
pub(crate) struct Link<S = UnixStream> {
    pub(crate) sender: Sender<S>,
    /// The replica sends a snapshot of its checkout after each commit.
    points: Receiver<Snapshot>,
    thread: JoinHandle<Result<(), ReplicaError>>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Event {
    Freeze,
    Thaw,
}

/// A pause that only calls a function.
pub(crate) struct FakePause<F: FnMut(Event) -> Result<(), PauseError>>(pub(crate) F);

/// Repeatable random numbers.
pub(crate) struct Random(pub(crate) u64);

impl Group {
    /// `/tmp` is often a tmpfs, on which the sender does not rely on times.
    pub(crate) fn new() -> Self {
        let parent = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let folder = tempfile::tempdir_in(parent.canonicalize().unwrap()).unwrap();
        let volume = |name: &str| {
            let path = folder.path().join("volumes").join(name);
            fs::create_dir_all(&path).unwrap();
            let name = name.to_owned();
            Volume { name, path }
        };

        Self {
            options: Options {
                volumes: vec![volume("a"), volume("b")],
                max_pause: WAIT_LIMIT,
                scratch_folder: folder.path().to_owned(),
                markers: Markers::default(),
            },
            replica: folder.path().join("replica"),
            folder,
        }
    }

    /// The sender counts its commits in a marker for each volume.
    pub(crate) fn with_markers() -> Self {
        let mut group = Self::new();
        group.options.markers.files = ["a", "b"].map(|it| group.marked(it).marker).to_vec();
        group
    }

    pub(crate) fn marked(&self, volume: &str) -> MarkedVolume {
        MarkedVolume {
            path: self.path(volume),
            marker: self.outside("markers").join(volume),
        }
    }

    /// The path starts with the name of a volume.
    pub(crate) fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        self.outside("volumes").join(path)
    }

    pub(crate) fn outside(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn write(&self, path: impl AsRef<Path>, content: impl AsRef<[u8]>) {
        let full_path = self.path(path);
        fs::create_dir_all(full_path.parent().unwrap()).unwrap();
        fs::write(full_path, content).unwrap();
    }

    pub(crate) fn open(&self, path: &str) -> File {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false);
        options.open(self.path(path)).unwrap()
    }

    pub(crate) fn write_at(&self, path: &str, offset: usize, content: &[u8]) {
        let file = self.open(path);
        file.write_all_at(content, offset as u64).unwrap();
    }

    /// Changes a file that exceeds the budget of a short pause, but takes no time to read.
    pub(crate) fn touch_large_file(&self) {
        let file = self.open("a/large");
        rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, 64 << 20).unwrap();
        file.write_all_at(b"data", 0).unwrap();
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        Snapshot::of(&self.outside("volumes"))
    }

    /// Returns what the replica has while no sender is connected.
    pub(crate) fn stored(&self) -> Snapshot {
        Snapshot::of_replica(&self.replica)
    }

    /// Syncs with a connection of its own.
    #[track_caller]
    pub(crate) fn copy(&self) {
        let mut link = self.connect();
        link.sync(self);
        link.close().unwrap();
    }

    pub(crate) fn connect(&self) -> Link {
        self.connect_with(Replica::open(&self.replica).unwrap(), |it| it)
    }

    /// Returns why the sender does not accept the replica.
    pub(crate) fn refusal(&self) -> SendError {
        let (near, far) = UnixStream::pair().unwrap();
        let replica = Replica::open(&self.replica).unwrap();

        thread::scope(|scope| {
            scope.spawn(|| replica.receive(far, |_| {}));
            Sender::connect(near, self.options.clone()).unwrap_err()
        })
    }

    pub(crate) fn connect_with<S: Read + Write>(
        &self,
        replica: Replica,
        wrap: impl FnOnce(UnixStream) -> S,
    ) -> Link<S> {
        let (near, far) = UnixStream::pair().unwrap();
        let (snapshots, points) = mpsc::sync_channel(1);
        let thread = thread::spawn(move || {
            replica.receive(far, |it| {
                let snapshot = Snapshot::of(&it.checkout().unwrap());
                snapshots.send(snapshot).unwrap();
            })
        });

        Link {
            sender: Sender::connect(wrap(near), self.options.clone()).unwrap(),
            points,
            thread,
        }
    }
}

impl<S: Read + Write> Link<S> {
    pub(crate) fn try_sync(&mut self) -> Result<Report, SendError> {
        self.sender.sync(&mut FakePause(|_| Ok(())), 0, |_| {})
    }

    /// Makes a new point, and checks that it equals the volumes.
    #[track_caller]
    pub(crate) fn sync(&mut self, group: &Group) -> Report {
        let report = self.try_sync().unwrap();
        self.committed(&report).assert_equals(&group.snapshot());
        report
    }

    /// Makes all files clean, so that only a changed stamp causes a read.
    #[track_caller]
    pub(crate) fn sync_until_idle(&mut self) {
        wait_for_tick();
        for _ in 0..2 {
            let outcome = self.try_sync().unwrap().outcome;
            assert_matches!(outcome, Outcome::Unchanged(_));
        }
    }

    /// Returns the point that the report announces.
    #[track_caller]
    pub(crate) fn committed(&self, report: &Report) -> Snapshot {
        assert_matches!(report.outcome, Outcome::Committed(_));
        self.points.recv_timeout(WAIT_LIMIT).unwrap()
    }

    pub(crate) fn close(self) -> Result<(), ReplicaError> {
        drop(self.sender);
        self.thread.join().unwrap()
    }
}

impl<F: FnMut(Event) -> Result<(), PauseError>> Pause for FakePause<F> {
    fn freeze(&mut self, _: Instant) -> Result<(), PauseError> {
        self.0(Event::Freeze)
    }

    fn thaw(&mut self) -> Result<(), PauseError> {
        self.0(Event::Thaw)
    }
}

impl Random {
    pub(crate) fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005);
        self.0 = self.0.wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }

    /// The bytes are not zero, and differ from block to block.
    pub(crate) fn bytes(&mut self, count: usize) -> Vec<u8> {
        let pattern: Vec<u8> = (0..1021).map(|_| 1 + self.below(255) as u8).collect();
        let mut bytes = pattern.repeat(count / pattern.len() + 1);
        bytes.truncate(count);
        bytes
    }
}

/// Afterwards, all files are older than a tick of the kernel's clock.
pub(crate) fn wait_for_tick() {
    // The sender compares the times of files with the coarse clock, and allows 20 ms for a tick.
    let now = |clock| Duration::try_from(clock_gettime(clock)).unwrap();
    let settled_at = now(ClockId::Realtime) + Duration::from_millis(20);
    wait_until(|| now(ClockId::RealtimeCoarse) > settled_at);
}

pub(crate) fn wait_until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + WAIT_LIMIT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        thread::sleep(Duration::from_millis(5));
    }
}
