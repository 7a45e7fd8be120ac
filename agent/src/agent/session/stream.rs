//! One session with one leader, from the hello message to its end.

use super::{Disconnect, Refusal, RefusalCause, Session, SessionEnd, SessionEvent};
use crate::replication;
use crate::{agent::streams::StreamRequest, engine::host, engine::watch::NodeReport};
use agent_core::lease::BootTime;
use agent_core::reports::{ReportBatch, TaskReport};
use common::Version;
use common::config::{ConfigSet, Extent};
use common::network::report::NetworkReport;
use common::node::{DISTANT_HEARTBEAT_PERIOD, HEARTBEAT_PERIOD, Role};
use common::volume::is_anonymous;
use common::volume::primary_report::PrimaryReport;
use common::{IdGen, NodeId, Timestamp, network::map::MapUpdate};
use proto::limits;
use proto::metadata::{LEADER, REPLACED};
use proto::pieces::{Assembler, MESSAGE_BYTES_MAX};
use proto::v1::{agent_message, manager_message};
use proto::{convert::Malformed, v1, v1::dispatcher_client::DispatcherClient};
use runtime::threads::nearest_timer_tick;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming, transport::Channel};

const QUEUE_MAX: usize = 16;
/// Task reports leave this many places in the queue free for heartbeats.
const ROOM_FOR_HEARTBEATS: usize = 4;
const HEARTBEATS_REMEMBERED: usize = 16;
const DISCONNECT_LIMIT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) manager: String,
    to_manager: mpsc::Sender<v1::AgentMessage>,
    incoming: Streaming<v1::ManagerMessage>,
    pieces: Assembler,
}

impl Stream {
    pub(super) async fn open(
        manager: &str,
        channel: Channel,
        hello: v1::Hello,
    ) -> Result<Stream, SessionEnd> {
        let (to_manager, queue) = mpsc::channel(QUEUE_MAX);
        // The manager answers the call only once it has read the hello.
        to_manager
            .send(message(agent_message::Of::Hello(hello)))
            .await
            .expect("the receiver is used below");

        let mut client =
            DispatcherClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let answer = client
            .session(ReceiverStream::new(queue))
            .await
            .map_err(refusal)?;
        Ok(Stream {
            manager: manager.to_owned(),
            to_manager,
            incoming: answer.into_inner(),
            pieces: Assembler::default(),
        })
    }

    fn has_room(&self) -> bool {
        self.to_manager.capacity() > ROOM_FOR_HEARTBEATS
    }

    /// Returns false and drops the message if the queue is full. Then the caller sends it again, or
    /// the session times out.
    fn send(&self, of: agent_message::Of) -> bool {
        let sent = self.to_manager.try_send(message(of));
        if let Err(error) = &sent {
            tracing::debug!(%error, "a message to the leader is dropped");
        }
        sent.is_ok()
    }

    /// Sends the disconnect. The manager closes its side after it has committed all reports.
    async fn finish(mut self, disconnect: v1::Disconnect) {
        let finished = async {
            let disconnect = message(agent_message::Of::Disconnect(disconnect));
            if self.to_manager.send(disconnect).await.is_err() {
                return;
            }
            drop(self.to_manager);
            while let Ok(Some(_)) = self.incoming.message().await {}
        };

        // The session ends in any case.
        drop(tokio::time::timeout(DISCONNECT_LIMIT, finished).await);
    }
}

/// When to send the next heartbeat, and when the leader last sent anything.
#[derive(Debug)]
struct Heartbeat {
    /// This is `None` until the leader's welcome has arrived.
    leader: Option<NodeId>,
    number: u64,
    /// The period that the leader has set.
    period: Duration,
    /// The leader has stored that this node is distant, and waits longer for its heartbeats.
    is_leader_patient: bool,
    /// This node makes use of that.
    is_slow: bool,
    next: Instant,
    last_heard: Instant,
    /// The numbers of the latest heartbeats, and when they were sent.
    sent: VecDeque<(u64, BootTime)>,
}

impl Heartbeat {
    fn begin(now: Instant) -> Heartbeat {
        Heartbeat {
            leader: None,
            number: 0,
            period: HEARTBEAT_PERIOD,
            is_leader_patient: false,
            is_slow: false,
            next: now,
            last_heard: now,
            sent: VecDeque::new(),
        }
    }

