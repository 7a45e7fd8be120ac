//! `NAME=VALUE` pairs: labels, environment variables and `--env-file`.

use super::Invalid;

/// An argument of `--env`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum EnvVar {
    Value {
        name: String,
        value: String,
    },
    /// Takes its value from the current environment, and is omitted if it is unset there.
    Inherited {
        name: String,
    },
}

/// Splits `NAME` or `NAME=VALUE` at the first `=`.
pub(super) fn split_name(text: &str) -> (&str, Option<&str>) {
    match text.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (text, None),
    }
}

/// Like [`split_name`], but also checks the name.
fn split(text: &str) -> Result<(String, Option<String>), Invalid> {
    let (name, value) = split_name(text);
    if name.is_empty() {
        return Err(Invalid::Expected("NAME=VALUE"));
    }
    if name.contains(char::is_whitespace) {
        return Err(Invalid::SpaceInName(name.to_owned()));
    }
    Ok((name.to_owned(), value.map(str::to_owned)))
}

pub(crate) fn parse_label(text: &str) -> Result<(String, String), Invalid> {
    split(text).map(|(name, value)| (name, value.unwrap_or_default()))
}

pub(crate) fn parse_env(text: &str) -> Result<EnvVar, Invalid> {
    Ok(match split(text)? {
        (name, Some(value)) => EnvVar::Value { name, value },
        (name, None) => EnvVar::Inherited { name },
    })
}

/// Parses one variable per line. Empty lines and lines that start with `#` are ignored.
pub(crate) fn parse_env_file(text: &str) -> Result<Vec<EnvVar>, Invalid> {
    // Some editors begin a file with a byte order mark.
    let text = text.trim_start_matches('\u{feff}');

    let mut variables = Vec::new();
    for (index, line) in text.lines().map(str::trim_start).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        match parse_env(line) {
            Ok(variable) => variables.push(variable),
            Err(error) => {
                return Err(Invalid::EnvFileLine {
                    number: index + 1,
                    source: Box::new(error),
                });
            }
        }
    }
    Ok(variables)
}

/// Builds the container's environment. The last value of a name wins, at the position of the first.
pub(crate) fn environment<'a>(
    variables: impl Iterator<Item = &'a EnvVar>,
    inherited: &dyn Fn(&str) -> Option<String>,
) -> Vec<String> {
    let mut pairs: Vec<(&str, String)> = Vec::new();
    for variable in variables {
        let (name, value) = match variable {
            EnvVar::Value { name, value } => (name, value.clone()),
            EnvVar::Inherited { name } => match inherited(name) {
                Some(value) => (name, value),
                None => continue,
            },
        };
        match pairs.iter_mut().find(|(known, _)| known == name) {
            Some((_, known)) => *known = value,
            None => pairs.push((name, value)),
        }
    }

    pairs
        .into_iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels() {
        let pair = |name: &str, value: &str| Ok((name.to_owned(), value.to_owned()));
        for (text, expected) in [
            ("a=b", pair("a", "b")),
            ("a", pair("a", "")),
            ("a=b=c", pair("a", "b=c")),
            ("=b", Err("expected NAME=VALUE")),
            ("", Err("expected NAME=VALUE")),
            ("a b=c", Err("the name `a b` contains a space")),
        ] {
            let parsed = parse_label(text).map_err(|it| it.to_string());
            assert_eq!(parsed, expected.map_err(str::to_owned), "{text}");
        }
    }

    #[test]
    fn the_last_value_wins_and_unset_variables_are_omitted() {
        let file = "# a file\n\nA=1\n  B=x y\nHOME\nNONE\n";
        let variables = parse_env_file(file).expect("a valid file");
        let later = parse_env("A=2").expect("a pair");
        let inherited = |name: &str| (name == "HOME").then(|| "/root".to_owned());
        let found = environment(variables.iter().chain([&later]), &inherited);
        assert_eq!(found, ["A=2", "B=x y", "HOME=/root"]);
    }

    #[test]
    fn errors_contain_the_line_number() {
        let result = parse_env_file("A=1\n\nA B=2").map_err(|it| it.to_string());
        assert_eq!(
            result,
            Err("line 3: the name `A B` contains a space".to_owned())
        );
    }
}
