//! Gives a replica streams that no sender would write, and files that a card has damaged. Also
//! compares the formats with their golden files.

use super::*;
use crate::format::block::{BLOCK_BYTES, Hasher};
use crate::format::entry::{
    Content, Device, Entry, Kind, Metadata, ObjectId, Origin, Timestamp, Xattr,
};
use crate::format::{self, entry};
use common::volume::lineage::Branch;
use serde_bytes::ByteBuf;
use std::assert_matches;
use std::fs;
use std::io::{self, Cursor};
use std::os::unix::fs::MetadataExt;
use tempfile::TempDir;

const TOP: u64 = 0;
const FILE: u64 = 1;

/// The bytes that a sender writes.
struct Script(Vec<u8>);

struct Playback {
    requests: Cursor<Vec<u8>>,
    replies: Vec<u8>,
}

#[test]
fn a_hostile_sender_is_refused_and_the_point_stays() {
    let mut cases = Vec::new();
    let mut add_listing = |expected: &'static str, entries: &[Entry]| {
        cases.push((expected, Script::hello().point(entries)));
    };

    let long_name = "x".repeat(256);
    for name in [
        "..",
        ".",
        "",
        "../../outside",
        "/outside",
        "a/b",
        "a\0b",
        &long_name,
    ] {
        add_listing("Name", &[file(name, 3)]);
    }
    let link = entry("link", Kind::Symlink(ByteBuf::from("../../..")));
    add_listing("Name", &[link.clone(), file("link/outside", 3)]);
    add_listing("DuplicateName", &[link.clone(), folder("link", 7, 0)]);
    add_listing("DuplicateName", &[link.clone(), file("link", 3)]);
    add_listing("SharedObject", &[folder("cycle", TOP, 10)]);
    add_listing(
        "SharedObject",
        &[file("file", 0), folder("folder", FILE, 0)],
    );
    add_listing("SharedObject", &[file("one", 3), file("two", 4)]);
    add_listing("Metadata", &[file("huge", u64::MAX)]);
    add_listing("Metadata", &[entry("link", Kind::Symlink(ByteBuf::new()))]);
    add_listing("CutShort", &[folder("folder", FILE, 3)]);
    let mut without_owner = file("setuid", 3);
    without_owner.metadata.user = u32::MAX;
    add_listing("Metadata", &[without_owner]);

    cases.extend([
        ("Name", Script::hello().commit(folder("..", TOP, 0))),
        ("Metadata", Script::hello().commit(link)),
        ("TooDeep", nested_folders()),
        (
            "Block",
            Script::hello().block(FILE, 0, &[1; BLOCK_BYTES + 1]),
        ),
        ("Block", Script::hello().block(FILE, u64::MAX, b"x")),
        ("Block", Script::hello().truncate(FILE, u64::MAX)),
        ("TooLarge", Script::hello().raw(&[0xff; 4])),
        ("Decode", Script::hello().raw(&[1, 0, 0, 0, 0xc1])),
        (
            "UnexpectedMessage",
            Script(format::header()).block(FILE, 0, b"x"),
        ),
        ("Version(2)", Script(b"skepcopy\x02\0\0\0".to_vec())),
        ("Foreign", Script(b"GET / HTTP/1.1\r\n".to_vec())),
    ]);

    for (expected, script) in cases {
        let parent = with_first_point();
        let error = play(&parent, script.0).unwrap_err();

        assert!(
            format!("{error:?}").contains(&format!("({expected}")),
            "{expected}: {error:?}"
        );
        assert_eq!(read_file(&parent).unwrap(), b"old");
        assert_eq!(fs::read_dir(&parent).unwrap().count(), 1);
    }
}

/// A replica cannot tell whether content is true, but must stay usable whatever it has accepted.
#[test]
fn no_changed_byte_of_a_stream_causes_a_panic_or_an_unusable_replica() {
    let script = Script::hello()
        .block(FILE, 0, b"new")
        .point(&[file("file", 3)]);

    for position in Script::hello().0.len()..script.0.len() {
        let parent = with_first_point();
        let mut changed = script.0.clone();
        changed[position] ^= 1 << (position % 8);

        drop(play(&parent, changed));
        open(&parent).unwrap().checkout().unwrap();
    }
}

