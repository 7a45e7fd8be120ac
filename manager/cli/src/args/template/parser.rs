//! Converts the text of a template to a tree.

use super::{Outcome, Value, functions};

/// Parsing and rendering are recursive, so a deeper tree could overflow the stack.
const DEPTH_MAX: usize = 100;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Element {
    Text(String),
    Print(Pipeline),
    If(Block),
    With(Block),
    Range(Block),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Block {
    pub(super) pipeline: Pipeline,
    pub(super) body: Vec<Element>,
    pub(super) otherwise: Vec<Element>,
}

/// `$a, $b := command | command`
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Pipeline {
    pub(super) variables: Vec<String>,
    pub(super) commands: Vec<Command>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Command {
    pub(super) head: Operand,
    pub(super) arguments: Vec<Operand>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Operand {
    Dot,
    Literal(Value),
    Variable(String),
    Function(&'static str),
    Nested(Pipeline),
    Field(Box<Operand>, String),
}

/// What ends a sequence of elements.
#[derive(PartialEq)]
enum Stop {
    EndOfText,
    End,
    Else,
}

pub(super) fn parse(text: &str) -> Outcome<Vec<Element>> {
    let mut parser = Parser {
        rest: text,
        depth: 0,
    };
    match parser.elements()? {
        (elements, Stop::EndOfText) => Ok(elements),
        (_, Stop::End | Stop::Else) => Err("{{end}} or {{else}} without a beginning".to_owned()),
    }
}

#[derive(Clone, Copy)]
struct Parser<'a> {
    /// The text that is left.
    rest: &'a str,
    /// The number of blocks, parentheses and fields around the current position.
    depth: usize,
}

impl<'a> Parser<'a> {
    fn elements(&mut self) -> Outcome<(Vec<Element>, Stop)> {
        let mut elements = Vec::new();
        while let Some((text, action)) = self.rest.split_once("{{") {
            let trimmed = action.strip_prefix("- ");
            elements.push(Element::Text(
                if trimmed.is_some() {
                    text.trim_end()
                } else {
                    text
                }
                .into(),
            ));
            self.rest = trimmed.unwrap_or(action);
            if self.take("/*") {
                self.rest = self.rest.split_once("*/").ok_or("*/ is missing")?.1;
                self.close()?;
            } else if self.take_keyword("end") {
                return self.close().map(|()| (elements, Stop::End));
            } else if self.take_keyword("else") {
                return Ok((elements, Stop::Else));
            } else {
                elements.push(self.action()?);
            }
        }
        elements.push(Element::Text(self.rest.to_owned()));
        Ok((elements, Stop::EndOfText))
    }

    fn action(&mut self) -> Outcome<Element> {
        if self.take_keyword("if") {
            self.block().map(Element::If)
        } else if self.take_keyword("with") {
            self.block().map(Element::With)
        } else if self.take_keyword("range") {
            self.block().map(Element::Range)
        } else {
            let pipeline = self.pipeline()?;
            self.close().map(|()| Element::Print(pipeline))
        }
    }

    fn block(&mut self) -> Outcome<Block> {
        self.descend()?;
        let pipeline = self.pipeline()?;
        self.close()?;
        let (body, stop) = self.elements()?;
        let (otherwise, stop) = match stop {
            Stop::Else if self.take_keyword("if") => (vec![Element::If(self.block()?)], Stop::End),
            Stop::Else => self.close().and_then(|()| self.elements())?,
            Stop::End | Stop::EndOfText => (Vec::new(), stop),
        };
        self.depth -= 1;

        let block = Block {
            pipeline,
            body,
            otherwise,
        };
        if stop == Stop::End {
            Ok(block)
        } else {
            Err("{{end}} is missing".to_owned())
        }
    }

    fn descend(&mut self) -> Outcome<()> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(format!(
                "the template is nested more than {DEPTH_MAX} levels deep"
            ));
        }
        Ok(())
    }

    fn close(&mut self) -> Outcome<()> {
        if self.take("-}}") {
            self.rest = self.rest.trim_start();
        } else if !self.take("}}") {
            return Err("}} is missing".to_owned());
        }
        Ok(())
    }

    fn pipeline(&mut self) -> Outcome<Pipeline> {
        let (mut ahead, mut variables) = (*self, Vec::new());
        while ahead.take("$") {
            variables.push(format!("${}", ahead.word()));
            ahead.take(",");
        }
        if ahead.take(":=") {
            *self = ahead;
        } else {
            variables.clear();
        }
        let mut commands = Vec::new();
        while commands.is_empty() || self.take("|") {
            let head = self
                .operand()?
                .ok_or("a value is missing between {{ and }}")?;
            let arguments = std::iter::from_fn(|| self.operand().transpose());
            commands.push(Command {
                head,
                arguments: arguments.collect::<Outcome<_>>()?,
            });
        }
        Ok(Pipeline {
            variables,
            commands,
        })
    }

    /// `None` at the end of a command.
    fn operand(&mut self) -> Outcome<Option<Operand>> {
        let outer_depth = self.depth;
        self.rest = self.rest.trim_start();
        let mut operand = match self.rest.chars().next() {
            None | Some('|' | ')' | '}') => return Ok(None),
            Some('-') if self.rest.starts_with("-}}") => return Ok(None),
            Some('.') => Operand::Dot,
            Some(quote @ ('"' | '`')) => Operand::Literal(Value::Text(self.quoted(quote)?)),
            _ if self.take("$") => Operand::Variable(format!("${}", self.word())),
            _ if self.take("(") => {
                self.descend()?;
                let nested = Operand::Nested(self.pipeline()?);
                self.take(")").then_some(nested).ok_or(") is missing")?
            }
            _ => self.literal_or_function()?,
        };
        while let Some(rest) = self.rest.strip_prefix('.') {
            self.rest = rest;
            self.descend()?;
            match self.word() {
                "" => break,
                name => operand = Operand::Field(Box::new(operand), name.to_owned()),
            }
        }
        self.depth = outer_depth;
        Ok(Some(operand))
    }

    fn literal_or_function(&mut self) -> Outcome<Operand> {
        let sign = if self.take("-") { "-" } else { "" };
        let word = format!("{sign}{}", self.word());
        if word.is_empty() {
            return Err(format!("unexpected text: {}", self.rest));
        }
        serde_json::from_str(&word)
            .map(Operand::Literal)
            .or_else(|_| {
                let function = functions::NAMES.iter().find(|it| **it == word);
                let unknown =
                    || format!("unknown function {word}: names of fields begin with a dot");
                function.map(|it| Operand::Function(it)).ok_or_else(unknown)
            })
    }

    fn quoted(&mut self, quote: char) -> Outcome<String> {
        let (mut characters, mut text) = (self.rest[1..].chars(), String::new());
        loop {
            match characters.next().ok_or("a closing quote is missing")? {
                '\\' if quote == '"' => text.extend(characters.next().map(|it| match it {
                    'n' => '\n',
                    't' => '\t',
                    other => other,
                })),
                other if other != quote => text.push(other),
                _ => break,
            }
        }
        self.rest = characters.as_str();
        Ok(text)
    }

    fn word(&mut self) -> &'a str {
        let end = self
            .rest
            .find(|it: char| !it.is_alphanumeric() && it != '_');
        let word;
        (word, self.rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        word
    }

    /// Skips spaces and the symbol, if it is next.
    fn take(&mut self, symbol: &str) -> bool {
        self.rest
            .trim_start()
            .strip_prefix(symbol)
            .inspect(|rest| self.rest = rest)
            .is_some()
    }

    fn take_keyword(&mut self, keyword: &str) -> bool {
        let mut ahead = Parser {
            rest: self.rest.trim_start(),
            ..*self
        };
        (ahead.word() == keyword).then(|| *self = ahead).is_some()
    }
}
