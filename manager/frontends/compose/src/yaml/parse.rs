//! YAML parser: builds the tree, enforces size limits and records the position of every node.

use crate::problem::{Fault, quote};
use crate::source::{Position, SourceId};
use crate::yaml::budget::{Budget, cost_of, cost_of_text};
use crate::yaml::indentation;
use crate::yaml::node::{Entry, Map, MergeMode, Style, Text, Value, YamlNode};
use saphyr_parser::{Event, Marker, Parser, ScalarStyle, ScanError, Tag};
use std::collections::BTreeMap;
use std::rc::Rc;

pub(crate) const FILE_BYTES_MAX: usize = 4 << 20;
/// The nesting is limited, because recursive functions process the tree.
const DEPTH_MAX: usize = 64;
/// Each document is merged with all before it.
const DOCUMENTS_MAX: usize = 32;

/// Clearer texts for the most common parser errors. Other errors keep the parser's text.
const ERROR_TEXTS: [(&str, &str); 9] = [
    ("recursion limit", TOO_DEEP),
    (
        "unknown anchor",
        "unknown anchor; define it above with &NAME",
    ),
    (
        "quoted scalar, found unexpected end",
        "missing closing quote",
    ),
    (
        "invalid indentation in quoted scalar",
        "missing closing quote",
    ),
    (
        "did not find expected node content",
        "missing value or closing bracket",
    ),
    (
        "did not find expected key",
        "wrong indentation; align this line with the lines around it",
    ),
    (
        "mapping values are not allowed",
        "mapping values are not allowed here; quote a value that contains a colon",
    ),
    (
        "unprintable character",
        "control characters are not allowed",
    ),
    ("tabs disallowed", "tabs are not allowed here; use spaces"),
];
const TOO_DEEP: &str = "nested more than 64 levels deep";

/// Returns the documents of a file, except for empty ones.
pub(crate) fn parse(
    file: SourceId,
    bytes: &[u8],
    budget: &mut Budget,
) -> Result<Vec<YamlNode>, Fault> {
    if bytes.len() > FILE_BYTES_MAX {
        return Err(Fault::new(file.start(), "the file is larger than 4 MiB"));
    }

    let text = &indentation::repair(decode(file, bytes)?);
    let builder = Builder {
        file,
        text,
        budget,
        open: Vec::new(),
        anchors: BTreeMap::new(),
        done: None,
    };

    builder.run()
}

fn decode(file: SourceId, bytes: &[u8]) -> Result<&str, Fault> {
    let text = std::str::from_utf8(bytes).map_err(|bad| {
        let before = String::from_utf8_lossy(&bytes[..bad.valid_up_to()]).into_owned();
        let line = before.matches('\n').count() as u32 + 1;
        let last = before.rsplit('\n').next().unwrap_or(&before);
        let at = Position {
            file,
            line,
            column: last.chars().count() as u32 + 1,
        };
        Fault::new(at, "the file is not UTF-8").hint("save it as UTF-8")
    })?;
    Ok(text.trim_prefix('\u{feff}'))
}

/// Builds the tree from parser events. Open lists and mappings are kept in a `Vec` instead of on
/// the call stack.
struct Builder<'a> {
    file: SourceId,
    text: &'a str,
    budget: &'a mut Budget,
    open: Vec<Open>,
    /// The node of each anchor, and the cost of a copy of it.
    anchors: BTreeMap<usize, (Rc<YamlNode>, usize)>,
    done: Option<YamlNode>,
}

/// A list or mapping whose end has not been read yet.
struct Open {
    at: Position,
    anchor: usize,
    merge_mode: MergeMode,
    part: Part,
}

enum Part {
    List(Vec<YamlNode>),
    Map {
        map: Map,
        key: Option<(String, Position)>,
        /// The value of `<<`. The map's own keys override it.
        merged: Option<(Position, YamlNode)>,
    },
}

