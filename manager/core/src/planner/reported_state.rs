//! State reported by the nodes. Only the leader has it, in memory: after an election, the nodes
//! send it to the new leader.

mod deliveries;
mod primaries;
mod replications;
mod traffic;

pub use deliveries::DeliveryFailure;
pub(crate) use replications::{Inventory, Synced};

use crate::state::State;
use common::container::{ContainerSpec, ImageShare};
use common::image::platform::Platform;
use common::image::{ImageRef, NodeImage};
use common::network::report::NetworkReport;
use common::node::load::{Load, NodeLoad};
use common::node::overload::Overload;
use common::node::{CLONE_HELLO_PERIOD, Node};
use common::task::lease::MARGIN;
use common::task::{Observation, Task, TaskState};
use common::volume::NamedVolumes;
use common::volume::writers::RunningWriter;
use common::volume::{PathState, VolumeKind, VolumeName};
use common::{Name, NodeId, ServiceId, SnapshotId, Stamp, TaskId, Timestamp};
use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

/// What the nodes have reported, such as their images and volumes. Only the leader has it, in
/// memory: after an election, the nodes send it again.
#[derive(Debug, Clone, Default)]
pub struct ReportedState {
    /// The images are the largest part, so a clone for a forecast shares them.
    images: BTreeMap<NodeId, Arc<[NodeImage]>>,
    /// The nodes that have an image, by its name or version, with its position in their `images`.
    holders: Arc<BTreeMap<String, BTreeMap<NodeId, usize>>>,
    volumes: BTreeMap<NodeId, NamedVolumes>,
    /// The volumes that pending tasks need, and since when.
    inspected: BTreeMap<VolumeName, Timestamp>,
    /// What the nodes have at the paths among them.
    paths: BTreeMap<NodeId, BTreeMap<String, PathState>>,
    /// The last report about each task, and since when the task has the reported state.
    latest: BTreeMap<TaskId, (Observation, Stamp)>,
    clock_offset_millis: BTreeMap<NodeId, i64>,
    /// Nodes with an up-to-date session.
    up_to_date: BTreeSet<NodeId>,
    /// When this manager became the leader.
    pub(crate) leader_since: Timestamp,
    /// When this leader last granted a node a lease.
    leases: BTreeMap<NodeId, Timestamp>,
    node_loads: BTreeMap<NodeId, NodeLoad>,
    /// When each of these loads has arrived.
    pub node_loads_at: BTreeMap<NodeId, Timestamp>,
    pub address_probe: AddressProbe,
    /// The workers that are down here, but answer as managers with a quorum.
    pub split_off: BTreeSet<NodeId>,
    /// Only nodes that have found a fault during their session are listed.
    pub networks: BTreeMap<NodeId, NetworkReport>,
    /// The containers with data that are not tasks.
    other_writers: BTreeMap<NodeId, Vec<RunningWriter>>,
    /// Why and when a machine with the node's identity was last refused.
    refusals: BTreeMap<NodeId, (SessionRefusal, Timestamp)>,
    delivery_failures: BTreeMap<Name, DeliveryFailure>,
    task_loads: BTreeMap<TaskId, Samples>,
    traffic: BTreeMap<ServiceId, traffic::ReportedTraffic>,
    overloads: BTreeMap<NodeId, Overload>,
    primaries: BTreeMap<NodeId, primaries::Received>,
    replications: BTreeMap<SnapshotId, replications::Received>,
    inventories: BTreeMap<NodeId, Inventory>,
}

/// Why the leader gives a machine no session. Only a user can correct these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionRefusal {
    /// The machine at this address has the identity of another one.
    Clone(IpAddr),
    /// The node has seen changes that the leader lacks.
    NewerHistory,
    /// The machine at this address has a certificate that the node has replaced, as on an old card.
    OldCertificate(IpAddr),
}

/// The leader's last attempt to connect to the floating addresses.
#[derive(Debug, Clone, Default)]
pub struct AddressProbe {
    pub at: Timestamp,
    /// These had a holder, but did not answer.
    pub undelivered: BTreeSet<Ipv4Addr>,
}

/// The last two loads of an autoscaled task.
#[derive(Debug, Clone)]
struct Samples {
    previous: Load,
    last: Load,
    /// When the last one has arrived.
    at: Timestamp,
}

/// Each name of an image, and its version.
fn names(image: &NodeImage) -> impl Iterator<Item = &String> {
    image.references.iter().chain([&image.version])
}

impl ReportedState {
    pub fn for_leader_since(leader_since: Timestamp) -> ReportedState {
        ReportedState {
            leader_since,
            ..ReportedState::default()
        }
    }

