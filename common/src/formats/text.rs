//! Text for terminals.

/// Replaces control characters: messages of other programs may contain line breaks or terminal
/// sequences.
pub fn one_line(text: &str) -> String {
    text.chars()
        .map(|it| if it.is_control() { ' ' } else { it })
        .collect()
}

/// Breaks the text between words, if it is wider than the terminal. Later lines are indented as far
/// as the text after `prefix`.
pub fn wrapped(prefix: &str, text: &str, columns: Option<usize>) -> String {
    let indent = prefix.chars().count();
    let room = columns.map_or(usize::MAX, |it| it.saturating_sub(indent));

    let mut result = prefix.to_owned();
    let mut used = 0;
    for word in one_line(text).split(' ') {
        let length = word.chars().count();
        if used > 0 && used + 1 + length > room {
            result += &format!("\n{:indent$}", "");
            used = 0;
        } else if used > 0 {
            result.push(' ');
            used += 1;
        }
        result += word;
        used += length;
    }

    result + "\n"
}

/// Capitalizes the first word, unless it looks like a name such as `rasp2` or `shop_db`.
pub fn capitalized(text: &str) -> String {
    let first_word = text.split([' ', ',']).next().unwrap_or_default();
    let is_english = first_word
        .bytes()
        .all(|it| it.is_ascii_lowercase() || it == b'\'');

    let mut result = text.to_owned();
    if is_english
        && first_word != "skep"
        && let Some(first_letter) = result.get_mut(..1)
    {
        first_letter.make_ascii_uppercase();
    }
    result
}

/// Quotes a word for a shell.
pub fn quoted(word: impl ToString) -> String {
    let word = word.to_string();
    let is_plain = word
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "-_.,:/=@".contains(it));
    if is_plain {
        word
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// Removes sequences such as `ESC [ 33 m`, each of which ends with its first letter.
pub fn without_colors(line: &str) -> String {
    let mut parts = line.split("\x1b[");
    let mut text = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        let after_sequence = part.split_once(|it: char| it.is_ascii_alphabetic());
        text += after_sequence.map_or("", |(_, rest)| rest);
    }
    text
}

/// Joins values as they are displayed, such as names.
pub fn joined(values: &[impl ToString], separator: &str) -> String {
    let texts: Vec<String> = values.iter().map(ToString::to_string).collect();
    texts.join(separator)
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_are_not_capitalized() {
        for (text, expected) in [
            ("it's down", "It's down"),
            ("rasp2 is down", "rasp2 is down"),
            ("web.1, web.2", "web.1, web.2"),
            ("skep waits", "skep waits"),
            ("", ""),
        ] {
            assert_eq!(super::capitalized(text), expected);
        }
    }

    #[test]
    fn colors_are_removed() {
        let line = "at \x1b[1;33mWARN\x1b[0m [main] slow";
        assert_eq!(super::without_colors(line), "at WARN [main] slow");
    }
}
