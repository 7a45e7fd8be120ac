//! `skep dashboard`.

use crate::args::format::Format;
use crate::error::CliError;
use crate::terminal::out;
use clap::Args;
use client::{Access, Client, DashboardLogin};
use std::net::SocketAddr;

#[derive(Debug, Args)]
pub(super) struct Dashboard {
    /// Print a login link that gives read-only access
    #[arg(long)]
    read_only: bool,
    /// Address on the manager where the dashboard listens. It uses HTTPS, except on 127.0.0.1
    /// [default: the manager's IP address, port 7380]
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Stop the dashboard, and end all logins
    #[arg(long, conflicts_with_all = ["read_only", "listen"])]
    stop: bool,
    /// Output format: table or json
    #[arg(long, default_value = "table")]
    format: Format,
}

pub(super) async fn run(client: &Client, given: Dashboard) -> Result<(), CliError> {
    if given.stop {
        client.stop_dashboard().await?;
        return out::line("The dashboard is off.");
    }

    let access = if given.read_only {
        Access::ReadOnly
    } else {
        Access::Full
    };
    let DashboardLogin { url, fingerprint } = client.open_dashboard(access, given.listen).await?;

    if given.format == Format::Json {
        let fingerprint = fingerprint.unwrap_or_default();
        let json = serde_json::json!({"URL": url, "Fingerprint": fingerprint});
        return out::line(&json.to_string());
    }

    out::line(&format!(
        "Open this address within 10 minutes. It works once:\n\n    {url}\n"
    ))?;
    if let Some(fingerprint) = fingerprint {
        out::line(&format!(
            "The browser warns about the self-signed certificate. Its SHA-256 fingerprint is\n\
             {fingerprint}\n"
        ))?;
    }
    out::line("The dashboard runs until `skep dashboard --stop`, or until this manager restarts.")
}
