//! Fuzz test: example files with random changes. Loading must never panic, and the error output is
//! limited. A project that loads must be the same after it is printed and loaded again.

use crate::keys::EVERYTHING_FILES;
use crate::stacks::EXAMPLES;
use crate::support::{DIRECTORY, MemoryFiles, request};
use std::path::{Path, PathBuf};

const ROUNDS_DEFAULT: u64 = 2_000;
const LINE_CHARS_MAX: usize = 1_000;

/// Inserted at random: text with a special meaning in YAML or in compose files.
const PIECES: &[&str] = &[
    "\n",
    "  ",
    "\t",
    ": ",
    "- ",
    "? ",
    "[",
    "]",
    "{",
    "}",
    ",",
    "#",
    "&a ",
    "*a",
    "<<: *a",
    "!reset ",
    "!override ",
    "!!str ",
    "|\n",
    ">-\n",
    "'",
    "\"",
    "\\",
    "---\n",
    "...\n",
    "%YAML 1.2\n",
    "~",
    "null",
    "true",
    "${",
    "}",
    "$",
    "$$",
    "${A:-",
    "${A:?b}",
    ":-",
    "0",
    "-1",
    "99999999999999999999",
    "0x1f",
    "1e9",
    "0444",
    ".5",
    "1-65535",
    "80:80",
    "::1",
    "/",
    "./",
    "../",
    "~/",
    "é",
    "\u{feff}",
    "\u{0}",
    "\u{2028}",
    "services:",
    "extends: ",
    "include: ",
    "ports: ",
    "volumes: ",
    "environment: ",
    "env_file: ",
    "deploy: ",
    "networks: ",
    "x-a: ",
    "service:b",
    "\r\n",
    "@",
    "`",
    "=",
];

/// A random number generator (xorshift), so that a seed reproduces a failure.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) as usize % end.max(1)
    }
}

fn mutate(random: &mut Random, text: &mut Vec<u8>, other: &[u8]) {
    let at = random.below(text.len() + 1);
    let end = at + random.below((text.len() - at).min(40) + 1);
    match random.below(8) {
        0 => drop(text.drain(at..end)),
        1 => text.insert(at, random.below(256) as u8),
        2 => {
            let copy = text[at..end].to_vec();
            let to = random.below(text.len() + 1);
            text.splice(to..to, copy);
        }
        3 => {
            let begin = random.below(other.len() + 1);
            let length = random.below((other.len() - begin).min(200) + 1);
            text.splice(at..end, other[begin..begin + length].iter().copied());
        }
        4 => mutate_line(random, text),
        _ => {
            let piece = PIECES[random.below(PIECES.len())];
            let until = if random.below(2) == 0 { at } else { end };
            text.splice(at..until, piece.bytes());
        }
    }
}

/// Moves a line or changes its indentation.
fn mutate_line(random: &mut Random, text: &mut Vec<u8>) {
    let mut lines: Vec<Vec<u8>> = text.split(|it| *it == b'\n').map(<[u8]>::to_vec).collect();
    let from = random.below(lines.len());
    match random.below(3) {
        0 => {
            let line = lines.remove(from);
            let to = random.below(lines.len() + 1);
            lines.insert(to, line);
        }
        1 => lines[from].insert(0, b' '),
        _ => {
            if lines[from].first() == Some(&b' ') {
                lines[from].remove(0);
            }
        }
    }
    *text = lines.join(&b'\n');
}

fn run(bytes: &[u8]) {
    let mut files = MemoryFiles::of(&EXAMPLES);
    files.0.extend(MemoryFiles::of(&EVERYTHING_FILES).0);
    files
        .0
        .insert(Path::new(DIRECTORY).join("compose.yml"), bytes.to_vec());
    let mut request = request(&["compose.yml"]);
    match compose::load(&request, &files) {
        Ok(loaded) => {
            request.files = vec![PathBuf::from("printed.yml")];
            request.stack = None;
            for printed in [loaded.render(), loaded.render_json()] {
                files.0.insert(
                    Path::new(DIRECTORY).join("printed.yml"),
                    printed.clone().into_bytes(),
                );
                match compose::load(&request, &files) {
                    Ok(again) => {
                        assert_eq!(again.project, loaded.project, "printed:\n{printed}");
                        // Compared as JSON, because the YAML output of a JSON file has other
                        // quotes.
                        assert_eq!(again.render_json(), loaded.render_json());
                    }
                    Err(problems) => panic!("cannot load the printed file: {problems}\n{printed}"),
                }
            }
        }
        Err(problems) => {
            let text = problems.to_string();
            assert!(text.lines().count() <= 21, "{text}");
            assert_eq!(
                text.lines().count(),
                problems.found.len() + problems.left_out.min(1)
            );
            assert!(
                text.lines().all(|it| it.chars().count() <= LINE_CHARS_MAX),
                "{text}"
            );
        }
    }
}

#[test]
fn mutated_examples_load_or_report_errors() {
    #[expect(
        clippy::disallowed_methods,
        reason = "environment variables set the number of rounds and the seed"
    )]
    let setting = |name| {
        std::env::var(name)
            .ok()
            .and_then(|it| it.parse::<u64>().ok())
    };
    let rounds = setting("SKEP_COMPOSE_FUZZ_ROUNDS").unwrap_or(ROUNDS_DEFAULT);
    let seed = setting("SKEP_COMPOSE_FUZZ_SEED").unwrap_or(1);
    let everything = ("everything.yml", include_str!("../everything.yml"));
    let originals: Vec<&str> = EXAMPLES
        .iter()
        .chain([&everything])
        .filter(|(name, _)| name.ends_with(".yml"))
        .map(|(_, text)| *text)
        .collect();
    for round in seed..seed + rounds {
        let mut random = Random(round.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        let mut text = originals[random.below(originals.len())].as_bytes().to_vec();
        let other = originals[random.below(originals.len())].as_bytes();
        for _ in 0..=random.below(6) {
            mutate(&mut random, &mut text, other);
        }
        let outcome = std::panic::catch_unwind(|| run(&text));
        if outcome.is_err() {
            let text = String::from_utf8_lossy(&text).into_owned();
            panic!("SKEP_COMPOSE_FUZZ_SEED={round} fails with this file:\n{text}");
        }
    }
}
