//! Requests that follow a git repository, and the rules for deploying its commits without a user.

use super::{Answer, conflict, stacks};
use crate::state::State;
use crate::state::change::Change;
use crate::state::git::{GitChange, Repository};
use common::Name;
use common::formats::text::quoted;
use common::stack::git::{GitDeployment, GitKeys, GitOrigin, GitSource, RepositoryCheck};

/// For a repository that is followed already, this replaces the keys, and causes another look.
pub fn follow(state: &State, source: GitSource, keys: GitKeys) -> Answer<Change> {
    let mut others = state.git().repositories.keys().filter(|it| **it != source);
    if let Some(other) = others.find(|it| it.includes(&source) || source.includes(it)) {
        return conflict(format!(
            "the cluster follows {other}, which overlaps with that"
        ));
    }

    Ok(change(GitChange::Follow { source, keys }))
}

/// A URL that is not followed itself means all of its branches and folders. The stacks stay.
pub fn unfollow(state: &State, given: &GitSource) -> Answer<Vec<Change>> {
    let mut sources = Vec::from_iter(state.git().repositories.keys().cloned());
    if sources.contains(given) {
        sources.retain(|it| it == given);
    } else {
        sources.retain(|it| it.url() == given.to_string());
    }

    if sources.is_empty() {
        return conflict(format!(
            "{given} is not followed: `skep stack follow` lists what is"
        ));
    }
    Ok(sources
        .into_iter()
        .map(GitChange::Unfollow)
        .map(change)
        .collect())
}

/// Returns the change that records the commit of a deployment, unless that needs a user.
pub fn record_commit(state: &State, stack: &Name, deployment: &GitDeployment) -> Answer<Change> {
    if deployment.is_automatic {
        check_automatic(state, stack, deployment)?;
    }

    Ok(change(GitChange::Deployed {
        stack: stack.clone(),
        origin: deployment.origin.clone(),
    }))
}

/// Returns the change that must come before all others of the deployment.
pub fn guard(stack: &Name, deployment: &GitDeployment) -> Option<Change> {
    let guard = GitChange::RequireNoPause(stack.clone());
    deployment.is_automatic.then(|| change(guard))
}

/// Returns the change that stores the result of a look, unless that says nothing new. `before` is
/// the repository as it was when the look began.
pub fn record_check(
    source: &GitSource,
    before: &Repository,
    check: RepositoryCheck,
) -> Option<Change> {
    // Errors such as "no answer after 3012 ms" must not cause a write each minute.
    let essence = |check: &RepositoryCheck| {
        let mut check = check.clone();
        for reason in check.failure.iter_mut().chain(check.refused.values_mut()) {
            reason.retain(|it| !it.is_numeric());
        }
        check
    };
    if before.check.as_ref().map(essence) == Some(essence(&check)) {
        return None;
    }

    Some(change(GitChange::Checked {
        source: source.clone(),
        base: before.version,
        check,
    }))
}

/// Returns the warning for a deployment by hand or a rollback, if the stack follows a repository.
pub fn pause_warning(state: &State, stack: &Name) -> Option<String> {
    let source = &state.git().stacks.get(stack)?.origin.source;

    state.git().is_followed(source).then(|| {
        format!(
            "after a change by hand, {stack} gets no commits until you run `skep stack deploy {}`",
            quoted(source)
        )
    })
}

fn check_automatic(state: &State, stack: &Name, deployment: &GitDeployment) -> Answer<()> {
    let git = state.git();
    let new = &deployment.origin;
    let known = git.stacks.get(stack).map(|it| &it.origin);

    if !git.is_followed(&new.source) {
        return conflict("the repository is no longer followed".to_owned());
    }
    if let Some(other) = known.filter(|it| it.source != new.source) {
        return conflict(format!("the stack {stack} is from {}", other.source));
    }
    if let Some(pause) = state.pause_of(stack) {
        return conflict(format!("the stack {stack} {pause}"));
    }

    let is_repeated = known.is_some_and(|it| it.has_same_files(new));
    if is_repeated || known.map(|it| &it.commit) != deployment.previous_commit.as_ref() {
        return conflict(format!("the stack {stack} was deployed meanwhile"));
    }

    match known {
        Some(old) => check_initial_data(old, new),
        None => {
            check_not_forgotten(state, new)?;
            check_not_renamed(state, stack, new)
        }
    }
}

fn check_not_forgotten(state: &State, new: &GitOrigin) -> Answer<()> {
    for (source, repository) in &state.git().repositories {
        if repository.is_recovered && source.includes(&new.source) {
            return conflict(format!(
                "the cluster was recovered, and may have forgotten this stack and its data. To get \
                 all new folders again, run `skep stack follow {}`",
                quoted(source)
            ));
        }
    }
    Ok(())
}

/// Data is never overwritten, so such a commit would count as deployed without having an effect.
fn check_initial_data(old: &GitOrigin, new: &GitOrigin) -> Answer<()> {
    for (path, digest) in &new.initial_data {
        if old.initial_data.get(path).is_some_and(|it| it != digest) {
            return conflict(format!(
                "{path} has changed, but the tasks keep their own files there, because its mount \
                 lacks `:ro`"
            ));
        }
    }
    Ok(())
}

fn check_not_renamed(state: &State, stack: &Name, new: &GitOrigin) -> Answer<()> {
    for (name, other) in &state.git().stacks {
        if other.origin.source == new.source && !stacks::services(state, name).is_empty() {
            return conflict(format!(
                "the stack {name} is now called {stack}, and would start without its data"
            ));
        }
    }
    Ok(())
}

fn change(change: GitChange) -> Change {
    Change::Git(Box::new(change))
}
