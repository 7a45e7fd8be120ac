//! Writes through `mmap` arrive, although most of them change no time of the file.

use crate::support::mount::Mount;
use crate::support::{Group, wait_for_tick};
use std::io::{Read, Write};
use std::process::{Command, Stdio};

/// For each byte of its input, this writes the byte to the file and confirms it. It ends with its
/// input. Rust cannot map a file without `unsafe`.
const WRITER: &str = "
import mmap, os, sys
memory = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0)
while byte := os.read(0, 1):
    memory[0:1] = byte
    os.write(1, byte)
";

#[test]
#[ignore = "needs Python: run deploy/test"]
fn writes_to_a_dirty_page_arrive() {
    // With many files, the sender flushes the whole file system instead of each file.
    for other_files in [0, 70] {
        check_writes(&Group::new(), other_files);
    }
}

#[test]
#[ignore = "needs Python, and root for mounts: run deploy/test"]
fn writes_arrive_from_tmpfs_where_a_flush_does_nothing() {
    let group = Group::new();
    let _mount = Mount::in_memory("tmpfs", &group.path("a"));
    check_writes(&group, 0);
}

fn check_writes(group: &Group, other_files: u32) {
    group.write("a/mapped", "content");
    for number in 0..other_files {
        group.write(format!("b/{number}"), "");
    }
    let mut writer = Command::new("python3")
        .args(["-c", WRITER])
        .arg(group.path("a/mapped"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut link = group.connect();

    for byte in 1..=4 {
        writer.stdin.as_ref().unwrap().write_all(&[byte]).unwrap();
        writer
            .stdout
            .as_mut()
            .unwrap()
            .read_exact(&mut [0])
            .unwrap();
        wait_for_tick();
        link.sync(group);
    }

    assert!(writer.wait().unwrap().success());
    link.close().unwrap();
}
