//! Parses the output of `iptables -S`, which has the rules of ufw too.

use super::rules::{Action, BaseChain, Hook, Rule, Table, Test};
use common::network::Subnet;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

const INPUT: &str = "INPUT";
const FORWARD: &str = "FORWARD";

pub fn parse_iptables(output: &str) -> Table {
    let mut drops_by_default = false;
    let mut chains: BTreeMap<String, Vec<Rule>> = BTreeMap::new();

    for line in output.lines() {
        match words(line)[..] {
            ["-P", INPUT, policy] => drops_by_default = policy != "ACCEPT",
            ["-A", chain, ref options @ ..] => {
                let rules = chains.entry(chain.to_owned()).or_default();
                rules.push(rule(options));
            }
            _ => {}
        }
    }

    let input = BaseChain {
        name: INPUT.to_owned(),
        hook: Hook::Input,
        drops_by_default,
    };
    // Docker sets the policy to DROP, and skep accepts its packets before that, in `DOCKER-USER`.
    // So only a rule in front of those can block them.
    let forward = BaseChain {
        name: FORWARD.to_owned(),
        hook: Hook::Forward,
        drops_by_default: false,
    };
    Table {
        name: None,
        base_chains: vec![input, forward],
        chains,
    }
}

/// Splits a line at spaces. A comment in quotes is one word, because it may look like an option.
fn words(line: &str) -> Vec<&str> {
    let mut is_quoted = false;
    let mut previous = ' ';
    let is_separator = |character: char| {
        if character == '"' && previous != '\\' {
            is_quoted = !is_quoted;
        }
        previous = character;
        character == ' ' && !is_quoted
    };

    line.split(is_separator).collect()
}

fn rule(mut words: &[&str]) -> Rule {
    let mut tests = Vec::new();
    let mut is_negated = false;

    let action = loop {
        let (test, rest) = match words {
            [] => break Action::Continue,
            ["-j", target, ..] => break action(target),
            ["-g", target, ..] => break Action::Goto((*target).to_owned()),
            ["!", rest @ ..] => {
                is_negated = true;
                words = rest;
                continue;
            }
            [option, value, rest @ ..] if !value.starts_with(['-', '!']) => {
                (test(option, value).unwrap_or(Test::Unknown), rest)
            }
            [_, rest @ ..] => (Test::Unknown, rest),
        };

        tests.push(if is_negated { test.negated() } else { test });
        is_negated = false;
        words = rest;
    };

    Rule { tests, action }
}

fn action(target: &str) -> Action {
    match target {
        // A program decides about the packets in a queue.
        "ACCEPT" | "NFQUEUE" => Action::Accept,
        "DROP" | "REJECT" => Action::Drop,
        "RETURN" => Action::Return,
        // A target such as LOG acts like an empty chain.
        chain => Action::Jump(chain.to_owned()),
    }
}

fn test(option: &str, value: &str) -> Option<Test> {
    let items = || value.split(',');
    let subnet = || Subnet::parse_subnet_or_address(value).ok();
    let device = || vec![value.replace('+', "*")];

    let test = match option {
        "-m" | "--comment" => Test::Constant(true),
        "-p" => Test::Protocol(vec![value.to_owned()]),
        "--dport" | "--dports" => Test::Port(items().map(ports).collect::<Option<_>>()?),
        "-s" => Test::Source(vec![subnet()?]),
        "-d" => Test::Destination(vec![subnet()?]),
        "-i" => Test::InputDevice(device()),
        "--ctstate" | "--state" => Test::Constant(items().any(|it| it == "NEW")),
        "--dst-type" => Test::Constant(items().any(|it| it == "LOCAL")),
        "--pkt-type" => Test::Constant(value == "unicast"),
        _ => return None,
    };
    Some(test)
}

/// Parses `80` or `80:90`.
fn ports(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once(':').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?)
}