    pub fn set_images(&mut self, node: NodeId, images: Vec<NodeImage>) {
        self.forget_images(node);
        for (position, image) in images.iter().enumerate() {
            for name in names(image) {
                let holders = Arc::make_mut(&mut self.holders)
                    .entry(name.clone())
                    .or_default();
                holders.insert(node, position);
            }
        }
        self.images.insert(node, images.into());
    }

    fn forget_images(&mut self, node: NodeId) {
        let images = self.images.remove(&node).unwrap_or_default();
        for name in images.iter().flat_map(names) {
            let Some(holders) = Arc::make_mut(&mut self.holders).get_mut(name) else {
                continue;
            };
            holders.remove(&node);
            if holders.is_empty() {
                Arc::make_mut(&mut self.holders).remove(name);
            }
        }
    }

    /// Whether the node has the image. `None` means that it has not reported to this leader yet.
    pub fn has_image(&self, node: NodeId, image: &ImageRef) -> Option<bool> {
        if !self.has_reported_images(node) {
            return None;
        }
        Some(self.image_on(node, image).is_some())
    }

    /// Returns what the node has under the image's name.
    pub fn image_on(&self, node: NodeId, image: &ImageRef) -> Option<&NodeImage> {
        let find = self.finder(image);
        find(node)
    }

    /// The nodes that have reported the image, ordered by ID.
    pub(crate) fn nodes_with(&self, image: &ImageRef) -> Vec<NodeId> {
        let holders = self.holders_of(image).into_iter().flatten();
        let mut nodes: Vec<NodeId> = holders.flat_map(BTreeMap::keys).copied().collect();
        nodes.sort_unstable();
        nodes
    }

    pub(crate) fn has_reported_images(&self, node: NodeId) -> bool {
        self.images.contains_key(&node)
    }

    /// Returns the holders of the image's name, and those of its digest.
    fn holders_of(&self, image: &ImageRef) -> [Option<&BTreeMap<NodeId, usize>>; 2] {
        [Some(image.full()), image.digest()].map(|it| self.holders.get(it?))
    }

