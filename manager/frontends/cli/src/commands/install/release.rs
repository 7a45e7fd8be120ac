//! The published release from which this program was installed.
//!
//! An installation has a copy of the release's `install.sh`, with the address and the public key.
//! Other machines get that script, and download and verify their own package with it.

use super::package::{FileName, NoPackage, Origin, Program, Source};
use super::remote::{Echo, File, Remote};
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

/// Relative to the directory of this program: after an installation, and in an unpacked archive.
const INSTALLER_PATHS: [&str; 2] = ["../share/skep/install.sh", "install.sh"];
const INSTALLER_START: &str = "#!/bin/sh\n# Installs or upgrades skep ";

#[derive(Debug, Clone)]
pub(super) struct Release {
    pub(super) address: String,
    script: Arc<str>,
}

impl Release {
    /// Returns `None` if this program is not from a signed release.
    pub(super) fn of_this_program() -> Option<Release> {
        let program = std::env::current_exe().ok()?;
        let owner = fs::metadata(&program).ok()?.uid();
        Release::beside(&program, owner)
    }

    fn beside(program: &Path, owner: u32) -> Option<Release> {
        INSTALLER_PATHS
            .iter()
            .filter_map(|it| read_if_owned_by(owner, &program.with_file_name(it)))
            .find_map(|it| Release::of_installer(&it))
    }

    fn of_installer(script: &str) -> Option<Release> {
        // A folder of downloads may have the `install.sh` of another program.
        if !script.starts_with(INSTALLER_START) {
            return None;
        }

        let quoted = script.lines().find_map(|it| it.strip_prefix("address="))?;
        let address = quoted.trim_matches('\'');
        if address.is_empty() {
            return None;
        }

        Some(Release {
            address: address.to_owned(),
            script: script.into(),
        })
    }

    pub(super) fn installer(&self) -> File<'_> {
        File {
            name: "install.sh",
            content: self.script.as_bytes(),
        }
    }

    /// Lets the machine look up its package in the signed index. That changes nothing there.
    pub(super) async fn find(
        &self,
        program: Program,
        remote: &mut Remote,
    ) -> Result<Source, NoPackage> {
        let script = format!("sh ./install.sh --check {}", program.installer_option());
        let output = remote.run(&script, &[self.installer()], Echo::Off).await?;

        let answer = output.lines.last().map_or("", String::as_str);
        let Some(file) = FileName::parse(answer) else {
            let reason = output.lines.join(" ").replace("install.sh: ", "");
            return Err(NoPackage::NotInRelease { reason });
        };

        Ok(Source {
            program,
            version: file.version,
            origin: Origin::Release(self.clone()),
        })
    }
}

/// The installer runs as root on other machines. If this program is in a folder such as `/tmp`,
/// any user can put a script beside it.
fn read_if_owned_by(owner: u32, path: &Path) -> Option<String> {
    let mut file = fs::File::open(path).ok()?;
    if file.metadata().ok()?.uid() != owner {
        return None;
    }

    let mut text = String::new();
    file.read_to_string(&mut text).ok()?;
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEMPLATE: &str = include_str!("../../../../../../deploy/install.sh");

    #[test]
    fn only_the_owners_installer_of_a_release_is_used() {
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join("skep");
        let owner = folder.path().metadata().unwrap().uid();
        let released = TEMPLATE.replace("\naddress=''", "\naddress='http://pc'");

        for (script, program_owner, expected) in [
            (released.as_str(), owner, Some("http://pc")),
            (released.as_str(), owner + 1, None),
            (TEMPLATE, owner, None),
            ("#!/bin/sh\naddress='http://pc'\n", owner, None),
        ] {
            fs::write(folder.path().join("install.sh"), script).unwrap();

            let found = Release::beside(&program, program_owner).map(|it| it.address);
            assert_eq!(found.as_deref(), expected);
        }
    }
}
