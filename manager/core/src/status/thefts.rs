//! The stolen keys that the cluster has yet to replace.

use crate::state::State;
use common::domains::DomainName;
use common::node::Node;
use common::status::problem::{Problem, ProblemKind, Subject};

pub fn problems(state: &State) -> Vec<Problem> {
    let mut problems = Vec::from_iter(of_cluster_keys(state));

    let left_out = state.ca_rotation().left_out.iter();
    problems.extend(left_out.filter_map(|it| Some(of_left_out(state.node(*it)?))));

    let mut sites = state.names_with_tls();
    sites.retain(|it| state.domains().has_stolen_key(it));
    problems.extend(sites.into_iter().map(|it| of_site(state, it)));
    problems
}

fn of_cluster_keys(state: &State) -> Option<Problem> {
    if !state.is_replacing_keys() {
        return None;
    }

    let awaited: Vec<&str> = state.nodes_to_renew().map(|it| it.name.as_str()).collect();
    let reason = (!awaited.is_empty()).then(|| {
        format!(
            "it is waiting for {}. To go on without nodes that are down, run `skep ca --rotate \
             --stolen`",
            awaited.join(", ")
        )
    });

    let summary = "the cluster is still replacing its stolen keys";
    let problem = Problem::new(
        ProblemKind::Stolen,
        Subject::Cluster,
        summary,
        "skep node ls",
    );
    Some(problem.because(reason))
}

fn of_left_out(node: &Node) -> Problem {
    let name = &node.name;
    let program = node.kind.program();
    let summary = format!("node {name} has missed the new keys, and must rejoin");
    let fix =
        format!("run `{program} rejoin --manager-token TOKEN MANAGER` on it. It keeps its volumes");

    let subject = Subject::Node(name.clone());
    Problem::new(
        ProblemKind::Stolen,
        subject,
        summary,
        "skep join-token manager",
    )
    .because(fix)
}

fn of_site(state: &State, name: &DomainName) -> Problem {
    let issuer = state.issuer_for(name);
    let summary = format!("{name} still uses a stolen key");
    let fix = if issuer.is_secret() {
        format!("put a certificate with a new key into the {issuer}")
    } else {
        format!("skep is getting a new certificate from {issuer}")
    };

    let subject = Subject::Domain(name.clone());
    Problem::new(ProblemKind::Stolen, subject, summary, "skep domain ls").because(fix)
}
