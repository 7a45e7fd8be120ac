//! Output of `service history` and `stack history`.

use super::display_version;
use super::output::{Column, List};
use common::Stamp;
use common::formats::units::display_age;
use common::service::update::UpdateState;
use common::service::{Service, ServiceSpec};
use common::time::calendar::rfc3339;
use proto::v1;

/// The number of a version, its start, its spec, its author and a note.
type Row<'a> = (u32, Stamp, &'a ServiceSpec, &'a str, String);

/// The current version first.
pub(crate) fn list(service: &Service, now: Stamp) -> List {
    let current = (
        service.number,
        service.renewed,
        &service.spec,
        &*service.author,
        note(service),
    );
    let previous = service.history.iter().rev();
    let failed = |has_failed| {
        if has_failed {
            "failed".to_owned()
        } else {
            String::new()
        }
    };
    let previous = previous.map(|it| {
        (
            it.number,
            it.since,
            &*it.spec,
            &*it.author,
            failed(it.has_failed),
        )
    });
    let rows: Vec<Row<'_>> = std::iter::once(current).chain(previous).collect();
    let columns: &[Column<'_, Row<'_>>] = &[
        ("VERSION", "Version", &|(number, ..)| (*number).into()),
        ("SINCE", "", &|(_, since, ..)| {
            format!("{} ago", display_age(since.age(now))).into()
        }),
        ("", "Since", &|(_, since, ..)| rfc3339(since.wall).into()),
        ("IMAGE", "", &|(.., spec, _, _)| {
            display_version(spec.task.container.image.as_given()).into()
        }),
        ("", "Image", &|(.., spec, _, _)| {
            spec.task.container.image.as_given().into()
        }),
        ("USER", "User", &|(.., author, _)| (*author).into()),
        ("NOTE", "Note", &|(.., note)| note.as_str().into()),
    ];
    List::new(&rows, columns)
}

fn note(service: &Service) -> String {
    let Some(update) = &service.update else {
        return "present".to_owned();
    };
    let state = match update.state {
        UpdateState::Updating => "being rolled out",
        UpdateState::Paused => "paused",
        UpdateState::Completed => "present",
        UpdateState::RollingBack => "being rolled back to",
        UpdateState::RollbackPaused => "rollback paused",
        UpdateState::RolledBack => "rolled back to",
    };
    update
        .trouble
        .as_ref()
        .map_or(state.to_owned(), |it| format!("{state}: {it}"))
}

/// The current version first.
pub(crate) fn of_stack(history: &v1::ListStackVersionsResponse) -> List {
    type Row<'a> = (&'a v1::StackVersion, Option<&'a v1::StackVersion>);
    let previous = std::iter::once(None).chain(history.versions.iter().map(Some));
    let mut rows: Vec<Row<'_>> = history.versions.iter().zip(previous).collect();
    rows.reverse();
    let stamp = |it: Option<v1::Stamp>| it.map(Stamp::from).unwrap_or_default();
    let age = |it: &v1::StackVersion| display_age(stamp(it.since).age(stamp(history.now)));
    let columns: &[Column<'_, Row<'_>>] = &[
        ("VERSION", "Version", &|(it, _)| it.number.into()),
        ("SINCE", "", &|(it, _)| format!("{} ago", age(it)).into()),
        ("", "Since", &|(it, _)| rfc3339(stamp(it.since).wall).into()),
        ("USER", "User", &|(it, _)| it.author.as_str().into()),
        ("SERVICES", "Services", &|(it, _)| it.services.len().into()),
        ("CHANGES", "Changes", &|(it, previous)| {
            changes(it, *previous).into()
        }),
    ];
    List::new(&rows, columns)
}

/// `+shop_cache ~shop_web -shop_mail`, with the signs of `stack plan`.
fn changes(version: &v1::StackVersion, previous: Option<&v1::StackVersion>) -> String {
    if let Some(number) = version.restored {
        return format!("rollback to version {number}");
    }
    let old = match previous {
        Some(previous) => &previous.services[..],
        None if version.number == 1 => &[],
        None => return String::new(),
    };
    let is_in = |all: &[v1::ServiceSpec], name: &str| all.iter().any(|it| it.name == name);
    let changed = version.services.iter().filter(|it| !old.contains(it));
    let changed = changed.map(|it| (if is_in(old, &it.name) { '~' } else { '+' }, it));
    let removed = old
        .iter()
        .filter(|it| !is_in(&version.services, &it.name))
        .map(|it| ('-', it));
    let all = changed
        .chain(removed)
        .map(|(sign, it)| format!("{sign}{}", it.name));
    all.collect::<Vec<_>>().join(" ")
}
