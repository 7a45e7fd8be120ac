//! Parser for `.env` files and for the `env_file` of a service.

use crate::environment::Assignment;
use crate::passes::interpolate::{Lookup, expand_at};
use crate::problem::{Fault, Report};
use crate::source::{Position, SourceId};
use std::collections::BTreeMap;

pub(crate) const FILE_BYTES_MAX: usize = 1 << 20;
/// The values need a limit of their own: they can refer to earlier variables, so their size can
/// double with every line.
const VALUES_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// Quotes, comments and variables are interpreted.
    Compose,
    /// Everything after `=` is the value, unchanged.
    Raw,
}

/// Parses the assignments of a file. In their values, `environment` takes precedence over variables
/// defined earlier in the file.
pub(crate) fn parse(
    file: SourceId,
    bytes: &[u8],
    format: Format,
    environment: Lookup<'_>,
    report: &Report,
) -> Result<Vec<Assignment>, Fault> {
    if bytes.len() > FILE_BYTES_MAX {
        return Err(Fault::new(file.start(), "the file is larger than 1 MiB"));
    }

    let text = std::str::from_utf8(bytes)
        .map_err(|_| Fault::new(file.start(), "the file is not UTF-8"))?;
    let text = text.trim_prefix('\u{feff}');

    let reader = Reader {
        file,
        format,
        environment,
        report,
        assignments: Vec::new(),
        variables: BTreeMap::new(),
        size_bytes: 0,
    };

    reader.run(text)
}

/// Returns the variables that get a value. A malformed file has none, and [`parse`] says why.
pub(crate) fn assigned_names(text: &str) -> impl Iterator<Item = String> {
    let unread = Report::default();
    let parsed = parse(
        SourceId::default(),
        text.as_bytes(),
        Format::Compose,
        &|_| None,
        &unread,
    );

    let assignments = parsed.unwrap_or_default().into_iter();
    assignments.filter_map(|(name, value)| value.and(Some(name)))
}

struct Reader<'a> {
    file: SourceId,
    format: Format,
    environment: Lookup<'a>,
    report: &'a Report,
    assignments: Vec<Assignment>,
    variables: BTreeMap<String, String>,
    size_bytes: usize,
}

impl Reader<'_> {
    fn run(mut self, text: &str) -> Result<Vec<Assignment>, Fault> {
        let mut rest = text;
        let mut line = 1;
        while !rest.is_empty() {
            let at = Position {
                file: self.file,
                line,
                column: 1,
            };
            let length = self.read_assignment(rest, at)?;
            line += rest[..length].matches('\n').count() as u32;
            rest = &rest[length..];
        }

        Ok(self.assignments)
    }

    /// Reads one line, or several if a quoted value spans lines. Returns the number of bytes read.
    fn read_assignment(&mut self, text: &str, at: Position) -> Result<usize, Fault> {
        let end = line_end(text, 0);
        let line = text[..end].trim();
        if line.is_empty() || line.starts_with('#') {
            return Ok(end);
        }

        // Docker Compose also reads `NAME: value`.
        let separators: &[char] = match self.format {
            Format::Compose => &['=', ':'],
            Format::Raw => &['='],
        };

        let line = line.trim_prefix("export ");
        let (name, is_set) = match line.split_once(separators) {
            Some((name, _)) => (name.trim(), true),
            None => (line, false),
        };
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
        if name.is_empty() || !name.chars().all(is_name) {
            // The line is not quoted, because it may be the rest of a password.
            return Err(Fault::new(at, "this is not a valid variable name")
                .hint("write NAME=value, or start a comment with #"));
        }

        if !is_set {
            self.assignments.push((name.to_owned(), None));
            return Ok(end);
        }

        let begin = text.find(separators).map_or(end, |it| it + 1);
        let (value, length) = match self.format {
            Format::Raw => (
                text[begin..end].trim_end_matches(['\n', '\r']).to_owned(),
                end,
            ),
            Format::Compose => self.value(text, begin, at)?,
        };

        self.size_bytes += name.len() + value.len();
        if self.size_bytes > VALUES_BYTES_MAX {
            let text = "the values are larger than 4 MiB after expanding variables";
            return Err(Fault::new(at, text));
        }

        self.variables.insert(name.to_owned(), value.clone());
        self.assignments.push((name.to_owned(), Some(value)));
        Ok(length)
    }

    /// Reads the value that starts at `begin`. Returns it with the end of its last line.
    fn value(&self, text: &str, begin: usize, at: Position) -> Result<(String, usize), Fault> {
        let blanks = text[begin..].find(|c| c != ' ' && c != '\t').unwrap_or(0);
        let begin = begin + blanks;
        if let Some(quote_mark @ ('"' | '\'')) = text[begin..].chars().next() {
            return self.quoted_value(text, begin, quote_mark, at);
        }

        // A `#` starts a comment only after a blank.
        let end = line_end(text, begin);
        let mut plain = text[begin..end].trim_end();
        if blanks > 0 && plain.starts_with('#') {
            plain = "";
        } else if let Some(comment) = [" #", "\t#"].iter().filter_map(|it| plain.find(it)).min() {
            plain = plain[..comment].trim_end();
        }

        Ok((self.interpolated(plain, at)?, end))
    }

    /// Reads a quoted value. `begin` is the index of the opening quote.
    fn quoted_value(
        &self,
        text: &str,
        begin: usize,
        quote_mark: char,
        at: Position,
    ) -> Result<(String, usize), Fault> {
        let Some(length) = closing_quote(&text[begin + 1..], quote_mark) else {
            return Err(Fault::new(at, "missing closing quote"));
        };

        let inner = &text[begin + 1..begin + 1 + length];

        let after = begin + length + 2;
        let end = line_end(text, after);
        let tail = text[after..end].trim();
        if !tail.is_empty() && !tail.starts_with('#') {
            return Err(Fault::new(at, "unexpected text after the closing quote"));
        }

        if quote_mark == '\'' {
            return Ok((inner.replace("\\'", "'"), end));
        }

        // `\$` is a literal dollar sign, which interpolation writes as `$$`.
        let expanded = self.interpolated(&inner.replace("\\$", "$$"), at)?;
        Ok((unescape(&expanded), end))
    }

    fn interpolated(&self, value: &str, at: Position) -> Result<String, Fault> {
        let lookup =
            |name: &str| (self.environment)(name).or_else(|| self.variables.get(name).cloned());
        let hint = "defaulting to a blank string; to keep the `$`, put the value in single quotes";
        expand_at(at, value, &lookup, hint, self.report)
    }
}