#[test]
fn a_file_that_shrinks_and_grows_before_a_commit_loses_its_old_blocks() {
    let parent = with_first_point();
    let script = Script::hello()
        .block(FILE, 0, b"in the redo log")
        .block(FILE, 1, b"in place")
        .truncate(FILE, 0)
        .point(&[file("file", 2 * BLOCK_BYTES as u64)]);

    play(&parent, script.0).unwrap();
    assert_eq!(read_file(&parent).unwrap(), [0; 2 * BLOCK_BYTES]);
}

#[test]
fn damaged_files_are_reported() {
    type Case = (&'static str, fn(&mut Vec<u8>));
    let cases: [Case; 4] = [
        ("point", |bytes| bytes[14] ^= 1),
        ("point", |bytes| bytes.truncate(5)),
        ("objects/0", |bytes| bytes.fill(0xff)),
        ("objects/1", |bytes| bytes.truncate(2)),
    ];

    for (name, damage) in cases {
        let parent = with_first_point();
        let path = parent.path().join("replica").join(name);
        let mut bytes = fs::read(&path).unwrap();
        damage(&mut bytes);
        fs::write(&path, bytes).unwrap();

        assert_matches!(open(&parent), Err(ReplicaError::Damaged { .. }), "{name}");
    }
}

#[test]
fn the_requests_match_the_golden_file() {
    let (top, _) = golden_volume();
    let script = Script::hello()
        .block(FILE, 0, b"new")
        .truncate(FILE, 1)
        .commit(top);
    compare_with_golden("requests", &script.0);
}

/// The golden replica has crashed right after a commit, so it has a file of each kind.
#[test]
fn the_files_and_the_replies_match_the_golden_files() {
    const NAMES: [&str; 5] = ["point", "changes-2", "redo", "objects/0", "objects/1"];
    let parent = TempDir::new().unwrap();
    let folder = parent.path().join("replica");

    let observed = folder.clone();
    let compare_at_second_commit = move |operation| {
        if operation == DiskOperation::Rename && observed.join("changes-2").exists() {
            for name in NAMES {
                compare_with_golden(name, &fs::read(observed.join(name)).unwrap());
            }
        }
    };
    let replica = Replica::open_observed(&folder, compare_at_second_commit).unwrap();

    // This bypasses the probe, which only root could pass with the owner of the golden files.
    let mut store = replica.store;
    let (top, listing) = golden_volume();
    store.write_block(ObjectId(TOP), 0, &listing).unwrap();
    for (number, content) in [(1, b"old"), (2, b"new")] {
        store.write_block(ObjectId(FILE), 0, content).unwrap();
        let roots = vec![root(top.clone())];
        let sizes = tree::walk(&store, &roots, |_| Ok(())).unwrap();
        let point = Point { number, time_ms: 5 };
        let manifest = Manifest {
            point,
            size_bytes: 3,
            lineages: vec![lineage()],
            roots,
        };
        store.commit(manifest, sizes).unwrap();
    }
    drop(store);

    for name in NAMES {
        fs::copy(golden_path(name), folder.join(name)).unwrap();
    }
    compare_with_golden("replies", &play(&parent, Script::hello().0).unwrap());
    assert_eq!(fs::read(folder.join("objects/1")).unwrap(), b"new");
}

impl Script {
    fn hello() -> Self {
        Self(format::header()).request(&Request::Hello(Box::new(Hasher([7; 192]))))
    }

    fn block(self, object: u64, index: u64, data: &[u8]) -> Self {
        let object = ObjectId(object);
        self.request(&Request::Block {
            object,
            index,
            data,
        })
    }

    fn truncate(self, object: u64, blocks: u64) -> Self {
        let object = ObjectId(object);
        self.request(&Request::Truncate { object, blocks })
    }

    /// Commits a volume with these entries.
    fn point(self, entries: &[Entry]) -> Self {
        let listing = encode(entries);
        let top = folder("volume", TOP, listing.len() as u64);
        self.block(TOP, 0, &listing).commit(top)
    }

    fn commit(self, top: Entry) -> Self {
        self.request(&Request::Commit {
            time_ms: 5,
            size_bytes: 3,
            lineages: vec![lineage()],
            roots: vec![root(top)],
        })
    }

    fn request(mut self, request: &Request<'_>) -> Self {
        format::append_frame(&mut self.0, request).unwrap();
        self
    }

    fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend(bytes);
        self
    }
}

