//! Cuts the power of a replica after each of its disk operations.
//!
//! The replica is on ext4 in an image. The image has only what ext4 has written to its device, so a
//! copy of it is the disk after a power cut. The test mounts that copy and recovers it. It must
//! contain a whole point, and none older than the last one that the replica has confirmed. A
//! snapshot of the first point shares its files, and must stay as it is.

use crate::support::mount::Mount;
use crate::support::snapshot::Snapshot;
use crate::support::{BLOCK, FakePause, Group, Random};
use copier::{DiskOperation, Replica, ReplicaError, Sender};
use rustix::fs::OFlags;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;

/// A kernel may write unsynced changes early. These are the ones that have reached the disk.
#[derive(Clone, Copy, PartialEq)]
enum WrittenEarly {
    Nothing,
    /// Names and sizes, but no content.
    Metadata,
    /// The content of objects and of the redo log, but no names and sizes.
    Content,
    /// This is also what a killed process leaves.
    Everything,
}

#[derive(Clone)]
struct Cutter {
    image: PathBuf,
    mounted: PathBuf,
    written_early: WrittenEarly,
    history: Arc<Mutex<History>>,
    /// The last check, which need not be repeated: the image, and the number of confirmed points.
    last_checked: Arc<Mutex<(Vec<u8>, usize)>>,
}

#[derive(Clone, Default)]
struct History {
    points: Vec<Snapshot>,
    confirmed: usize,
}

#[test]
#[ignore = "needs root for mounts: run deploy/test"]
fn a_point_survives_if_all_unsynced_changes_are_lost() {
    run(WrittenEarly::Nothing);
}

#[test]
#[ignore = "needs root for mounts: run deploy/test"]
fn a_point_survives_if_only_unsynced_content_is_lost() {
    run(WrittenEarly::Metadata);
}

#[test]
#[ignore = "needs root for mounts: run deploy/test"]
fn a_point_survives_if_only_unsynced_metadata_is_lost() {
    run(WrittenEarly::Content);
}

#[test]
#[ignore = "needs root for mounts: run deploy/test"]
fn a_point_survives_a_kill_and_a_power_cut_in_the_recovery() {
    run(WrittenEarly::Everything);
}

fn run(written_early: WrittenEarly) {
    let mut steps: Vec<fn(&Group)> = vec![
        |group| {
            group.write("a/file", Random(1).bytes(2 * BLOCK + 100));
            group.write("a/deleted", "content");
            group.write("b/shrinks", Random(2).bytes(2 * BLOCK));
        },
        |group| {
            group.write("a/file", Random(3).bytes(3 * BLOCK + 100));
            fs::remove_file(group.path("a/deleted")).unwrap();
            group.open("b/shrinks").set_len(100).unwrap();
            group.write("b/new", "content");
        },
        |group| {
            group.write_at("a/file", BLOCK, &[0; BLOCK]);
            group.write_at("b/shrinks", 0, b"this reuses the redo log");
        },
    ];
    if written_early == WrittenEarly::Nothing {
        // For so many files, the replica syncs the whole file system.
        steps.push(|group| {
            for number in 0..70 {
                group.write(format!("b/{number}"), "content");
            }
        });
    }

    let group = Group::new();
    let image = group.outside("image");
    let mount = Mount::new_ext4(&image, 256);
    let cutter = Cutter::new(&image, &mount, written_early, History::default());
    let folder = mount.path.join("replica");
    let replica = Replica::open_observed(&folder, cutter.observer()).unwrap();

    thread::scope(|scope| {
        let (near, far) = UnixStream::pair().unwrap();
        scope.spawn(|| replica.receive(far, |_| cutter.confirm()).unwrap());

        let mut sender = Sender::connect(near, group.options.clone()).unwrap();
        for step in steps {
            step(&group);
            cutter.history.lock().unwrap().points.push(group.snapshot());
            sender.sync(&mut FakePause(|_| Ok(())), 0, |_| {}).unwrap();
        }
    });
    Replica::promote_observed(&folder, cutter.observer()).unwrap();

    // A task may start now, so the replica must never come back.
    let after_promotion = cutter.mount_copy(&cutter.read_image());
    assert!(!after_promotion.path.join("replica/objects").exists());
}

impl Cutter {
    fn new(image: &Path, mount: &Mount, written_early: WrittenEarly, history: History) -> Self {
        Self {
            image: image.to_owned(),
            mounted: mount.path.clone(),
            written_early,
            history: Arc::new(Mutex::new(history)),
            last_checked: Arc::default(),
        }
    }

