//! Wrong wall clocks for single programs.

use super::Lab;
use std::path::PathBuf;
use std::process::Command;

/// Replaces a function of the C library, because namespaces have no wall clock of their own.
const CLOCK: &str = r#"
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time)
{
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME)
        time->tv_sec += OFFSET;
    return result;
}
"#;

/// Returns a library for `LD_PRELOAD`.
pub fn wrong_clock(lab: &Lab, offset_seconds: i64) -> PathBuf {
    let source = lab.folder().join("clock.c");
    let library = lab.folder().join(format!("clock{offset_seconds}.so"));
    if library.exists() {
        return library;
    }
    std::fs::write(&source, CLOCK).expect("the test can write to the lab's folder");
    let compiled = Command::new("cc")
        .args(["-shared", "-fPIC", "-O2", "-o"])
        .arg(&library)
        .arg(format!("-DOFFSET=({offset_seconds}L)"))
        .arg(&source)
        .status();
    let compiled = compiled.expect("cc is installed, because Rust needs it too");
    assert!(compiled.success(), "the clock library does not compile");
    library
}
