//! `skep dashboard`.

use crate::args::format::Format;
use crate::error::CliError;
use crate::terminal::out;
use clap::Args;
use client::Client;
use proto::v1;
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
    let mut control = client.control().await?;
    if given.stop {
        control.stop_dashboard(v1::Empty {}).await?;
        return out::line("The dashboard is off.");
    }

    let listen = given.listen.map(|it| it.to_string()).unwrap_or_default();
    let request = v1::OpenDashboardRequest {
        is_read_only: given.read_only,
        listen,
    };
    let v1::OpenDashboardResponse {
        login_url,
        fingerprint,
    } = control.open_dashboard(request).await?.into_inner();

    if given.format == Format::Json {
        let json = serde_json::json!({"URL": login_url, "Fingerprint": fingerprint});
        return out::line(&json.to_string());
    }

    out::line(&format!(
        "Open this address within 10 minutes. It works once:\n\n    {login_url}\n"
    ))?;
    if !fingerprint.is_empty() {
        out::line(&format!(
            "The browser warns about the self-signed certificate. Its SHA-256 fingerprint is\n\
             {fingerprint}\n"
        ))?;
    }
    out::line("The dashboard runs until `skep dashboard --stop`, or until this manager restarts.")
}