    fn period(&self) -> Duration {
        if self.is_slow {
            self.period.max(DISTANT_HEARTBEAT_PERIOD)
        } else {
            self.period
        }
    }

    /// Chooses the period. The next heartbeat does not wait for the end of a longer one.
    fn allow_slow(&mut self, is_allowed: bool) {
        let was_slow = self.is_slow;
        self.is_slow = is_allowed && self.is_leader_patient;

        if was_slow && !self.is_slow {
            self.next = Instant::now();
        }
    }

    /// Records that a heartbeat is sent now, and returns its number.
    fn send(&mut self) -> u64 {
        self.number += 1;
        self.sent.push_back((self.number, host::boot_time()));
        if self.sent.len() > HEARTBEATS_REMEMBERED {
            self.sent.pop_front();
        }
        self.number
    }

    /// Records a response. Returns when that heartbeat was sent, if it is still remembered.
    fn answered(&mut self, number: u64) -> Option<BootTime> {
        self.sent.retain(|(it, _)| *it >= number);

        match self.sent.front() {
            Some((oldest, sent_at)) if *oldest == number => Some(*sent_at),
            Some(_) | None => None,
        }
    }

    /// One missing answer is enough if the leader's node sends no heartbeats to this one either.
    fn is_leader_lost(&self, unresponsive: &BTreeSet<NodeId>) -> bool {
        self.leader.is_some_and(|it| unresponsive.contains(&it))
            && self.last_heard.elapsed() > self.period() * 4 / 3
    }

    /// Varies the period by up to 10 %, so that not all nodes send their heartbeats together.
    fn advance(&mut self, now: Instant, rng: &mut IdGen) {
        let percent = 90 + u32::try_from(rng.below(21)).unwrap_or(0);
        self.next = nearest_timer_tick(now + self.period() * percent / 100);
    }
}

impl Session {
    pub(super) async fn run_session(
        &mut self,
        mut stream: Stream,
        disconnects: &mut mpsc::Receiver<Disconnect>,
    ) -> SessionEnd {
        // These reports were for the previous session. `Opened` makes the agent report again.
        while self.reports.try_recv().is_ok() {}
        if self.events.send(SessionEvent::Opened).await.is_err() {
            return SessionEnd::Final;
        }

        // The leader asks again for the paths that it needs, and must not get an old answer.
        self.inspected_paths.send_replace(BTreeSet::new());
        self.path_states.mark_unchanged();

        // This precedes the load, from which a new leader concludes that the node has reported all.
        if *self.network.borrow_and_update() != NetworkReport::default() {
            self.send_network(&stream);
        }

        if !self.other_writers.borrow_and_update().is_empty() {
            self.send_other_writers(&stream);
        }

        if *self.primary.borrow_and_update() != PrimaryReport::default() {
            self.send_primary(&stream);
        }
        if !self.replications.borrow_and_update().is_empty() {
            self.send_replications(&stream);
        }

        // A new leader needs the load of the node now.
        let node = self.loads.borrow_and_update().node;
        if node.is_some() {
            stream.send(agent_message::Of::Loads(v1::Loads {
                node,
                ..Default::default()
            }));
        }

        self.distance.measure_again();

        let mut heartbeat = Heartbeat::begin(Instant::now());
        while !self.manager_selector.has_choice()
            || !heartbeat.is_leader_lost(&self.unresponsive_peers.borrow())
        {
            tokio::select! {
                received = stream.incoming.message() => {
                    let read = self.on_message(received, &mut heartbeat, &mut stream);
                    if let Err(end) = read.await {
                        return end;
                    }
                    heartbeat.last_heard = Instant::now();

                    // Each heartbeat renews the leases, which are shorter than three slow periods.
                    let has_leases = self.manager_selector.needs_lease();
                    heartbeat.allow_slow(self.distance.is_distant() && !has_leases);
                }
                Some(batch) = self.reports.recv(), if stream.has_room() => {
                    stream.send(task_reports(batch));
                }
                () = tokio::time::sleep_until(heartbeat.next) => {
                    let now = Instant::now();
                    let limit = self.manager_selector.answer_limit(heartbeat.period());
                    if now - heartbeat.last_heard > limit {
                        return SessionEnd::Failed("no answer to our heartbeats".to_owned());
                    }
                    if self.has_network_again(&stream.manager) {
                        return SessionEnd::Failed("this machine has a new address".to_owned());
                    }

                    self.send_heartbeat(&stream, &mut heartbeat);
                    heartbeat.advance(now, &mut self.rng);
                    self.send_changes(&stream);
                }
                // A session with the new certificate revokes the old one.
                Ok(()) = self.certificates.changed() => return SessionEnd::Leader(stream.manager),
                Ok(()) = self.node_report.changed() => self.send_changes(&stream),
                Ok(()) = self.health.changed() => self.send_heartbeat(&stream, &mut heartbeat),
                Ok(()) = self.overload.changed() => self.send_heartbeat(&stream, &mut heartbeat),
                Ok(()) = self.unresponsive_peers.changed() => {
                    self.send_heartbeat(&stream, &mut heartbeat);
                }
                Ok(()) = self.loads.changed(), if stream.has_room() => {
                    stream.send(agent_message::Of::Loads(self.loads.borrow_and_update().clone()));
                }
                Ok(()) = self.traffic.changed(), if stream.has_room() => {
                    let report = v1::TrafficReport::from(&*self.traffic.borrow_and_update());
                    stream.send(agent_message::Of::Traffic(report));
                }
                Ok(()) = self.path_states.changed(), if stream.has_room() => {
                    let states = v1::PathStates::from(&*self.path_states.borrow_and_update());
                    stream.send(agent_message::Of::Paths(states));
                }
                Ok(()) = self.other_writers.changed(), if stream.has_room() => {
                    self.send_other_writers(&stream);
                }
                Ok(()) = self.replications.changed(), if stream.has_room() => {
                    self.send_replications(&stream);
                }
                Ok(()) = self.network.changed(), if stream.has_room() => self.send_network(&stream),
                Ok(()) = self.primary.changed(), if stream.has_room() => self.send_primary(&stream),
                Some(answer) = self.answers.recv(), if stream.has_room() => {
                    stream.send(agent_message::Of::Answer(answer));
                }
                disconnect = disconnects.recv() => {
                    if let Some(Disconnect { reason, sent }) = disconnect {
                        stream.finish(v1::Disconnect { reason: reason.into() }).await;
                        drop(sent);
                    }
                    return SessionEnd::Final;
                }
            }
        }

        self.lost_leader = Some((stream.manager, Instant::now()));
        SessionEnd::Failed("the leader's node does not respond".to_owned())
    }