impl Builder<'_> {
    fn run(mut self) -> Result<Vec<YamlNode>, Fault> {
        let mut documents = Vec::new();

        for event in Parser::new_from_str(self.text) {
            let (event, span) = event.map_err(|error| self.explain(&error))?;
            let at = self.position(&span.start);

            if matches!(event, Event::DocumentEnd) {
                documents.extend(self.done.take().filter(|it| !it.is_null()));
            }
            if documents.len() > DOCUMENTS_MAX {
                let text = format!("the file has more than {DOCUMENTS_MAX} YAML documents");
                return Err(Fault::new(at, text));
            }
            self.handle(event, at)?;
        }
        Ok(documents)
    }

    fn position(&self, marker: &Marker) -> Position {
        Position {
            file: self.file,
            line: marker.line() as u32,
            column: marker.col() as u32 + 1,
        }
    }

    fn explain(&self, error: &ScanError) -> Fault {
        let at = self.position(error.marker());
        let line = self
            .text
            .lines()
            .nth(error.marker().line().saturating_sub(1))
            .unwrap_or("");
        let blank = &line[..line.len() - line.trim_start().len()];
        if blank.contains('\t') {
            return Fault::new(at, "this line is indented with a tab").hint("use spaces");
        }

        let known = ERROR_TEXTS
            .iter()
            .find(|(original, _)| error.info().contains(original));
        match known {
            Some((_, text)) => Fault::new(at, *text),
            None => Fault::new(at, format!("invalid YAML: {}", error.info())),
        }
    }

    fn handle(&mut self, event: Event<'_>, at: Position) -> Result<(), Fault> {
        match event {
            Event::Nothing
            | Event::StreamStart
            | Event::StreamEnd
            | Event::DocumentStart(_)
            | Event::DocumentEnd => Ok(()),
            Event::Alias(anchor) => {
                let Some((node, cost)) = self.anchors.get(&anchor) else {
                    return Err(Fault::new(at, "this alias is inside its own anchor"));
                };
                self.budget.spend(at, *cost)?;
                let node = node.as_ref().clone();
                self.place(node, at)
            }
            Event::Scalar(text, style, anchor, tag) => {
                self.budget.spend(at, 1 + cost_of_text(&text))?;
                let merge_mode = merge_mode_of(tag.as_deref(), at)?;
                let is_text = tag.as_deref().is_some_and(|tag| tag.suffix == "str");
                let value = scalar(text.into_owned(), style, is_text);
                let node = YamlNode {
                    at,
                    merge_mode,
                    value,
                };

                self.finish(node, anchor)
            }
            Event::SequenceStart(anchor, tag) => {
                let merge_mode = merge_mode_of(tag.as_deref(), at)?;
                self.enter(at, anchor, merge_mode, Part::List(Vec::new()))
            }
            Event::MappingStart(anchor, tag) => {
                let part = Part::Map {
                    map: Map::new(),
                    key: None,
                    merged: None,
                };
                self.enter(at, anchor, merge_mode_of(tag.as_deref(), at)?, part)
            }
            Event::SequenceEnd | Event::MappingEnd => self.leave(),
        }
    }

    fn enter(
        &mut self,
        at: Position,
        anchor: usize,
        merge_mode: MergeMode,
        part: Part,
    ) -> Result<(), Fault> {
        self.budget.spend(at, 1)?;
        if self.open.len() == DEPTH_MAX {
            return Err(Fault::new(at, TOO_DEEP));
        }

        self.open.push(Open {
            at,
            anchor,
            merge_mode,
            part,
        });
        Ok(())
    }

    fn leave(&mut self) -> Result<(), Fault> {
        let Some(open) = self.open.pop() else {
            return Ok(());
        };

        let value = match open.part {
            Part::List(list) => Value::List(list),
            Part::Map {
                mut map, merged, ..
            } => {
                if let Some((at, node)) = merged {
                    merge_in(&mut map, node, at)?;
                }
                Value::Map(map)
            }
        };

        let node = YamlNode {
            at: open.at,
            merge_mode: open.merge_mode,
            value,
        };

        self.finish(node, open.anchor)
    }

    fn finish(&mut self, node: YamlNode, anchor: usize) -> Result<(), Fault> {
        let at = node.at;
        if anchor > 0 {
            let cost = cost_of(&node);
            // The original is stored in addition to the copies made by aliases.
            self.budget.spend(at, cost)?;
            self.anchors.insert(anchor, (Rc::new(node.clone()), cost));
        }

        self.place(node, at)
    }

    /// Adds a complete node to its parent. `at` is the position of the node or of its alias.
    fn place(&mut self, node: YamlNode, at: Position) -> Result<(), Fault> {
        if self.open.len() + depth_of(&node) > DEPTH_MAX {
            return Err(Fault::new(at, TOO_DEEP));
        }
        let Some(open) = self.open.last_mut() else {
            self.done = Some(node);
            return Ok(());
        };

        match &mut open.part {
            Part::List(list) => list.push(node),
            Part::Map { map, key, merged } => match key.take() {
                None => *key = Some((key_of(&node, at)?, at)),
                Some((name, key_at)) if name == "<<" => {
                    if merged.replace((key_at, node)).is_some() {
                        return Err(Fault::new(key_at, "duplicate key `<<`")
                            .hint("write `<<: [*one, *other]`"));
                    }
                }
                Some((name, key_at)) => add(map, name, Entry { at: key_at, node })?,
            },
        }

        Ok(())
    }
}

