//! The forecast in `skep status`, `skep add` and `skep why NODE`.

use crate::args::format::Format;
use crate::error::CliError;
use crate::render::forecast;
use crate::terminal::out;
use client::{Client, ErrorKind};
use common::forecast::Forecast;
use std::time::Duration;

/// The status is needed most when the leader is in trouble, so it waits no longer for a forecast.
const STATUS_LIMIT: Duration = Duration::from_secs(1);

/// Returns the forecast for the cluster, or warns that there is none.
pub(super) async fn for_status(client: &Client) -> Option<Forecast> {
    let reason = match tokio::time::timeout(STATUS_LIMIT, client.forecast(None)).await {
        Ok(Ok(forecast)) => return Some(forecast),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the leader has not answered in time".to_owned(),
    };

    out::warning(&format!("there is no forecast: {reason}"));
    None
}

/// Prints the forecast with its remedies, after a change of the cluster.
pub(super) async fn print(client: &Client) -> Result<(), CliError> {
    match client.forecast(None).await {
        Ok(found) => out::write(forecast::with_remedies(&found, out::columns()))?,
        Err(error) => out::warning(&format!("there is no forecast: {error}")),
    }
    Ok(())
}

/// Returns the output of `skep why NODE`, and `None` if there is no such node.
pub(super) async fn node_page(
    client: &Client,
    node: &str,
    format: Format,
) -> Result<Option<String>, CliError> {
    let found = match client.forecast(Some(node)).await {
        Ok(found) => found,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.into()),
    };

    match found.nodes.first() {
        Some(of_node) => Ok(Some(forecast::node_page(of_node, format, out::columns()))),
        None if found.unexamined > 0 => Err(CliError::Failed(format!(
            "the services of {node} are too large for a forecast: see `skep node ps {node}`"
        ))),
        None => Err(CliError::Failed(format!(
            "{node} is already down: `skep status` says what to do"
        ))),
    }
}