    fn observer(&self) -> impl Fn(DiskOperation) + Send + 'static {
        let cutter = self.clone();
        move |operation| cutter.cut_power(operation)
    }

    fn confirm(&self) {
        self.history.lock().unwrap().confirmed += 1;
        self.cut_power(DiskOperation::Sync);

        let snapshot = self.mounted.join("snapshot");
        if !snapshot.exists() {
            Replica::keep_as(&self.mounted.join("replica"), &snapshot, 0, || false).unwrap();
        }
    }

    fn cut_power(&self, operation: DiskOperation) {
        self.write_early();
        let history = self.history.lock().unwrap().clone();
        let state = (self.read_image(), history.confirmed);
        let mut last_checked = self.last_checked.lock().unwrap();
        if state == *last_checked {
            return;
        }

        let mount = self.mount_copy(&state.0);
        *last_checked = state;
        let folder = mount.path.join("replica");

        // After the rename of a commit, the recovery has the most to do.
        let opened = if self.written_early == WrittenEarly::Everything
            && operation == DiskOperation::Rename
        {
            let image = self.copy_path();
            let nested = Self::new(&image, &mount, WrittenEarly::Metadata, history.clone());
            Replica::open_observed(&folder, nested.observer())
        } else {
            Replica::open(&folder)
        };
        history.check(&folder, opened);

        let snapshot = mount.path.join("snapshot");
        if history.confirmed > 1 || snapshot.exists() {
            Snapshot::of_replica(&snapshot).assert_equals(&history.points[0]);
        }
    }

    fn write_early(&self) {
        match self.written_early {
            WrittenEarly::Nothing => {}
            // The sync of any changed file commits the journal of ext4.
            WrittenEarly::Metadata => {
                let file = File::create(self.mounted.join("other")).unwrap();
                file.set_len(1).unwrap();
                file.sync_all().unwrap();
            }
            WrittenEarly::Content => {
                let objects = fs::read_dir(self.mounted.join("replica/objects"));
                for entry in objects.into_iter().flatten() {
                    write_back(&entry.unwrap().path());
                }
                write_back(&self.mounted.join("replica/redo"));
            }
            WrittenEarly::Everything => {
                rustix::fs::syncfs(File::open(&self.mounted).unwrap()).unwrap();
            }
        }
    }

    /// The kernel may write in the background, and a mix of two moments is no possible disk.
    fn read_image(&self) -> Vec<u8> {
        for _ in 0..100 {
            let bytes = fs::read(&self.image).unwrap();
            if bytes == fs::read(&self.image).unwrap() {
                return bytes;
            }
        }
        panic!("the image keeps changing");
    }

    fn mount_copy(&self, bytes: &[u8]) -> Mount {
        // The loop device of the previous copy may not be detached yet, so this is a new inode.
        let path = self.copy_path();
        if path.exists() {
            fs::remove_file(&path).unwrap();
        }
        fs::write(&path, bytes).unwrap();
        Mount::ext4(&path)
    }

    fn copy_path(&self) -> PathBuf {
        PathBuf::from(format!("{}-cut", self.image.display()))
    }
}

impl History {
    fn check(&self, folder: &Path, opened: Result<Replica, ReplicaError>) {
        if matches!(opened, Err(ReplicaError::Promoted(_))) {
            let volumes = Replica::promote(folder).unwrap();
            Snapshot::of(&volumes).assert_equals(self.points.last().unwrap());
            return;
        }

        let replica = opened.unwrap();
        let number = replica.point().map_or(0, |it| it.number as usize);
        assert!(number >= self.confirmed, "point {} is lost", self.confirmed);
        if number > 0 {
            Snapshot::of(&replica.checkout().unwrap()).assert_equals(&self.points[number - 1]);
        }
    }
}

/// Before a direct read, the kernel writes the file's dirty pages, but does not commit the journal.
fn write_back(path: &Path) {
    let mut options = File::options();
    options
        .read(true)
        .custom_flags(OFlags::DIRECT.bits() as i32);
    if !path.exists() {
        return;
    }

    let mut buffer = vec![0; 17 * BLOCK];
    let start = buffer.as_ptr().align_offset(BLOCK);
    let aligned = &mut buffer[start..start + 16 * BLOCK];
    let read_bytes = options.open(path).unwrap().read(aligned).unwrap();
    assert!(read_bytes < aligned.len(), "the buffer must cover the file");
}
