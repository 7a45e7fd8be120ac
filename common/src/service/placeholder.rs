//! Placeholders in service specs, such as `{{.Task.Slot}}`.
//!
//! The agent expands them when it creates a task's container. Only the Go templates from the Docker
//! Swarm manual are supported, simple conditions, and the two for [`secrets`].

mod conditions;
pub mod files;
pub mod secrets;

use crate::container::{ContainerSpec, MountSource};
use crate::image::platform::Platform;
use crate::service::Service;
use crate::task::Slot;
use crate::task::assignment::Assignment;
use conditions::Branch;
use files::FileFunction;
use secrets::SecretPlaceholder;
use std::sync::Arc;

const OPEN: &str = "{{";
const CLOSE: &str = "}}";
const LABEL_PREFIX: &str = ".Service.Labels.";
/// Error messages show this many characters of an unclosed placeholder.
const SHOWN_MAX: usize = 40;
const PLACEHOLDER_BYTES_MAX: usize = 1024;

/// Properties of the node that are not in the assignment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PlaceholderContext {
    pub node_name: String,
    pub platform: Platform,
}

string_enum! {
    /// Placeholders that every task has a value for.
    pub enum Key {
        ServiceId = ".Service.ID",
        ServiceName = ".Service.Name",
        NodeId = ".Node.ID",
        NodeHostname = ".Node.Hostname",
        NodeArchitecture = ".Node.Platform.Architecture",
        NodeOs = ".Node.Platform.OS",
        TaskId = ".Task.ID",
        TaskName = ".Task.Name",
        TaskSlot = ".Task.Slot",
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part<'a> {
    Text(&'a str),
    Key(Key),
    /// The placeholder `{{.Service.Labels.KEY}}`.
    Label(&'a str),
    /// The placeholder `{{index .Service.Labels "KEY"}}`, which is empty if the service has no such
    /// label.
    OptionalLabel(&'a str),
    Secret(SecretPlaceholder<'a>),
    Branch(Branch<'a>),
    Function(FileFunction<'a>),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadPlaceholder {
    #[error(
        "{given} is not a supported placeholder: use {}, {{{{.Service.Labels.KEY}}}} or \
         {{{{index .Service.Labels \"KEY\"}}}}, without functions or loops; for two literal \
         braces write {{{{\"{{{{\"}}}}",
        supported_keys()
    )]
    Unknown { given: String },
    #[error(
        "the braces in `{given}` are not closed: close them with }}}}, or for two literal braces \
         write {{{{\"{{{{\"}}}}"
    )]
    Open { given: String },
    #[error(
        "the service has no label `{label}`: add it (--label {label}=VALUE, or deploy.labels in a \
         compose file), or write {{{{index .Service.Labels \"{label}\"}}}} to make it optional"
    )]
    NoLabel { label: String },
    #[error(
        "the service has nothing to fill in for {given}: give it that secret (--secret NAME, or \
         `secrets` in a compose file)"
    )]
    NoSecret { given: String },
    #[error("{given} works only in variables, commands and health checks")]
    MisplacedSecret { given: String },
    #[error("conditions work only in variables, configs and secrets")]
    MisplacedCondition,
    #[error("each {{{{if}}}} needs exactly one {{{{end}}}}")]
    Unbalanced,
}

