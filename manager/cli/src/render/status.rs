//! Output of `skep status`.

use super::wrapped;
use crate::args::format::Format;
use proto::v1::{ListProblemsResponse, Problem, list_problems_response::Count};
use serde_json::json;

pub(crate) fn page(
    status: &ListProblemsResponse,
    format: Format,
    columns: Option<usize>,
) -> String {
    let problems = &status.problems;
    let [managers, nodes, services] =
        [status.managers, status.nodes, status.services].map(Option::unwrap_or_default);
    if format == Format::Json {
        let problem = |it: &Problem| json!({"Kind": it.kind, "Subject": it.subject, "Text": it.text, "Command": it.command});
        let count = |it: Count| json!({"Healthy": it.healthy, "Total": it.total});
        let json = json!({
            "Problems": problems.iter().map(problem).collect::<Vec<_>>(),
            "Managers": count(managers), "Nodes": count(nodes), "Services": count(services),
        });
        return format!("{json}\n");
    }
    let problem =
        |it: &Problem| format!("{}    {}\n", wrapped("- ", &it.text, columns), it.command);
    let line =
        |name: &str, it: Count, state| format!("{name:10}{} of {} {state}\n", it.healthy, it.total);
    [
        if problems.is_empty() {
            "Nothing needs attention.\n"
        } else {
            "Needs attention:\n"
        }
        .to_owned(),
        problems.iter().map(problem).collect::<String>() + "\n",
        line("Managers:", managers, "reachable"),
        line("Nodes:", nodes, "ready"),
        line("Services:", services, "in their desired state"),
    ]
    .concat()
}
