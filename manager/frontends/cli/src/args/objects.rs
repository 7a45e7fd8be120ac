//! Arguments that the commands for services, nodes, networks, configs and volumes share.

use super::filter::Filter;
use super::format::{InspectFormat, ListFormat};
use clap::{Args, Command};

// Flags of `ls`.
#[derive(Debug, Args)]
pub(crate) struct Ls<F: Filter> {
    /// Only print IDs
    #[arg(long, short)]
    pub(crate) quiet: bool,
    #[arg(long = "filter", short, value_name = "KEY=VALUE", help = F::HELP, value_parser = F::from_str)]
    pub(crate) filters: Vec<F>,
    #[arg(long, default_value = "table", help = ListFormat::HELP)]
    pub(crate) format: ListFormat,
}

/// Arguments of `inspect`, for objects with a readable summary.
#[derive(Debug, Args)]
pub(crate) struct Inspect {
    /// Print a readable summary instead of JSON
    #[arg(long, conflicts_with = "format")]
    pub(crate) pretty: bool,
    #[command(flatten)]
    pub(crate) json: InspectJson,
}

/// Arguments of `inspect`.
#[derive(Debug, Args)]
pub(crate) struct InspectJson {
    /// Output format: json, or a Go template such as '{{.Spec.Name}}'
    #[arg(long, short, default_value = "json")]
    pub(crate) format: InspectFormat,
    /// Accepted for compatibility with Docker; the output is always complete
    #[arg(long, short, hide = true)]
    verbose: bool,
    /// Name, ID or ID prefix
    #[arg(value_name = "NAME", required = true)]
    pub(crate) names: Vec<String>,
}

/// The objects that a command changes.
#[derive(Debug, Args)]
pub(crate) struct Names {
    /// Name, ID or ID prefix
    #[arg(value_name = "NAME", required = true)]
    pub(crate) names: Vec<String>,
}

/// Names the kind of the objects in the help of a command, such as `<NODE>`.
pub(crate) fn describe_names(command: Command, value: &'static str, help: &'static str) -> Command {
    command.mut_args(|arg| {
        if arg.get_id() == "names" {
            arg.value_name(value).help(help)
        } else {
            arg
        }
    })
}