fn add(map: &mut Map, name: String, entry: Entry) -> Result<(), Fault> {
    match map.get(&name) {
        Some(first) => {
            let hint = format!("it is already defined in line {}", first.at.line);
            Err(Fault::new(entry.at, format!("duplicate key {}", quote(&name))).hint(hint))
        }
        None => {
            map.insert(name, entry);
            Ok(())
        }
    }
}

fn key_of(node: &YamlNode, at: Position) -> Result<String, Fault> {
    match &node.value {
        Value::Text(text) => Ok(text.text.clone()),
        Value::Null => Err(Fault::new(at, "missing key before the colon")),
        Value::List(_) | Value::Map(_) => Err(Fault::new(
            at,
            format!("a key must be a single value, not {}", node.kind()),
        )),
    }
}

/// Applies `<<: *map` or `<<: [*one, *other]`. Earlier mappings override later ones.
fn merge_in(map: &mut Map, node: YamlNode, at: Position) -> Result<(), Fault> {
    match node.value {
        Value::Null => {}
        Value::Map(more) => {
            for (key, entry) in more {
                map.entry(key).or_insert(entry);
            }
        }
        Value::List(list) if list.iter().all(|it| it.as_map().is_some()) => {
            for one in list {
                merge_in(map, one, at)?;
            }
        }
        Value::List(_) | Value::Text(_) => {
            return Err(
                Fault::new(at, "`<<` must be a mapping or a list of mappings")
                    .hint("for example `<<: *name`"),
            );
        }
    }

    Ok(())
}

fn depth_of(node: &YamlNode) -> usize {
    match &node.value {
        Value::Null | Value::Text(_) => 0,
        Value::List(list) => 1 + list.iter().map(depth_of).max().unwrap_or(0),
        Value::Map(map) => 1 + map.values().map(|it| depth_of(&it.node)).max().unwrap_or(0),
    }
}

/// Supports `!reset` and `!override`. The tags of YAML itself have no effect on merging.
fn merge_mode_of(tag: Option<&Tag>, at: Position) -> Result<MergeMode, Fault> {
    let Some(tag) = tag else {
        return Ok(MergeMode::Merge);
    };

    match (tag.handle.as_str(), tag.suffix.as_str()) {
        ("!", "reset") => Ok(MergeMode::Remove),
        ("!", "override") => Ok(MergeMode::Replace),
        ("!", "") | ("", "!") => Ok(MergeMode::Merge),
        _ if tag.is_yaml_core_schema() => Ok(MergeMode::Merge),
        (_, name) => Err(Fault::new(at, format!("unknown YAML tag {}", quote(name)))
            .hint("use `!reset` or `!override`")),
    }
}

fn scalar(text: String, style: ScalarStyle, is_text: bool) -> Value {
    let plain = style == ScalarStyle::Plain && !is_text;
    if plain && matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL") {
        return Value::Null;
    }

    Value::Text(Text {
        text,
        style: if plain { Style::Plain } else { Style::Quoted },
    })
}
