//! `skep events`.

use crate::args::filter::{EventFilter, Filter as _};
use crate::args::format::ListFormat;
use crate::args::moment::Moment;
use crate::error::CliError;
use crate::render::events;
use crate::terminal::out;
use clap::Args;
use client::Client;
use common::cluster::event::ClusterEvent;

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

pub(super) async fn run(client: &Client, given: Events) -> Result<(), CliError> {
    let now = runtime::clock::wall();
    let since = given.since.map_or(i64::MIN, |it| it.seconds(now));
    let until = given.until.map_or(i64::MAX, |it| it.seconds(now));
    let is_wanted = |event: &ClusterEvent| {
        let seconds = (event.stamp.wall.0 / 1000).cast_signed();
        (since..until).contains(&seconds) && events::matches(event, &given.filters)
    };

    let stored = client.events().await?;
    let mut printed = stored.events;
    printed.retain(is_wanted);
    out::write(events::list(&printed).render(&given.format)?)?;
    if !given.follow {
        return Ok(());
    }

    let mut version = stored.version;
    loop {
        let mut new = client.wait_for_events(version).await?;
        version = new.version;

        new.events.retain(is_wanted);
        if !new.events.is_empty() {
            out::write(events::continuation(
                &mut printed,
                new.events,
                &given.format,
            )?)?;
        }
    }
}
