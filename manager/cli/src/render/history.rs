//! Output of `service history`.

use super::display_version;
use super::output::{Column, List};
use common::Stamp;
use common::calendar::rfc3339;
use common::service::{Service, ServiceSpec};
use common::units::display_age;
use common::update::UpdateState;

/// The number of a version, its start, its spec, its author and a note.
type Row<'a> = (u32, Stamp, &'a ServiceSpec, &'a str, String);

/// The current version first.
pub(crate) fn list(service: &Service, now: Stamp) -> List {
    let current = (service.number, service.renewed, &service.spec, &*service.author, note(service));
    let previous = service.history.iter().rev();
    let failed = |has_failed| if has_failed { "failed".to_owned() } else { String::new() };
    let previous =
        previous.map(|it| (it.number, it.since, &*it.spec, &*it.author, failed(it.has_failed)));
    let rows: Vec<Row<'_>> = std::iter::once(current).chain(previous).collect();
    let columns: &[Column<'_, Row<'_>>] = &[
        ("VERSION", "Version", &|(number, ..)| (*number).into()),
        ("SINCE", "", &|(_, since, ..)| format!("{} ago", display_age(since.age(now))).into()),
        ("", "Since", &|(_, since, ..)| rfc3339(since.wall).into()),
        ("IMAGE", "", &|(.., spec, _, _)| {
            display_version(spec.task.container.image.as_given()).into()
        }),
        ("", "Image", &|(.., spec, _, _)| spec.task.container.image.as_given().into()),
        ("USER", "User", &|(.., author, _)| (*author).into()),
        ("NOTE", "Note", &|(.., note)| note.as_str().into()),
    ];
    List::new(&rows, columns)
}

fn note(service: &Service) -> String {
    let Some(update) = &service.update else { return "present".to_owned() };
    let state = match update.state {
        UpdateState::Updating => "being rolled out",
        UpdateState::Paused => "paused",
        UpdateState::Completed => "present",
        UpdateState::RollingBack => "being rolled back to",
        UpdateState::RollbackPaused => "rollback paused",
        UpdateState::RolledBack => "rolled back to",
    };
    update.trouble.as_ref().map_or(state.to_owned(), |it| format!("{state}: {it}"))
}
