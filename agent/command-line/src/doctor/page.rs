//! The text of `doctor`: a paragraph for each machine, with a line for each check. The commands
//! below a fault are never wrapped, so that they can be pasted.

use super::Examination;
use common::doctor::{Check, Link, MachineReport, NodePort, Outcome};
use common::formats::text::{one_line, wrapped};

/// The widths of the columns, with the gap that follows each.
const OUTCOME_WIDTH: usize = 9;
const TOPIC_WIDTH: usize = 13;
const INDENT: &str = "  ";

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Style {
    /// The width of the terminal, if there is one.
    pub(super) columns: Option<usize>,
    pub(super) has_colors: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    Faults,
    AllChecks,
    Everything,
}

pub(super) fn page(examination: &Examination, detail: Detail, style: Style) -> String {
    let reports = &examination.reports;

    let mut text = match detail {
        Detail::Faults => overview(reports, style),
        Detail::AllChecks | Detail::Everything => String::new(),
    };
    for report in reports {
        let is_shown = |it: &&Check| detail != Detail::Faults || it.outcome.is_fault();
        let checks: Vec<&Check> = report.checks.iter().filter(is_shown).collect();
        if !checks.is_empty() {
            text += &format!("\n{}\n", heading(report));
            text.extend(checks.iter().map(|it| check(it, style)));
        }
        if detail == Detail::Everything {
            text += &details(report, reports, style);
        }
    }

    for note in &examination.notes {
        text += &format!("\n{note}\n");
    }
    text += &how_to_fix(reports);
    if total(reports, Outcome::Problem) == 0 {
        text += &format!("\nFound {}.\n", summary(reports));
    }
    text.trim_start().to_owned()
}

/// Returns only the faults, for commands that have printed something else before.
pub(super) fn faults(reports: &[MachineReport], style: Style) -> String {
    let mut text = String::new();
    for report in reports.iter().filter(|it| it.faults().next().is_some()) {
        text += &format!("\nNeeds attention on {}:\n", heading(report));
        text.extend(report.faults().map(|it| check(it, style)));
    }
    text + &how_to_fix(reports)
}

pub(super) fn total(reports: &[MachineReport], outcome: Outcome) -> usize {
    let checks = reports.iter().flat_map(|it| &it.checks);
    checks.filter(|it| it.outcome == outcome).count()
}

/// Returns a text such as `1 problem` or `2 problems`.
pub(super) fn count(number: usize, noun: &str) -> String {
    match number {
        0 => format!("no {noun}s"),
        1 => format!("1 {noun}"),
        _ => format!("{number} {noun}s"),
    }
}

fn summary(reports: &[MachineReport]) -> String {
    let problems = count(total(reports, Outcome::Problem), "problem");
    match total(reports, Outcome::Warning) {
        0 => problems,
        warnings => format!("{problems}, {}", count(warnings, "warning")),
    }
}

/// Returns a table with a line for each node.
fn overview(reports: &[MachineReport], style: Style) -> String {
    let address = |it: &MachineReport| it.address.map(|it| it.to_string()).unwrap_or_default();
    let names = reports.iter().map(|it| it.name.chars().count());
    let name_width = names.max().unwrap_or(0).max(7);
    let addresses = reports.iter().map(|it| address(it).len());
    let address_width = addresses.max().unwrap_or(0).max(7);

    let row = |name: &str, address: &str, result: &str| {
        format!("{name:name_width$}   {address:address_width$}   {result}\n")
    };
    let mut text = row("NODE", "ADDRESS", "RESULT");
    for report in reports {
        text += &row(&report.name, &address(report), &result(report, style));
    }
    text
}

fn result(report: &MachineReport, style: Style) -> String {
    let mut parts = Vec::new();
    for outcome in [Outcome::Problem, Outcome::Warning] {
        let number = total(std::slice::from_ref(report), outcome);
        if number > 0 {
            parts.push(colored(&count(number, outcome.as_str()), outcome, style));
        }
    }

    if parts.is_empty() {
        return colored("ok", Outcome::Passed, style);
    }
    parts.join(", ")
}

fn heading(report: &MachineReport) -> String {
    let name = one_line(&report.name);
    match report.address {
        Some(address) => format!("{name} ({address})"),
        None => name,
    }
}

fn check(check: &Check, style: Style) -> String {
    let outcome = check.outcome;
    let prefix = format!(
        "{INDENT}{outcome:OUTCOME_WIDTH$}{:TOPIC_WIDTH$}",
        check.topic
    );
    let margin = " ".repeat(prefix.len());

    // The color is added last, because it has no width.
    let plain = wrapped(&prefix, &check.text, style.columns);
    let word = outcome.as_str();
    let mut text = plain.replacen(word, &colored(word, outcome, style), 1);

    for command in &check.fix.commands {
        let command = console::style(one_line(command)).bold();
        text += &format!(
            "{margin}{INDENT}{}\n",
            command.force_styling(style.has_colors)
        );
    }
    if !check.fix.advice.is_empty() {
        text += &wrapped(&format!("{margin}- "), &check.fix.advice, style.columns);
    }
    text
}

fn colored(text: &str, outcome: Outcome, style: Style) -> String {
    let text = console::style(text).force_styling(style.has_colors);
    let styled = match outcome {
        Outcome::Passed => text.green(),
        Outcome::Skipped => text.dim(),
        Outcome::Warning => text.yellow(),
        Outcome::Problem => text.red().bold(),
    };
    styled.to_string()
}

