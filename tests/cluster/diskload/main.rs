//! Writes to a node's database for tests that cut its power. See `tests::disk`.
//!
//! `diskload run FOLDER PAST SEED` opens the database in FOLDER and checks that it contains all
//! acknowledged writes in the file PAST. Then it writes to it, and records this in the shim's
//! journal. `diskload check FOLDER PAST` only opens and checks the database.

mod load;

use std::path::Path;
use std::process::ExitCode;
use tests::disk::Finding;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let result = match words[..] {
        ["run", folder, past, seed] => match seed.parse() {
            Ok(seed) => load::run(Path::new(folder), Path::new(past), seed),
            Err(error) => Err(anyhow::Error::new(error)),
        },
        ["check", folder, past] => load::check(Path::new(folder), Path::new(past)),
        _ => Err(anyhow::anyhow!(
            "usage: diskload run FOLDER PAST SEED | check FOLDER PAST"
        )),
    };
    match result {
        Ok(finding) => {
            if let Finding::LostWrites(text) | Finding::NotOpened(text) = &finding {
                eprintln!("{text}");
            }
            finding.code().into()
        }
        Err(error) => {
            eprintln!("diskload: {error:#}");
            ExitCode::FAILURE
        }
    }
}
