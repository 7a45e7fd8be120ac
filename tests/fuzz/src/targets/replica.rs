//! The copier's format: what the primary of a volume sends to a standby.

use crate::Verdict;
use copier::{Markers, Options, Replica, Sender, Volume};
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;
use std::{fs, thread};
use tempfile::TempDir;

/// A stream that keeps a copy of all that is written to it.
struct Recorder<R, W> {
    incoming: R,
    outgoing: W,
    written: Vec<u8>,
}

/// Whatever it has received, a replica can be opened again, and has its last confirmed point.
pub(crate) fn run(input: &[u8]) -> Verdict {
    let parent = TempDir::new().expect("a folder can be created");
    let folder = parent.path().join("replica");
    let open = || Replica::open(&folder).expect("the replica is intact");

    let mut confirmed = None;
    let stream = Recorder::new(input, io::sink());
    drop(open().receive(stream, |it| confirmed = it.point()));

    assert_eq!(open().point(), confirmed);
    match confirmed {
        Some(_) => Verdict::Accepted,
        None => Verdict::Refused,
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    vec![record_two_points().expect("a small folder can be copied")]
}

fn record_two_points() -> Result<Vec<u8>, Box<dyn std::error::Error>> {
    let parent = TempDir::new()?;
    let volume = parent.path().canonicalize()?.join("volume");
    fs::create_dir_all(volume.join("folder"))?;
    fs::write(volume.join("rows"), "the first rows")?;
    fs::hard_link(volume.join("rows"), volume.join("folder/link"))?;
    std::os::unix::fs::symlink("rows", volume.join("symlink"))?;

    let (near, far) = UnixStream::pair()?;
    let replica = Replica::open(&parent.path().join("replica"))?;
    let receiver = thread::spawn(move || replica.receive(far, |_| {}));

    let options = Options {
        volumes: vec![Volume {
            name: "data".to_owned(),
            path: volume.clone(),
        }],
        max_pause: Duration::from_secs(1),
        scratch_folder: parent.path().to_owned(),
        markers: Markers::default(),
    };
    let mut stream = Recorder::new(&near, &near);
    let mut sender = Sender::connect(&mut stream, options)?;
    sender.sync_stopped(1, |_| {})?;
    fs::write(volume.join("rows"), "other rows")?;
    sender.sync_stopped(2, |_| {})?;
    drop(sender);

    near.shutdown(std::net::Shutdown::Write)?;
    receiver.join().expect("the replica does not panic")?;
    Ok(stream.written)
}

impl<R, W> Recorder<R, W> {
    fn new(incoming: R, outgoing: W) -> Self {
        Recorder {
            incoming,
            outgoing,
            written: Vec::new(),
        }
    }
}

impl<R: Read, W> Read for Recorder<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.incoming.read(buffer)
    }
}

impl<R, W: Write> Write for Recorder<R, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.outgoing.write_all(bytes)?;
        self.written.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.outgoing.flush()
    }
}
