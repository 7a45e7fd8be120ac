//! The combinations of processor and Debian release on which the scenarios run.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Architecture {
    Amd64,
    Arm64,
    Armhf,
}

impl Architecture {
    pub(crate) fn debian_name(self) -> &'static str {
        match self {
            Architecture::Amd64 => "amd64",
            Architecture::Arm64 => "arm64",
            Architecture::Armhf => "armhf",
        }
    }

    /// The value of `TARGETARCH` in a Dockerfile.
    pub(crate) fn docker_name(self) -> &'static str {
        match self {
            Architecture::Amd64 => "amd64",
            Architecture::Arm64 => "arm64",
            Architecture::Armhf => "arm",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct System {
    pub(crate) suite: &'static str,
    pub(crate) architecture: Architecture,
}

#[derive(Debug)]
pub(crate) struct Platform {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    /// The system of `rasp1`. `rasp3` has it too, because a standby needs a board with the same
    /// kind of processor as its primary.
    pub(crate) first: System,
    /// The system of `rasp2`.
    pub(crate) second: System,
}

impl Platform {
    pub(crate) fn is_mixed(&self) -> bool {
        self.first.architecture != self.second.architecture
    }

    /// A mixed cluster must build on both nodes, which skep does only if they have 1 GB.
    pub(crate) fn memory_mebibytes(&self) -> u32 {
        if self.is_mixed() { 1024 } else { 512 }
    }
}

const fn system(suite: &'static str, architecture: Architecture) -> System {
    System {
        suite,
        architecture,
    }
}

/// The first one is the default.
pub(crate) const PLATFORMS: &[Platform] = &[
    Platform {
        name: "debian-13",
        description: "amd64, with Docker Engine 26",
        first: system("trixie", Architecture::Amd64),
        second: system("trixie", Architecture::Amd64),
    },
    Platform {
        name: "debian-12",
        description: "amd64, with Docker Engine 20.10",
        first: system("bookworm", Architecture::Amd64),
        second: system("bookworm", Architecture::Amd64),
    },
    Platform {
        name: "newest-engine",
        description: "a manager with Debian 13, and a worker with Debian testing",
        first: system("trixie", Architecture::Amd64),
        second: system("testing", Architecture::Amd64),
    },
    Platform {
        name: "arm",
        description: "an arm64 manager with Debian 13, and an armhf worker with Debian 12",
        first: system("trixie", Architecture::Arm64),
        second: system("bookworm", Architecture::Armhf),
    },
];
