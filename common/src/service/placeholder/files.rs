//! Configs and secrets that are templates, as with `template_driver: golang`.

use super::Word::{Bare, Quoted};
use super::secrets::SecretPlaceholder;
use super::{BadPlaceholder, Part, PlaceholderContext, Word};
use crate::task::assignment::Assignment;
use std::fmt;

/// A config or a secret with this label is a template.
pub const TEMPLATE_LABEL: &str = "skep.template-driver";
/// The value of the label. Docker has no other driver either.
pub const TEMPLATE_DRIVER: &str = "golang";

/// A placeholder in a file, whose value only the task's node has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileFunction<'a> {
    /// `{{env "NAME"}}` is a variable of the task.
    Env(&'a str),
    /// `{{config "TARGET"}}` is the content of another config of the task.
    Config(&'a str),
    /// `{{secret "TARGET"}}` is the content of a secret of the task.
    Secret(&'a str),
}

impl<'a> FileFunction<'a> {
    pub(super) fn parse(words: &[Word<'a>]) -> Option<FileFunction<'a>> {
        match *words {
            [Bare("env"), Quoted(name)] => Some(FileFunction::Env(name)),
            [Bare("config"), Quoted(name)] => Some(FileFunction::Config(name)),
            _ => None,
        }
    }
}

impl fmt::Display for FileFunction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (function, name) = match self {
            FileFunction::Env(name) => ("env", name),
            FileFunction::Config(name) => ("config", name),
            FileFunction::Secret(name) => ("secret", name),
        };
        write!(f, r#"{{{{{function} "{name}"}}}}"#)
    }
}

impl Assignment {
    /// Returns the content of a file for this task. What `call` returns is not expanded again.
    pub fn expand_file<E: From<BadPlaceholder>>(
        &self,
        template: &str,
        context: &PlaceholderContext,
        call: impl Fn(FileFunction<'_>) -> Result<String, E>,
    ) -> Result<String, E> {
        let expand = |part: &Part<'_>| {
            if let Part::Function(function) = *part {
                return call(function);
            }
            if let Part::Secret(SecretPlaceholder::Secret(name)) = *part {
                return call(FileFunction::Secret(name));
            }
            Ok(self.expand_part(part, context)?)
        };

        self.selected_parts(template, context)?
            .iter()
            .map(expand)
            .collect()
    }
}
