//! Flags with several options, such as `--mount source=data,target=/data,readonly`.

use super::invalid::Cause;
use super::{Invalid, pairs::split_name};

/// Options that have not been read yet, as key and value.
#[derive(Default)]
pub(super) struct Options(Vec<(String, Option<String>)>);

/// Returns whether `key` is one of the `names` of an option, which are separated by `|`.
fn is_named(names: &str, key: &str) -> bool {
    names.split('|').any(|it| it == key)
}

impl Options {
    /// Splits at commas, as in CSV: an option in quotation marks may contain commas.
    pub(super) fn parse(text: &str) -> Result<Options, Invalid> {
        let mut options = vec![String::new()];
        let mut is_quoted = false;
        let mut characters = text.chars().peekable();
        while let Some(character) = characters.next() {
            let option = options
                .last_mut()
                .expect("there is always at least one option");
            match character {
                '"' if is_quoted && characters.peek() == Some(&'"') => {
                    characters.next();
                    option.push('"');
                }
                '"' if is_quoted || option.is_empty() => is_quoted = !is_quoted,
                ',' if !is_quoted => options.push(String::new()),
                other => option.push(other),
            }
        }
        if is_quoted {
            return Err(Invalid::UnclosedQuote);
        }

        let pair = |option: &String| {
            let (key, value) = split_name(option);
            (key.to_ascii_lowercase(), value.map(str::to_owned))
        };
        Ok(Options(options.iter().map(pair).collect()))
    }

    /// Like [`Options::parse`], but a single word is the value of `key`.
    pub(super) fn parse_or_word(text: &str, key: &str) -> Result<Options, Invalid> {
        if text.contains(['=', ',']) {
            return Options::parse(text);
        }
        Ok(Options(vec![(key.to_owned(), Some(text.to_owned()))]))
    }

    /// Reads an option that may be given once.
    pub(super) fn take<T, E: Into<Cause>>(
        &mut self,
        names: &str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Result<Option<T>, Invalid> {
        let mut values = self.take_all(names, parse)?;
        if values.len() > 1 {
            let name = names.split('|').next().unwrap_or_default();
            return Err(Invalid::RepeatedOption(name.to_owned()));
        }
        Ok(values.pop())
    }

    /// Reads an option that may be given several times.
    pub(super) fn take_all<T, E: Into<Cause>>(
        &mut self,
        names: &str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Result<Vec<T>, Invalid> {
        let found = self.0.extract_if(.., |(key, _)| is_named(names, key));
        let parsed = found.map(|(key, value)| match value {
            Some(value) => parse(&value).map_err(|it| Invalid::OptionValue {
                key,
                source: it.into(),
            }),
            None => Err(Invalid::OptionWithoutValue(key)),
        });
        parsed.collect()
    }

    /// Reads an option such as `readonly`, `readonly=true` or `readonly=false`.
    pub(super) fn take_flag(&mut self, names: &str) -> Result<bool, Invalid> {
        let found = self.0.extract_if(.., |(key, _)| is_named(names, key));
        let Some((key, value)) = found.last() else {
            return Ok(false);
        };

        match value.as_deref() {
            None | Some("true" | "1") => Ok(true),
            Some("false" | "0") => Ok(false),
            Some(other) => Err(Invalid::ValueOfKey {
                key,
                value: other.to_owned(),
                source: Invalid::Expected("true or false").into(),
            }),
        }
    }

    pub(super) fn has_prefix(&self, prefix: &str) -> bool {
        self.0.iter().any(|(key, _)| key.starts_with(prefix))
    }

    /// Rejects options that have not been read. `expected` lists the valid ones.
    pub(super) fn finish(self, expected: &'static str) -> Result<(), Invalid> {
        match self.unknown_key()? {
            Some(key) => Err(Invalid::UnknownOption { key, expected }),
            None => Ok(()),
        }
    }

    /// Returns the key of the first option that has not been read.
    pub(super) fn unknown_key(self) -> Result<Option<String>, Invalid> {
        match self.0.into_iter().next() {
            None => Ok(None),
            Some((key, None)) => Err(Invalid::OptionWithoutValue(key)),
            Some((key, Some(_))) => Ok(Some(key)),
        }
    }
}

/// The parser of options that accept any text.
pub(super) fn any(text: &str) -> Result<String, Invalid> {
    Ok(text.to_owned())
}

/// Parses an octal mode. Docker parses `444` as a decimal number, which is never intended.
pub(super) fn parse_file_mode(text: &str, mode_max: u32) -> Result<u32, Invalid> {
    let digits = text.trim_prefix("0o");
    match u32::from_str_radix(digits, 8) {
        Ok(mode) if mode <= mode_max => Ok(mode),
        Ok(_) | Err(_) => Err(Invalid::malformed(text, "a file mode such as 0440")),
    }
}
