//! Connects the target that `SKEP_FUZZ_TARGET` names to libFuzzer, which has the `main` function.
//! Without that variable, the program lists the targets.

#![no_main]
#![expect(unsafe_code, reason = "libFuzzer has a C interface")]

use fuzz::{TARGETS, Target};
use std::ffi::{c_char, c_int};
use std::sync::OnceLock;
use std::{env, fs, process, slice};

static TARGET: OnceLock<&Target> = OnceLock::new();

/// Writes the seeds to the folder `seeds`, before libFuzzer reads it.
#[unsafe(no_mangle)]
extern "C" fn LLVMFuzzerInitialize(_: *mut c_int, _: *mut *mut *mut c_char) -> c_int {
    let Ok(name) = env::var("SKEP_FUZZ_TARGET") else {
        TARGETS.iter().for_each(|it| println!("{}", it.name));
        process::exit(0);
    };

    let target = TARGETS
        .iter()
        .find(|it| it.name == name)
        .expect("the target exists");
    TARGET.get_or_init(|| target);

    fs::create_dir_all("seeds").expect("the folder can be created");
    for (number, seed) in (target.seeds)().iter().enumerate() {
        fs::write(format!("seeds/{number}"), seed).expect("the seed can be written");
    }
    0
}

/// A panic cannot leave this function. It aborts the program, and libFuzzer saves the input.
#[unsafe(no_mangle)]
unsafe extern "C" fn LLVMFuzzerTestOneInput(data: *const u8, length: usize) -> c_int {
    // SAFETY: libFuzzer passes an allocation of this length, also for an empty input.
    let input = unsafe { slice::from_raw_parts(data, length) };

    let target = TARGET
        .get()
        .expect("libFuzzer has called the initialization");
    (target.run)(input);
    0
}
