//! Output of `service history` and `stack history`.

use super::output::{Column, List};
use super::{ago, display_version, stacks};
use common::formats::text::joined;
use common::service::update::UpdateState;
use common::service::{Service, ServiceSpec};
use common::status::stack::StackVersionView;
use common::time::calendar::rfc3339;
use common::{Name, Stamp};

/// One version of a service.
struct ServiceRow<'a> {
    number: u32,
    since: Stamp,
    spec: &'a ServiceSpec,
    author: &'a str,
    note: String,
}

impl ServiceRow<'_> {
    fn image(&self) -> &str {
        self.spec.task.container.image.as_given()
    }
}

/// One version of a stack.
struct StackRow<'a> {
    version: &'a StackVersionView,
    previous: Option<&'a StackVersionView>,
}

/// Lists the versions of a service, beginning with the current one.
pub(crate) fn list(service: &Service, now: Stamp) -> List {
    let mut rows = vec![ServiceRow {
        number: service.number,
        since: service.renewed,
        spec: &service.spec,
        author: &service.author,
        note: note(service),
    }];
    for version in service.history.iter().rev() {
        let note = if version.has_failed { "failed" } else { "" };
        rows.push(ServiceRow {
            number: version.number,
            since: version.since,
            spec: &version.spec,
            author: &version.author,
            note: note.to_owned(),
        });
    }

    let columns: &[Column<'_, ServiceRow<'_>>] = &[
        ("VERSION", "Version", &|it| it.number.into()),
        ("SINCE", "", &|it| ago(it.since.age(now)).into()),
        ("", "Since", &|it| rfc3339(it.since.wall).into()),
        ("IMAGE", "", &|it| display_version(it.image()).into()),
        ("", "Image", &|it| it.image().into()),
        ("USER", "User", &|it| it.author.into()),
        ("NOTE", "Note", &|it| it.note.as_str().into()),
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
    match &update.trouble {
        Some(trouble) => format!("{state}: {trouble}"),
        None => state.to_owned(),
    }
}

/// Lists the versions of a stack, beginning with the current one.
pub(crate) fn of_stack(history: &[StackVersionView], now: Stamp) -> List {
    let mut rows = Vec::new();
    let mut previous = None;
    for version in history {
        rows.push(StackRow { version, previous });
        previous = Some(version);
    }
    rows.reverse();

    let commit_heading = stacks::commit_heading(history.iter().map(|it| &it.commit));
    let columns: &[Column<'_, StackRow<'_>>] = &[
        ("VERSION", "Version", &|it| it.version.number.into()),
        ("SINCE", "", &|it| ago(it.version.since.age(now)).into()),
        ("", "Since", &|it| rfc3339(it.version.since.wall).into()),
        ("USER", "User", &|it| it.version.author.as_str().into()),
        (commit_heading, "Commit", &|it| {
            stacks::commit(it.version.commit.as_deref()).into()
        }),
        ("SERVICES", "Services", &|it| {
            it.version.services.len().into()
        }),
        ("CHANGES", "Changes", &|it| {
            changes(it.version, it.previous).into()
        }),
        ("NOTE", "Note", &|it| failure(it.version).into()),
    ];
    List::new(&rows, columns)
}

fn failure(version: &StackVersionView) -> String {
    let failed = &version.failed_services;
    if failed.is_empty() {
        return String::new();
    }
    format!("failed: {}", joined(failed, ", "))
}

/// Describes the changes with the signs of `stack plan`: `+shop_cache ~shop_web -shop_mail`.
fn changes(version: &StackVersionView, previous: Option<&StackVersionView>) -> String {
    if let Some(number) = version.restored {
        return format!("rollback to version {number}");
    }
    let old = match previous {
        Some(previous) => &previous.services[..],
        None if version.number == 1 => &[],
        None => return String::new(),
    };
    let is_in = |all: &[ServiceSpec], name: &Name| all.iter().any(|it| it.name == *name);

    let mut changes = Vec::new();
    for service in version.services.iter().filter(|it| !old.contains(it)) {
        let sign = if is_in(old, &service.name) { '~' } else { '+' };
        changes.push(format!("{sign}{}", service.name));
    }
    for service in old {
        if !is_in(&version.services, &service.name) {
            changes.push(format!("-{}", service.name));
        }
    }
    changes.join(" ")
}
