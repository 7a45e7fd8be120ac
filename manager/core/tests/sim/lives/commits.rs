//! The owner pushes each edit to a repository that the cluster follows.
//!
//! No question is asked for a commit, so the ledger excuses nothing that it does.

use super::Life;
use super::file::name;
use super::steps::{Edit, Step, Which};
use crate::checks::Rule;
use common::IdGen;
use common::command::Command;
use common::config::Digest;
use common::stack::git::{GitDeployment, GitKeys, GitOrigin, GitSource, RepositoryCheck};
use manager_core::background::{JobResult, Lane};
use std::collections::BTreeSet;

pub(super) const FOLLOW: &str = "stack follow";
/// The remedy for a commit that needs a user.
pub(super) const DEPLOY_COMMIT: &str = "stack deploy REPOSITORY";
pub(super) const DEPLOYED: &str = "# the cluster deploys the commit";

/// A look that the leader has not asked for comes in one of so many ticks.
const LOOK_TICKS: u64 = 20;

#[derive(Debug, Default)]
pub(super) struct Repository {
    /// The commits that were deployed, also those that a recovery has made the cluster forget.
    deployed: BTreeSet<String>,
}

pub(super) fn add_to(steps: &mut Vec<Step>, seed: u64) {
    let mut random = IdGen::from_seed(seed);

    let push = Step::Deploy(Edit::Nothing);
    for step in [push, push, Step::Type(DEPLOY_COMMIT, Which::Primary)].repeat(3) {
        let position = steps.len() - random.below(steps.len() as u64 * 3 / 4) as usize;
        steps.insert(position, step);
    }
    steps.insert(0, Step::Type(FOLLOW, Which::Primary));
}

fn source() -> GitSource {
    "ssh://nas/stacks.git#main:shop"
        .parse()
        .expect("a repository")
}

impl Life {
    pub(super) fn follow_repository(&mut self) {
        self.tell(format!("skep {FOLLOW}"));
        self.world.execute(&Command::FollowRepository {
            source: source(),
            keys: GitKeys::default(),
        });
        self.repository = Some(Repository::default());
    }

    /// A look deploys as a client, so one may also come from the process of a former leader.
    pub(super) fn look_at_repository(&mut self) {
        let is_asked = self.world.job_of(&Lane::Repositories).is_some();
        if !is_asked && (self.repository.is_none() || !self.world.one_in(LOOK_TICKS)) {
            return;
        }

        let commit = GitDeployment {
            is_automatic: true,
            ..self.newest_commit()
        };
        let check = RepositoryCheck {
            commit: Some(commit.origin.commit.clone()),
            ..RepositoryCheck::default()
        };
        self.deploy_commit(commit);

        if is_asked {
            self.world
                .end_job(Lane::Repositories, JobResult::Look(Ok(check)));
        }
    }

    pub(super) fn deploy_commit_by_hand(&mut self) {
        self.tell(format!("skep {DEPLOY_COMMIT}"));
        self.deploy_commit(self.newest_commit());
    }

    fn deploy_commit(&mut self, commit: GitDeployment) {
        let before = self.world.log.state().version();
        let is_refused = self.request_deployment("shop", Some(&commit)).is_err();
        let is_stored = !is_refused && self.world.log.state().version() != before;
        let Some(repository) = self.repository.as_mut().filter(|_| is_stored) else {
            return;
        };

        let is_repeated = !repository.deployed.insert(commit.origin.commit);
        if commit.is_automatic {
            self.tell(DEPLOYED.to_owned());
        }
        if commit.is_automatic && is_repeated {
            let detail = "a commit is deployed twice, with its migration".to_owned();
            self.world.report_violation(Rule::KeepsWrites, detail);
        }
    }

    fn newest_commit(&self) -> GitDeployment {
        let known = self.world.log.state().git().stacks.get(&name("shop"));

        GitDeployment {
            origin: GitOrigin {
                source: source(),
                commit: self.file.version.to_string(),
                inputs: Digest([self.file.version as u8; 32]),
                initial_data: Default::default(),
            },
            is_automatic: false,
            previous_commit: known.map(|it| it.origin.commit.clone()),
        }
    }
}
