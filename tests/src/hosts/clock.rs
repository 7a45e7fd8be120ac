//! Wrong wall clocks for single programs.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Replaces a function of the C library, because namespaces have no wall clock of their own.
const SOURCE: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int (*real_clock)(clockid_t, struct timespec *);
static volatile int64_t *offset;

__attribute__((constructor)) static void begin(void)
{
    int file = syscall(SYS_openat, AT_FDCWD, OFFSET_FILE, O_RDONLY | O_CLOEXEC);
    offset = mmap(NULL, sizeof *offset, PROT_READ, MAP_SHARED, file, 0);
    syscall(SYS_close, file);
    real_clock = dlsym(RTLD_NEXT, "clock_gettime");
}

int clock_gettime(clockid_t clock, struct timespec *time)
{
    if (!real_clock)
        return syscall(SYS_clock_gettime, clock, time);
    int result = real_clock(clock, time);
    if (result == 0 && clock == CLOCK_REALTIME)
        time->tv_sec += *offset;
    return result;
}
"#;

/// The wall clock of all programs that have its library in `LD_PRELOAD`.
#[derive(Debug)]
pub struct Clock {
    pub library: PathBuf,
    offset: File,
}

impl Clock {
    /// Compiles the library into `home`. The clock is right at first.
    pub fn build(home: &Path) -> Clock {
        let [source, library, offset] =
            ["c", "so", "offset"].map(|it| home.join(format!("clock.{it}")));
        std::fs::write(&source, SOURCE).expect("the folder is writable");
        // A program that still runs has mapped the old files.
        drop([&library, &offset].map(std::fs::remove_file));
        let compiled = Command::new("cc")
            .args(["-shared", "-fPIC", "-O2", "-o"])
            .args([&library, &source])
            .arg(format!("-DOFFSET_FILE={offset:?}"))
            .status();
        let compiled = compiled.expect("cc is installed, because Rust needs it too");
        assert!(compiled.success(), "the clock library does not compile");
        let clock = Clock {
            library,
            offset: File::create(offset).expect("the folder is writable"),
        };
        clock.set_days_ahead(0);
        clock
    }

    /// Running programs see the jump at once.
    pub fn set_days_ahead(&self, days: i64) {
        let seconds = days * 24 * 3_600;
        self.offset
            .write_all_at(&seconds.to_ne_bytes(), 0)
            .expect("the file is writable");
    }
}
