//! The commands of scenarios that concern moves and standbys.
//!
//! ```text
//! mv data b
//! failover data
//! ask-failover data        prints what a user has to confirm
//! confirm-failover data    confirms that, and prints which failover would start
//! cancel data
//! rejoin a
//! standby data manual      also: auto, two, off, and reset, which removes the policy
//! b synced                 the node reports on its copies; also: cut-off, or refused (emptied)
//! b many-files             like `synced`, with 100,000 files
//! b installed              the node has done its current step, and has set nothing aside
//! b installed-over-data    the same, but it has set aside what was in the volumes' places
//! a confirms               the node enforces the data leases that were ordered last
//! a fills /srv/usb         the disk with this path of a task is almost full
//! a read-only data         the disk of the volume has failed; without a volume, that of Docker
//! a shuts-down             the node announces the shutdown of its machine
//! b old-image              the node connects, and remembers no milestone
//! a docker-run data        a container outside the cluster writes to the volume
//! kept                     prints the kept copies, and whether they expire
//! use-kept                 continues with the oldest kept copy
//! losses                   prints what the status says about lost data
//! doubts                   prints what it says about data that may be old
//! replications             prints the volumes, the target and the step of each
//! ```

use super::World;
use common::ReplicationId;
use common::command::Risks;
use common::volume::VolumeName;
use common::volume::home_report::{DiskFailure, HomeReport};
use common::volume::replication::{
    Installation, Loss, PointTime, ReplicationFailure, ReplicationReport, ReplicationStep, Rescued,
};
use common::volume::standby::{FailoverMode, StandbyPolicyUpdate};
use common::volume::writers::{RunningWriter, WritableMount};
use manager_core::planner::draft::Draft;
use manager_core::requests::{kept_copies, replications};
use std::collections::BTreeMap;
use std::time::Duration;

impl World {
    /// Returns whether it is one of these commands.
    pub(super) fn replication_step(&mut self, words: &[&str]) -> bool {
        match words {
            ["mv", volume, node] => {
                let mut unused = common::IdGen::from_seed(2);
                let draft = Draft::new(&self.state, &self.reported, self.stamp(), &mut unused);
                let proposal = replications::start_move(&draft, volume, node, &mut self.ids);
                self.commit(proposal.expect("it can move").changes);
            }
            ["failover", volume] => {
                let draft = Draft::new(&self.state, &self.reported, self.stamp(), &mut self.ids);
                let proposal = replications::fail_over(&draft, volume, None);
                self.commit(proposal.expect("it has a copy").changes);
            }
            ["ask-failover", volume] => {
                let ask = |draft: &Draft<'_>| replications::fail_over(draft, volume, None);
                let proposal = self.view().with_draft(ask).expect("it has a copy");
                self.show(&proposal.risks);
            }
            ["confirm-failover", volume] => {
                let answer = Risks::Accept(self.out.lines().map(str::to_owned).collect());
                let confirmed = self
                    .view()
                    .with_draft(|it| replications::confirmed_failover(it, volume, &answer));

                let outcome = confirmed.map_or("refused".to_owned(), |it| it.risks[0].clone());
                self.show(&[outcome]);
            }
            ["cancel", volume] => {
                self.commit(replications::cancel(&self.state, volume).expect("it is moving"));
            }
            ["rejoin", node] => {
                let node = self.node(node).id;
                let changes = self
                    .view()
                    .with_draft(|it| replications::fail_over_for_rejoin(it, node));
                self.commit(changes);
            }
            ["standby", volume, setting] => self.set_standby_policy(volume, setting),
            [
                node,
                outcome @ ("synced" | "refused" | "cut-off" | "too-busy" | "many-files"),
            ] => self.report_copies(node, outcome),
            [node, "old-image"] => {
                let node = self.node(node).id;
                self.reported.set_missed_milestones(&self.state, node, None);
                self.planner.on_volumes_reported(node);
            }
            [node, "confirms"] => self.report_home(node, HomeReport::default()),
            [node, "read-only", volumes @ ..] => {
                let failed = volumes
                    .iter()
                    .map(|it| (VolumeName::new(*it), DiskFailure::ReadOnly));
                let report = HomeReport {
                    failed_volumes: failed.collect(),
                    system_disk: volumes.is_empty().then_some(DiskFailure::ReadOnly),
                    ..HomeReport::default()
                };
                self.report_home(node, report);
            }
            [node, "fills", path] => {
                let report = HomeReport {
                    path_on_full_disk: Some((*path).to_owned()),
                    ..HomeReport::default()
                };
                self.report_home(node, report);
            }
            [node, "shuts-down"] => {
                let report = HomeReport {
                    is_shutting_down: true,
                    ..HomeReport::default()
                };
                self.report_home(node, report);
            }
            [node, "installed"] => self.report_installations(node, false),
            [node, "installed-over-data"] => self.report_installations(node, true),
            [node, "docker-run", volume] => self.report_other_writer(node, volume),
            ["use-kept"] => {
                let id = self.state.kept_copies()[0].kept.id.to_string();
                let proposal = self
                    .view()
                    .with_draft(|it| kept_copies::put_to_use(it, &id));
                match proposal {
                    Ok(proposal) => self.commit(proposal.changes),
                    Err(refusal) => self.show(&[refusal.to_string()]),
                }
            }
            ["standby-problems"] => self.show(&self.problems("standby")),
            ["losses"] => self.show(&self.problems("volume-data-lost")),
            ["doubts"] => self.show(&self.problems("volume-old-data")),
            ["kept"] => self.show_kept_copies(),
            ["replications"] => self.show_replications(),
            _ => return false,
        }
        true
    }

