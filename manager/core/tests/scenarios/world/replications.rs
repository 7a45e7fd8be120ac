//! The commands of scenarios that concern moves, failovers and snapshots.
//!
//! ```text
//! mv data b
//! failover data
//! ask-failover data        prints what a user has to confirm
//! confirm-failover data    confirms that, and prints which failover would start
//! cancel data
//! standby data manual      also: auto, two, off, and reset, which removes the policy
//! a confirms               the node enforces the data leases that were ordered last
//! a fills /srv/usb         the disk with this path of a task is almost full
//! a read-only data         the disk of the volume has failed; without a volume, that of Docker
//! a shuts-down             the node announces the shutdown of its machine
//! a docker-run data        a container outside the cluster writes to the volume
//! snapshots                prints the node, the kind, the data and the status of each
//! restore-snapshot data 2  restores the first snapshot with this data
//! remove-snapshot 2        removes it
//! losses                   prints what the status says about lost writes
//! old-data                 prints what it says about old data
//! replications             prints the standbys and the operations
//! ```

use super::World;
use common::command::{Risks, VolumeRestore};
use common::status::volume::SnapshotView;
use common::volume::VolumeName;
use common::volume::primary_report::{DiskFailure, PrimaryReport};
use common::volume::standby::{FailoverMode, StandbyPolicyUpdate};
use common::volume::writers::{RunningWriter, WritableMount};
use manager_core::planner::draft::Draft;
use manager_core::requests::{replications, snapshots};
use manager_core::state::volume_operations::{OperationKind, Step};
use manager_core::status;
use std::collections::BTreeSet;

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
                self.show(&[proposal.risks, proposal.details].concat());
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
            ["standby", volume, setting] => self.set_standby_policy(volume, setting),
            [node, "confirms"] => self.report_primary(node, PrimaryReport::default()),
            [node, "read-only", volumes @ ..] => {
                let failed = volumes
                    .iter()
                    .map(|it| (VolumeName::new(*it), DiskFailure::ReadOnly));
                let report = PrimaryReport {
                    failed_volumes: failed.collect(),
                    system_disk: volumes.is_empty().then_some(DiskFailure::ReadOnly),
                    ..PrimaryReport::default()
                };
                self.report_primary(node, report);
            }
            [node, "fills", path] => {
                let report = PrimaryReport {
                    path_on_full_disk: Some((*path).to_owned()),
                    ..PrimaryReport::default()
                };
                self.report_primary(node, report);
            }
            [node, "shuts-down"] => {
                let report = PrimaryReport {
                    is_shutting_down: true,
                    ..PrimaryReport::default()
                };
                self.report_primary(node, report);
            }
            [node, "docker-run", volume] => self.report_other_writer(node, volume),
            ["restore-snapshot", volume, data] => {
                self.restore(&VolumeRestore {
                    volume: (*volume).to_owned(),
                    snapshot: Some(self.snapshot_with(data)),
                    ..VolumeRestore::default()
                });
            }
            ["remove-snapshot", data] => self.remove_snapshot(&self.snapshot_with(data)),
            ["standby-problems"] => self.show(&self.problems("standby")),
            ["losses"] => self.show(&self.problems("volume-writes-lost")),
            ["old-data"] => self.show(&self.problems("volume-old-data")),
            ["snapshots"] => self.show_snapshots(),
            ["replications"] => self.show_replications(),
            _ => return false,
        }
        true
    }

    pub(super) fn restore(&mut self, given: &VolumeRestore) {
        let mut unused = common::IdGen::from_seed(2);
        let draft = Draft::new(&self.state, &self.reported, self.stamp(), &mut unused);

        match snapshots::restore(&draft, given, &mut self.ids) {
            Ok(proposal) => {
                self.commit(proposal.changes);
                self.show(&proposal.risks);
            }
            Err(refusal) => self.show(&[format!("refuses: {refusal}")]),
        }
    }

    fn remove_snapshot(&mut self, id: &str) {
        let mut unused = common::IdGen::from_seed(2);
        let draft = Draft::new(&self.state, &self.reported, self.stamp(), &mut unused);

        match snapshots::remove(&draft, id) {
            Ok(proposal) => {
                self.commit(proposal.changes);
            }
            Err(refusal) => self.show(&[format!("refuses: {refusal}")]),
        }
    }

    /// Returns the ID of the first snapshot with this data.
    fn snapshot_with(&self, data: &str) -> String {
        let data = data.parse().expect("a number");
        let listed = status::snapshots(self.view());
        let found = listed.iter().find(|it| it.size_bytes == Some(data));
        found.expect("a snapshot has it").id.to_string()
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

    fn report_primary(&mut self, node: &str, mut report: PrimaryReport) {
        let node = self.node(node).id;
        report.lease_version = self
            .state
            .data_leases(node)
            .map(|it| it.version)
            .unwrap_or_default();

        let now = self.stamp().at;
        self.reported.set_primary(&self.state, node, report, now);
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

    fn show_snapshots(&mut self) {
        let mut lines = Vec::new();
        for snapshot in status::snapshots(self.view()) {
            if snapshot.kind != SnapshotView::OF_STANDBY {
                let data = snapshot
                    .size_bytes
                    .map_or("?".to_owned(), |it| it.to_string());
                let SnapshotView {
                    node_name,
                    kind,
                    status,
                    ..
                } = snapshot;
                lines.push(format!("{node_name}: {kind} {data}, {status:?}"));
            }
        }
        self.show(&lines);
    }

    fn show_replications(&mut self) {
        let state = &self.state;
        let place = |volumes: &BTreeSet<VolumeName>, node| {
            let volumes = Vec::from_iter(volumes.iter().map(VolumeName::as_str)).join(",");
            format!("{volumes} on {}", state.node(node).expect("a node").name)
        };

        let mut lines = Vec::new();
        for standby in state.standbys() {
            if state.volume_operation(standby.id).is_none() {
                lines.push(format!(
                    "{}: Standby",
                    place(&standby.volumes, standby.node)
                ));
            }
        }
        for operation in state.volume_operations() {
            let kind = match &operation.kind {
                OperationKind::Restore(_) => "Restore".to_owned(),
                kind @ (OperationKind::Move | OperationKind::Failover(_)) => format!("{kind:?}"),
            };
            let step = match operation.step {
                Step::Installing {
                    has_all_writes: true,
                } => "Installing all writes".to_owned(),
                Step::Installing { .. } => "Installing".to_owned(),
                step @ (Step::Preparing | Step::Stopping | Step::LastSync) => format!("{step:?}"),
            };
            lines.push(format!(
                "{}: {kind} {step}",
                place(&operation.volumes, operation.target)
            ));
        }

        lines.sort();
        self.show(&lines);
    }
}
