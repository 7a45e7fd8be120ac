//! Mistakes in a template. The messages are for the user who wrote it.

use super::parser::DEPTH_MAX;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TemplateError {
    // The parser finds these.
    /// Contains the text that should close a comment, an action, a block or a parenthesis.
    #[error("{0} is missing")]
    Unclosed(&'static str),
    #[error("a closing quote is missing")]
    UnclosedQuote,
    #[error("{{{{end}}}} or {{{{else}}}} without a beginning")]
    EndWithoutBeginning,
    #[error("a value is missing between {{{{ and }}}}")]
    EmptyCommand,
    #[error("unexpected text: {0}")]
    UnexpectedText(String),
    #[error("unknown function {0}: names of fields begin with a dot")]
    UnknownFunction(String),
    #[error("the template is nested more than {} levels deep", DEPTH_MAX)]
    TooDeep,

    // These appear when the template is applied to a value.
    #[error("{0} is not defined")]
    UndefinedVariable(String),
    #[error("only functions have arguments")]
    NotAFunction,
    #[error("wrong arguments for {function}: {given:?}")]
    WrongArguments {
        function: String,
        given: Vec<String>,
    },
    #[error("unknown field .{name}: expected .{}", .known.join(", ."))]
    UnknownField { name: String, known: Vec<String> },
    #[error("cannot read .{0} of a value that is not set")]
    FieldOfMissingValue(String),
    #[error("cannot read .{field} of {value}")]
    NotAnObject { field: String, value: String },
    #[error("{0} is not a list")]
    NotAList(String),
    #[error("the list has no index {0}")]
    NoSuchIndex(String),
}