    /// Sends what has changed in the node report. If the queue is full, it is tried again later.
    fn send_changes(&mut self, stream: &Stream) {
        let node_report = self.node_report.borrow();
        let reported = self.reported.as_ref();
        let Some(now) = node_report.as_ref() else {
            return;
        };
        let is_distant = self.distance.is_distant();
        let has_same_distance = is_distant == self.is_reported_as_distant;
        if reported == Some(now) && has_same_distance {
            return;
        }

        let is_reported = |same: fn(&NodeReport, &NodeReport) -> bool| {
            reported.is_some_and(|before| same(before, now))
        };
        // A part is only sent if it differs from what the leader has.
        let is_described = (has_same_distance
            && is_reported(|a, b| a.description == b.description))
            || stream.send(agent_message::Of::Description(self.description(now)));
        let has_images = is_reported(|a, b| a.images == b.images)
            || stream.send(agent_message::Of::Images(images(now)));
        let has_volumes = is_reported(|a, b| a.volumes == b.volumes)
            || volumes(now).is_none_or(|it| stream.send(agent_message::Of::Volumes(it)));

        if is_described && has_images && has_volumes {
            self.reported = Some(now.clone());
            self.is_reported_as_distant = is_distant;
        }
    }

    fn send_network(&mut self, stream: &Stream) {
        let report = v1::NetworkReport::from(&*self.network.borrow_and_update());
        stream.send(agent_message::Of::Network(report));
    }

    fn send_other_writers(&mut self, stream: &Stream) {
        let writers = limits::list(
            self.other_writers
                .borrow_and_update()
                .iter()
                .map(Into::into),
        );
        stream.send(agent_message::Of::OtherWriters(v1::RunningWriters {
            writers,
        }));
    }

    fn send_primary(&mut self, stream: &Stream) {
        let report = v1::PrimaryReport::from(&*self.primary.borrow_and_update());
        stream.send(agent_message::Of::Primary(report));
    }

