//! The texts of progress lines. `terminal::progress` draws them.

use super::style::Tone;
use super::{one_line, short_name};
use client::views::WatchedService;
use common::Name;
use common::status::{Progress, TaskView};
use common::task::TaskState;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant};

/// A message is printed again if it was absent for this long.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// With more nodes, a line only counts them.
const NAMED_NODES_MAX: usize = 5;

/// The symbol in front of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    Working,
    Done,
    Failed,
}

/// The state of one service or step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Line {
    mark: Mark,
    text: String,
    /// Its nodes, an error, or what it waits for.
    detail: String,
}

impl Line {
    /// Returns the line of a step that is under way.
    pub(crate) fn new(text: String, detail: String) -> Line {
        Line {
            mark: Mark::Working,
            text,
            detail,
        }
    }
}

impl Mark {
    fn of(progress: &Progress) -> Mark {
        match progress {
            Progress::Progressing { .. } => Mark::Working,
            Progress::Converged => Mark::Done,
            Progress::Failed { .. } => Mark::Failed,
        }
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&match self {
            Mark::Working => Tone::Notable.paint("•"),
            Mark::Done => Tone::Good.paint("✓"),
            Mark::Failed => Tone::Bad.paint("✗"),
        })
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  {} {}", self.mark, self.text)?;
        if self.detail.is_empty() {
            return Ok(());
        }

        let tone = match self.mark {
            Mark::Working | Mark::Done => Tone::Faint,
            Mark::Failed => Tone::Bad,
        };
        write!(f, "  {}", tone.paint(&one_line(&self.detail)))
    }
}

/// Returns a line for each service. Those of `stack` have their short names.
pub(crate) fn lines(services: &[WatchedService], stack: Option<&Name>) -> Vec<Line> {
    let names = services.iter().map(|it| short_name(&it.name, stack));
    let width = names.map(str::len).max().unwrap_or_default();

    let line = |service: &WatchedService| {
        let name = short_name(&service.name, stack);
        let status = &service.status;
        Line {
            mark: Mark::of(&status.progress),
            text: format!("{name:width$}  {}/{}", status.converged, status.desired),
            detail: detail(service),
        }
    };
    services.iter().map(line).collect()
}

/// Returns what a step without services does, such as taking a snapshot.
pub(crate) fn step_lines(progress: &Progress) -> Vec<Line> {
    match progress {
        Progress::Progressing { reason } => vec![Line::new(one_line(reason), String::new())],
        Progress::Converged | Progress::Failed { .. } => Vec::new(),
    }
}

/// Returns a line for each service whose tasks move, and what the drain waits for.
pub(crate) fn drain_lines(services: &[WatchedService], progress: &Progress) -> Vec<Line> {
    let (text, detail) = match progress {
        Progress::Converged => ("drained", ""),
        Progress::Progressing { reason } | Progress::Failed { reason, .. } => {
            ("draining", reason.as_str())
        }
    };

    let mut all = lines(services, None);
    all.push(Line {
        mark: Mark::of(progress),
        ..Line::new(text.to_owned(), detail.to_owned())
    });
    all
}

/// Returns where the service runs, or else what holds it up.
fn detail(service: &WatchedService) -> String {
    let reason = match &service.status.progress {
        Progress::Converged => return places(service),
        Progress::Progressing { reason } | Progress::Failed { reason, .. } => reason,
    };

    // The tasks of a service that stops only show how they ended earlier.
    if service.status.desired == 0 {
        return reason.clone();
    }

    let is_done = |it: &&TaskView| {
        matches!(it.state, TaskState::Running | TaskState::Complete) && it.remark.is_empty()
    };
    let awaited = Vec::from_iter(service.tasks.iter().filter(|it| !is_done(it)));
    if let Some(task) = awaited.iter().find(|it| !it.remark.is_empty()) {
        return task.remark.clone();
    }

    match awaited.first() {
        Some(task) if service.status.stopping == 0 && task.node.is_some() => {
            format!("starting on {}", task.node_name)
        }
        Some(_) | None => reason.clone(),
    }
}

