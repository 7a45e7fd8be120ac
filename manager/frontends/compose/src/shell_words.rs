//! Splits a command string into words like a shell.

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SplitError {
    #[error("missing closing single quote")]
    UnclosedSingleQuote,
    #[error("missing closing double quote")]
    UnclosedDoubleQuote,
    #[error("missing character after the backslash")]
    TrailingBackslash,
}

/// Splits the text at whitespace. Only quotes and backslashes have a special meaning. As in Docker
/// Compose, `#` does not start a comment, which rules out the crate `shlex`.
pub fn split(text: &str) -> Result<Vec<String>, SplitError> {
    let mut words = Vec::new();
    // This is `None` between words. That differs from an empty word, which `''` produces.
    let mut word: Option<String> = None;
    let mut rest = text.chars();
    while let Some(c) = rest.next() {
        match c {
            c if c.is_whitespace() => words.extend(word.take()),
            '\'' => {
                let quoted = rest.as_str().split_once('\'');
                let (quoted, after) = quoted.ok_or(SplitError::UnclosedSingleQuote)?;
                word.get_or_insert_default().push_str(quoted);
                rest = after.chars();
            }
            '"' => double_quoted(&mut rest, word.get_or_insert_default())?,
            '\\' => match rest.next() {
                Some(c) => word.get_or_insert_default().push(c),
                None => return Err(SplitError::TrailingBackslash),
            },
            c => word.get_or_insert_default().push(c),
        }
    }

    words.extend(word);
    Ok(words)
}

/// Appends the text up to the closing double quote to `word`. As in a shell, a backslash escapes
/// only four characters here, and stays before all others.
fn double_quoted(rest: &mut std::str::Chars<'_>, word: &mut String) -> Result<(), SplitError> {
    let mut next = || rest.next().ok_or(SplitError::UnclosedDoubleQuote);
    loop {
        match next()? {
            '"' => return Ok(()),
            '\\' => match next()? {
                c @ ('"' | '\\' | '$' | '`') => word.push(c),
                c => word.extend(['\\', c]),
            },
            c => word.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{SplitError, split};

    #[test]
    fn splits_like_a_shell() {
        let cases: [(&str, &[&str]); 6] = [
            (
                "/app  posts --port 4000",
                &["/app", "posts", "--port", "4000"],
            ),
            ("sh -c 'echo \"a b\"'", &["sh", "-c", "echo \"a b\""]),
            (r#"a"b c"d '' \  "\"\x""#, &["ab cd", "", " ", r#""\x"#]),
            ("a;b && c | d", &["a;b", "&&", "c", "|", "d"]),
            ("\n", &[]),
            ("é\tü", &["é", "ü"]),
        ];
        for (text, words) in cases {
            assert_eq!(
                split(text),
                Ok(words.iter().map(|it| (*it).to_owned()).collect()),
                "{text}"
            );
        }
        for (text, error) in [
            ("'a", SplitError::UnclosedSingleQuote),
            ("\"a", SplitError::UnclosedDoubleQuote),
            ("a\\", SplitError::TrailingBackslash),
            ("\"a\\", SplitError::UnclosedDoubleQuote),
        ] {
            assert_eq!(split(text), Err(error), "{text}");
        }
    }
}