fn supported_keys() -> String {
    let keys: Vec<String> = Key::VALUES
        .iter()
        .map(|(word, _)| format!("{OPEN}{word}{CLOSE}"))
        .collect();
    keys.join(", ")
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct PlaceholderError {
    pub field: String,
    #[source]
    pub reason: BadPlaceholder,
}

/// Whether the text contains a placeholder, so that its final value is not known yet.
pub fn has_placeholders(text: &str) -> bool {
    text.contains(OPEN)
}

/// Returns the valid placeholder with which the text begins.
pub fn leading_placeholder(text: &str) -> Option<&str> {
    let (_, rest) = split_placeholder(text)?;
    text.strip_suffix(rest)
}

/// Returns the valid placeholder with which the text begins, and the text after it.
fn split_placeholder(text: &str) -> Option<(Part<'_>, &str)> {
    let text = text.strip_prefix(OPEN)?;

    // Callers try each position, so a long text of braces must not take quadratic time.
    let start = &text[..text.floor_char_boundary(PLACEHOLDER_BYTES_MAX)];
    let (words, rest) = words(start)?;
    Some((part(&words)?, &text[start.len() - rest.len()..]))
}

/// Escapes the braces of other programs' templates, such as `{{ .GatewayID }}`. Braces that name a
/// service, a node or a task are left as they are, so that a misspelled placeholder is an error.
pub fn escape_other_templates(mut text: &str) -> String {
    let mut escaped = String::new();
    let mut has_own_condition = false;

    while let Some((before, after)) = text.split_once(OPEN) {
        escaped += before;

        let own = words(after).filter(|(words, _)| {
            let is_own = |word: &Word<'_>| {
                let roots = [".Service.", ".Node.", ".Task."];
                matches!(word, Word::Bare(it) if roots.iter().any(|root| it.starts_with(root)))
            };
            let branch = Branch::parse(without_trim_marks(words));
            has_own_condition |= matches!(branch, Some(Branch::If(_)));

            let is_own_branch = has_own_condition && branch.is_some();
            is_own_branch || part(words).is_some() || words.iter().any(is_own)
        });
        match own {
            Some((_, rest)) => {
                escaped += &text[before.len()..text.len() - rest.len()];
                text = rest;
            }
            None => {
                escaped += r#"{{"{{"}}"#;
                text = after;
            }
        }
    }
    escaped + text
}

/// Returns the text as all tasks of the slot get it, on any node. Returns `None` if it depends on
/// the node or on the task, or is invalid.
pub fn expand_for_slot(text: &str, service: &Service, slot: Slot) -> Option<String> {
    let labels = &service.spec.labels;

    let mut expanded = String::new();
    for part in parts(text).ok()? {
        let value = match part {
            Part::Text(text) => text.to_owned(),
            Part::Label(label) => labels.get(label)?.clone(),
            Part::OptionalLabel(label) => labels.get(label).cloned().unwrap_or_default(),
            Part::Key(Key::ServiceId) => service.id.to_string(),
            Part::Key(Key::ServiceName) => service.spec.name.to_string(),
            Part::Key(Key::TaskSlot) => slot.to_string(),
            Part::Secret(_)
            | Part::Branch(_)
            | Part::Function(_)
            | Part::Key(
                Key::NodeId
                | Key::NodeHostname
                | Key::NodeArchitecture
                | Key::NodeOs
                | Key::TaskId
                | Key::TaskName,
            ) => return None,
        };
        expanded.push_str(&value);
    }
    Some(expanded)
}

/// Whether each slot of a service gets another text.
pub fn depends_on_slot(text: &str) -> bool {
    has_placeholders(text) && parts(text).is_ok_and(|it| it.contains(&Part::Key(Key::TaskSlot)))
}

impl Assignment {
    pub fn expand_placeholders(
        &self,
        context: &PlaceholderContext,
    ) -> Result<Assignment, PlaceholderError> {
        let mut expanded = self.clone();
        let container = &mut Arc::make_mut(&mut expanded.spec).container;
        expand_fields(container, |text| self.expand(text, context))?;
        Ok(expanded)
    }

    fn expand(&self, text: &str, context: &PlaceholderContext) -> Result<String, BadPlaceholder> {
        let parts = self.selected_parts(text, context)?;
        parts
            .iter()
            .map(|it| self.expand_part(it, context))
            .collect()
    }

