//! `skep operator …`.

use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render::operators;
use crate::terminal::out;
use clap::Subcommand;
use client::{Access, Client};
use common::Name;
use runtime::files::{check_writable, write_atomic};
use std::path::{Path, PathBuf};

/// There must be room for a file of this size before the managers add an operator.
const FILE_BYTES: usize = 4 << 10;

#[derive(Debug, Subcommand)]
pub(super) enum OperatorCommand {
    /// Add an operator, and write their credentials to a file
    #[command(after_help = "\
Examples:
  skep operator add alice
  skep operator add --read-only -o ci.json ci
  skep -H operator://alice.operator.json status    # connect with the file")]
    Add {
        /// Allow only commands that change nothing, such as ls, inspect, logs and why
        #[arg(long)]
        read_only: bool,
        /// File to write [default: NAME.operator.json]
        #[arg(long, short, value_name = "FILE")]
        output: Option<PathBuf>,
        /// Name for the new operator
        name: Name,
    },
    /// List operators
    #[command(alias = "list")]
    Ls {
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
    },
    /// Remove operators, and revoke their credentials
    #[command(alias = "remove")]
    Rm {
        /// Name of an operator
        #[arg(value_name = "OPERATOR", required = true)]
        names: Vec<String>,
    },
}

pub(super) async fn run(client: &Client, command: OperatorCommand) -> Result<(), CliError> {
    match command {
        OperatorCommand::Add {
            read_only,
            output,
            name,
        } => {
            let file = output.unwrap_or_else(|| format!("{name}.operator.json").into());
            let access = if read_only {
                Access::ReadOnly
            } else {
                Access::Full
            };
            add(client, &name, access, &file).await?;

            out::line(&format!(
                "Wrote {0}. It contains a private key. Copy it to the operator's machine, and run:\n\n    \
                 skep context create CLUSTER operator://{0}\n    skep context use CLUSTER",
                file.display()
            ))
        }
        OperatorCommand::Ls { format } => {
            let found = client.operators().await?;
            out::write(operators::list(&found).render(&format)?)
        }
        OperatorCommand::Rm { names } => {
            client.remove_operators(&names).await?;
            out::lines(&names)
        }
    }
}

async fn add(client: &Client, name: &Name, access: Access, file: &Path) -> Result<(), CliError> {
    // The file is checked first, because the private key exists nowhere else.
    let file = &Path::new(".").join(file);
    let unwritable = |error| CliError::Failed(format!("cannot write {}: {error}", file.display()));
    if file.exists() {
        return Err(unwritable(std::io::ErrorKind::AlreadyExists.into()));
    }
    check_writable(file, FILE_BYTES).map_err(unwritable)?;

    let credentials = client.add_operator(name, access).await?;
    let text = serde_json::to_vec_pretty(&credentials).expect("all keys are strings");
    write_atomic(file, &text).map_err(unwritable)
}
