//! `.dockerignore`: the files that are not part of an image build's context.

use std::iter::Peekable;
use std::str::Chars;

/// The patterns of a `.dockerignore` file. The last one that matches a path or one of its parent
/// directories decides.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IgnoreRules(Vec<Rule>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Rule {
    pattern: String,
    parts: Vec<Part>,
    /// The pattern begins with `!`.
    is_exception: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Character(char),
    /// `?`
    AnyCharacter,
    /// `[a-z]` or `[^a-z]`
    OneOf {
        ranges: Vec<(char, char)>,
        is_negated: bool,
    },
    /// `*`
    AnyName,
    /// `**/`
    AnyDirectories,
    /// `**` at the end.
    AnyPath,
}

impl IgnoreRules {
    pub fn parse(text: &str) -> IgnoreRules {
        let lines = text.trim_start_matches('\u{feff}').lines();
        IgnoreRules(
            lines
                .filter(|it| !it.starts_with('#'))
                .filter_map(Rule::parse)
                .collect(),
        )
    }

    /// Returns whether the path is left out. It must be relative to the context, with `/` between
    /// its names.
    pub fn is_ignored(&self, path: &str) -> bool {
        let matching = self.0.iter().rev().find(|rule| {
            let parents = path.match_indices('/').map(|(at, _)| &path[..at]);
            parents.chain([path]).any(|it| rule.matches(it))
        });
        matching.is_some_and(|it| !it.is_exception)
    }

    /// Returns whether an exception can include files of an ignored directory.
    pub fn has_exception_in(&self, directory: &str) -> bool {
        let directory = format!("{directory}/");
        self.0
            .iter()
            .any(|it| it.is_exception && it.pattern.starts_with(&directory))
    }
}

impl Rule {
    fn parse(line: &str) -> Option<Rule> {
        let line = line.trim();
        let (line, is_exception) = match line.strip_prefix('!') {
            Some(line) => (line.trim(), true),
            None => (line, false),
        };
        let mut names = Vec::new();
        for name in line.split('/') {
            match name {
                "" | "." => {}
                ".." => {
                    names.pop();
                }
                name => names.push(name),
            }
        }

        let pattern = names.join("/");
        if pattern.is_empty() {
            return None;
        }

        Some(Rule {
            parts: parts(&pattern),
            pattern,
            is_exception,
        })
    }

    /// Computes which positions in the path each part of the pattern can reach. So the time is
    /// limited for every pattern.
    fn matches(&self, path: &str) -> bool {
        let path: Vec<char> = path.chars().collect();
        let mut reached = vec![false; path.len() + 1];
        reached[0] = true;
        for part in &self.parts {
            reached = part.advance(&reached, &path);
        }
        reached[path.len()]
    }
}

fn parts(pattern: &str) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut rest = pattern.chars().peekable();
    while let Some(character) = rest.next() {
        parts.push(match character {
            '*' if rest.next_if_eq(&'*').is_some() => {
                rest.next_if_eq(&'/');
                if rest.peek().is_some() {
                    Part::AnyDirectories
                } else {
                    Part::AnyPath
                }
            }
            '*' => Part::AnyName,
            '?' => Part::AnyCharacter,
            '[' => one_of(&mut rest),
            '\\' => Part::Character(rest.next().unwrap_or('\\')),
            other => Part::Character(other),
        });
    }

    parts
}

fn one_of(rest: &mut Peekable<Chars<'_>>) -> Part {
    let is_negated = rest.next_if_eq(&'^').is_some();
    let mut ranges = Vec::new();
    while let Some(first) = rest.next().filter(|it| *it != ']') {
        let last = rest.next_if_eq(&'-').and_then(|_| rest.next());
        ranges.push((first, last.unwrap_or(first)));
    }
    Part::OneOf { ranges, is_negated }
}

impl Part {
    /// Returns which positions of the path can be reached behind this part, given those before it.
    fn advance(&self, reached: &[bool], path: &[char]) -> Vec<bool> {
        let single = |is_match: &dyn Fn(char) -> bool| -> Vec<bool> {
            let next = path
                .iter()
                .zip(reached)
                .map(|(it, reached)| *reached && is_match(*it));
            std::iter::once(false).chain(next).collect()
        };

        match self {
            Part::Character(character) => single(&|it| it == *character),
            Part::AnyCharacter => single(&|it| it != '/'),
            Part::OneOf { ranges, is_negated } => single(&|it| {
                let is_in = ranges
                    .iter()
                    .any(|(first, last)| (*first..=*last).contains(&it));
                it != '/' && is_in != *is_negated
            }),
            Part::AnyName => {
                let mut is_open = false;
                let next = reached.iter().enumerate().map(|(at, reached)| {
                    let continues = is_open && at > 0 && path[at - 1] != '/';
                    is_open = *reached || continues;
                    is_open
                });
                next.collect()
            }
            Part::AnyDirectories => {
                let first = reached.iter().position(|it| *it).unwrap_or(reached.len());
                let is_behind_directory = |at: usize| at > first && path[at - 1] == '/';
                reached
                    .iter()
                    .enumerate()
                    .map(|(at, it)| *it || is_behind_directory(at))
                    .collect()
            }
            Part::AnyPath => {
                let first = reached.iter().position(|it| *it).unwrap_or(reached.len());
                (0..reached.len()).map(|at| at >= first).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns() {
        for (pattern, ignored, included) in [
            ("target", "target target/a/b", "a/target targets"),
            ("/target/", "target/a", "a/target"),
            ("./a/../b", "b b/c", "a a/b"),
            ("*.pyc", "a.pyc .pyc", "a/b.pyc a.py"),
            ("*/*.pyc", "a/b.pyc", "b.pyc a/b/c.pyc"),
            ("**/*.pyc", "a.pyc a/b/c.pyc", "a.py"),
            (
                "**/node_modules",
                "node_modules a/node_modules/b",
                "a/my_node_modules",
            ),
            ("a/**", "a/b a/b/c", "b a"),
            ("a/**/b", "a/b a/x/y/b", "a/xb ab"),
            ("a?[0-9][^x]", "ab1c", "ab1x abcd a/1c"),
            ("\\*", "*", "a"),
            ("*", "a a/b .git", ""),
            ("# comment", "", "a"),
            ("é*", "é1", "e1"),
        ] {
            let rules = IgnoreRules::parse(pattern);
            for path in ignored.split_whitespace() {
                assert!(rules.is_ignored(path), "{pattern} ignores {path}");
            }
            for path in included.split_whitespace() {
                assert!(!rules.is_ignored(path), "{pattern} does not ignore {path}");
            }
        }
    }

    #[test]
    fn the_last_matching_pattern_decides() {
        let rules =
            IgnoreRules::parse("\u{feff}# all but the program\n*\n\n !app/run \r\napp/run/x");
        let is_ignored = |it: &&str| rules.is_ignored(it);
        let paths = [
            "README",
            "app",
            "app/a",
            "app/run",
            "app/run/y",
            "app/run/x",
        ];
        let ignored: Vec<&str> = paths.into_iter().filter(is_ignored).collect();
        assert_eq!(ignored, ["README", "app", "app/a", "app/run/x"]);
        assert!(rules.has_exception_in("app") && !rules.has_exception_in("other"));
    }
}