    fn send_replications(&mut self, stream: &Stream) {
        let reports = replication::with_ages(&self.replications.borrow_and_update());
        stream.send(agent_message::Of::Replications((&reports).into()));
    }

    fn send_heartbeat(&mut self, stream: &Stream, heartbeat: &mut Heartbeat) {
        let number = heartbeat.send();
        let engine_failure = self.health.borrow_and_update().to_string();
        let overload = self
            .overload
            .borrow_and_update()
            .as_ref()
            .map(v1::Overload::from);
        let silent_peers = self
            .unresponsive_peers
            .borrow_and_update()
            .iter()
            .map(|it| it.0)
            .collect();

        stream.send(agent_message::Of::Heartbeat(v1::Heartbeat {
            number,
            wall_millis: runtime::clock::wall().0,
            engine_failure,
            silent_peers,
            overload,
            is_booting: host::is_booting(),
        }));
    }

    async fn on_message(
        &mut self,
        received: Result<Option<v1::ManagerMessage>, Status>,
        heartbeat: &mut Heartbeat,
        stream: &mut Stream,
    ) -> Result<(), SessionEnd> {
        let closed = || SessionEnd::Failed("the manager closed the session".to_owned());
        let message = received.map_err(refusal)?.ok_or_else(closed)?;

        let malformed = |error| SessionEnd::Failed(format!("malformed message: {error}"));
        let Some(message) = stream.pieces.add(message).map_err(malformed)? else {
            return Ok(());
        };

        if let Some(manager_message::Of::Heartbeat(response)) = &message.of
            && self.follow_history(response)
        {
            let event = SessionEvent::Membership(self.membership.clone());
            self.events
                .send(event)
                .await
                .map_err(|_| SessionEnd::Final)?;
        }

        let event = self
            .read(message, heartbeat, &stream.manager)
            .map_err(malformed)?;
        let Some(event) = event else { return Ok(()) };

        let is_removed = matches!(event, SessionEvent::NodeRemoved);
        let sent = self.events.send(event).await;
        if is_removed || sent.is_err() {
            Err(SessionEnd::Final)
        } else {
            Ok(())
        }
    }

    /// Notes how far the leader's history has got. Returns whether that is news.
    fn follow_history(&mut self, response: &v1::HeartbeatResponse) -> bool {
        let version = response.membership_version.map(Into::into);
        let milestone = response.milestone.map(Timestamp);
        if (version, milestone) <= (self.membership.version, self.membership.milestone) {
            return false;
        }

        self.membership.version = version;
        self.membership.milestone = milestone;
        true
    }

    /// Applies a message to the session. Returns the event for the agent, if there is one.
    fn read(
        &mut self,
        message: v1::ManagerMessage,
        heartbeat: &mut Heartbeat,
        manager: &str,
    ) -> Result<Option<SessionEvent>, Malformed> {
        use manager_message::Of;

        // It is only a sign of life, or from a newer manager.
        let Some(of) = message.of else {
            return Ok(None);
        };

        let event = match of {
            Of::Welcome(welcome) => {
                heartbeat.period = Duration::from_millis(welcome.heartbeat_period_millis.max(1));
                heartbeat.leader = welcome.leader.map(NodeId);

                self.membership.node_name = welcome.node_name;
                match welcome.membership {
                    Some(membership) => self.read_membership(membership)?,
                    None => SessionEvent::Membership(self.membership.clone()),
                }
            }
            Of::Membership(membership) => self.read_membership(membership)?,
            Of::Heartbeat(response) => {
                heartbeat.is_leader_patient = response.is_distant;
                let Some(sent) = heartbeat.answered(response.number) else {
                    return Ok(None);
                };

                self.distance.add_round_trip(sent.until(host::boot_time()));
                if !response.lease {
                    return Ok(None);
                }
                SessionEvent::Lease(sent)
            }
            Of::Assignments(assignments) => {
                let set = assignments.try_into()?;
                self.assigned.get_or_insert_default().apply(&set);
                self.manager_selector.on_assignments(&set);
                SessionEvent::Assignments(set)
            }
            Of::Map(update) => {
                self.map.update(MapUpdate::try_from(update)?);
                SessionEvent::Map(self.map.complete())
            }
            Of::Configs(configs) => {
                let set = ConfigSet::try_from(configs)?;
                match &set.extent {
                    Extent::Complete => self.configs.clear(),
                    Extent::Changes { remove } => self.configs.retain(|it| !remove.contains(it)),
                }
                self.configs.extend(set.put.iter().map(|it| it.file));
                SessionEvent::Configs(set)
            }
            Of::RemoveVolumes(volumes) => {
                SessionEvent::VolumesToRemove(volumes.words.into_iter().collect())
            }
            Of::VolumesInUse(volumes) => {
                SessionEvent::VolumesInUse(volumes.words.into_iter().collect())
            }
            Of::Replications(orders) => SessionEvent::Replications(orders.try_into()?),
            Of::LeaseVersion(version) => SessionEvent::LeaseVersion(Version(version)),
            Of::InspectPaths(paths) => {
                self.inspected_paths
                    .send_replace(paths.words.into_iter().collect());
                return Ok(None);
            }
            Of::ScaledServices(scaled) => SessionEvent::ScaledServices(scaled.try_into()?),
            Of::TaskReportsCommitted(number) => SessionEvent::ReportsAcknowledged(number),
            Of::OpenStream(v1::OpenStream { id, request }) => {
                let manager = manager.to_owned();
                SessionEvent::StreamRequested(Box::new(StreamRequest {
                    manager,
                    id,
                    request,
                }))
            }
            Of::VolumesHandedOver(v1::Empty {}) => SessionEvent::VolumesHandedOver,
            Of::Piece(_) => return Ok(None),
            Of::Removed(v1::Empty {}) => SessionEvent::NodeRemoved,
        };
        Ok(Some(event))
    }

