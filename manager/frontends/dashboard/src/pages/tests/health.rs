//! The text of `skep status`, the cards and the alerts of each state, side by side.

use super::states::STATES;
use super::{session, text_of, volumes, world_after};
use crate::Role;
use crate::pages::data;
use crate::pages::problems::{self, Answers};
use common::status::problem::entries;
use expect_test::expect_file;
use manager_core::status::{self, Quorum};

/// What users read about one state.
#[derive(Debug)]
struct Shown {
    terminal: String,
    cards: String,
    alerts: String,
    data_page: String,
}

fn shown(state: &str, role: Role) -> Shown {
    let (_, commands) = STATES.iter().find(|(it, _)| *it == state).expect(state);
    let world = world_after(&format!("{commands}; monitor 40s"));
    let view = world.view();
    let session = session(role);

    let quorum = Quorum {
        reachable: 1,
        voters: 1,
        has_leader: true,
    };
    let cluster = status::cluster(view, quorum);
    let terminal = cli::status_text(&cluster, None);
    let (without_counts, _) = terminal.split_once("\nManagers:").expect("it has counts");

    let services = view.state.active_services();
    let mut answers = Answers {
        diagnoses: services
            .map(|it| status::diagnose(view, it, None))
            .collect(),
        now: view.now,
        ..Answers::default()
    };
    let mut cards = String::new();
    for entry in entries(&cluster.problems) {
        cards += &text_of(&problems::render(&session, &entry, &mut answers));
    }

    let alerts = view.state.alerts().outbox.iter();
    Shown {
        terminal: without_counts.to_owned(),
        cards,
        alerts: alerts
            .map(|it| format!("{}\n{}\n", it.title(), it.body()))
            .collect(),
        data_page: text_of(&data::of_services(&session, &volumes(&world))),
    }
}

#[test]
fn the_status_the_cards_and_the_alerts_side_by_side() {
    let mut rows = Vec::new();

    for (state, _) in STATES {
        let shown = shown(state, Role::Admin);
        let mut row = format!("# {state}\n");
        for (place, text) in [
            ("status", shown.terminal),
            ("card", shown.cards),
            ("alert", shown.alerts),
        ] {
            row.extend(text.lines().map(|it| format!("{place:6} | {it}\n")));
        }
        rows.push(row);
    }
    expect_file!["health.txt"].assert_eq(&rows.join("\n"));
}

#[test]
fn a_failover_that_keeps_failing_is_neither_progress_nor_resolved() {
    let shown = shown("a failover fails", Role::Admin);

    assert!(shown.terminal.starts_with("Needs attention:"), "{shown:?}");
    assert!(shown.cards.starts_with("(bad)"), "{shown:?}");
    assert!(shown.cards.contains("[Leave the data on a]"), "{shown:?}");
    assert!(shown.alerts.contains("but that fails"), "{shown:?}");
    assert!(!shown.alerts.contains("[resolved]"), "{shown:?}");
}

#[test]
fn a_healthy_move_is_progress_everywhere() {
    for state in ["a move copies", "a move has stopped its task"] {
        let shown = shown(state, Role::Admin);

        assert!(shown.terminal.starts_with("In progress:"), "{shown:?}");
        assert!(shown.cards.starts_with("(idle)"), "{shown:?}");
        assert_eq!(shown.alerts, "");
    }
}

#[test]
fn an_address_that_is_not_delivered_is_a_problem_everywhere() {
    let shown = shown("an address is not delivered", Role::Admin);

    for text in [shown.terminal, shown.cards, shown.alerts] {
        assert!(text.contains("the network does not deliver it"), "{text}");
    }
}

#[test]
fn only_a_standby_that_can_take_over_is_offered() {
    for (state, is_offered) in [
        ("the primary is down", true),
        ("the primary is down, and the standby incomplete", false),
        ("the primary and the standby are down", false),
    ] {
        let shown = shown(state, Role::Admin);

        assert_eq!(
            shown.terminal.contains("To use the standby"),
            is_offered,
            "{shown:?}"
        );
        for page in [&shown.cards, &shown.data_page] {
            assert_eq!(page.contains("[Use the standby"), is_offered, "{shown:?}");
        }
    }
}

#[test]
fn a_dead_node_has_one_button_with_its_cost_but_not_for_a_viewer() {
    let state = "the primary of two volumes is down";

    let cards = shown(state, Role::Admin).cards;
    assert_eq!(cards.matches("[Use ").count(), 1, "{cards}");
    assert!(
        cards.contains("[Use 2 standbys, and lose up to 22s of changes]"),
        "{cards}"
    );

    let cards = shown(state, Role::Viewer).cards;
    assert!(!cards.contains("[Use "), "{cards}");
    assert!(cards.contains("`skep volume failover files`"), "{cards}");
}
