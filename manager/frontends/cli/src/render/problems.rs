//! The layout of a problem: a headline, an explanation, and the commands that fix it.

use super::style::Tone;
use super::times::localized;
use super::{one_line, wrapped};
use common::status::Remedy;
use common::status::problem::{Entry, Problem, ProblemKind, Severity};

/// Renders a cause with its effects. The commands of all of them come last.
pub(super) fn entry(entry: &Entry<'_>, columns: Option<usize>) -> String {
    let cause = entry.cause;
    let mut text = headline(entry.severity(), &cause.headline(), columns);
    text += &explanation("  ", cause, columns);

    for effect in &entry.effects {
        text += &wrapped("  - ", &effect.headline(), columns);
        if !is_explained(effect) {
            text += &explanation("    ", effect, columns);
        }
    }

    let remedies: String = entry.remedies().map(remedy).collect();
    let commands: String = other_commands(entry).into_iter().map(command).collect();

    match (remedies.is_empty(), commands.is_empty()) {
        (_, true) => text + &remedies,
        (true, false) => text + "  Next step:\n" + &commands,
        (false, false) => text + &remedies + "  See also:\n" + &commands,
    }
}

/// Whether the effect needs no details, because its cause says why the service lacks tasks.
fn is_explained(effect: &Problem) -> bool {
    effect.kind == ProblemKind::ReplicasMissing
}

/// Returns the commands of an entry's problems that aren't remedies.
fn other_commands<'a>(entry: &Entry<'a>) -> Vec<&'a str> {
    let effects = entry.effects.iter().copied().filter(|it| !is_explained(it));

    let mut commands = Vec::new();
    for problem in std::iter::once(entry.cause).chain(effects) {
        let command = problem.command.as_str();
        let is_remedy = entry.remedies().any(|it| it.command == command);

        if !is_remedy && !commands.contains(&command) {
            commands.push(command);
        }
    }
    commands
}

pub(super) fn headline(severity: Severity, text: &str, columns: Option<usize>) -> String {
    let symbol = match severity {
        Severity::Progress => "• ",
        Severity::Warning => "! ",
        Severity::Critical => "✗ ",
    };
    Tone::of(severity).paint_lines(&wrapped(symbol, text, columns))
}

pub(super) fn explanation(indent: &str, problem: &Problem, columns: Option<usize>) -> String {
    let text = problem.explanation();
    text.map_or_default(|it| wrapped(indent, &it, columns))
}

pub(super) fn remedy(remedy: &Remedy) -> String {
    let purpose = localized(&remedy.purpose);
    format!("  To {purpose}:\n{}", command(&remedy.command))
}

/// A command stays on one line, so that it can be copied.
fn command(text: &str) -> String {
    format!("    {}\n", Tone::Link.paint(&one_line(text)))
}
