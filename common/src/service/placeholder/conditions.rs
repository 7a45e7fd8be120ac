//! Conditions, as in `{{if eq .Task.Slot "1"}}primary{{else}}replica{{end}}`.

use super::Word::{Bare, Quoted};
use super::{BadPlaceholder, Key, Part, Word, key_or_label};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Branch<'a> {
    If(Comparison<'a>),
    /// It has a comparison in `{{else if …}}`.
    Else(Option<Comparison<'a>>),
    End,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Comparison<'a> {
    key: Key,
    text: &'a str,
    wants_equal: bool,
}

/// How far an `{{if}}` is, whose `{{end}}` has not come yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// No condition has held so far.
    Searching,
    Selecting,
    /// The remaining branches are skipped.
    Done,
}

impl<'a> Branch<'a> {
    pub(super) fn parse(words: &[Word<'a>]) -> Option<Branch<'a>> {
        match words {
            [Bare("if"), rest @ ..] => Some(Branch::If(Comparison::parse(rest)?)),
            [Bare("else"), Bare("if"), rest @ ..] => {
                Some(Branch::Else(Some(Comparison::parse(rest)?)))
            }
            [Bare("else")] => Some(Branch::Else(None)),
            [Bare("end")] => Some(Branch::End),
            _ => None,
        }
    }
}

impl<'a> Comparison<'a> {
    fn parse(words: &[Word<'a>]) -> Option<Comparison<'a>> {
        let [Bare(operator @ ("eq" | "ne")), Bare(key), Quoted(text)] = *words else {
            return None;
        };
        let Part::Key(key) = key_or_label(key)? else {
            return None;
        };

        Some(Comparison {
            key,
            text,
            wants_equal: operator == "eq",
        })
    }
}

/// Returns the parts that are outside of conditions, or in the branches that are taken.
pub(super) fn select(
    parts: Vec<Part<'_>>,
    value_of: impl Fn(Key) -> String,
) -> Result<Vec<Part<'_>>, BadPlaceholder> {
    let enter = |comparison: Option<Comparison<'_>>| {
        if comparison.is_none_or(|it| (value_of(it.key) == it.text) == it.wants_equal) {
            Progress::Selecting
        } else {
            Progress::Searching
        }
    };

    let mut selected = Vec::new();
    let mut open = Vec::new();

    for part in parts {
        let is_selected = open.last().is_none_or(|it| *it == Progress::Selecting);
        let Part::Branch(branch) = part else {
            selected.extend(is_selected.then_some(part));
            continue;
        };

        match branch {
            Branch::If(comparison) if is_selected => open.push(enter(Some(comparison))),
            Branch::If(_) => open.push(Progress::Done),
            Branch::Else(comparison) => match open.pop().ok_or(BadPlaceholder::Unbalanced)? {
                Progress::Searching => open.push(enter(comparison)),
                Progress::Selecting | Progress::Done => open.push(Progress::Done),
            },
            Branch::End => {
                open.pop().ok_or(BadPlaceholder::Unbalanced)?;
            }
        }
    }

    if !open.is_empty() {
        return Err(BadPlaceholder::Unbalanced);
    }
    Ok(selected)
}