    /// Returns the parts of the text whose conditions hold for this task.
    fn selected_parts<'a>(
        &self,
        text: &'a str,
        context: &PlaceholderContext,
    ) -> Result<Vec<Part<'a>>, BadPlaceholder> {
        conditions::select(parts(text)?, |key| self.value(key, context))
    }

    fn expand_part(
        &self,
        part: &Part<'_>,
        context: &PlaceholderContext,
    ) -> Result<String, BadPlaceholder> {
        match *part {
            Part::Text(text) => Ok(text.to_owned()),
            Part::Key(key) => Ok(self.value(key, context)),
            Part::Label(label) => {
                let value = self.service_labels.get(label).cloned();
                value.ok_or_else(|| BadPlaceholder::NoLabel {
                    label: label.to_owned(),
                })
            }
            Part::OptionalLabel(label) => {
                Ok(self.service_labels.get(label).cloned().unwrap_or_default())
            }
            // The agent fills it in later, so that the managers can check all the rest.
            Part::Secret(placeholder) => {
                let given = placeholder.to_string();
                match placeholder.source(&self.spec.container) {
                    Some(_) => Ok(given),
                    None => Err(BadPlaceholder::NoSecret { given }),
                }
            }
            Part::Function(function) => Err(BadPlaceholder::Unknown {
                given: function.to_string(),
            }),
            Part::Branch(_) => unreachable!("no branch is among the selected parts"),
        }
    }

    fn value(&self, key: Key, context: &PlaceholderContext) -> String {
        match key {
            Key::ServiceId => self.service.to_string(),
            Key::ServiceName => self.service_name.clone(),
            Key::NodeId => self.node.to_string(),
            Key::NodeHostname => context.node_name.clone(),
            Key::NodeArchitecture => context.platform.machine().to_owned(),
            Key::NodeOs => context.platform.os.clone(),
            Key::TaskId => self.task.to_string(),
            Key::TaskName => self.task_name(),
            Key::TaskSlot => self.slot.to_string(),
        }
    }
}

fn expand_fields(
    container: &mut ContainerSpec,
    expand: impl Fn(&str) -> Result<String, BadPlaceholder>,
) -> Result<(), PlaceholderError> {
    let expand_with_secrets = |text: &mut String, field: String| {
        *text = expand(text).map_err(|reason| PlaceholderError { field, reason })?;
        Ok(())
    };
    let expand = |text: &mut String, field: String| {
        if let Some(found) = secrets::find(text) {
            let given = found.placeholder.to_string();
            let reason = BadPlaceholder::MisplacedSecret { given };
            return Err(PlaceholderError { field, reason });
        }

        // The managers must be able to tell which tasks share a volume.
        if parts(text).is_ok_and(|all| all.iter().any(|it| matches!(it, Part::Branch(_)))) {
            let reason = BadPlaceholder::MisplacedCondition;
            return Err(PlaceholderError { field, reason });
        }
        expand_with_secrets(text, field)
    };

    if let Some(hostname) = &mut container.hostname {
        expand(hostname, "host name".to_owned())?;
    }

    for variable in &mut container.env {
        if let Some((name, value)) = variable.split_once('=') {
            let mut value = value.to_owned();
            expand_with_secrets(&mut value, format!("environment variable {name}"))?;
            *variable = format!("{name}={value}");
        }
    }

    for mount in &mut container.mounts {
        let target = mount.target.clone();
        expand(&mut mount.target, format!("mount target {target}"))?;
        match &mut mount.source {
            MountSource::Bind(bind) => expand(&mut bind.path, format!("source of mount {target}"))?,
            MountSource::Volume(volume) => {
                if let Some(name) = &mut volume.name {
                    expand(name, format!("source of mount {target}"))?;
                }
                for (label, value) in &mut volume.labels {
                    expand(value, format!("volume label {label} of mount {target}"))?;
                }
                for (option, value) in &mut volume.options {
                    expand(value, format!("volume option {option} of mount {target}"))?;
                }
            }
            MountSource::Tmpfs(_) => {}
        }
    }
    Ok(())
}