fn places(service: &WatchedService) -> String {
    let status = &service.status;
    if status.running == 0 {
        let word = if status.desired > 0 {
            "completed"
        } else {
            "not running"
        };
        return word.to_owned();
    }

    let nodes = BTreeSet::from_iter(service.tasks.iter().map(|it| it.node_name.as_str()));
    if nodes.len() > NAMED_NODES_MAX {
        return format!("{} nodes", nodes.len());
    }
    Vec::from_iter(nodes).join(", ")
}

/// Selects new messages for a file or a pipe. Without that, a task that fails repeatedly would
/// print the same lines every second.
#[derive(Debug, Default)]
pub(crate) struct PrintedLines {
    current: BTreeSet<String>,
    /// When each message was last replaced by another one.
    earlier: BTreeMap<String, Instant>,
}

impl PrintedLines {
    pub(crate) fn new_messages(&mut self, lines: &[Line], now: Instant) -> String {
        for message in std::mem::take(&mut self.current) {
            self.earlier.insert(message, now);
        }
        self.earlier
            .retain(|_, replaced| now.duration_since(*replaced) < REPEAT_AFTER);

        let mut new = String::new();
        for line in lines {
            // Numbers in the detail change all the time, as in `pulling redis (1 of 30 MiB)`.
            let without_numbers = line.detail.replace(|it: char| it.is_ascii_digit(), "");
            let message = format!("{} {}: {without_numbers}", line.mark, line.text);
            if !self.earlier.contains_key(&message) && !self.current.contains(&message) {
                new += &format!("{line}\n");
            }
            self.current.insert(message);
        }
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::samples::task;
    use common::status::ServiceStatus;
    use expect_test::expect;

    fn service(name: &str, progress: Progress, state: TaskState, remark: &str) -> WatchedService {
        let running = u32::from(state == TaskState::Running);
        let status = ServiceStatus {
            running,
            desired: 1,
            completed: 0,
            converged: running,
            stopping: 0,
            progress,
        };
        let task = TaskView {
            remark: remark.to_owned(),
            ..task(1, 1, state, 0)
        };

        WatchedService {
            name: name.to_owned(),
            status,
            tasks: vec![task],
        }
    }

    #[test]
    fn each_service_has_one_line_with_its_nodes_or_its_obstacle() {
        let busy = || Progress::Progressing {
            reason: "update in progress".to_owned(),
        };
        let failed = Progress::Failed {
            reason: String::new(),
            exit_code: None,
        };
        let services = [
            service("shop_db", Progress::Converged, TaskState::Running, ""),
            service("shop_cache", busy(), TaskState::Preparing, "pulling\nredis"),
            service("shop_api", busy(), TaskState::Starting, ""),
            service("shop_mail", busy(), TaskState::Running, ""),
            service("web", failed, TaskState::Failed, "exited with code 1"),
        ];

        let shown = lines(&services, "shop".parse().ok().as_ref());
        expect![[r#"
            ✓ db     1/1  rasp11
            • cache  0/1  pulling redis
            • api    0/1  starting on rasp11
            • mail   1/1  update in progress
            ✗ web    0/1  exited with code 1
        "#]]
        .assert_eq(&String::from_iter(
            shown
                .iter()
                .map(|it| it.to_string().trim_start().to_owned() + "\n"),
        ));
    }

    #[test]
    fn each_message_is_printed_once() {
        let start = Instant::now();
        let mut printed = PrintedLines::default();
        let mut print = |seconds, text: &str, detail: &str| {
            let line = Line::new(text.to_owned(), detail.to_owned());
            printed.new_messages(&[line], start + Duration::from_secs(seconds))
        };
        assert_eq!(
            print(0, "web.1: preparing", "1 of 3 MiB"),
            "  • web.1: preparing  1 of 3 MiB\n"
        );
        assert_eq!(print(1, "web.1: preparing", "2 of 3 MiB"), "");
        assert_eq!(
            print(2, "web.1: rejected", "no disk"),
            "  • web.1: rejected  no disk\n"
        );
        for seconds in (3..300).step_by(2) {
            assert_eq!(print(seconds, "web.1: preparing", "1 of 3 MiB"), "");
            assert_eq!(print(seconds + 1, "web.1: rejected", "no disk"), "");
        }
        assert_eq!(print(400, "web.1: running", ""), "  • web.1: running\n");
        assert_eq!(
            print(500, "web.1: rejected", "no disk"),
            "  • web.1: rejected  no disk\n"
        );
    }
}
