//! The agents of a trial. They do at once what the planner asks of them, and report that.
//!
//! Only work that begins in the trial succeeds. A task that was already starting may be stuck, and
//! a standby whose last sync has failed may be on a broken disk.

use super::trial::Trial;
use crate::planner::memory;
use crate::state::change::Change;
use crate::state::primaries::{self, Tie};
use crate::state::replications;
use common::NodeId;
use common::container::{ContainerNetwork, ContainerSpec, ImageShare};
use common::forecast::Caveat;
use common::node::Node;
use common::service::TaskSpec;
use common::task::{DesiredState, Failure, Observation, Task, TaskState};
use common::volume::NamedVolume;
use common::volume::primary_report::PrimaryReport;
use common::volume::replication::{ReplicationOrder, ReplicationReport, ReplicationWork, SyncTime};
use common::volume::{PathState, VolumeKind, VolumeName};
use std::collections::BTreeMap;
use std::time::Duration;

impl Trial<'_> {
    /// Returns whether a node has reported something new.
    pub(super) fn run_agents(&mut self) -> bool {
        let state = self.cluster.state.clone();
        let mut has_news = false;

        for id in std::mem::take(&mut self.changed_tasks) {
            if let Some(task) = state.task(id)
                && let Some(node) = task.placement.node().and_then(|it| state.node(it))
                && state.is_up(node.id)
            {
                has_news |= self.run_task(task, node);
            }
        }

        for node in state.nodes().filter(|it| !it.status.state.is_down()) {
            for order in replications::orders(&state, node.id)
                .iter()
                .filter(|it| it.target == node.id)
            {
                has_news |= self.carry_out(order);
            }
        }

        for node in state.nodes().filter(|it| !it.status.state.is_down()) {
            has_news |= self.confirm_leases(node.id);
            has_news |= self.report_paths(node.id);
        }
        has_news
    }

    fn run_task(&mut self, task: &Task, node: &Node) -> bool {
        let Some(service) = self.cluster.state.service(task.service).cloned() else {
            return false;
        };
        let goal = match task.desired {
            DesiredState::Ready => TaskState::Ready,
            DesiredState::Running if service.spec.mode.is_job() => TaskState::Complete,
            DesiredState::Running => TaskState::Running,
            DesiredState::Shutdown | DesiredState::Remove => TaskState::Shutdown,
        };
        if task.check_transition(goal).is_err() {
            return false;
        }

        let container = &service.task_spec(task.template).container;
        let mut observed = Observation::of(goal);
        if task.desired == DesiredState::Running {
            match self.get_image(container, node) {
                Ok(caveats) => self.start(task, node, caveats),
                Err(failure) => observed = Observation::failed(TaskState::Rejected, failure),
            }
        }

        if observed.state.is_persisted() {
            return self.apply(vec![Change::ObserveTask {
                task: task.id,
                node: node.id,
                observed,
            }]);
        }

        self.cluster
            .reported
            .observe(task.id, observed, self.cluster.now);
        self.planner.mark_dirty(task.service);
        true
    }

    /// Returns the caveats with which the node gets the image.
    fn get_image(&self, container: &ContainerSpec, node: &Node) -> Result<Vec<Caveat>, Failure> {
        let reported = &self.cluster.reported;
        let image = &container.image;
        if reported.has_image(node.id, image) == Some(true) && !container.always_pulls() {
            return Ok(Vec::new());
        }

        let copyable = reported.copyable_platform(&self.cluster.state, container, node.id);
        if copyable.is_some() {
            return Ok(vec![Caveat::ImageTransfer]);
        }

        // An image that no node has is from a deployment, which pulls or builds it.
        let holders = reported.nodes_with(image);
        if holders.is_empty() {
            return Ok(vec![Caveat::ImageTransfer]);
        }

        let source = container.missing_image_source();
        let may_pull = source.is_some_and(|it| it != ImageShare::Only);
        let mut in_registry = holders
            .iter()
            .flat_map(|it| reported.images(*it))
            .filter(|it| it.is(image) && it.can_be_pulled_as(image))
            .peekable();
        if !may_pull || in_registry.peek().is_none() {
            return Err(Failure::NoSuchImage {
                image: image.as_given().to_owned(),
                detail: String::new(),
            });
        }

        let platform = container
            .platform
            .as_ref()
            .unwrap_or(&node.description.platform);
        let mut caveats = vec![Caveat::ImageTransfer];
        if !in_registry.any(|it| platform.runs(&it.platform)) {
            caveats.push(Caveat::ImageForPlatform(platform.to_string()));
        }
        Ok(caveats)
    }

    fn start(&mut self, task: &Task, node: &Node, mut caveats: Vec<Caveat>) {
        let view = self.cluster.view();
        let mut volumes = Vec::new();
        for volume in primaries::volumes_of_task(view.state, task) {
            let is_of_each_node = volume.tie == Tie::EachNode;
            let must_exist = !volume.source.is_writable || volume.name.kind() == VolumeKind::Device;
            // Without its share, the task would get an empty folder.
            let is_share = volume.tie == Tie::Shared && volume.name.kind() == VolumeKind::Bind;

            let found = view.volume_state(node.id, &volume.name);
            if (is_of_each_node && must_exist || is_share) && found != Some(PathState::Content) {
                caveats.push(Caveat::NeedsPath(volume.name.clone()));
            }
            volumes.push(volume.name);
        }

        if view
            .state
            .task_spec(task)
            .is_some_and(|it| uses_host_ports(it))
        {
            caveats.push(Caveat::NeedsFreePorts(node.name.clone()));
        }

        // In a failover the scheduler checks only reservations, which most tasks do not have.
        let is_measured = view.reported.node_load(node.id).is_some();
        if is_measured && !view.with_draft(|it| memory::has_room_for(it, node, 0)) {
            caveats.push(Caveat::LowMemory(node.name.clone()));
        }

        self.create_volumes(node.id, volumes.iter());
        self.started.insert(task.id, caveats);
    }

    fn create_volumes<'v>(&mut self, node: NodeId, volumes: impl Iterator<Item = &'v VolumeName>) {
        let reported = &mut self.cluster.reported;

        for volume in volumes.filter(|it| it.kind() == VolumeKind::Named) {
            let mut all = reported.volumes_of(node).cloned().unwrap_or_default();
            all.insert(volume.to_string(), NamedVolume::default());
            reported.set_volumes(node, all);
            self.planner.on_volumes_reported(node);
        }
    }

    /// Returns whether the report is the first one on this order.
    fn carry_out(&mut self, order: &ReplicationOrder) -> bool {
        let real = self.before.reported.last_report_on(order.id);
        let is_source_up = self.cluster.state.is_up(order.source);
        let is_first_step_of_move = self.cluster.state.volume_operation(order.id).is_some();
        let succeeds = match order.work {
            ReplicationWork::Sync if is_first_step_of_move => false,
            ReplicationWork::Sync | ReplicationWork::LastSync => is_source_up,
            ReplicationWork::Install | ReplicationWork::Remove => true,
            ReplicationWork::Pause
            | ReplicationWork::Fetch
            | ReplicationWork::Archive
            | ReplicationWork::Keep => false,
        };
        if !succeeds || real.is_some_and(|it| it.failure.is_some()) {
            return false;
        }

        if order.work == ReplicationWork::Install {
            self.create_volumes(order.target, order.volumes.iter().map(|it| &it.name));
        }

        let now = self.cluster.now;
        let report = ReplicationReport {
            version: order.version,
            work: order.work,
            content: Some(real.and_then(|it| it.content.clone()).unwrap_or_default()),
            synced: Some(SyncTime {
                wall: now.wall,
                age: Some(Duration::ZERO),
            }),
            is_done: true,
            ..ReplicationReport::default()
        };

        let reported = &mut self.cluster.reported;
        let is_news = reported.report_on(order.id, order.version).is_none();
        reported.set_replication(order.id, report, now);
        if is_news {
            self.planner.on_replications_reported();
        }
        is_news
    }

    fn confirm_leases(&mut self, node: NodeId) -> bool {
        let cluster = &mut self.cluster;
        let Some(leases) = cluster.state.data_leases(node) else {
            return false;
        };
        if cluster.reported.lease_version(node) == Some(leases.version) {
            return false;
        }

        let report = PrimaryReport {
            lease_version: leases.version,
            ..PrimaryReport::default()
        };
        cluster
            .reported
            .set_primary(&cluster.state, node, report, cluster.now.at);
        self.planner.on_replications_reported();
        true
    }

    /// Without a real report, a path exists on its primary and nowhere else.
    fn report_paths(&mut self, node: NodeId) -> bool {
        let cluster = &mut self.cluster;
        let mut paths = BTreeMap::new();
        let mut is_news = false;

        for path in cluster.reported.inspected_paths() {
            let known =
                cluster
                    .reported
                    .volume_state(&cluster.state, node, &VolumeName::new(&path));
            is_news |= known.is_none();

            let found = known.unwrap_or_else(|| {
                let mut volumes = cluster.state.volumes();
                if volumes.any(|it| it.primary_node() == Some(node) && it.name.source() == path) {
                    PathState::Content
                } else {
                    PathState::Missing
                }
            });
            paths.insert(path, found);
        }

        if is_news {
            cluster.reported.set_paths(node, paths);
            self.planner.on_volumes_reported(node);
        }
        is_news
    }
}

/// Without a number, Docker chooses a free port.
fn uses_host_ports(spec: &TaskSpec) -> bool {
    spec.container.network == ContainerNetwork::Host
        || spec.host_ports.iter().any(|it| it.published.is_some())
}
