//! Output of `skep events`.

use super::output::{Column, List};
use crate::args::filter::{EventFilter, passes};
use crate::args::format::{Format, ListFormat};
use crate::error::CliError;
use common::cluster::event::{ClusterEvent, ObjectKind};
use common::time::calendar::rfc3339;

/// The widths of the columns depend on this many of the last printed events.
const PRINTED_MAX: usize = 1_000;

pub(crate) fn matches(event: &ClusterEvent, filters: &[EventFilter]) -> bool {
    let ClusterEvent {
        kind, name, author, ..
    } = event;
    let is_task = *kind == ObjectKind::Task;
    passes(filters, |filter| match filter {
        EventFilter::Kind(it) => kind == it,
        EventFilter::Action(it) => event.action == *it,
        EventFilter::Name(it) => name.starts_with(it),
        EventFilter::Service(it) if is_task => name.rsplit_once('.').is_some_and(|of| of.0 == it),
        EventFilter::Service(it) => *kind == ObjectKind::Service && name == it,
        EventFilter::Node(it) if is_task => event.node == *it,
        EventFilter::Node(it) => *kind == ObjectKind::Node && name == it,
        EventFilter::Author(it) => author == it || author.split(['@', ' ']).next() == Some(it),
    })
}

pub(crate) fn list(events: &[ClusterEvent]) -> List {
    let columns: &[Column<'_, ClusterEvent>] = &[
        ("TIME", "", &|it| {
            format!("{:.19}Z", rfc3339(it.stamp.wall)).into()
        }),
        ("", "Time", &|it| rfc3339(it.stamp.wall).into()),
        ("TYPE", "Type", &|it| it.kind.as_str().into()),
        ("ACTION", "Action", &|it| it.action.as_str().into()),
        ("NAME", "Name", &|it| it.name.as_str().into()),
        ("USER", "User", &|it| it.author.as_str().into()),
        ("DETAIL", "Detail", &|it| it.detail.as_str().into()),
    ];
    List::new(events, columns)
}

/// Returns more rows for the list of the `printed` events, in the same columns.
pub(crate) fn continuation(
    printed: &mut Vec<ClusterEvent>,
    new: Vec<ClusterEvent>,
    format: &ListFormat,
) -> Result<String, CliError> {
    if let ListFormat::Plain(Format::Json) | ListFormat::Lines(_) = format {
        return list(&new).render(format);
    }

    let excess = printed.len().saturating_sub(PRINTED_MAX);
    printed.drain(..excess);
    let lines_before = list(printed).render(format)?.lines().count();

    printed.extend(new);
    let table = list(printed).render(format)?;
    Ok(table.split_inclusive('\n').skip(lines_before).collect())
}
