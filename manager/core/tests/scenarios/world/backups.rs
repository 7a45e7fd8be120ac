//! The commands of scenarios that concern backups.
//!
//! ```text
//! backup setup             also with another folder than `/backups`
//! backup start             a user starts a run
//! backup                   does all that is due, and prints it; all jobs of nodes succeed
//! repository lacks-file    what later checks find: `sound`, `lacks-file` or `corrupt-file`
//! backup check             a user checks the repository; `backup check --read-data` reads all
//! restore data a           restores the last backup, and prints what the user has confirmed
//! stolen a                 removes the node, and prints what the user has confirmed
//! restore-cluster          like `skep restore --from`, on the node a
//! save-state               a later recovery uses this state
//! recover                  like `skep recover`, on the node a
//! remedies db              prints the commands that `skep why` suggests
//! ```

use super::World;
use common::backup::{BackupRepository, BackupSettings, BackupWork, SavedSnapshot};
use common::command::VolumeRestore;
use common::secret::Secret;
use common::volume::PathState;
use manager_core::features::backups::{Assignment, Step, next_step};
use manager_core::requests::backups;
use manager_core::requests::recovery::{Recovered, recover};
use manager_core::requests::thefts;
use manager_core::state::backups::{BackupChange, CheckResult, PartResult};
use manager_core::state::change::Change;
use manager_core::state::outcome::Event;

/// What is wrong with the repository of the backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RepositoryFault {
    LacksFile,
    /// Only a check that reads all data finds this.
    CorruptFile,
}

impl World {
    /// Returns whether it is one of these commands.
    pub(super) fn backup_step(&mut self, words: &[&str]) -> bool {
        match words {
            ["backup", "setup"] => self.set_up_backups("/backups"),
            ["backup", "setup", folder] => self.set_up_backups(folder),
            ["backup", "start"] => self.commit(vec![Change::Backup(BackupChange::Start)]),
            ["backup"] => self.run_backups(),
            ["backup", "check", flags @ ..] => {
                let settings = backups::settings(&self.state).expect("backups are set up");
                let change = BackupChange::Checked {
                    location: settings.repository.location.clone(),
                    result: PartResult::checked(self.check_repository(flags == ["--read-data"])),
                };
                self.commit(vec![Change::Backup(change)]);
            }
            ["repository", "sound"] => self.repository_fault = None,
            ["repository", "lacks-file"] => {
                self.repository_fault = Some(RepositoryFault::LacksFile)
            }
            ["repository", "corrupt-file"] => {
                self.repository_fault = Some(RepositoryFault::CorruptFile);
            }
            ["restore", volume, node] => self.restore(&VolumeRestore {
                volume: (*volume).to_owned(),
                node: Some((*node).to_owned()),
                ..VolumeRestore::default()
            }),
            ["save-state"] => self.saved_state = Some(self.state.clone()),
            ["recover"] => {
                self.state = self.recover().state;
                self.replace_leader();
            }
            ["stolen", node] => self.report_theft(node),
            ["restore-cluster"] => self.restore_cluster(),
            ["remedies", name] => self.show_remedies(name),
            _ => return false,
        }
        true
    }

    fn set_up_backups(&mut self, folder: &str) {
        let repository = BackupRepository {
            location: folder.parse().expect("it is a folder"),
            password: Secret::default(),
            environment: Default::default(),
            ssh: None,
        };
        let mut settings = BackupSettings::new(repository, Secret::default());
        settings.schedule = Some("@yearly".parse().expect("it is a schedule"));

        let change = BackupChange::Configure(Box::new(settings));
        self.commit(vec![Change::Backup(change)]);
    }

    fn report_theft(&mut self, node: &str) {
        let proposal = thefts::report(&self.state, &[node.to_owned()], false, &[].into())
            .expect("it is down")
            .proposal;
        self.commit(proposal.changes);
        self.show(&proposal.risks);
    }

    fn run_backups(&mut self) {
        let mut lines = Vec::new();

        for _ in 0..20 {
            let change = match next_step(&self.state, self.node("b").id, self.stamp().wall) {
                Step::Wait(_) => break,
                Step::Commit(change) => change,
                Step::Work(assignment) => {
                    if let BackupWork::SaveVolumes(given) = &assignment.job.work {
                        lines.extend(
                            given
                                .hooks
                                .iter()
                                .map(|it| format!("hook of {}", it.service)),
                        );
                    }
                    lines.push(assignment.part.activity());
                    let result = self.succeed(&assignment);
                    assignment.end(result)
                }
            };

            if let BackupChange::EndPart { part, result, .. } = &change
                && let Some(failure) = &result.failure
            {
                lines.push(format!("{}: {failure}", part.activity()));
            }
            self.commit(vec![Change::Backup(change)]);
        }

        if lines.is_empty() {
            lines.push("idle".to_owned());
        }
        self.show(&lines);
    }

    fn succeed(&self, assignment: &Assignment) -> PartResult {
        let mut result = PartResult::default();
        if let BackupWork::Forget(expired) = &assignment.job.work {
            result.forgotten.clone_from(&expired.snapshots);
            return result;
        }

        if let BackupWork::Check { reads_data } = assignment.job.work {
            return PartResult::checked(self.check_repository(reads_data));
        }

        let mut empty = assignment.volumes.clone();
        empty.retain(|it| {
            self.reported.volume_state(&self.state, assignment.node, it) == Some(PathState::Missing)
        });

        let id = format!("{:08}", self.state.version().0);
        let saved = SavedSnapshot {
            empty,
            size_bytes: 1,
            ..SavedSnapshot::of(id.parse().expect("it has eight digits"))
        };
        assignment.result_of(&self.state, saved, self.stamp().wall)
    }

    fn check_repository(&self, reads_data: bool) -> CheckResult {
        let errors = match self.repository_fault {
            Some(RepositoryFault::LacksFile) => Some("pack 1f: does not exist"),
            Some(RepositoryFault::CorruptFile) if reads_data => Some("pack ID does not match"),
            Some(RepositoryFault::CorruptFile) | None => None,
        };
        CheckResult {
            errors: errors.map(str::to_owned),
            has_read_data: reads_data,
        }
    }

    fn show_remedies(&mut self, service: &str) {
        let service = self.state.service_named(service).expect("a service");
        let diagnosis = manager_core::status::diagnose(self.view(), service, None);

        let remedies = diagnosis
            .findings
            .into_iter()
            .flat_map(|it| it.problem.remedies);
        self.show(&remedies.map(|it| it.command).collect::<Vec<_>>());
    }

    fn recover(&self) -> Recovered {
        let machine = common::node::Node::clone(self.node("a"));
        let state = self.saved_state.as_ref().unwrap_or(&self.state);
        recover(state, machine).expect("it is a node")
    }

    fn restore_cluster(&mut self) {
        let mut recovered = self.recover();
        let settings = backups::settings(&self.state).expect("backups are set up");
        let restoring = recovered.restore_volumes(&settings.repository, &mut self.ids);
        restoring.expect("the changes fit the state");

        self.state = recovered.state;
        self.planner.on_event(&self.state, Event::Resync);
    }
}
