//! The cache of disks. `deploy/dev/vm-disk` builds them, and machines never write to them.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use crate::command::run;
use crate::platform::System;
use crate::repository;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Engine {
    Installed,
    /// apt can install it without a network.
    Missing,
}

/// The private SSH key with which all machines let root and pi log in.
pub(crate) fn key(cache: &Path) -> PathBuf {
    let key = cache.join("key");
    if !key.exists() {
        let mut keygen = Command::new("ssh-keygen");
        keygen.args(["-q", "-t", "ed25519", "-N", "", "-C", "vm-test", "-f"]);
        run(keygen.arg(&key)).ok();
    }
    key
}

/// Returns the folder with the disk, its kernel and its initramfs. Builds them if necessary.
pub(crate) fn ensure(cache: &Path, system: System, engine: Engine) -> PathBuf {
    let architecture = system.architecture.debian_name();
    let engine = match engine {
        Engine::Installed => "installed",
        Engine::Missing => "missing",
    };
    let name = format!("{}-{architecture}-{engine}", system.suite);
    let folder = cache.join("disks").join(&name);

    let script = repository().join("deploy/dev/vm-disk");
    let key = key(cache);
    let inputs = [script.clone(), key.with_extension("pub")];
    let recipe = inputs.map(|it| fs::read(it).expect("the file exists"));
    let recipe = recipe.concat();
    if fs::read(folder.join("recipe")).is_ok_and(|it| it == recipe) {
        return folder;
    }

    let log_path = folder.join("build.log");
    println!("building the disk {name}: {}", log_path.display());
    fs::create_dir_all(&folder).expect("the cache is writable");
    let log = File::create(&log_path).expect("the cache is writable");

    let started = Instant::now();
    let status = Command::new(script)
        .arg(&folder)
        .args([system.suite, architecture, engine])
        .arg(key)
        .stdout(log.try_clone().expect("the log is open"))
        .stderr(log)
        .status()
        .expect("the script starts");
    assert!(status.success(), "see {}", log_path.display());

    fs::write(folder.join("recipe"), recipe).expect("the cache is writable");
    println!("built it in {} s", started.elapsed().as_secs());
    folder
}
