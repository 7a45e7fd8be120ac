//! Colors. Text stays plain until [`enable`] is called, so pipes and tests get no escape codes.

use common::status::problem::Severity;
use console::{Color, Style};
use std::sync::atomic::{AtomicBool, Ordering};

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// The colors that tell the tasks of a log apart. Red is left for errors.
const PALETTE: [Color; 5] = [
    Color::Cyan,
    Color::Yellow,
    Color::Green,
    Color::Magenta,
    Color::Blue,
];

/// What a text means to the reader, which decides its color.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Good,
    /// Work in progress, a change or a warning.
    Notable,
    Bad,
    /// A heading, or a name that stands out.
    Strong,
    /// Something to type or to open.
    Link,
    Faint,
    /// One of several sources, by its position.
    Nth(usize),
}

pub(crate) fn enable(is_enabled: bool) {
    IS_ENABLED.store(is_enabled, Ordering::Relaxed);
}

impl Tone {
    pub(crate) fn of(severity: Severity) -> Tone {
        match severity {
            Severity::Progress | Severity::Warning => Tone::Notable,
            Severity::Critical => Tone::Bad,
        }
    }

    /// Like [`Tone::paint`], but no color continues past the end of a line.
    pub(crate) fn paint_lines(self, text: &str) -> String {
        text.lines().map(|it| self.paint(it) + "\n").collect()
    }

    pub(crate) fn paint(self, text: &str) -> String {
        if !IS_ENABLED.load(Ordering::Relaxed) || text.is_empty() {
            return text.to_owned();
        }

        let plain = Style::new().force_styling(true);
        let style = match self {
            Tone::Good => plain.green(),
            Tone::Notable => plain.yellow(),
            Tone::Bad => plain.red(),
            Tone::Strong => plain.bold(),
            Tone::Link => plain.cyan(),
            Tone::Faint => plain.dim(),
            Tone::Nth(position) => plain.fg(PALETTE[position % PALETTE.len()]),
        };
        style.apply_to(text).to_string()
    }
}