    /// Returns a function that finds the image on a node. It looks up the names only once.
    fn finder<'a>(
        &'a self,
        image: &ImageRef,
    ) -> impl Fn(NodeId) -> Option<&'a NodeImage> + use<'a> {
        let holders = self.holders_of(image);
        move |node| {
            let images = self.images.get(&node)?;
            let mut holders = holders.iter().flatten();
            holders.find_map(|positions| images.get(*positions.get(&node)?))
        }
    }

    /// The nodes that can send the image to others, and what they have under its name.
    pub fn image_sources<'a>(
        &'a self,
        nodes: impl Iterator<Item = &'a Node>,
        image: &ImageRef,
    ) -> impl Iterator<Item = (&'a Node, &'a NodeImage)> {
        let find = self.finder(image);
        nodes
            .filter(|it| !it.status.state.is_down())
            .filter_map(move |node| Some((node, find(node.id)?)))
    }

    /// Returns the platform for which the node lacks the container's image, if another node can
    /// send it for that processor.
    pub(crate) fn copyable_platform<'a>(
        &self,
        state: &'a State,
        container: &'a ContainerSpec,
        node: NodeId,
    ) -> Option<&'a Platform> {
        let own = &state.node(node)?.description.platform;
        let wanted = container.platform.as_ref().unwrap_or(own);

        let mut sources = self.image_sources(state.nodes().map(|it| &**it), &container.image);
        let is_available = container.image_share != ImageShare::Never
            && sources.any(|(_, it)| it.platform.arch == wanted.arch && wanted.runs(&it.platform));
        let is_missing = self.has_image(node, &container.image) == Some(false);

        (is_available && is_missing).then_some(wanted)
    }

    pub fn images(&self, node: NodeId) -> impl Iterator<Item = &NodeImage> {
        self.images.get(&node).into_iter().flat_map(|it| it.iter())
    }

    /// Stores all named volumes on the node.
    pub fn set_volumes(&mut self, node: NodeId, volumes: NamedVolumes) {
        self.volumes.insert(node, volumes);
    }

    /// Returns the named volumes. `None` means that the node has not reported to this leader yet.
    pub fn volumes_of(&self, node: NodeId) -> Option<&NamedVolumes> {
        self.volumes.get(&node)
    }

    /// Whether the node has the volume. `None` means that it has not reported that yet.
    ///
    /// A volume is missing, too, if an empty one has taken its place.
    pub fn volume_state(
        &self,
        state: &State,
        node: NodeId,
        volume: &VolumeName,
    ) -> Option<PathState> {
        if volume.kind() != VolumeKind::Named {
            let found = *self.paths.get(&node)?.get(volume.source())?;
            let is_replaced =
                found == PathState::Empty && self.has_lost_marker(state, node, volume);
            return Some(if is_replaced {
                PathState::Missing
            } else {
                found
            });
        }

        let Some(found) = self.volumes_of(node)?.get(volume.as_str()) else {
            return Some(PathState::Missing);
        };
        Some(
            if found.is_empty_replacement(state.instance_on(volume, node)) {
                PathState::Missing
            } else {
                PathState::Content
            },
        )
    }

    /// Sets the volumes that pending tasks need. Reports about other paths are dropped, so that no
    /// later task is placed by an old report.
    pub fn inspect(&mut self, volumes: BTreeSet<VolumeName>, now: Timestamp) {
        let count = self.inspected.len();
        self.inspected.retain(|it, _| volumes.contains(it));
        let has_dropped = self.inspected.len() < count;
        for volume in volumes {
            self.inspected.entry(volume).or_insert(now);
        }

        if has_dropped {
            let needed = self.inspected_paths();
            self.paths.retain(|_, paths| {
                paths.retain(|path, _| needed.contains(path));
                !paths.is_empty()
            });
        }
    }

    pub(crate) fn inspected_since(&self, volume: &VolumeName) -> Option<Timestamp> {
        self.inspected.get(volume).copied()
    }

    /// The paths that the nodes must inspect. They report their named volumes without a request.
    pub fn inspected_paths(&self) -> BTreeSet<String> {
        let paths = self
            .inspected
            .keys()
            .filter(|it| it.kind() != VolumeKind::Named);
        paths.map(|it| it.source().to_owned()).collect()
    }

    pub fn set_paths(&mut self, node: NodeId, mut paths: BTreeMap<String, PathState>) {
        let needed = self.inspected_paths();
        paths.retain(|path, _| needed.contains(path));
        self.paths.insert(node, paths);
    }

    /// Drops the reports about paths. A new session may follow a reboot, after which a disk is not
    /// mounted.
    pub(crate) fn forget_paths(&mut self, node: NodeId) {
        self.paths.remove(&node);
    }

    /// The paths that the image declares with `VOLUME`, if some node has the image.
    pub(crate) fn volumes_of_image(&self, image: &ImageRef) -> &[String] {
        let mut holders = self.holders_of(image).into_iter().flatten().flatten();
        let found = holders.find_map(|(node, position)| self.images.get(node)?.get(*position));
        found.map_or(&[], |it| &it.volumes)
    }

    /// Stores the latest report about a task. Reports of earlier states are ignored.
    pub fn observe(&mut self, task: TaskId, observed: Observation, now: Stamp) {
        let previous = self.latest.get(&task);
        let since = match previous {
            Some((old, _)) if old.state > observed.state => return,
            Some((old, since)) if old.state == observed.state => *since,
            Some(_) | None => now,
        };
        self.latest.insert(task, (observed, since));
    }

    /// The agent's last report, if it is newer than the `stored` state.
    pub fn newer_than(&self, task: TaskId, stored: TaskState) -> Option<&(Observation, Stamp)> {
        self.latest
            .get(&task)
            .filter(|(it, _)| it.state > stored && !stored.is_terminal())
    }

    /// What the agent has reported together with this state.
    pub fn message(&self, task: TaskId, state: TaskState) -> Option<&String> {
        let (latest, _) = self.latest.get(&task)?;
        Some(&latest.message).filter(|it| latest.state == state && !it.is_empty())
    }

    /// Drops the last report if the stored state says as much.
    pub fn forget_stored(&mut self, task: &Task) {
        if let Entry::Occupied(latest) = self.latest.entry(task.id)
            && latest.get().0.state <= task.status.state
            && latest.get().0.message.is_empty()
        {
            latest.remove();
        }
    }

    pub fn forget_task(&mut self, task: TaskId) {
        self.latest.remove(&task);
        self.task_loads.remove(&task);
    }

    pub fn add_task_load(&mut self, task: TaskId, load: Load, now: Timestamp) {
        let known = self.task_loads.get(&task);
        let samples = Samples {
            previous: known.map(|it| it.last).unwrap_or_default(),
            last: load,
            at: now,
        };
        self.task_loads.insert(task, samples);
    }

    /// Returns the lower of the last two samples, so that a single peak does not count, and the
    /// time of the last one.
    pub(crate) fn sustained_load(&self, task: TaskId) -> Option<(Load, Timestamp)> {
        let Samples { previous, last, at } = self.task_loads.get(&task)?;
        let load = Load {
            millicores: previous.millicores.min(last.millicores),
            memory_bytes: None,
            requests: previous.requests.min(last.requests),
        };
        Some((load, *at))
    }

    pub fn set_node_load(&mut self, node: NodeId, load: NodeLoad) {
        self.node_loads.insert(node, load);
    }

    /// Returns the last load. `None` means that the node has not reported to this leader yet.
    pub fn node_load(&self, node: NodeId) -> Option<NodeLoad> {
        self.node_loads.get(&node).copied()
    }

    pub fn set_overload(&mut self, node: NodeId, overload: Option<Overload>) {
        match overload {
            Some(overload) => self.overloads.insert(node, overload),
            None => self.overloads.remove(&node),
        };
    }

    pub fn overload(&self, node: NodeId) -> Option<&Overload> {
        self.overloads.get(&node)
    }

    /// Returns the overload of the task's node if the task waits for the engine there.
    pub(crate) fn delaying_overload(&self, task: &Task) -> Option<&Overload> {
        let overload = self.overload(task.placement.node()?)?;
        overload
            .delayed_tasks
            .contains(&task.id)
            .then_some(overload)
    }

    pub fn set_clock_offset(&mut self, node: NodeId, millis: i64) {
        self.clock_offset_millis.insert(node, millis);
    }

    pub fn clock_offset_millis(&self, node: NodeId) -> Option<i64> {
        self.clock_offset_millis.get(&node).copied()
    }

    pub fn set_up_to_date(&mut self, node: NodeId, is_up_to_date: bool) {
        if is_up_to_date {
            self.up_to_date.insert(node);
        } else {
            self.up_to_date.remove(&node);
        }
    }

    /// Whether the leader has received all events of the node, as far as that can be known.
    pub fn is_up_to_date(&self, node: NodeId) -> bool {
        self.up_to_date.contains(&node)
    }

    /// Records a lease. `forget_node` keeps it, because it stays valid until it expires.
    pub fn grant_lease(&mut self, node: NodeId, now: Timestamp) {
        self.leases.insert(node, now);
    }

    /// When a lease of this length has expired on the node, unless it gets another grant. A grant
    /// from the previous leader lasts no longer than one at the moment of the election, whatever
    /// that leader's clock showed.
    pub fn leases_expire_at(&self, node: NodeId, length: Duration) -> Timestamp {
        let granted = self.leases.get(&node).copied().unwrap_or_default();
        granted.max(self.leader_since) + length + MARGIN
    }

    pub fn set_other_writers(&mut self, node: NodeId, writers: Vec<RunningWriter>) {
        if writers.is_empty() {
            self.other_writers.remove(&node);
        } else {
            self.other_writers.insert(node, writers);
        }
    }

    pub(crate) fn other_writers(&self, node: NodeId) -> &[RunningWriter] {
        self.other_writers.get(&node).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn set_refusal(&mut self, node: NodeId, cause: SessionRefusal, now: Timestamp) {
        self.refusals.insert(node, (cause, now));
    }

    /// Returns why a machine gets no session as this node, for as long as it keeps asking.
    pub(crate) fn refusal(&self, node: NodeId, now: Timestamp) -> Option<SessionRefusal> {
        let (cause, refused_at) = self.refusals.get(&node)?;
        (now.since(*refused_at) < 3 * CLONE_HELLO_PERIOD).then_some(*cause)
    }

    /// Whether the node is running, but has seen changes that this leader lacks.
    pub(crate) fn is_ahead_of_leader(&self, node: NodeId, now: Timestamp) -> bool {
        !self.is_up_to_date(node) && self.refusal(node, now) == Some(SessionRefusal::NewerHistory)
    }

    pub(crate) fn forget_volumes(&mut self, node: NodeId) {
        self.volumes.remove(&node);
    }

    pub fn forget_node(&mut self, node: NodeId) {
        self.inventories.remove(&node);
        self.other_writers.remove(&node);
        self.refusals.remove(&node);
        self.up_to_date.remove(&node);
        self.forget_images(node);
        self.forget_volumes(node);
        self.forget_paths(node);
        self.forget_primary(node);
        self.networks.remove(&node);
        self.clock_offset_millis.remove(&node);
        self.node_loads.remove(&node);
        self.node_loads_at.remove(&node);
        self.overloads.remove(&node);
    }
}