impl Read for Playback {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.requests.read(buffer)
    }
}

impl Write for Playback {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.replies.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns a folder with a replica in it. It is in memory, where the many syncs cost no time.
fn with_first_point() -> TempDir {
    let parent = TempDir::new_in("/dev/shm").unwrap();
    let script = Script::hello()
        .block(FILE, 0, b"old")
        .point(&[file("file", 3)]);
    play(&parent, script.0).unwrap();
    parent
}

fn open(parent: &TempDir) -> Result<Replica, ReplicaError> {
    Replica::open(&parent.path().join("replica"))
}

/// Returns the replies.
fn play(parent: &TempDir, requests: Vec<u8>) -> Result<Vec<u8>, ReplicaError> {
    let mut playback = Playback {
        requests: Cursor::new(requests),
        replies: Vec::new(),
    };
    open(parent)?.receive(&mut playback, |_| {})?;
    Ok(playback.replies)
}

fn read_file(parent: &TempDir) -> io::Result<Vec<u8>> {
    fs::read(
        open(parent)
            .unwrap()
            .checkout()
            .unwrap()
            .join("volume/file"),
    )
}

/// Returns the top folder and its listing.
fn golden_volume() -> (Entry, Vec<u8>) {
    let with_fixed_metadata = |mut entry: Entry| {
        entry.metadata.user = 1000;
        entry.metadata.group = 1001;
        entry.metadata.xattrs.push(Xattr {
            name: ByteBuf::from("user.name"),
            value: ByteBuf::from("value"),
        });
        entry
    };

    let device = Device { major: 1, minor: 3 };
    let entries = [
        file("file", 3),
        entry("link", Kind::Symlink(ByteBuf::from("file"))),
        entry("fifo", Kind::Fifo),
        entry("character", Kind::CharacterDevice(device)),
        entry("block", Kind::BlockDevice(device)),
    ];
    let listing = encode(&entries.map(with_fixed_metadata));
    let top = folder("volume", TOP, listing.len() as u64);
    (with_fixed_metadata(top), listing)
}

fn golden_path(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    folder.join(format!("v1-{}.bin", name.replace('/', "-")))
}

fn compare_with_golden(name: &str, bytes: &[u8]) {
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(golden_path(name), bytes).unwrap();
    }
    assert_eq!(fs::read(golden_path(name)).unwrap(), bytes, "{name}");
}

fn nested_folders() -> Script {
    let mut script = Script::hello();
    let mut inner = folder("folder", 100, 0);

    for object in (101..).take(entry::DEPTH_MAX) {
        let listing = encode(&[inner]);
        script = script.block(object, 0, &listing);
        inner = folder("folder", object, listing.len() as u64);
    }
    script.commit(inner)
}

fn encode(entries: &[Entry]) -> Vec<u8> {
    let mut listing = Vec::new();
    for entry in entries {
        format::append_frame(&mut listing, entry).unwrap();
    }
    listing
}

fn lineage() -> Lineage {
    Lineage {
        epoch: 1,
        forgotten: 2,
        branches: vec![Branch { id: 3, count: 4 }],
        uncounted_in: None,
    }
}

fn root(entry: Entry) -> Root {
    Root {
        entry,
        origin: Origin {
            inode: 2,
            created: Timestamp::default(),
        },
    }
}

fn file(name: &str, size_bytes: u64) -> Entry {
    let object = ObjectId(FILE);
    entry(name, Kind::File(Content { object, size_bytes }))
}

fn folder(name: &str, object: u64, size_bytes: u64) -> Entry {
    let object = ObjectId(object);
    entry(name, Kind::Folder(Content { object, size_bytes }))
}

fn entry(name: &str, kind: Kind) -> Entry {
    let own = fs::metadata("/proc/self").unwrap();
    Entry {
        name: ByteBuf::from(name),
        kind,
        metadata: Metadata {
            user: own.uid(),
            group: own.gid(),
            mode: 0o750,
            modified: Timestamp {
                seconds: 1_800_000_000,
                nanoseconds: 123,
            },
            xattrs: Vec::new(),
        },
    }
}
