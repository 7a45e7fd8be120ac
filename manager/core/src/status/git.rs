//! Whether the stacks are what their followed repositories say.

use super::{ClusterView, deployment};
use crate::requests::stacks;
use crate::state::State;
use crate::state::deployments::DeploymentStep;
use crate::state::git::{Pause, Repository};
use common::Name;
use common::formats::text::quoted;
use common::stack::git::{GitSource, RepositoryView, short_commit};
use common::status::Progress;
use common::status::problem::{Problem, ProblemKind, Subject};
use common::status::stack::StackView;

pub fn repositories(state: &State) -> Vec<RepositoryView> {
    let all = state.git().repositories.iter();
    all.map(|(source, it)| repository(state, source, it))
        .collect()
}

pub fn repository(state: &State, source: &GitSource, stored: &Repository) -> RepositoryView {
    let stacks = state.git().stacks_of(source);

    RepositoryView {
        source: source.clone(),
        keys: stored.keys.clone(),
        check: stored.check.clone(),
        stacks: stacks
            .map(|(name, it)| (name.clone(), it.clone()))
            .collect(),
    }
}

/// Returns all stacks, each with its commit if it has one.
pub fn stack_views(state: &State) -> Vec<StackView> {
    let git = state.git();
    let mut views = Vec::new();

    for (name, services) in stacks::list(state) {
        let source = git.stacks.get(name).map(|it| &it.origin.source);
        let follows = source.filter(|it| git.is_followed(it)).cloned();
        let version = state.stack_history(name).last();

        views.push(StackView {
            name: name.clone(),
            services,
            commit: version.and_then(|it| it.file.commit.clone()),
            is_paused: follows.is_some() && state.pause_of(name).is_some(),
            follows,
        });
    }
    views
}

pub(super) fn problems(view: ClusterView<'_>, source: &GitSource) -> Vec<Problem> {
    let git = view.state.git();
    let subject = Subject::Repository(source.clone());

    let Some(check) = &git.repositories[source].check else {
        let summary = format!("the leader reads the repository {source}");
        return vec![Problem::new(
            ProblemKind::Progressing,
            subject,
            summary,
            "skep stack follow",
        )];
    };
    if let Some(failure) = &check.failure {
        let summary = format!("the repository {source} cannot be read");
        let command = format!("skep stack follow {}", quoted(source));
        let problem = Problem::new(ProblemKind::NotDeployed, subject, summary, command);
        return vec![problem.because(failure.clone())];
    }

    let mut problems = Vec::new();
    for (folder, reason) in &check.refused {
        let commit = check.commit.as_deref().unwrap_or_default();
        let command = format!("skep stack deploy {}", quoted(folder));
        problems.push(not_deployed(folder, commit, command).because(reason.clone()));
    }

    for (stack, origin) in git.stacks_of(source) {
        if check.refused.contains_key(&origin.source) {
            continue;
        }

        let (reason, command) = match view.state.pause_of(stack) {
            None => (failure_of(view, stack), format!("skep stack watch {stack}")),
            Some(pause @ Pause::Overridden) => (
                Some(format!(
                    "the stack {stack} {pause}: if that commit was bad, push its revert first"
                )),
                format!("skep stack deploy {}", quoted(&origin.source)),
            ),
            // A user wants that nothing runs.
            Some(Pause::Stopped | Pause::Removed) => continue,
        };
        if reason.is_some() {
            problems.push(not_deployed(&origin.source, &origin.commit, command).because(reason));
        }
    }
    problems
}

fn not_deployed(folder: &GitSource, commit: &str, command: String) -> Problem {
    let summary = format!(
        "commit {} of {folder} is not deployed",
        short_commit(commit)
    );
    let subject = Subject::Repository(folder.clone());
    Problem::new(ProblemKind::NotDeployed, subject, summary, command)
}

/// Returns why a commit that the cluster has accepted does not run.
fn failure_of(view: ClusterView<'_>, stack: &Name) -> Option<String> {
    match &view.state.deployment(stack)?.step {
        DeploymentStep::Migration(_) | DeploymentStep::DataRollback(_) => None,
        DeploymentStep::Stopped(reason) => Some(reason.to_string()),
        DeploymentStep::Rollout(revisions) => match deployment::rollout(view, revisions) {
            Progress::Failed { reason, .. } => Some(reason),
            Progress::Converged | Progress::Progressing { .. } => None,
        },
    }
}
