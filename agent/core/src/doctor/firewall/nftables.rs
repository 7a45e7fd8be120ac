//! Parses the output of `nft --json`, which has the rules of firewalld too. `man libnftables-json`
//! describes the format.

use super::rules::{Action, BaseChain, Hook, Rule, Table, Test};
use common::network::Subnet;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The tables of skep and of Docker Engine are not the user's firewall.
const OWN_TABLE_PREFIXES: [&str; 2] = ["skep-", "docker-"];
/// iptables stores its rules in these tables and chains. `nft` cannot show all of their tests.
const IPTABLES_TABLES: [&str; 3] = ["filter", "mangle", "security"];
const IPTABLES_CHAINS: [&str; 2] = ["INPUT", "FORWARD"];

/// Returns the tables that can drop skep's packets, such as `inet filter`. The argument is the
/// output of `nft --json list chains`.
pub fn filtering_tables(output: &str) -> Option<BTreeSet<String>> {
    let listing: Value = serde_json::from_str(output).ok()?;

    let mut tables = BTreeSet::new();
    for chain in objects(&listing, "chain") {
        let Some(base_chain) = base_chain(chain) else {
            continue;
        };
        let family = chain["family"].as_str()?;
        let table = chain["table"].as_str()?;

        let is_of_iptables = family == "ip"
            && IPTABLES_TABLES.contains(&table)
            && IPTABLES_CHAINS.contains(&base_chain.name.as_str());
        let is_own = OWN_TABLE_PREFIXES.iter().any(|it| table.starts_with(it));
        if matches!(family, "ip" | "inet") && !is_of_iptables && !is_own {
            tables.insert(format!("{family} {table}"));
        }
    }
    Some(tables)
}

/// Parses the output of `nft --json list table NAME`.
pub fn parse_nftables(name: &str, output: &str) -> Option<Table> {
    let listing: Value = serde_json::from_str(output).ok()?;

    let mut chains: BTreeMap<String, Vec<Rule>> = BTreeMap::new();
    for rule in objects(&listing, "rule") {
        let chain = rule["chain"].as_str()?.to_owned();
        let statements = rule["expr"].as_array()?;
        chains.entry(chain).or_default().extend(rules(statements));
    }

    Some(Table {
        name: Some(name.to_owned()),
        base_chains: objects(&listing, "chain").filter_map(base_chain).collect(),
        chains,
    })
}

fn objects<'a>(listing: &'a Value, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    let all = listing["nftables"].as_array().into_iter().flatten();
    all.filter_map(move |it| it.get(kind))
}

fn base_chain(chain: &Value) -> Option<BaseChain> {
    let hook = match (chain["type"].as_str()?, chain["hook"].as_str()?) {
        ("filter", "input") => Hook::Input,
        ("filter", "forward") => Hook::Forward,
        _ => return None,
    };

    Some(BaseChain {
        name: chain["name"].as_str()?.to_owned(),
        hook,
        drops_by_default: chain["policy"] == "drop",
    })
}

/// Returns one rule, or one for each entry of a verdict map.
fn rules(statements: &[Value]) -> Vec<Rule> {
    let mut tests = Vec::new();
    for statement in statements {
        if let Some(action) = action(statement) {
            return vec![Rule { tests, action }];
        }

        match kind(statement) {
            Some(("vmap", map)) => return verdict_map(map, &tests),
            Some(("match", it)) => {
                let operator = it["op"].as_str().unwrap_or_default();
                tests.extend(comparison(&it["left"], operator, &it["right"]));
            }
            Some(("counter" | "log", _)) => {}
            Some(_) | None => tests.push(Test::Unknown),
        }
    }

    let action = Action::Continue;
    vec![Rule { tests, action }]
}

/// Splits an object with a single key, such as `{"jump": …}`.
fn kind(value: &Value) -> Option<(&str, &Value)> {
    let (key, content) = value.as_object()?.iter().next()?;
    Some((key, content))
}

