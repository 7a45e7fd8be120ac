//! Publishes the programs with `deploy/release`, signed with a key that only these tests trust.

use std::fs;
use std::process::Command;

use crate::command::run;
use crate::options::Settings;
use crate::{repository, web};

pub(crate) fn address() -> String {
    format!("http://{}", web::ADDRESS)
}

/// The line that users type, with options for `install.sh`.
pub(crate) fn install_command(options: &str) -> String {
    format!("curl -fsSL {}/install.sh | sh -s -- {options}", address())
}

pub(crate) fn publish(settings: &Settings) {
    publish_with_key(settings, "release-key");
}

/// Publishes the same programs as a newer package, and returns its Debian revision.
pub(crate) fn publish_next(settings: &Settings) -> u32 {
    let next = revision(settings) + 1;
    fs::write(settings.cache.join("revision"), next.to_string()).expect("the cache is writable");
    publish(settings);
    next
}

/// It is stored, because kept machines must not see it go back.
fn revision(settings: &Settings) -> u32 {
    let stored = fs::read_to_string(settings.cache.join("revision"));
    stored.map_or(1, |it| it.parse().expect("it is a number"))
}

pub(crate) fn publish_with_key(settings: &Settings, name: &str) {
    let script = repository().join("deploy/release");
    let key = settings.cache.join(name);
    if !key.exists() {
        run(Command::new(&script).arg("--new-key").arg(&key)).ok();
    }

    let mut release = Command::new(script);
    release.args(["--fast", "--address", &address()]);
    release.args(["--revision", &revision(settings).to_string()]);
    release.arg("--key").arg(key);
    release.arg("--output").arg(settings.web_root());
    run(release.arg("--programs").args(&settings.programs)).ok();
}
