//! What the core says about each of the [`STATES`]. The dashboard's tests render the same states.

mod states;

use crate::world::{self, last_output};
use expect_test::expect_file;
use states::STATES;

fn after(commands: &str) -> String {
    last_output(&states::scenario(commands))
}

#[test]
fn the_status_the_cards_and_the_alerts_agree() {
    let row = |(state, commands): &(&str, &str)| {
        eprintln!("# {state}");
        let health = after(&format!("{commands}; monitor 40s; health"));
        format!("# {state}\n{health}\n")
    };

    let rows: Vec<String> = STATES.iter().map(row).collect();
    expect_file!["../health.txt"].assert_eq(&rows.join("\n"));
}

#[test]
fn why_gives_only_advice_that_can_help() {
    for (state, question, advised, not_advised) in [
        ("STANDBY; down a", "remedies", "volume failover", "--forget"),
        (
            "STANDBY; down a; down b; advance 2h",
            "remedies",
            "inspect --pretty b",
            "skep volume",
        ),
        (
            "STANDBY; backup setup; BACK_UP; down b; LOST",
            "remedies",
            "snapshot restore",
            "--forget",
        ),
        ("LOST", "refusals", "is its disk mounted?", "skep why"),
        (
            "LOST; backup setup; BACK_UP",
            "remedies",
            "--forget",
            "restore",
        ),
        (
            "backup setup; BACK_UP; LOST; advance 48h; BACK_UP",
            "remedies",
            "restore data 0000",
            "--forget",
        ),
    ] {
        let advice = after(&format!("{state}; plan; {question} db"));
        assert!(
            advice.contains(advised) && !advice.contains(not_advised),
            "{state}: {advice}"
        );
    }
}
