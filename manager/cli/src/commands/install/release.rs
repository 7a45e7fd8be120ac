//! The published release from which this program was installed.
//!
//! An installation has a copy of the release's `install.sh`, with the address and the public key.
//! Other machines get that script, and download and verify their own package with it.

use super::package::{FileName, NoPackage, Origin, Program, Source};
use super::remote::{Echo, File, Remote};
use std::sync::Arc;

/// Relative to the directory of this program: after an installation, and in an unpacked archive.
const INSTALLER_PATHS: [&str; 2] = ["../share/skep/install.sh", "install.sh"];

#[derive(Debug, Clone)]
pub(super) struct Release {
    pub(super) address: String,
    script: Arc<str>,
}

impl Release {
    /// Returns `None` if this program is not from a signed release.
    pub(super) fn of_this_program() -> Option<Release> {
        let program = std::env::current_exe().ok()?;
        INSTALLER_PATHS
            .iter()
            .filter_map(|it| std::fs::read_to_string(program.with_file_name(it)).ok())
            .find_map(|it| Release::of_installer(&it))
    }

    fn of_installer(script: &str) -> Option<Release> {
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
