//! The differences between two hosts, and the table of those that are deliberate.

use super::facts::Facts;
use std::collections::BTreeSet;
use std::fmt;

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../docs/reference/compose-differences.md"
);

/// A fact with different values under Compose and under skep.
#[derive(Debug)]
pub(super) struct Difference {
    event: &'static str,
    pub(super) fact: String,
    of_compose: String,
    of_skep: String,
}

impl Difference {
    pub(super) fn all(event: &'static str, of_compose: &Facts, of_skep: &Facts) -> Vec<Difference> {
        let facts = BTreeSet::from_iter(of_compose.keys().chain(of_skep.keys()));
        let value = |facts: &Facts, fact| facts.get(fact).map_or("none", |it| it).to_owned();

        facts
            .into_iter()
            .filter(|it| of_compose.get(*it) != of_skep.get(*it))
            .map(|fact| Difference {
                event,
                fact: fact.clone(),
                of_compose: value(of_compose, fact),
                of_skep: value(of_skep, fact),
            })
            .collect()
    }
}

/// The patterns of the table match this text.
impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Difference {
            event,
            fact,
            of_compose,
            of_skep,
        } = self;
        write!(f, "{event}: {fact}: {of_compose} => {of_skep}")
    }
}

/// The patterns on the page. Each is on a line `ROW | PROJECT | PATTERN` of a comment.
#[derive(Debug)]
pub(super) struct Table {
    patterns: Vec<Pattern>,
}

#[derive(Debug)]
struct Pattern {
    /// `*` stands for any text.
    text: String,
    /// It is for this project, which has not shown such a difference yet.
    is_awaited: bool,
}

impl Table {
    pub(super) fn read(project: &str) -> Table {
        let page = std::fs::read_to_string(PAGE).expect("the page exists");
        let (table, comment) = page.split_once("<!--").expect("the page has patterns");

        let mut patterns = Vec::new();
        for line in comment.lines().filter(|it| it.contains('|')) {
            let columns = Vec::from_iter(line.split('|').map(str::trim));
            let [row, found_in, text] = columns[..] else {
                panic!("this is not ROW | PROJECT | PATTERN: {line}");
            };

            assert!(
                table.contains(&format!("\n| **{row}** |")),
                "the table has no row {row}"
            );
            patterns.push(Pattern {
                text: text.to_owned(),
                is_awaited: found_in == project,
            });
        }
        Table { patterns }
    }

    pub(super) fn has(&self, difference: &Difference) -> bool {
        let text = difference.to_string();
        self.patterns.iter().any(|it| matches(&it.text, &text))
    }

    /// Returns whether the table has the difference.
    pub(super) fn mark_found(&mut self, difference: &Difference) -> bool {
        let text = difference.to_string();
        for pattern in &mut self.patterns {
            pattern.is_awaited &= !matches(&pattern.text, &text);
        }
        self.has(difference)
    }

    pub(super) fn assert_all_were_found(&self) {
        let missing = Vec::from_iter(self.patterns.iter().filter(|it| it.is_awaited));
        assert!(missing.is_empty(), "these no longer differ: {missing:#?}");
    }
}

fn matches(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let Some(text) = text.strip_prefix(start) else {
        return false;
    };

    let mut positions = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    positions.any(|at| matches(rest, &text[at..]))
}
