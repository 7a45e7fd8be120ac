//! `skep dashboard`.

use crate::args::format::{Format, ListFormat};
use crate::error::CliError;
use crate::render::dashboard;
use crate::terminal::out;
use clap::Args;
use client::{Access, Client, DashboardOptions};
use common::command::{Command, Risks};
use common::domains::{AllowedClients, DomainName};
use std::net::SocketAddr;

#[derive(Debug, Args)]
pub(super) struct Dashboard {
    /// Print a login link that gives read-only access
    #[arg(long)]
    read_only: bool,
    /// Serve the dashboard under this name, with a certificate as for any other domain
    #[arg(long, value_name = "NAME")]
    domain: Option<DomainName>,
    /// Clients that may use that name: local, all, addresses and subnets, separated by commas
    #[arg(long, value_name = "CLIENTS", value_delimiter = ',')]
    allow: Vec<AllowedClients>,
    /// Address on which each manager listens: 0.0.0.0:PORT, or 127.0.0.1:PORT for plain HTTP
    /// [default: its own and the floating addresses, port 7380]
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// List the logins
    #[arg(long, conflicts_with_all = ["read_only", "listen", "domain", "allow", "logout", "stop"])]
    logins: bool,
    /// End the login with this ID, such as that of a lost phone
    #[arg(long, value_name = "ID", conflicts_with_all = ["read_only", "listen", "domain", "allow", "stop"])]
    logout: Option<String>,
    /// Stop the dashboard, end all logins, and forget its settings
    #[arg(long, conflicts_with_all = ["read_only", "listen", "domain", "allow"])]
    stop: bool,
    /// Output format: table or json
    #[arg(long, default_value = "table")]
    format: Format,
}

pub(super) async fn run(client: &Client, given: Dashboard) -> Result<(), CliError> {
    if given.stop {
        client
            .execute(&Command::StopDashboard, Risks::Refuse)
            .await?;
        return out::line("The dashboard is off.");
    }

    if let Some(id) = &given.logout {
        let command = Command::EndDashboardLogin { id: id.clone() };
        client.execute(&command, Risks::Refuse).await?;
        return out::line(id);
    }

    if given.logins {
        let logins = client.dashboard_logins().await?;
        return out::write(dashboard::logins(&logins).render(&ListFormat::Plain(given.format))?);
    }

    let access = if given.read_only {
        Access::ReadOnly
    } else {
        Access::Full
    };
    let options = DashboardOptions {
        listen: given.listen,
        domain: given.domain,
        allow: given.allow,
    };
    let opened = client.open_dashboard(access, &options).await?;

    let (best, others) = opened
        .origins
        .split_first()
        .ok_or_else(|| CliError::failed("the dashboard has no address"))?;
    let url = format!("{best}{}", opened.login_path);
    let fingerprint = opened.fingerprint;

    if given.format == Format::Json {
        let json = serde_json::json!({"URL": url, "Addresses": opened.origins, "Fingerprint": fingerprint});
        return out::line(&json.to_string());
    }

    out::line(&format!(
        "Open this address within 10 minutes. It works once:\n\n    {url}\n"
    ))?;
    if !others.is_empty() {
        out::line(&format!("It may also begin with {}.", others.join(" or ")))?;
    }
    if !fingerprint.is_empty() {
        out::line(&format!(
            "Without a domain, the browser warns about the certificate. Its SHA-256 fingerprint is\n\
             {fingerprint}\n"
        ))?;
    }
    out::line("The dashboard runs on all managers, until `skep dashboard --stop`.")
}
