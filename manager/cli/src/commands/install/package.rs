//! Chooses what to install on a machine: a Debian package, or a copy of this program.

use super::machine::{Machine, debian_architecture};
use std::io;
use std::path::{Path, PathBuf};

/// A file of `deploy/release`, named `PROGRAM_VERSION_ARCHITECTURE.deb`.
#[derive(Debug, Clone)]
pub(super) struct Package {
    pub(super) path: PathBuf,
    pub(super) program: &'static str,
    pub(super) version: String,
    architecture: String,
}

/// Why there is nothing to install on a machine. The messages follow the name of the machine.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoPackage {
    #[error("it cannot install Debian packages: use deploy/install.sh there")]
    NoDpkg,
    #[error("several packages are {program} for {architecture}: name one")]
    Ambiguous {
        program: &'static str,
        architecture: String,
    },
    #[error("it needs the package {program}_VERSION_{architecture}.deb")]
    Missing {
        program: &'static str,
        architecture: String,
    },
    #[error("it is an {architecture} machine: add --package skep_VERSION_{architecture}.deb")]
    OtherArchitecture { architecture: String },
    #[error("cannot find this program: {0}")]
    OwnProgram(#[source] io::Error),
}

impl Package {
    /// Returns the version that the program reports, which lacks the revision of the package.
    pub(super) fn program_version(&self) -> &str {
        match self.version.rsplit_once('-') {
            Some((version, _revision)) => version,
            None => &self.version,
        }
    }
}

pub(super) fn parse_package(path: &str) -> Result<Package, &'static str> {
    let file_name = path.rsplit('/').next().unwrap_or_default();
    let stem = file_name.strip_suffix(".deb").unwrap_or_default();

    let (program, version, architecture) = match stem.split('_').collect::<Vec<_>>()[..] {
        ["skep", version, architecture] => ("skep", version, architecture),
        ["skep-agent", version, architecture] => ("skep-agent", version, architecture),
        _ => return Err("expected a file of deploy/release, such as skep_0.1.0-1_arm64.deb"),
    };
    if !Path::new(path).is_file() {
        return Err("the file does not exist");
    }

    Ok(Package {
        path: path.into(),
        program,
        version: version.to_owned(),
        architecture: architecture.to_owned(),
    })
}

/// Returns the machine's package of the first of `programs` that has one.
pub(super) fn choose_package<'a>(
    packages: &'a [Package],
    programs: &[&'static str],
    machine: &Machine,
) -> Result<&'a Package, NoPackage> {
    if !machine.has("dpkg") {
        return Err(NoPackage::NoDpkg);
    }

    let architecture = machine.architecture().to_owned();
    for &program in programs {
        let fits = |it: &&Package| it.program == program && it.architecture == architecture;
        match packages.iter().filter(fits).collect::<Vec<_>>()[..] {
            [] => {}
            [only] => return Ok(only),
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

/// Returns the path of this program, if the machine can run it.
pub(super) fn own_program(machine: &Machine) -> Result<PathBuf, NoPackage> {
    let architecture = machine.architecture().to_owned();
    if debian_architecture(std::env::consts::ARCH) != architecture {
        return Err(NoPackage::OtherArchitecture { architecture });
    }

    std::env::current_exe().map_err(NoPackage::OwnProgram)
}
