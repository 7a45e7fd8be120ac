//! `skep events`.

use super::progress::{POLL_INTERVAL, UNAVAILABLE_LIMIT};
use crate::args::filter::{EventFilter, Filter as _};
use crate::args::format::ListFormat;
use crate::args::moment::Moment;
use crate::error::CliError;
use crate::render::events;
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use crate::views::convert_all;
use clap::Args;
use common::cluster::event::ClusterEvent;
use proto::v1;
use tokio::time::Instant;

#[derive(Debug, Args)]
pub(super) struct Events {
    /// Keep printing new events
    #[arg(long, short)]
    follow: bool,
    /// Only list events since a time, such as 2026-03-01T12:00:00Z or 10m (10 minutes ago)
    #[arg(long, value_name = "TIME")]
    since: Option<Moment>,
    /// Only list events before a time
    #[arg(long, value_name = "TIME", conflicts_with = "follow")]
    until: Option<Moment>,
    #[arg(long = "filter", value_name = "KEY=VALUE", help = EventFilter::HELP)]
    filters: Vec<EventFilter>,
    #[arg(long, default_value = "table", help = ListFormat::HELP)]
    format: ListFormat,
}

pub(super) async fn run(target: &Target, given: Events) -> Result<(), CliError> {
    let now = runtime::clock::wall();
    let since = given.since.map_or(i64::MIN, |it| it.seconds(now));
    let period = since..given.until.map_or(i64::MAX, |it| it.seconds(now));
    let is_wanted = |it: &ClusterEvent| {
        period.contains(&(it.stamp.wall.0 / 1000).cast_signed())
            && events::matches(it, &given.filters)
    };
    let (mut found, mut after) = list(target).await?;
    found.retain(is_wanted);
    out::write(events::list(&found).render(&given.format)?)?;
    if !given.follow {
        return Ok(());
    }
    let mut printed = found;
    loop {
        (found, after) = wait_for_events(target, after).await?;
        found.retain(is_wanted);
        if !found.is_empty() {
            out::write(events::continuation(&mut printed, found, &given.format)?)?;
        }
    }
}

/// All stored events, and the version after which later ones follow.
pub(super) async fn list(target: &Target) -> Result<(Vec<ClusterEvent>, u64), CliError> {
    let request = v1::ListEventsRequest::default();
    let answer = warn_if_stale(target.control().await?.list_events(request).await?);
    Ok((convert_all(answer.events)?, answer.version))
}

/// Connects again if a manager fails.
async fn wait_for_events(
    target: &Target,
    after: u64,
) -> Result<(Vec<ClusterEvent>, u64), CliError> {
    let mut failed_at = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let request = v1::ListEventsRequest { after, wait: true };
        let call = async { Ok::<_, CliError>(target.control().await?.list_events(request).await?) };
        let error = match call.await.map(tonic::Response::into_inner) {
            Ok(answer) => return Ok((convert_all(answer.events)?, answer.version)),
            Err(error) => error,
        };
        let since = failed_at.get_or_insert_with(Instant::now);
        if !error.is_lost_connection() || since.elapsed() >= UNAVAILABLE_LIMIT {
            return Err(error);
        }
    }
}