    fn read_membership(&mut self, wire: v1::Membership) -> Result<SessionEvent, Malformed> {
        self.membership.role = Role::try_from(wire.role())?;
        self.membership.first_serial = wire.first_serial;
        self.membership.are_keys_pinned = wire.are_keys_pinned;
        self.membership.is_autolock_on = wire.is_autolock_on;
        self.membership.unlock_key = wire.unlock_key.map(common::secret::Secret::new);

        // Keep the known managers if this one sends none.
        if !wire.managers.is_empty() {
            self.membership.managers = wire.managers;
        }
        self.manager_selector
            .set_managers(&self.membership.managers);
        Ok(SessionEvent::Membership(self.membership.clone()))
    }
}

fn message(of: agent_message::Of) -> v1::AgentMessage {
    v1::AgentMessage { of: Some(of) }
}

/// Translates the status with which a manager has refused or ended the session.
fn refusal(status: Status) -> SessionEnd {
    if status.code() == tonic::Code::AlreadyExists {
        return SessionEnd::Clone(status.message().to_owned());
    }
    if status.code() == tonic::Code::PermissionDenied {
        let cause = if status.metadata().contains_key(REPLACED) {
            RefusalCause::Disowned
        } else {
            RefusalCause::Other
        };
        let reason = status.message().to_owned();
        return SessionEnd::Refused(Refusal { cause, reason });
    }

    let leader = status
        .metadata()
        .get(LEADER)
        .and_then(|it| it.to_str().ok());
    match leader {
        Some(leader) => SessionEnd::Leader(leader.to_owned()),
        None => SessionEnd::Failed(format!("{}: {}", status.code(), status.message())),
    }
}

fn task_reports(batch: ReportBatch) -> agent_message::Of {
    let report = |it: &TaskReport| v1::TaskReport {
        task: it.task.0,
        observed: Some(v1::Observation::from(&it.observation)),
    };
    let reports = batch.reports.iter().map(report).collect();
    agent_message::Of::TaskReports(v1::TaskReports {
        number: batch.number,
        reports,
    })
}

pub(super) fn images(node_report: &NodeReport) -> v1::Images {
    limits::images(node_report.images.iter().map(v1::NodeImage::from).collect())
}

pub(super) fn volumes(node_report: &NodeReport) -> Option<v1::Volumes> {
    // Thousands of forgotten anonymous volumes must not push a named one out of the message.
    let mut volumes = Vec::from_iter(node_report.volumes.as_ref()?);
    volumes.sort_by_key(|(name, _)| is_anonymous(name));

    let messages = volumes.into_iter().map(|(name, volume)| v1::NamedVolume {
        name: name.clone(),
        instance: volume.instance.map(|it| it.0),
        is_empty: volume.is_empty,
    });
    Some(v1::Volumes {
        volumes: limits::list(messages),
    })
}