/// Returns the index behind the first line break after `from`, or the length of the text.
fn line_end(text: &str, from: usize) -> usize {
    text[from..]
        .find('\n')
        .map_or(text.len(), |it| from + it + 1)
}

fn closing_quote(text: &str, quote_mark: char) -> Option<usize> {
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        if c == quote_mark && !escaped {
            return Some(at);
        }
        escaped = c == '\\' && !escaped;
    }

    None
}

fn unescape(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        if c != '\\' {
            plain.push(c);
            continue;
        }

        let escape = rest.next_if(|it| matches!(it, 'n' | 'r' | 't' | '\\' | '"'));
        plain.push(match escape {
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some(other) => other,
            None => '\\',
        });
    }

    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str, format: Format) -> String {
        let file = crate::source::Sources::default().add(crate::source::SourceFile {
            shown: String::new(),
            directory: Default::default(),
            environment: Default::default(),
        });
        let environment = |name: &str| (name == "OUT").then(|| "out".to_owned());
        match parse(
            file,
            text.as_bytes(),
            format,
            &environment,
            &Report::default(),
        ) {
            Ok(found) => found
                .into_iter()
                .map(|(name, value)| match value {
                    Some(value) => format!("{name}={value};"),
                    None => format!("{name};"),
                })
                .collect(),
            Err(fault) => format!("{fault:?}"),
        }
    }

    #[test]
    fn values_with_quotes_comments_and_variables() {
        let cases = [
            ("", ""),
            ("# a\n\n  \n", ""),
            ("A=b", "A=b;"),
            ("A=b\r\nC=d\r\n", "A=b;C=d;"),
            ("A = b ", "A=b;"),
            ("A=\"b\"", "A=b;"),
            ("A='b'", "A=b;"),
            ("A=b # c", "A=b;"),
            ("A=b# c", "A=b# c;"),
            ("A= # c", "A=;"),
            ("A=\"b # c\" # d", "A=b # c;"),
            ("A='$OUT ${OUT}'", "A=$OUT ${OUT};"),
            ("A='Let\\'s go!'", "A=Let's go!;"),
            ("A=\"{\\\"b\\\": 1}\"", "A={\"b\": 1};"),
            ("A=\"b\\tc\"", "A=b\tc;"),
            ("A='b\\tc'", "A=b\\tc;"),
            ("A=b\\tc", "A=b\\tc;"),
            ("A=\"b\nc\"\nD=e", "A=b\nc;D=e;"),
            ("A=\nB", "A=;B;"),
            ("export A=1", "A=1;"),
            ("A=1\nB=${A}$OUT${C:-c}\n", "A=1;B=1outc;"),
            ("A=\"\\$OUT $$OUT\"", "A=$OUT $OUT;"),
            ("A=b=c", "A=b=c;"),
            ("A: b=c\nD:e\nF=g:h", "A=b=c;D=e;F=g:h;"),
        ];
        for (text, expected) in cases {
            assert_eq!(shown(text, Format::Compose), expected, "{text}");
        }
        assert_eq!(shown("A='$b' # c\n", Format::Raw), "A='$b' # c;");
    }

    #[test]
    fn invalid_files_are_rejected_and_values_are_limited() {
        for text in ["=a", "a b=c", "A=\"b", "A='b' c", "A=${B", "{}"] {
            assert!(shown(text, Format::Compose).starts_with("Fault"), "{text}");
        }
        let mut doubling = "V0=xxxxxxxxxxxxxxxx\n".to_owned();
        for n in 0..40 {
            doubling += &format!("V{}=$V{n}$V{n}\n", n + 1);
        }
        let error = shown(&doubling, Format::Compose);
        let expected = ["longer than 1 MiB", "larger than 4 MiB"];
        assert!(expected.iter().any(|it| error.contains(it)), "{error}");
    }
}
