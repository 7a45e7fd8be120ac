//! The forecast: the table of `skep status`, and the output of `skep why NODE`.

use super::status::problem_as_json;
use super::why::remedy_as_json;
use super::{problems, wrapped};
use crate::args::format::Format;
use common::forecast::{Affected, Caveat, Effect, Forecast, NodeForecast, Outcome};
use common::time::millis;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

const NODE_HEADING: &str = "IF THIS FAILS";

/// Returns the table after an empty line, or nothing if the forecast is empty.
pub(super) fn table(forecast: &Forecast, columns: Option<usize>) -> String {
    if *forecast == Forecast::default() {
        return String::new();
    }

    let lengths = forecast.nodes.iter().map(|it| it.node.as_str().len());
    let width = lengths.fold(NODE_HEADING.len(), usize::max);

    let mut text = format!("\n{NODE_HEADING:width$}   THEN\n");
    for node in &forecast.nodes {
        let mut name = node.node.as_str();
        for line in node.summary() {
            text += &wrapped(&format!("{name:width$}   "), &line, columns);
            name = "";
        }
    }

    if let Some(remark) = forecast.remark() {
        text += &wrapped("", &format!("{remark} See `skep why NODE`."), columns);
    }
    text
}

/// Returns the table, and the commands that would improve it.
pub(crate) fn with_remedies(forecast: &Forecast, columns: Option<usize>) -> String {
    let mut text = table(forecast, columns);

    let mut advised = BTreeSet::new();
    for remedy in forecast.nodes.iter().flat_map(|it| &it.remedies) {
        if advised.insert(&remedy.command) {
            text += &problems::remedy(remedy);
        }
    }
    text
}

pub(super) fn as_json(forecast: &Forecast) -> Value {
    json!({
        "Nodes": forecast.nodes.iter().map(node_as_json).collect::<Vec<_>>(),
        "Omitted": forecast.omitted,
        "Unexamined": forecast.unexamined,
    })
}

pub(crate) fn node_page(forecast: &NodeForecast, format: Format, columns: Option<usize>) -> String {
    match format {
        Format::Table => node_as_text(forecast, columns),
        Format::Json => format!("{}\n", node_as_json(forecast)),
    }
}

fn node_as_text(forecast: &NodeForecast, columns: Option<usize>) -> String {
    let mut lines: Vec<String> = forecast.effects.iter().map(ToString::to_string).collect();
    if lines.is_empty() {
        lines.push("no service is affected".to_owned());
    }
    lines.extend(forecast.quorum.consequence().map(str::to_owned));

    let mut text = format!("If {} fails:\n", forecast.node);
    text.extend(lines.iter().map(|it| wrapped("- ", it, columns)));

    if !forecast.remedies.is_empty() {
        text.push('\n');
        text.extend(forecast.remedies.iter().map(problems::remedy));
    }
    text
}

fn node_as_json(forecast: &NodeForecast) -> Value {
    json!({
        "Node": forecast.node.as_str(),
        "Quorum": forecast.quorum.as_str(),
        "Effects": forecast.effects.iter().map(effect_as_json).collect::<Vec<_>>(),
        "Remedies": forecast.remedies.iter().map(remedy_as_json).collect::<Vec<_>>(),
    })
}

fn effect_as_json(effect: &Effect) -> Value {
    let seconds = |time: &Duration| millis(*time).div_ceil(1_000);

    let mut json = match &effect.outcome {
        Outcome::Continues => json!({ "Outcome": "continues" }),
        Outcome::BackWithin(time) => json!({ "Outcome": "back", "WithinSeconds": seconds(time) }),
        Outcome::StaysDown(it) => json!({ "Outcome": "down", "Problem": problem_as_json(it) }),
    };
    match &effect.subject {
        Affected::Service(name) => json["Service"] = name.as_str().into(),
        Affected::Address(address) => json["Address"] = address.to_string().into(),
    }
    json["Text"] = effect.to_string().into();

    let mut loss = None;
    for caveat in &effect.caveats {
        if let Caveat::LosesChanges(time) = caveat {
            loss = loss.max(Some(seconds(time)));
        }
    }
    json["LostSecondsMax"] = loss.into();
    json
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::forecast::QuorumOutcome;

    #[test]
    fn the_lines_of_a_node_stay_in_their_column() {
        let node = NodeForecast {
            node: "rasp1".parse().unwrap(),
            quorum: QuorumOutcome::Lost,
            effects: Vec::new(),
            remedies: Vec::new(),
        };
        let forecast = Forecast {
            nodes: vec![node],
            ..Forecast::default()
        };

        let expected = "
IF THIS FAILS   THEN
rasp1           no running service is affected
                nothing can be deployed or moved
                until it is back
";
        assert_eq!(table(&forecast, Some(50)), expected);
    }
}
