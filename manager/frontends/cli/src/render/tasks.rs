//! Output of `ps`, `service ps`, `node ps` and `stack ps`.

use super::output::{Column, List};
use super::ports::format_ports;
use super::style::Tone;
use super::{display_image, display_version, one_line, short_name, wrapped};
use crate::args::filter::{TaskFilter, passes};
use client::views::ServiceView;
use common::formats::units::display_age;
use common::network::{Port, PortMode};
use common::service::Service;
use common::status::TaskView;
use common::task::TaskState;
use common::{Name, Stamp};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Templates truncate an error to this width, as in Docker. Tables never truncate it.
const ERROR_WIDTH: usize = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Width {
    Truncated,
    Full,
}

pub(crate) fn matches(task: &TaskView, filters: &[TaskFilter]) -> bool {
    passes(filters, |filter| match filter {
        TaskFilter::Id(id) => task.id.to_string().starts_with(id),
        TaskFilter::Name(name) => task.name().starts_with(name),
        TaskFilter::Node(node) => {
            task.node_name == *node || task.node.is_some_and(|it| it.to_string().starts_with(node))
        }
        TaskFilter::Desired(state) => task.docker_desired_state() == *state,
    })
}

/// Sorts by slot, with the newest task of each slot first.
pub(crate) fn sort_tasks(mut tasks: Vec<TaskView>) -> Vec<TaskView> {
    tasks.sort_by_cached_key(|it| {
        (
            it.service_name.clone(),
            it.slot,
            Reverse(it.created.at),
            Reverse(it.id),
        )
    });
    tasks
}

struct Row<'a> {
    task: &'a TaskView,
    /// The row above has a task of the same name, so this one is indented.
    is_repeated: bool,
}

pub(crate) fn list(tasks: &[TaskView], now: Stamp, width: Width) -> List {
    let images: BTreeSet<&str> = tasks.iter().map(|it| it.image.as_str()).collect();
    let names: BTreeSet<String> = images.iter().map(|it| display_image(it)).collect();
    // Digests are only shown if a name has several.
    let short_image = if names.len() < images.len() {
        display_version
    } else {
        display_image
    };

    let mut rows: Vec<Row<'_>> = Vec::new();
    for task in tasks {
        let is_repeated = rows.last().is_some_and(|it| it.task.name() == task.name());
        rows.push(Row { task, is_repeated });
    }

    let columns: &[Column<'_, Row<'_>>] = &[
        ("ID", "ID", &|it| it.task.id.to_string().into()),
        ("NAME", "", &|row| {
            let indent = if row.is_repeated { " \\_ " } else { "" };
            format!("{indent}{}", row.task.name()).into()
        }),
        ("", "Name", &|it| it.task.name().into()),
        ("IMAGE", "Image", &|row| match width {
            Width::Truncated => short_image(&row.task.image).into(),
            Width::Full => row.task.image.as_str().into(),
        }),
        ("NODE", "Node", &|it| it.task.node_name.as_str().into()),
        ("DESIRED STATE", "DesiredState", &|it| {
            it.task.docker_desired_state().as_str().into()
        }),
        ("CURRENT STATE", "CurrentState", &|it| {
            current_state(it.task, now).into()
        }),
        ("ERROR", "", &|it| {
            quoted(&it.task.remark, Width::Full).into()
        }),
        ("", "Error", &|it| quoted(&it.task.remark, width).into()),
        ("PORTS", "Ports", &|it| host_ports(it.task).into()),
        ("PRIMARY", "Primary", &|it| it.task.primary.as_str().into()),
    ];

    let mut list = List::new(&rows, columns);
    if tasks.iter().all(|it| it.primary.is_empty()) {
        list.hide("PRIMARY");
    }
    list
}

/// The table of `skep ps`, with the columns that a user of Compose looks for. Remarks are below
/// their rows.
pub(crate) fn overview(
    tasks: &[TaskView],
    services: &[ServiceView],
    stack: Option<&Name>,
    now: Stamp,
    columns: Option<usize>,
) -> String {
    let ports = |task: &TaskView| {
        let service = services.iter().find(|it| it.service.id == task.service);
        let mut texts = vec![host_ports(task)];
        if let Some(view) = service
            && task.state == TaskState::Running
        {
            texts.push(ingress_ports(&view.service));
        }

        texts.retain(|it| !it.is_empty());
        texts.join(", ")
    };
    let shown: &[Column<'_, TaskView>] = &[
        ("NAME", "", &|it| short_name(&it.name(), stack).into()),
        ("IMAGE", "", &|it| display_image(&it.image).into()),
        ("NODE", "", &|it| it.node_name.as_str().into()),
        ("STATUS", "", &|it| status(it, now).into()),
        ("PORTS", "", &|it| ports(it).into()),
    ];
    let list = List::new(tasks, shown);
    let table = list
        .narrowed(&["IMAGE"], columns.unwrap_or(usize::MAX))
        .table();

    let mut rows = table.lines();
    let mut text = Tone::Strong.paint_lines(rows.next().unwrap_or_default());
    for (row, task) in rows.zip(tasks) {
        let status = status(task, now);
        text += &row.replacen(&status, &tone(task).paint(&status), 1);
        text.push('\n');

        if !task.remark.is_empty() {
            text += &Tone::Faint.paint_lines(&wrapped("    ", &task.remark, columns));
        }
    }
    text
}

