//! Mistakes in the flags of a command. For a single value, clap adds the value and its flag.

use super::template::TemplateError;
use crate::error::CliError;
use common::domains::route::BadRoute;
use common::image::BadImage;
use common::network::{BadOption, Subnet};
use compose::shell_words::SplitError;
use std::error::Error;

/// The error of any parser of a value.
pub(super) type Cause = Box<dyn Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Invalid {
    /// Contains why skep does not implement this flag of Docker.
    #[error("{0}")]
    Unsupported(&'static str),

    #[error(
        "name a command: without one, this would start the service's own program a second time \
         on the same files, which corrupts most databases"
    )]
    SecondInstance,

    // Single values.
    /// Contains the form that the value must have.
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("`{given}` is not {expected}")]
    Malformed {
        given: String,
        expected: &'static str,
    },
    /// Contains the words that the flag accepts.
    #[error("expected {}", one_of(.0))]
    UnknownChoice(Vec<&'static str>),
    #[error("the name `{0}` contains a space")]
    SpaceInName(String),
    #[error("`{0}` is a relative change: expected the new number of replicas, such as 3")]
    RelativeReplicas(String),
    #[error("--workdir: `{0}` is not an absolute path")]
    RelativeWorkdir(String),
    #[error("--{flag}: {source} in `{line}`")]
    CommandLine {
        flag: &'static str,
        line: String,
        source: SplitError,
    },
    #[error("line {number}: {source}")]
    EnvFileLine { number: usize, source: Box<Invalid> },
    #[error(transparent)]
    Image(#[from] BadImage),
    #[error(transparent)]
    Route(#[from] BadRoute),
    #[error(transparent)]
    Template(#[from] TemplateError),

    // Flags that depend on each other.
    #[error("{given} requires {required}")]
    Requires {
        given: &'static str,
        required: &'static str,
    },
    #[error("{flag} requires --mode replicated: a global service has one task per node")]
    NotForGlobalService { flag: &'static str },
    #[error("the flags of a schedule require --schedule")]
    NoSchedule,
    #[error("--no-healthcheck cannot be used with --health-… flags")]
    DisabledHealthCheck,

    // Lists of options, as in `type=bind,source=/srv`.
    #[error("missing closing quotation mark")]
    UnclosedQuote,
    #[error("`{0}` is given twice")]
    RepeatedOption(String),
    #[error("invalid option `{0}`: expected KEY=VALUE")]
    OptionWithoutValue(String),
    #[error("unknown option `{key}`: expected {expected}")]
    UnknownOption { key: String, expected: &'static str },
    #[error("{key}: {source}")]
    OptionValue { key: String, source: Cause },
    #[error("the {part} is missing: expected {expected}")]
    MissingPart {
        part: &'static str,
        expected: &'static str,
    },

    // Filters, and options that are true or false.
    #[error("invalid value `{value}` for {key}: {source}")]
    ValueOfKey {
        key: String,
        value: String,
        source: Cause,
    },
    #[error("unknown key `{key}`: expected one of {keys}")]
    UnknownFilter { key: String, keys: &'static str },
    #[error("expected KEY=VALUE, where KEY is one of {keys}")]
    FilterWithoutValue { keys: &'static str },

    // Mounts.
    #[error("unknown type `{0}`: expected bind, volume or tmpfs")]
    UnknownMountType(String),
    #[error("unknown option `{0}`")]
    UnknownMountOption(String),
    #[error("{0}-… options require type={0}")]
    OptionOfMountType(&'static str),
    #[error("image mounts are not supported: copy the files into a volume")]
    ImageMount,
    #[error("type=tmpfs takes no source")]
    TmpfsWithSource,
    #[error("the target is missing")]
    NoMountTarget,
    #[error("the target `{0}` is not an absolute path")]
    RelativeMountTarget(String),
    #[error("the source `{0}` is not an absolute path (use type=volume for a volume of this name)")]
    RelativeBindSource(String),
    #[error("`{0}` is not a volume name (use type=bind for a path)")]
    PathAsVolumeName(String),
    #[error("--mount-add is given twice for the target `{0}`")]
    RepeatedMountTarget(String),

    // Ports.
    #[error(
        "`{0}` contains an address, but ports are published on all addresses of a node: expected \
         [PUBLISHED:]TARGET[/PROTOCOL]"
    )]
    PortWithAddress(String),
    #[error("target=PORT is missing")]
    NoTargetPort,
    #[error("port ranges {published} and {target} differ in length")]
    UnequalPortRanges { published: String, target: String },
    #[error("port range {range} exceeds the maximum of {ports_max} ports")]
    LongPortRange { range: String, ports_max: u16 },

    // Networks.
    #[error(
        "the network `{0}` cannot be combined with other networks (--network-rm {0} removes it)"
    )]
    ExclusiveNetwork(String),
    #[error("the network `{0}` takes no options")]
    NetworkTakesNoOptions(String),
    #[error("--{flag} {value} is outside all subnets: add a --subnet that contains it")]
    OutsideSubnets { flag: &'static str, value: String },
    #[error("--{flag} is given twice for the subnet {subnet}")]
    RepeatedForSubnet { flag: &'static str, subnet: Subnet },
    #[error(transparent)]
    DriverOption(#[from] BadOption),
}

impl Invalid {
    pub(super) fn malformed(given: &str, expected: &'static str) -> Invalid {
        let given = given.to_owned();
        Invalid::Malformed { given, expected }
    }
}

impl From<Invalid> for CliError {
    fn from(error: Invalid) -> CliError {
        CliError::usage(error)
    }
}

fn one_of(words: &[&str]) -> String {
    match words {
        [others @ .., last] if !others.is_empty() => format!("{} or {last}", others.join(", ")),
        only => format!("{}, the only supported value", only.concat()),
    }
}
