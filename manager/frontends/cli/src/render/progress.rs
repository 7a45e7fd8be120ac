//! The texts of progress lines. `terminal::progress` draws them.

use super::one_line;
use client::views::WatchedService;
use common::status::{Progress, ServiceStatus, TaskView};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant};

/// A message is printed again if it was absent for this long.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Line {
    text: String,
    /// An error, or what the service or task waits for.
    detail: String,
}

impl Line {
    pub(crate) fn new(text: String, detail: String) -> Line {
        Line { text, detail }
    }

    fn without_detail(text: String) -> Line {
        Line {
            text,
            detail: String::new(),
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = if self.detail.is_empty() { "" } else { ": " };
        write!(f, "{}{colon}{}", self.text, one_line(&self.detail))
    }
}

/// Returns a summary, and a line for each slot of a single service, or else for each service.
pub(crate) fn lines(services: &[WatchedService]) -> Vec<Line> {
    if let [service] = services {
        let summary = format!("overall progress: {}", count(&service.status));
        let mut lines = vec![Line::without_detail(summary)];
        lines.extend(service.tasks.iter().map(task_line));
        return lines;
    }

    let is_converged = |it: &&WatchedService| it.status.progress == Progress::Converged;
    let converged = services.iter().filter(is_converged).count();
    let summary = format!("{converged} of {} services converged", services.len());

    let mut lines = vec![Line::without_detail(summary)];
    lines.extend(services.iter().map(service_line));
    lines
}

/// Returns what a step without services does, such as taking a snapshot.
pub(crate) fn step_lines(progress: &Progress) -> Vec<Line> {
    match progress {
        Progress::Progressing { reason } => vec![Line::without_detail(one_line(reason))],
        Progress::Converged | Progress::Failed { .. } => Vec::new(),
    }
}

/// Returns what the drain waits for, and a line for each service whose tasks move.
pub(crate) fn drain_lines(services: &[WatchedService], progress: &Progress) -> Vec<Line> {
    let summary = match progress {
        Progress::Converged => Line::without_detail("drained".to_owned()),
        Progress::Progressing { reason } | Progress::Failed { reason, .. } => Line {
            text: "draining".to_owned(),
            detail: reason.clone(),
        },
    };
    std::iter::once(summary)
        .chain(services.iter().map(service_line))
        .collect()
}

fn count(status: &ServiceStatus) -> String {
    let ServiceStatus {
        converged,
        desired,
        stopping,
        ..
    } = status;

    match (desired, stopping) {
        (0, 0) => "no tasks".to_owned(),
        (0, _) => format!("{stopping} stopping"),
        (_, 0) => format!("{converged} out of {desired} tasks"),
        (_, _) => format!("{converged} out of {desired} tasks, {stopping} stopping"),
    }
}

fn task_line(task: &TaskView) -> Line {
    Line {
        text: task.summary(),
        detail: task.remark.clone(),
    }
}

fn service_line(service: &WatchedService) -> Line {
    let detail = match &service.status.progress {
        Progress::Converged => String::new(),
        Progress::Progressing { reason } | Progress::Failed { reason, .. } => reason.clone(),
    };
    Line {
        text: format!("{}: {}", service.name, count(&service.status)),
        detail,
    }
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
            let message = format!("{}: {without_numbers}", line.text);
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
    use crate::render::samples::history;
    use expect_test::{Expect, expect};

    fn service(name: &str, progress: Progress) -> WatchedService {
        let status = ServiceStatus {
            running: 1,
            desired: 3,
            completed: 0,
            converged: 1,
            stopping: u32::from(progress == Progress::Converged),
            progress,
        };
        WatchedService {
            name: name.to_owned(),
            status,
            tasks: history(),
        }
    }

    fn check(services: &[WatchedService], expected: Expect) {
        let lines: String = lines(services).iter().map(|it| format!("{it}\n")).collect();
        expected.assert_eq(&lines);
    }

    #[test]
    fn one_service_shows_its_tasks_and_several_show_their_progress() {
        let reason = "web.2: preparing on rasp12: pulling\nredis".to_owned();
        let web = service("web", Progress::Progressing { reason });
        check(
            std::slice::from_ref(&web),
            expect![[r#"
            overall progress: 1 out of 3 tasks
            web.10: pending: no suitable node: 2 lack memory (need 512MiB, best has 300MiB)
            web.1: rejected on rasp12: No such image: consumer:latest (manifest unknown)
            web.1: failed on rasp11: task: non-zero exit (1)
            web.2: preparing on rasp12: pulling redis (1 of 30 MiB)
            web.1: running on rasp11
        "#]],
        );
        check(
            &[service("db", Progress::Converged), web],
            expect![[r#"
            1 of 2 services converged
            db: 1 out of 3 tasks, 1 stopping
            web: 1 out of 3 tasks: web.2: preparing on rasp12: pulling redis
        "#]],
        );
        check(
            &[],
            expect![[r#"
            0 of 0 services converged
        "#]],
        );
    }

    #[test]
    fn each_message_is_printed_once() {
        let start = Instant::now();
        let mut printed = PrintedLines::default();
        let mut print = |seconds, text: &str, detail: &str| {
            let line = Line {
                text: text.to_owned(),
                detail: detail.to_owned(),
            };
            printed.new_messages(&[line], start + Duration::from_secs(seconds))
        };
        assert_eq!(
            print(0, "web.1: preparing", "1 of 3 MiB"),
            "web.1: preparing: 1 of 3 MiB\n"
        );
        assert_eq!(print(1, "web.1: preparing", "2 of 3 MiB"), "");
        assert_eq!(
            print(2, "web.1: rejected", "no disk"),
            "web.1: rejected: no disk\n"
        );
        for seconds in (3..300).step_by(2) {
            assert_eq!(print(seconds, "web.1: preparing", "1 of 3 MiB"), "");
            assert_eq!(print(seconds + 1, "web.1: rejected", "no disk"), "");
        }
        assert_eq!(print(400, "web.1: running", ""), "web.1: running\n");
        assert_eq!(
            print(500, "web.1: rejected", "no disk"),
            "web.1: rejected: no disk\n"
        );
    }
}
