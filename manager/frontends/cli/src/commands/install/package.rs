//! What to install on a machine: a package of the release, a package from this machine, or a copy
//! of this program.

use super::machine::{Machine, debian_architecture};
use super::release::Release;
use crate::commands::local_node::LocalNode;
use crate::error::CliError;
use std::path::{Path, PathBuf};
use std::{fmt, io};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    Skep,
    Agent,
}

pub(super) struct Source {
    pub(super) program: Program,
    /// That of a package ends with its revision: `0.1.0-1`.
    pub(super) version: String,
    pub(super) origin: Origin,
}

pub(super) enum Origin {
    Release(Release),
    Package(PathBuf),
    OwnProgram(PathBuf),
}

/// The parts of `PROGRAM_VERSION_ARCHITECTURE.deb` or `….tar.gz`, as `deploy/release` names files.
#[derive(Debug, Clone)]
pub(super) struct FileName {
    program: Program,
    pub(super) version: String,
    architecture: String,
}

/// A Debian package on this machine.
#[derive(Debug, Clone)]
pub(super) struct Package {
    path: PathBuf,
    name: FileName,
}

/// Why there is nothing to install on a machine. The messages follow the name of the machine.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoPackage {
    #[error("it cannot install Debian packages: use install.sh there")]
    NoDpkg,
    #[error("several packages are {program} for {architecture}: name one")]
    Ambiguous {
        program: Program,
        architecture: String,
    },
    #[error("it needs the package {program}_VERSION_{architecture}.deb")]
    Missing {
        program: Program,
        architecture: String,
    },
    #[error(
        "this skep is not from a release, so it has no address to download from: build the \
         package, and add --package {program}_VERSION_{architecture}.deb"
    )]
    NoRelease {
        program: Program,
        architecture: String,
    },
    /// `reason` is what the installer has printed.
    #[error("{reason}")]
    NotInRelease { reason: String },
    #[error("cannot find this program: {0}")]
    OwnProgram(#[source] io::Error),
    #[error(transparent)]
    Connection(#[from] CliError),
}

impl Program {
    pub(super) fn installer_option(self) -> &'static str {
        match self {
            Program::Skep => "",
            Program::Agent => "--agent",
        }
    }
}

impl fmt::Display for Program {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Program::Skep => "skep",
            Program::Agent => "skep-agent",
        })
    }
}

impl Source {
    /// Returns the version that the program reports, which lacks the revision of the package.
    pub(super) fn program_version(&self) -> &str {
        match self.version.rsplit_once('-') {
            Some((version, _revision)) => version,
            None => &self.version,
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {} from ", self.program, self.version)?;
        match &self.origin {
            Origin::Release(release) => out.write_str(&release.address),
            Origin::Package(path) | Origin::OwnProgram(path) => write!(out, "{}", path.display()),
        }
    }
}

impl FileName {
    pub(super) fn parse(text: &str) -> Option<FileName> {
        let stem = text.strip_suffix(".deb").or(text.strip_suffix(".tar.gz"))?;
        let (program, version, architecture) = match stem.split('_').collect::<Vec<_>>()[..] {
            ["skep", version, architecture] => (Program::Skep, version, architecture),
            ["skep-agent", version, architecture] => (Program::Agent, version, architecture),
            _ => return None,
        };

        // The version becomes part of a script.
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || ".-+".contains(it);
        if !version.chars().all(is_allowed) {
            return None;
        }

        Some(FileName {
            program,
            version: version.to_owned(),
            architecture: architecture.to_owned(),
        })
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum BadPackage {
    #[error("expected a package, such as skep_0.1.0-1_arm64.deb")]
    UnknownName,
    #[error("the file does not exist")]
    Missing,
}

pub(super) fn parse_package(path: &str) -> Result<Package, BadPackage> {
    let file_name = path.rsplit('/').next().unwrap_or_default();
    let name = match FileName::parse(file_name) {
        Some(name) if file_name.ends_with(".deb") => name,
        Some(_) | None => return Err(BadPackage::UnknownName),
    };
    if !Path::new(path).is_file() {
        return Err(BadPackage::Missing);
    }

    let path = path.into();
    Ok(Package { path, name })
}

/// Returns the machine's package of the first of `programs` that has one.
pub(super) fn choose_package(
    packages: &[Package],
    programs: &[Program],
    machine: &Machine,
) -> Result<Source, NoPackage> {
    if !machine.has("dpkg") {
        return Err(NoPackage::NoDpkg);
    }

    let architecture = machine.architecture().to_owned();
    for &program in programs {
        let fits =
            |it: &&Package| it.name.program == program && it.name.architecture == architecture;
        match packages.iter().filter(fits).collect::<Vec<_>>()[..] {
            [] => {}
            [only] => {
                return Ok(Source {
                    program,
                    version: only.name.version.clone(),
                    origin: Origin::Package(only.path.clone()),
                });
            }
            _ => {
                return Err(NoPackage::Ambiguous {
                    program,
                    architecture,
                });
            }
        }
    }

    Err(NoPackage::Missing {
        program: programs[0],
        architecture,
    })
}

/// Returns this program, if it is the wanted one and the machine can run it.
pub(super) fn own_program(
    program: Program,
    machine: &Machine,
    local: Option<LocalNode>,
) -> Result<Source, NoPackage> {
    let architecture = machine.architecture().to_owned();
    let is_wanted = program == Program::Skep && local.is_some();
    if !is_wanted || debian_architecture(std::env::consts::ARCH) != architecture {
        return Err(NoPackage::NoRelease {
            program,
            architecture,
        });
    }

    let path = std::env::current_exe().map_err(NoPackage::OwnProgram)?;
    Ok(Source {
        program,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        origin: Origin::OwnProgram(path),
    })
}