/// Returns the links of a machine, and what skep has added to it.
fn details(report: &MachineReport, all: &[MachineReport], style: Style) -> String {
    let line = |label: &str, text: &str| {
        let prefix = format!("{INDENT}{:OUTCOME_WIDTH$}{label:TOPIC_WIDTH$}", "");
        wrapped(&prefix, text, style.columns)
    };

    let mut text = String::new();
    for link in &report.links {
        let other = all.iter().find(|it| it.address == Some(link.address));
        let name = other.map_or_else(|| link.address.to_string(), |it| it.name.clone());
        text += &line("link", &format!("to {name}: {}", measurements(link)));
    }
    for added in &report.added {
        text += &line("added", added);
    }
    text
}

fn measurements(link: &Link) -> String {
    let millis = |micros: u32| format!("{:.1} ms", f64::from(micros) / 1e3);
    let blocked = |port: &NodePort| format!("{port} blocked");

    let mut parts: Vec<String> = link.blocked.iter().map(blocked).collect();
    parts.extend(
        link.tunnel_micros
            .map(|it| format!("tunnel {}", millis(it))),
    );
    parts.extend(
        link.encrypted_micros
            .map(|it| format!("encrypted tunnel {}", millis(it))),
    );
    parts.extend(link.path_mtu.map(|it| format!("MTU {it}")));

    if parts.is_empty() {
        return "connects".to_owned();
    }
    parts.join(", ")
}

fn how_to_fix(reports: &[MachineReport]) -> String {
    let mut text = String::new();
    for report in reports {
        let automatic = report.faults().filter(|it| it.fix.is_automatic);
        let mut topics: Vec<&str> = automatic.map(|it| it.topic.as_str()).collect();
        topics.dedup();

        if !topics.is_empty() {
            text += &format!(
                "On {}, `sudo {} doctor --fix` runs the commands for: {}.\n",
                one_line(&report.name),
                report.kind.program(),
                topics.join(", ")
            );
        }
    }

    if text.is_empty() {
        return text;
    }
    format!("\n{text}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::doctor::{Fix, Topic};
    use common::node::NodeKind;
    use expect_test::expect;

    fn cluster() -> Examination {
        let healthy = MachineReport {
            checks: vec![Check::passed(Topic::Engine, "Docker Engine 26.1.5")],
            ..MachineReport::new(
                "rasp1".to_owned(),
                Some([10, 0, 0, 1].into()),
                NodeKind::Full,
            )
        };

        let mut faulty = MachineReport::new(
            "kitchen-zero".to_owned(),
            Some([10, 0, 0, 20].into()),
            NodeKind::AgentOnly,
        );
        faulty.checks = vec![
            Check::skipped(Topic::Kernel, "no list of modules"),
            Check {
                topic: Topic::Firewall,
                outcome: Outcome::Problem,
                text: "ufw blocks 7374/tcp (image copies), 7374/udp (heartbeats)\u{1b}[2J"
                    .to_owned(),
                fix: Fix::automatic(["sudo ufw prepend allow from 10.0.0.0/24 to any app skep"]),
            },
            Check {
                topic: Topic::Power,
                outcome: Outcome::Warning,
                text: "the voltage has been too low".to_owned(),
                fix: Fix::advice("use the official power supply and a short cable"),
            },
        ];
        faulty.links = vec![Link {
            address: [10, 0, 0, 1].into(),
            blocked: vec![NodePort::HEARTBEATS],
            tunnel_micros: Some(420),
            encrypted_micros: None,
            path_mtu: Some(1_500),
        }];
        faulty.added = vec!["device vxskep".to_owned()];

        Examination {
            reports: vec![healthy, faulty],
            own_name: None,
            notes: Vec::new(),
        }
    }

    #[test]
    fn a_cluster_has_an_overview_and_only_the_faults() {
        let narrow = Style {
            columns: Some(70),
            has_colors: false,
        };
        expect![[r#"
            NODE           ADDRESS     RESULT
            rasp1          10.0.0.1    ok
            kitchen-zero   10.0.0.20   1 problem, 1 warning

            kitchen-zero (10.0.0.20)
              problem  firewall     ufw blocks 7374/tcp (image copies), 7374/udp
                                    (heartbeats) [2J
                                      sudo ufw prepend allow from 10.0.0.0/24 to any app skep
              warning  power        the voltage has been too low
                                    - use the official power supply and a short
                                      cable

            On kitchen-zero, `sudo skep-agent doctor --fix` runs the commands for: firewall.
        "#]]
        .assert_eq(&page(&cluster(), Detail::Faults, narrow));
    }

    #[test]
    fn everything_includes_the_links_and_what_skep_has_added() {
        expect![[r#"
            rasp1 (10.0.0.1)
              ok       engine       Docker Engine 26.1.5

            kitchen-zero (10.0.0.20)
              skipped  kernel       no list of modules
              problem  firewall     ufw blocks 7374/tcp (image copies), 7374/udp (heartbeats) [2J
                                      sudo ufw prepend allow from 10.0.0.0/24 to any app skep
              warning  power        the voltage has been too low
                                    - use the official power supply and a short cable
                       link         to rasp1: 7374/udp blocked, tunnel 0.4 ms, MTU 1500
                       added        device vxskep

            On kitchen-zero, `sudo skep-agent doctor --fix` runs the commands for: firewall.
        "#]]
        .assert_eq(&page(&cluster(), Detail::Everything, Style::default()));
    }

    #[test]
    fn other_commands_print_nothing_about_a_healthy_machine() {
        assert_eq!(faults(&cluster().reports[..1], Style::default()), "");
    }
}
