//! `skep domain …`.

use crate::args::format::{Format, ListFormat};
use crate::error::CliError;
use crate::render::domains;
use crate::terminal::out;
use clap::{Args, Subcommand};
use client::Client;
use common::Name;
use common::command::{Command, Risks};
use common::domains::route::parse_port;
use common::domains::traffic::REPORT_EVERY;
use common::domains::{DomainName, DomainSettingsUpdate};
use common::network::Subnet;
use std::collections::BTreeMap;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(super) enum DomainCommand {
    /// List domains, and say why one does not work
    #[command(alias = "list")]
    Ls {
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
    },
    /// Show the recent requests
    ///
    /// Each node keeps its last 500 in memory, and at most 100 of each second.
    Logs(Logs),
    /// Show or change the settings of all domains
    Config(Box<Config>),
    /// Print the certificate of the CA for local names, such as wiki.local
    ///
    /// Install it on your devices. It is valid only for local names.
    Ca,
    /// Order a certificate again now, after you have removed the cause of a failure
    Retry {
        /// Name of the domain
        name: DomainName,
    },
}

#[derive(Debug, Args)]
pub(super) struct Logs {
    /// Only show the requests for this name
    name: Option<DomainName>,
    /// Keep showing new requests
    #[arg(short, long)]
    follow: bool,
    /// Number of requests to show from the end of the log
    #[arg(short = 'n', long, value_name = "NUMBER", default_value = "100")]
    tail: usize,
    /// Output format: table or json
    #[arg(long, default_value = "table")]
    format: Format,
}

#[derive(Debug, Args)]
pub(super) struct Config {
    /// Address at which the CA can reach you; it counts when the account is created
    #[arg(long)]
    email: Option<String>,
    /// Directory of an ACME server [default: that of Let's Encrypt]
    #[arg(long, value_name = "URL")]
    acme_url: Option<String>,
    /// Root certificate of the ACME server, if the managers do not trust it already
    #[arg(long, value_name = "FILE")]
    acme_root: Option<PathBuf>,
    /// DNS provider, for wildcards and for homes without an open port: a name from `lego dnshelp`,
    /// such as cloudflare, or "" for none
    #[arg(long, value_name = "PROVIDER")]
    dns: Option<String>,
    /// Secret with the provider's credentials, as lines of VARIABLE=VALUE
    #[arg(long, value_name = "SECRET")]
    dns_secret: Option<Name>,
    /// Port of the nodes for HTTP [default: 80]
    #[arg(long, value_name = "PORT", value_parser = parse_port)]
    http_port: Option<u16>,
    /// Port of the nodes for HTTPS [default: 443]
    #[arg(long, value_name = "PORT", value_parser = parse_port)]
    https_port: Option<u16>,
    /// Proxy in front of skep, whose X-Forwarded-For and PROXY protocol name the client
    #[arg(long, value_name = "SUBNET", value_parser = Subnet::parse_subnet_or_address)]
    trusted_add: Vec<Subnet>,
    /// Proxy to stop trusting
    #[arg(long, value_name = "SUBNET", value_parser = Subnet::parse_subnet_or_address)]
    trusted_rm: Vec<Subnet>,
    #[arg(long, default_value = "table", help = ListFormat::HELP)]
    format: ListFormat,
}

pub(super) async fn run(client: &Client, command: DomainCommand) -> Result<(), CliError> {
    match command {
        DomainCommand::Ls { format } => {
            let listed = client.domains().await?;
            out::write(domains::list(&listed.domains).render(&format)?)
        }
        DomainCommand::Logs(given) => logs(client, given).await,
        DomainCommand::Config(config) => configure(client, *config).await,
        DomainCommand::Ca => match client.domains().await?.local_ca_pem {
            Some(pem) => out::line(pem.trim_end()),
            None => Err(CliError::failed(
                "there is no local CA yet: it comes with the first local name, such as wiki.local",
            )),
        },
        DomainCommand::Retry { name } => {
            let command = Command::RetryCertificate { name: name.clone() };
            client.execute(&command, Risks::Refuse).await?;
            out::line(&format!(
                "Ordering a certificate for {name}. `skep domain ls` shows the result."
            ))
        }
    }
}

async fn logs(client: &Client, given: Logs) -> Result<(), CliError> {
    let mut log = client.request_log().await?;
    out::warnings(&log.failures);
    let mut tail = given.tail;
    // The clocks of the nodes differ, so each has its own position.
    let mut shown_until = BTreeMap::new();

    loop {
        let mut requests = log.requests;
        requests.retain(|it| shown_until.get(&it.node) < Some(&it.request.answered_at));
        shown_until.extend(
            requests
                .iter()
                .map(|it| (it.node.clone(), it.request.answered_at)),
        );

        if let Some(name) = &given.name {
            requests.retain(|it| name.matches_host(&it.request.host));
        }
        let newest = &requests[requests.len().saturating_sub(tail)..];
        out::write(domains::requests(newest, given.format))?;

        if !given.follow {
            return Ok(());
        }
        tokio::time::sleep(REPORT_EVERY).await;
        log = client.request_log().await?;
        tail = usize::MAX;
    }
}

async fn configure(client: &Client, config: Config) -> Result<(), CliError> {
    let read = |path: PathBuf| {
        let text = std::fs::read_to_string(&path);
        text.map_err(|error| CliError::Failed(format!("cannot read {}: {error}", path.display())))
    };

    let update = DomainSettingsUpdate {
        http_port: config.http_port,
        https_port: config.https_port,
        trusted_added: config.trusted_add,
        trusted_removed: config.trusted_rm,
        directory_url: config.acme_url,
        email: config.email,
        root_pem: config.acme_root.map(read).transpose()?,
        dns_provider: config.dns,
        dns_secret: config.dns_secret,
    };
    if update != DomainSettingsUpdate::default() {
        let command = Command::ConfigureDomains { update };
        client.execute(&command, Risks::Refuse).await?;
    }

    let listed = client.domains().await?;
    out::write(domains::settings(listed).render(&config.format)?)
}