/// Returns the state as Docker words it for a container, such as `Up 3 minutes`.
fn status(task: &TaskView, now: Stamp) -> String {
    if task.node_is_down && !task.state.is_terminal() {
        return "Node is down".to_owned();
    }
    if task.state != TaskState::Running {
        return current_state(task, now);
    }
    format!("Up {}", display_age(task.since.age(now)).to_lowercase())
}

fn tone(task: &TaskView) -> Tone {
    if task.failure.is_some() || task.node_is_down && !task.state.is_terminal() {
        Tone::Bad
    } else if task.state == TaskState::Running {
        Tone::Good
    } else if task.state.is_terminal() {
        Tone::Faint
    } else {
        Tone::Notable
    }
}

fn ingress_ports(service: &Service) -> String {
    let with_number = |(number, port): (u16, &Port)| Port {
        published: Some(number),
        ..port.clone()
    };
    let ports = Vec::from_iter(service.ingress_ports().map(with_number));
    format_ports(&ports, PortMode::Ingress)
}

/// If the table is too wide, errors move below their rows, and columns are left out.
pub(crate) fn for_terminal(mut list: List, tasks: &[TaskView], columns: usize) -> String {
    let table = list.table();
    if table.lines().all(|it| it.chars().count() <= columns) {
        return table;
    }

    list.hide("ERROR");
    let table = list
        .narrowed(
            &["PORTS", "DESIRED STATE", "IMAGE", "ID", "PRIMARY"],
            columns,
        )
        .table();

    // The first line is the header, which has no remark.
    let remarks = std::iter::once("").chain(tasks.iter().map(|it| it.remark.as_str()));
    let mut text = String::new();
    for (line, remark) in table.lines().zip(remarks) {
        text += &format!("{line}\n");
        if !remark.is_empty() {
            text += &wrapped("    ", remark, Some(columns));
        }
    }
    text
}

/// Shows IDs in place of the names of the service and the node, for `--no-resolve`.
pub(crate) fn replace_names_by_ids(task: &mut TaskView) {
    task.service_name = task.service.to_string();
    task.node_name = task.node.map(|it| it.to_string()).unwrap_or_default();
}

/// A task that does not run publishes no ports.
fn host_ports(task: &TaskView) -> String {
    if task.state != TaskState::Running {
        return String::new();
    }
    format_ports(&task.host_ports, PortMode::Host)
}

/// Returns the state with its age: `Running 3 seconds ago`.
fn current_state(task: &TaskView, now: Stamp) -> String {
    let age = display_age(task.since.age(now)).to_lowercase();
    format!("{} {age} ago", task.state)
}

fn quoted(text: &str, width: Width) -> String {
    if text.is_empty() {
        return String::new();
    }

    let text = one_line(text);
    if width == Width::Full || text.chars().count() <= ERROR_WIDTH {
        return format!("\"{text}\"");
    }
    let beginning: String = text.chars().take(ERROR_WIDTH - 1).collect();
    format!("\"{beginning}…\"")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::samples::{NOW, history, task};
    use expect_test::expect_file;

    #[test]
    fn ps() {
        let tasks = sort_tasks(history());
        expect_file!["expected/ps.txt"].assert_eq(&list(&tasks, NOW, Width::Truncated).table());
        expect_file!["expected/ps_no_trunc.txt"].assert_eq(&list(&tasks, NOW, Width::Full).table());
        expect_file!["expected/ps.json"].assert_eq(&list(&tasks, NOW, Width::Full).json());
        let narrow = for_terminal(list(&tasks, NOW, Width::Truncated), &tasks, 80);
        expect_file!["expected/ps_80_columns.txt"].assert_eq(&narrow);
    }

    #[test]
    fn desired_states_of_jobs_and_services() {
        use TaskState::{Complete, Failed, Running};
        let desired = |is_job, state| {
            let task = TaskView {
                is_job,
                ..task(1, 1, state, 0)
            };
            task.docker_desired_state().as_str()
        };
        let states = [Running, Complete, Failed];
        assert_eq!(
            states.map(|it| desired(true, it)),
            ["Complete", "Complete", "Shutdown"]
        );
        assert_eq!(
            states.map(|it| desired(false, it)),
            ["Running", "Shutdown", "Shutdown"]
        );
    }

    #[test]
    fn filters() {
        for (text, count) in [
            ("desired-state=running", 3),
            ("node=rasp11", 2),
            ("name=web.2", 1),
            ("name=x", 0),
            ("id=0000000000001", 1),
        ] {
            let filters = [text.parse().expect("a filter")];
            let found = history().iter().filter(|it| matches(it, &filters)).count();
            assert_eq!(found, count, "{text}");
        }
    }
}
