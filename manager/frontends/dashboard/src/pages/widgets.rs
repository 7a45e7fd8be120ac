//! Small parts that several pages have.

use common::formats::units::display_age;
use common::time::calendar::{find_rfc3339, rfc3339};
use common::{Stamp, WallTime};
use maud::{Markup, html};
use std::fmt::Display;

/// Keeps the pages of large clusters small.
pub(super) const ROWS_MAX: usize = 100;

/// The colour of a badge, a card or a bar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tone {
    Good,
    Busy,
    Bad,
    Idle,
}

impl Tone {
    /// Returns its class in `style.css`.
    pub(super) fn class(self) -> &'static str {
        match self {
            Tone::Good => "good",
            Tone::Busy => "busy",
            Tone::Bad => "bad",
            Tone::Idle => "idle",
        }
    }
}

pub(super) fn badge(tone: Tone, text: &str) -> Markup {
    html! { span class={ "badge " (tone.class()) } { (text) } }
}

/// Links to the page of a service, a stack or a node.
pub(super) fn link(folder: &str, name: impl Display) -> Markup {
    html! { a href={ (folder) "/" (name) } { (name) } }
}

pub(super) fn links(folder: &str, names: &[impl Display]) -> Markup {
    html! {
        @for (position, name) in names.iter().enumerate() {
            @if position > 0 { ", " }
            (link(folder, name))
        }
    }
}

/// Renders a message of skep, in which commands are between backticks.
pub(super) fn prose(text: &str) -> Markup {
    html! {
        @for (position, part) in text.split('`').enumerate() {
            @if position % 2 == 0 { (with_local_times(part)) } @else { code { (part) } }
        }
    }
}

fn with_local_times(text: &str) -> Markup {
    let mut parts = Vec::new();
    let mut rest = text;

    while let Some((before, found, after)) = find_rfc3339(rest) {
        parts.push(html! { (before) (time(found, "date")) });
        rest = after;
    }
    html! { @for part in parts { (part) } (rest) }
}

/// Renders a table whose columns are given by their heads. A head that begins with `~` is hidden on
/// a phone, as are the cells with the class `wide`. One that ends with `>` is on the right, and
/// an empty one has the buttons.
pub(super) fn table(heads: &[&str], rows: &Markup) -> Markup {
    html! {
        div.table {
            table {
                thead { tr {
                    @for head in heads {
                        @if head.is_empty() {
                            th { span.unseen { "Actions" } }
                        } @else {
                            th.wide[head.starts_with('~')].end[head.ends_with('>')] {
                                (head.trim_matches(['~', '>']))
                            }
                        }
                    }
                } }
                tbody { (rows) }
            }
        }
    }
}

/// Stands in for a list without rows, and says how to get one.
pub(super) fn empty(text: &str) -> Markup {
    html! { p.empty { (prose(text)) } }
}

pub(super) fn more(count: usize, shown: usize) -> Markup {
    html! { @if count > shown { p.muted { "and " (count - shown) " more" } } }
}

/// Renders a bar, which is neutral until the resource becomes scarce.
pub(super) fn meter(name: &str, part: u64, whole: u64, text: &str) -> Markup {
    let percent = part.saturating_mul(100) / whole.max(1);
    let tone = match percent {
        ..75 => Tone::Idle,
        75..90 => Tone::Busy,
        90.. => Tone::Bad,
    };

    html! {
        span.muted { (name) }
        progress class=(tone.class()) max="100" value=(percent) aria-label=(name) {}
        span.end { (text) }
    }
}

pub(super) fn ago(then: Stamp, now: Stamp) -> String {
    match then.age(now) {
        // Otherwise the page would change every second.
        age if age.as_secs() < 60 => "just now".to_owned(),
        age => display_age(age).to_lowercase() + " ago",
    }
}

/// `live.js` shows it in the browser's time zone. `style` is `date` or `clock`.
pub(super) fn time(time: WallTime, style: &str) -> Markup {
    let text = rfc3339(time);
    let shown = if style == "clock" {
        &text[11..16]
    } else {
        &text[5..16]
    };

    html! { time datetime=(text) data-style=(style) { (shown.replace('T', " ")) " UTC" } }
}

pub(super) fn size(bytes: u64) -> String {
    let (number, unit) = match bytes as f64 / f64::from(1 << 20) {
        mebibytes @ ..1000.0 => (mebibytes, "MiB"),
        mebibytes => (mebibytes / 1024.0, "GiB"),
    };

    let number = if number < 10.0 {
        (number * 10.0).round() / 10.0
    } else {
        number.round()
    };
    format!("{number} {unit}")
}

/// Formats a share such as `2.8 of 8 GiB`.
pub(super) fn size_of(part: u64, whole: u64) -> String {
    let part = size(part);
    let whole = size(whole);

    let unit = &whole[whole.len() - " GiB".len()..];
    format!("{} of {whole}", part.trim_suffix(unit))
}

/// Formats a number with its noun, such as `1 task` or `3 tasks`.
pub(super) fn counted(count: usize, noun: &str) -> String {
    let ending = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

/// Renders a row that explains the one above it, unless the text is empty.
pub(super) fn remark(heads: &[&str], text: &str) -> Markup {
    html! {
        @if !text.is_empty() {
            tr.remark { td colspan=(heads.len()) { (prose(text)) } }
        }
    }
}
