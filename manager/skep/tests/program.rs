//! Runs the program `skep` itself.
//!
//! Cargo builds the program of a crate for `cargo test` only if the crate has a test like this one.
//! Tests of other crates rely on that, because they start daemons.

use std::process::Command;

#[test]
fn the_program_prints_its_version() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_skep"));
    let output = command.arg("--version").output().unwrap();

    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(printed.contains(env!("CARGO_PKG_VERSION")), "{printed}");
}
