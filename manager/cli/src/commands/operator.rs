//! `skep operator …`, and the connections of operators.

use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render::operators;
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use clap::Subcommand;
use common::{Name, secret::Secret};
use futures_util::future::select_ok;
use proto::v1;
use runtime::files::{check_writable, write_atomic};
use runtime::tls::{Credentials, Expect};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::transport::Channel;

const CONNECT_LIMIT: Duration = Duration::from_secs(5);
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

#[derive(Serialize, Deserialize)]
struct OperatorFile {
    managers: Vec<String>,
    authority: String,
    certificate: String,
    key: String,
}

pub(super) async fn run(target: &Target, command: OperatorCommand) -> Result<(), CliError> {
    match command {
        OperatorCommand::Add {
            read_only,
            output,
            name,
        } => {
            let file = output.unwrap_or_else(|| format!("{name}.operator.json").into());
            let request = v1::AddOperatorRequest {
                name: name.to_string(),
                is_read_only: read_only,
                csr_der: Vec::new(),
            };
            add(target, request, &file).await?;
            out::line(&format!(
                "Wrote {0}. It contains a private key. Copy it to the operator's machine, and run:\n\n    \
                 skep context create CLUSTER operator://{0}\n    skep context use CLUSTER",
                file.display()
            ))
        }
        OperatorCommand::Ls { format } => {
            let answer = warn_if_stale(target.control().await?.list_operators(v1::Empty {}).await?);
            out::write(operators::list(&answer.operators).render(&format)?)
        }
        OperatorCommand::Rm { names } => {
            let request = v1::RemoveOperatorsRequest {
                names: names.clone(),
            };
            warn_if_stale(target.control().await?.remove_operators(request).await?);
            out::lines(names.iter())
        }
    }
}

async fn add(
    target: &Target,
    request: v1::AddOperatorRequest,
    file: &Path,
) -> Result<(), CliError> {
    let file = &Path::new(".").join(file);
    let unwritable = |error| CliError::Failed(format!("cannot write {}: {error}", file.display()));
    if file.exists() {
        return Err(unwritable(std::io::ErrorKind::AlreadyExists.into()));
    }
    check_writable(file, FILE_BYTES).map_err(unwritable)?;
    let keys = runtime::identity::request_certificate();
    let keys = keys.map_err(|it| CliError::Failed(it.to_string()))?;
    let request = v1::AddOperatorRequest {
        csr_der: keys.csr_der,
        ..request
    };
    let answer = warn_if_stale(target.control().await?.add_operator(request).await?);
    let content = OperatorFile {
        managers: answer.managers,
        authority: answer.authority_pem,
        certificate: answer.certificate_pem,
        key: String::from_utf8_lossy(keys.key_pem.reveal()).into_owned(),
    };
    let text = serde_json::to_vec_pretty(&content).expect("all keys are strings");
    write_atomic(file, &text).map_err(unwritable)
}

/// Connects to the manager that answers first.
pub(crate) async fn connect(file: &Path) -> Result<Channel, CliError> {
    let read = std::fs::read(file).and_then(|it| Ok(serde_json::from_slice(&it)?));
    let OperatorFile {
        managers,
        authority,
        certificate,
        key,
    } = read.map_err(|it| CliError::unreadable(file, &it))?;
    let invalid = |reason| CliError::Failed(format!("{}: {reason}", file.display()));
    let credentials =
        Credentials::of_operator(certificate, Secret::new(key.into_bytes()), authority);
    let credentials = credentials.map_err(|it| invalid(it.to_string()))?;
    if managers.is_empty() {
        return Err(invalid("it names no manager".to_owned()));
    }
    let connect = |it| {
        Box::pin(runtime::net::connect(
            it,
            Expect::Manager,
            Some(&credentials),
            CONNECT_LIMIT,
        ))
    };
    let connected = select_ok(managers.iter().map(String::as_str).map(connect)).await;
    connected.map(|(channel, _)| channel).map_err(|error| {
        CliError::NoTunnel(format!(
            "no manager of {} accepts the connection: {error}. If the managers have new addresses, edit \
             the file. After `skep ca rotate`, add the operator again",
            file.display()
        ))
    })
}