/// Splits a text into its literal parts and its placeholders.
fn parts(mut text: &str) -> Result<Vec<Part<'_>>, BadPlaceholder> {
    let mut parts = Vec::new();
    while let Some(open) = text.find(OPEN) {
        let (mut before, at_open) = text.split_at(open);
        let Some((words, mut rest)) = words(&at_open[OPEN.len()..]) else {
            return Err(BadPlaceholder::Open {
                given: at_open.chars().take(SHOWN_MAX).collect(),
            });
        };

        let inner = without_trim_marks(&words);
        let part = part(inner)
            .or_else(|| Branch::parse(inner).map(Part::Branch))
            .or_else(|| FileFunction::parse(inner).map(Part::Function));
        let Some(part) = part else {
            let given = at_open.trim_suffix(rest);
            return Err(BadPlaceholder::Unknown {
                given: given.to_owned(),
            });
        };

        if words.first() == Some(&TRIM_MARK) {
            before = before.trim_end();
        }
        if words.last() == Some(&TRIM_MARK) {
            rest = rest.trim_start();
        }

        parts.push(Part::Text(before));
        parts.push(part);
        text = rest;
    }
    parts.push(Part::Text(text));
    Ok(parts)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Word<'a> {
    Bare(&'a str),
    Quoted(&'a str),
}

/// `{{-` removes the white space before a placeholder, and `-}}` that after it.
const TRIM_MARK: Word<'static> = Word::Bare("-");

fn without_trim_marks<'a, 'b>(words: &'b [Word<'a>]) -> &'b [Word<'a>] {
    let words = words.trim_prefix(&[TRIM_MARK]);
    words.trim_suffix(&[TRIM_MARK])
}

/// Returns the words up to the closing braces, and the text after them. Returns `None` if the
/// braces are not closed.
fn words(mut text: &str) -> Option<(Vec<Word<'_>>, &str)> {
    let mut words = Vec::new();
    loop {
        text = text.trim_start();
        if let Some(rest) = text.strip_prefix(CLOSE) {
            return Some((words, rest));
        }

        let (word, rest) = first_word(text)?;
        words.push(word);
        text = rest;
    }
}

/// Returns the word with which the text begins, and the text after it. Returns `None` if its quotes
/// or the braces are not closed.
fn first_word(text: &str) -> Option<(Word<'_>, &str)> {
    if let Some(after_quote) = text.strip_prefix('`') {
        let (quoted, rest) = after_quote.split_once('`')?;
        return Some((Word::Quoted(quoted), rest));
    }

    if let Some(after_quote) = text.strip_prefix('"') {
        let (quoted, rest) = after_quote.split_once('"')?;
        // Go would interpret escape sequences, which are not supported here.
        if quoted.contains('\\') {
            return Some((Word::Bare(quoted), rest));
        }
        return Some((Word::Quoted(quoted), rest));
    }

    let close = text.find(CLOSE)?;
    let end = text[..close].find(char::is_whitespace).unwrap_or(close);
    let (word, rest) = text.split_at(end);
    Some((Word::Bare(word), rest))
}

fn part<'a>(words: &[Word<'a>]) -> Option<Part<'a>> {
    match words {
        [Word::Quoted(text)] => Some(Part::Text(text)),
        [
            Word::Bare("index"),
            Word::Bare(".Service.Labels"),
            Word::Quoted(label),
        ] => Some(Part::OptionalLabel(label)),
        [Word::Bare("secret"), Word::Quoted(name)] => {
            Some(Part::Secret(SecretPlaceholder::Secret(name)))
        }
        [Word::Bare("variable"), Word::Quoted(name)] => {
            Some(Part::Secret(SecretPlaceholder::Variable(name)))
        }
        [Word::Bare(word)] => key_or_label(word),
        _ => None,
    }
}

fn key_or_label(word: &str) -> Option<Part<'_>> {
    if let Some(label) = word.strip_prefix(LABEL_PREFIX) {
        return is_identifier(label).then_some(Part::Label(label));
    }

    let (_, key) = Key::VALUES.iter().find(|(name, _)| *name == word)?;
    Some(Part::Key(*key))
}

/// As in Go, label names with dots or dashes need `index`.
fn is_identifier(text: &str) -> bool {
    let is_inner = |it: char| it.is_alphanumeric() || it == '_';
    let is_start_valid = text.starts_with(|it: char| !it.is_numeric());
    is_start_valid && text.chars().all(is_inner)
}

#[cfg(test)]
mod tests;