    fn set_standby_policy(&mut self, volume: &str, setting: &str) {
        let update = StandbyPolicyUpdate {
            copies: Some(match setting {
                "off" => 0,
                "two" => 2,
                _ => 1,
            }),
            failover: (setting == "auto").then_some(FailoverMode::Auto),
            ..StandbyPolicyUpdate::default()
        };
        let update = (setting != "reset").then_some(update);

        let changes = replications::set_policy(&self.state, volume, update);
        self.commit(changes.expect("the policy is valid"));
    }

    fn report_copies(&mut self, node: &str, outcome: &str) {
        let now = self.stamp();
        let report = ReplicationReport {
            point: Some(PointTime {
                wall: now.wall,
                age: Some(Duration::ZERO),
            }),
            size_bytes: Some(1),
            file_count: if outcome == "many-files" { 100_000 } else { 1 },
            has_caught_up: true,
            ..ReplicationReport::default()
        };

        let reports = self.state.replications().map(|it| {
            let mut report = report.clone();
            report.version = it.version;

            if it.rescue.is_some() {
                report.rescued = Some(Rescued {
                    time: now.wall,
                    size_bytes: 1,
                });
            } else if outcome == "refused" {
                report.loss = Some(Loss {
                    volumes: it.volumes.clone(),
                    has_gone_back: false,
                });
            } else if outcome == "too-busy" {
                report.point = None;
                report.failure = Some(ReplicationFailure {
                    text: "it needs a longer pause".to_owned(),
                    attempts: 1,
                    is_target_unsuitable: false,
                    is_repository_damaged: false,
                });
            } else if outcome == "cut-off" {
                report.failure = Some(ReplicationFailure {
                    text: "cannot reach the home".to_owned(),
                    attempts: 1,
                    is_target_unsuitable: false,
                    is_repository_damaged: false,
                });
            }
            (it.id, report)
        });
        self.send_reports(node, reports.collect());
    }

    fn report_home(&mut self, node: &str, mut report: HomeReport) {
        let node = self.node(node).id;
        report.lease_version = self
            .state
            .data_leases(node)
            .map(|it| it.version)
            .unwrap_or_default();

        let now = self.stamp().at;
        self.reported.set_home(&self.state, node, report, now);
        self.planner.on_replications_reported();
    }

    fn report_installations(&mut self, node: &str, had_data: bool) {
        let replications = self.state.replications();
        let with_work = replications.filter(|it| !had_data || it.step != ReplicationStep::Kept);

        let reports = with_work.map(|it| {
            let sets_aside = had_data && it.step.installs();
            let report = ReplicationReport {
                version: it.version,
                result: Some(Installation {
                    installed: it.volumes.clone(),
                    set_aside: it.volumes.iter().filter(|_| sets_aside).cloned().collect(),
                }),
                ..ReplicationReport::default()
            };
            (it.id, report)
        });
        self.send_reports(node, reports.collect());
    }

    fn send_reports(&mut self, node: &str, reports: BTreeMap<ReplicationId, ReplicationReport>) {
        let node = self.node(node).id;
        let now = self.stamp();
        self.reported
            .set_replications(&self.state, node, reports, now);
        self.planner.on_replications_reported();
    }

    fn report_other_writer(&mut self, node: &str, volume: &str) {
        let writer = RunningWriter {
            container: "other".to_owned(),
            task: None,
            compose_service: None,
            image: "other:1".to_owned(),
            mounts: vec![WritableMount {
                source: volume.to_owned(),
                target: "/data".to_owned(),
            }],
        };

        let node = self.node(node).id;
        self.reported.set_other_writers(node, vec![writer]);
        self.planner.on_volumes_reported(node);
    }

    fn show_kept_copies(&mut self) {
        let mut lines = Vec::new();
        for copy in manager_core::status::kept_copies(self.view()) {
            let fate = if copy.expires_in.is_some() {
                "expires"
            } else {
                "stays"
            };
            lines.push(format!("{}: {:?}, {fate}", copy.node_name, copy.reason));
        }

        lines.sort();
        self.show(&lines);
    }

    fn show_replications(&mut self) {
        let mut lines = Vec::new();
        for replication in self.state.replications() {
            let volumes: Vec<&str> = replication.volumes.iter().map(|it| it.as_str()).collect();
            let volumes = volumes.join(",");
            let target = &self.state.node(replication.target).expect("a node").name;
            lines.push(format!("{volumes} on {target}: {:?}", replication.step));
        }

        lines.sort();
        self.show(&lines);
    }
}