fn action(statement: &Value) -> Option<Action> {
    let (kind, content) = kind(statement)?;
    let target = || content["target"].as_str().map(str::to_owned);

    match kind {
        // A program decides about the packets in a queue.
        "accept" | "queue" => Some(Action::Accept),
        "drop" | "reject" => Some(Action::Drop),
        "return" => Some(Action::Return),
        "jump" => target().map(Action::Jump),
        "goto" => target().map(Action::Goto),
        _ => None,
    }
}

fn verdict_map(map: &Value, earlier_tests: &[Test]) -> Vec<Rule> {
    let rule = |tests: Vec<Test>, action| Rule {
        tests: [earlier_tests, &tests].concat(),
        action,
    };

    // The entries of a named map are not listed.
    let Some(entries) = map["data"]["set"].as_array() else {
        return vec![rule(vec![Test::Unknown], Action::Accept)];
    };

    let of_entry = |entry: &Value| {
        let tests = comparison(&map["key"], "==", &entry[0]);
        rule(tests, action(&entry[1]).unwrap_or(Action::Continue))
    };
    entries.iter().map(of_entry).collect()
}

fn comparison(left: &Value, operator: &str, right: &Value) -> Vec<Test> {
    let test = match (test(left, right), operator) {
        (Some(test), "==" | "in") => test,
        (Some(test), "!=") => test.negated(),
        _ => Test::Unknown,
    };

    // A field of a header implies its protocol, even if the comparison is negated.
    let implied = match left["payload"]["protocol"].as_str() {
        None | Some("ip" | "th" | "ether") => Test::Constant(true),
        Some("ip6" | "icmpv6") => Test::Constant(false),
        Some(protocol) => Test::Protocol(vec![protocol.to_owned()]),
    };
    vec![implied, test]
}

fn test(left: &Value, right: &Value) -> Option<Test> {
    let (source, content) = kind(left)?;
    let field = content.get("key").or(content.get("field"))?.as_str()?;

    let items = items(right)?;
    let has = |word: &str| Test::Constant(items.iter().any(|it| it == word));
    let names = || parse_all(items, |it| it.as_str().map(str::to_owned));

    let test = match (source, field) {
        ("meta", "l4proto") | ("payload", "protocol") => Test::Protocol(names()?),
        ("payload", "dport") => Test::Port(parse_all(items, ports)?),
        ("payload", "saddr") => Test::Source(parse_all(items, subnet)?),
        ("payload", "daddr") => Test::Destination(parse_all(items, subnet)?),
        ("meta", "iif" | "iifname") => Test::InputDevice(names()?),
        ("meta", "oif" | "oifname") => Test::OutputDevice(names()?),
        ("meta", "nfproto") => has("ipv4"),
        ("meta", "pkttype") => has("host"),
        ("ct", "state") => has("new"),
        ("ct", "status") => Test::Constant(false),
        _ => return None,
    };
    Some(test)
}

/// Returns `None` for a named set, whose elements are not listed: it can be a huge blocklist.
fn items(value: &Value) -> Option<&[Value]> {
    if value.as_str().is_some_and(|it| it.starts_with('@')) {
        return None;
    }

    let items = value.get("set").unwrap_or(value);
    match items.as_array() {
        Some(several) => Some(several),
        None => Some(std::slice::from_ref(items)),
    }
}

fn parse_all<T>(items: &[Value], parse: impl Fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    items.iter().map(parse).collect()
}

fn ports(item: &Value) -> Option<RangeInclusive<u16>> {
    let port = |it: &Value| u16::try_from(it.as_u64()?).ok();
    match item.get("range") {
        Some(range) => Some(port(&range[0])?..=port(&range[1])?),
        None => Some(port(item)?..=port(item)?),
    }
}

fn subnet(item: &Value) -> Option<Subnet> {
    let Some(prefix) = item.get("prefix") else {
        return item.as_str()?.parse().ok().map(Subnet::single);
    };

    let address = prefix["addr"].as_str()?.parse().ok()?;
    Subnet::new(address, prefix["len"].as_u64()?.try_into().ok()?)
}
