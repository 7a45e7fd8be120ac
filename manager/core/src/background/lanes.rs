//! The lanes of background work: when each is needed, and which step its feature takes next.

use super::jobs::{CertificateWork, Job, JobResult};
use super::{Context, RETRY_AFTER, Step};
use crate::features::alert_monitor::AlertMonitor;
use crate::features::compose_takeovers::{self, NextStep};
use crate::features::deliveries::{self, Delivery};
use crate::features::git::Polling;
use crate::features::prefetch::Prefetches;
use crate::features::spare_copies::{ImageCopy, SpareCopies};
use crate::features::{backups, deployments, domains, split_brain, update_check};
use crate::leader::Input;
use crate::requests::git;
use crate::state::State;
use crate::state::change::Change;
use crate::state::domains::DomainChange;
use crate::status::{self, ClusterView};
use common::stack::git::GitSource;
use common::{IdGen, Name, NodeId, Timestamp, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often a failed rollout is checked. Its tasks may recover without a change of the state.
const CHECK_FAILED_ROLLOUT_EVERY: Duration = Duration::from_secs(30);
/// An update stays due for a prefetch while its image is pulled.
const PREFETCH_EVERY: Duration = Duration::from_millis(100);
/// The wall clock can jump, so a time on it is checked at least this often.
const CHECK_WALL_CLOCK_EVERY: Duration = Duration::from_mins(10);
/// Let's Encrypt asks for this interval.
const ASK_FOR_RENEWALS_EVERY: Duration = Duration::from_hours(6);
const PROBE_EVERY: Duration = Duration::from_secs(30);
/// A probe also fails while an address changes its holder, which must not become an alert.
const PROBE_AGAIN_AFTER: Duration = Duration::from_secs(3);
/// After an election, the nodes have to connect and report their images before a commit is built.
const FIRST_LOOK_AFTER: Duration = Duration::from_secs(3);

/// A sequence of steps that needn't wait for any other.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    Deployment(Name),
    Takeover(Name),
    SpareCopies,
    /// Finds the images that nodes should copy in advance. Each copy gets a lane of its own.
    Prefetches,
    Prefetch(ImageCopy),
    Backups,
    Certificates,
    StolenKeys,
    FloatingAddresses,
    SplitBrain,
    AlertMonitor,
    Receiver(Name),
    UpdateCheck,
    /// One for all repositories, because a small machine can build only one commit at a time.
    Repositories,
}

/// What the features remember between their steps. The next leader does without it.
#[derive(Debug, Default)]
pub(super) struct Memory {
    spare_copies: SpareCopies,
    prefetches: Prefetches,
    images_to_prefetch: BTreeSet<ImageCopy>,
    ask_for_renewals_at: Timestamp,
    /// The nodes that had a quorum of their own when they were last asked.
    with_quorum: BTreeSet<NodeId>,
    alert_monitor: AlertMonitor,
    deliveries: BTreeMap<Name, Delivery>,
    first_look_at: Timestamp,
    pollings: BTreeMap<GitSource, Polling>,
}

impl Lane {
    /// The shortest pause before each step. These lanes poll, because they read what the nodes have
    /// reported, or because their problem usually passes by itself.
    pub(super) fn period(&self) -> Duration {
        match self {
            Lane::Deployment(_) | Lane::Takeover(_) => Duration::from_millis(250),
            Lane::AlertMonitor => Duration::from_secs(2),
            Lane::SpareCopies => Duration::from_secs(5),
            Lane::SplitBrain => Duration::from_secs(15),
            // After an election, the nodes have to connect and report their images first.
            Lane::UpdateCheck => Duration::from_secs(10),
            Lane::Prefetches
            | Lane::Prefetch(_)
            | Lane::Backups
            | Lane::Certificates
            | Lane::StolenKeys
            | Lane::FloatingAddresses
            | Lane::Receiver(_)
            | Lane::Repositories => Duration::ZERO,
        }
    }
}

impl Memory {
    pub(super) fn new(now: Timestamp) -> Memory {
        Memory {
            first_look_at: now + FIRST_LOOK_AFTER,
            ..Memory::default()
        }
    }

    /// Returns the lanes that may have a step to take.
    pub(super) fn lanes(&self, state: &State, now: WallTime) -> BTreeSet<Lane> {
        let mut lanes = BTreeSet::new();

        lanes.extend(
            deployments::unfinished(state)
                .cloned()
                .map(Lane::Deployment),
        );
        lanes.extend(state.stacks_taking_over().cloned().map(Lane::Takeover));
        lanes.extend(self.images_to_prefetch.iter().cloned().map(Lane::Prefetch));

        let receivers = state
            .alerts()
            .receivers
            .keys()
            .chain(self.deliveries.keys());
        lanes.extend(receivers.cloned().map(Lane::Receiver));

        let has_services = state.active_services().next().is_some();
        let has_domains = domains::next_step(state, now) != domains::Step::Wait(None);
        let has_addresses = state.floating_addresses().next().is_some();
        let may_be_split =
            split_brain::suspects(state).next().is_some() || !self.with_quorum.is_empty();

        for (lane, is_needed) in [
            (Lane::SpareCopies, has_services && state.node_count() > 1),
            (Lane::Prefetches, self.prefetches.is_due(state)),
            (Lane::Backups, state.backups().settings.is_some()),
            (Lane::Certificates, has_domains),
            (Lane::StolenKeys, state.keys_to_replace().is_some()),
            (Lane::FloatingAddresses, has_addresses),
            (Lane::SplitBrain, may_be_split),
            (Lane::AlertMonitor, state.alerts().has_recipients()),
            (
                Lane::UpdateCheck,
                update_check::due_in(state, now).is_some(),
            ),
            (Lane::Repositories, !state.git().repositories.is_empty()),
        ] {
            if is_needed {
                lanes.insert(lane);
            }
        }
        lanes
    }

    pub(super) fn next_step(&mut self, lane: &Lane, context: Context<'_>, ids: &mut IdGen) -> Step {
        let view = context.view;
        let state = view.state;

        match lane {
            Lane::Deployment(stack) => deployment_step(view, stack, ids),
            Lane::Takeover(stack) => takeover_step(view, stack),
            Lane::SpareCopies => match self.spare_copies.next(state, view.reported, view.now.at) {
                Some(copy) => Step::Start(Job::CopyImage(copy)),
                None => Step::Sleep(Duration::ZERO),
            },
            Lane::Prefetches => {
                let copies = self.prefetches.next(state, view.reported);
                self.images_to_prefetch.extend(copies);
                Step::Sleep(PREFETCH_EVERY)
            }
            Lane::Prefetch(copy) => {
                self.images_to_prefetch.remove(copy);
                Step::Start(Job::CopyImage(copy.clone()))
            }
            Lane::Backups => match backups::next_step(state, context.leader, view.now.wall) {
                backups::Step::Commit(change) => Step::commit([Change::Backup(change)]),
                backups::Step::Work(assignment) => Step::Start(Job::Backup(assignment)),
                backups::Step::Wait(until) => wait_for_wall_clock(until, view.now.wall),
            },
            Lane::Certificates => self.certificate_step(view),
            Lane::StolenKeys => match state.keys_to_replace() {
                Some(role) => Step::Start(Job::ReplaceKeys(role)),
                None => Step::Wait(None),
            },
            Lane::FloatingAddresses => {
                Step::Start(Job::ProbeAddresses(status::addresses_to_probe(state)))
            }
            Lane::SplitBrain => {
                let suspects = split_brain::suspects(state).map(|it| it.id);
                Step::Start(Job::AskForQuorum(suspects.collect()))
            }
            Lane::AlertMonitor => {
                let problems = status::problems(view, context.quorum);
                let changes = self.alert_monitor.check(view, &problems);
                Step::commit(changes.into_iter().map(Change::Alert))
            }
            Lane::Receiver(name) => self.delivery_step(view, name),
            Lane::UpdateCheck => match update_check::due_in(state, view.now.wall) {
                Some(Duration::ZERO) => Step::Start(Job::FindNewerImages),
                pause => Step::Wait(pause),
            },
            Lane::Repositories => self.repository_step(view),
        }
    }

    pub(super) fn after_job(
        &mut self,
        job: Job,
        result: JobResult,
        state: &State,
        now: Timestamp,
    ) -> Step {
        match (job, result) {
            (
                Job::Takeover {
                    stack, takeover, ..
                },
                JobResult::Answer(answer),
            ) => {
                let changes = compose_takeovers::answered(state, &stack, &takeover, answer);
                if changes.is_empty() {
                    return Step::Sleep(RETRY_AFTER);
                }
                Step::commit(changes)
            }
            // A node that has copied an image reports it.
            (Job::CopyImage(_), JobResult::Done) => Step::Sleep(Duration::ZERO),
            (Job::Backup(assignment), JobResult::Backup(result)) => {
                Step::commit([Change::Backup(assignment.end(*result))])
            }
            (Job::Certificates { work, .. }, JobResult::Changes(changes)) => {
                if let CertificateWork::AskForRenewals = work {
                    self.ask_for_renewals_at = now + ASK_FOR_RENEWALS_EVERY;
                }
                Step::commit(changes)
            }
            (Job::ReplaceKeys(_), JobResult::Changes(changes)) => Step::commit(changes),
            (Job::ProbeAddresses(_), JobResult::Undelivered(undelivered)) => {
                let pause = if undelivered.is_empty() {
                    PROBE_EVERY
                } else {
                    PROBE_AGAIN_AFTER
                };
                Step::Report(Input::AddressesProbed { undelivered }, pause)
            }
            (Job::AskForQuorum(_), JobResult::WithQuorum(found)) => {
                // A manager that was just demoted may still name its last leader, so it is asked
                // twice.
                let split_off = &found & &self.with_quorum;
                self.with_quorum = found;
                Step::Report(Input::SplitProbed { split_off }, Duration::ZERO)
            }
            (
                Job::Notify {
                    name, notification, ..
                },
                JobResult::Answer(answer),
            ) => {
                let delivery = self.deliveries.entry(name.clone()).or_default();
                let pause = delivery.finish(notification.as_deref(), answer.is_ok());
                Step::Report(delivery_ended(name, answer.err()), pause)
            }
            (Job::FindNewerImages, JobResult::NewerImages(found)) => {
                Step::commit(update_check::record(state, found))
            }
            (
                Job::LookAtRepository {
                    source,
                    repository,
                    look,
                },
                JobResult::Look(result),
            ) => {
                let polling = self.pollings.entry(source.clone()).or_default();
                let check = polling.finish(&repository, look, result, now);
                Step::commit(git::record_check(&source, &repository, check))
            }
            (job, result) => unreachable!("{job:?} has ended with {result:?}"),
        }
    }

    fn certificate_step(&self, view: ClusterView<'_>) -> Step {
        let state = view.state;
        let commit = |change| Step::commit([Change::Domain(change)]);
        let start = |work| {
            let domains = Box::new(state.domains().clone());
            Step::Start(Job::Certificates { work, domains })
        };

        match domains::next_step(state, view.now.wall) {
            domains::Step::ClearFailure(name) => commit(DomainChange::ClearFailure { name }),
            domains::Step::Forget(name) => commit(DomainChange::Forget { name }),
            domains::Step::ForgetLogins(secret) => commit(DomainChange::SetLogins {
                secret,
                logins: None,
            }),
            domains::Step::Restore(name, certificate) => commit(DomainChange::Issued {
                name,
                certificate: *certificate,
            }),
            domains::Step::Import(import) => start(CertificateWork::Import(import)),
            domains::Step::Certify(name) if name.is_local() => {
                start(CertificateWork::SignLocally(name))
            }
            domains::Step::Certify(name) => start(CertificateWork::Order(name)),
            domains::Step::Wait(_)
                if self.ask_for_renewals_at <= view.now.at
                    && domains::acme_certificates(state).next().is_some() =>
            {
                start(CertificateWork::AskForRenewals)
            }
            domains::Step::Wait(until) => wait_for_wall_clock(until, view.now.wall),
        }
    }

    fn delivery_step(&mut self, view: ClusterView<'_>, name: &Name) -> Step {
        let alerts = view.state.alerts();
        let Some(receiver) = alerts.receivers.get(name) else {
            // A later receiver with this name must not inherit its failures.
            self.deliveries.remove(name);
            return Step::Report(delivery_ended(name.clone(), None), Duration::ZERO);
        };
        let notify = |notification| {
            Step::Start(Job::Notify {
                name: name.clone(),
                receiver: receiver.clone(),
                notification,
            })
        };

        let delivery = self.deliveries.entry(name.clone()).or_default();
        match delivery.next_step(name, receiver, alerts.pending(name).next(), view.now.at) {
            deliveries::Step::Send(notification) => notify(Some(Box::new(notification.clone()))),
            deliveries::Step::SendHeartbeat => notify(None),
            deliveries::Step::Commit(change) => Step::commit([Change::Alert(change)]),
            deliveries::Step::Wait(limit) => Step::Wait(limit),
        }
    }

    fn repository_step(&mut self, view: ClusterView<'_>) -> Step {
        let now = view.now.at;
        if now < self.first_look_at {
            return Step::Sleep(self.first_look_at.since(now));
        }

        let repositories = &view.state.git().repositories;
        self.pollings.retain(|it, _| repositories.contains_key(it));

        // The one that has waited longest comes first, so a slow one can't starve the others.
        let mut due = Vec::new();
        for (source, repository) in repositories {
            let polling = self.pollings.entry(source.clone()).or_default();
            if let Some(look) = polling.due(repository, now) {
                due.push((polling.look_at(), source, look));
            }
        }

        let Some((_, source, look)) = due.into_iter().min_by_key(|(at, ..)| *at) else {
            let next = self.pollings.values().map(Polling::look_at).min();
            return Step::Wait(next.map(|it| it.since(now)));
        };
        Step::Start(Job::LookAtRepository {
            source: source.clone(),
            repository: Box::new(repositories[source].clone()),
            look,
        })
    }
}

fn deployment_step(view: ClusterView<'_>, stack: &Name, ids: &mut IdGen) -> Step {
    match deployments::next_step(view, stack, ids) {
        Some(deployments::NextStep { author, changes }) => Step::Commit { author, changes },
        None if deployments::is_in_progress(view, stack) => Step::Sleep(Duration::ZERO),
        None => Step::Wait(Some(CHECK_FAILED_ROLLOUT_EVERY)),
    }
}

fn takeover_step(view: ClusterView<'_>, stack: &Name) -> Step {
    let Some(takeover) = view.state.compose_takeover(stack) else {
        return Step::Wait(None);
    };

    match compose_takeovers::next_step(view, stack, takeover) {
        Some(NextStep::Commit(changes)) => Step::commit(changes),
        Some(NextStep::Ask(request)) => Step::Start(Job::Takeover {
            stack: stack.clone(),
            takeover: Box::new(takeover.clone()),
            request,
        }),
        None => Step::Sleep(Duration::ZERO),
    }
}

fn wait_for_wall_clock(until: Option<WallTime>, now: WallTime) -> Step {
    let remaining = until.map(|it| Duration::from_millis(it.0.saturating_sub(now.0)));
    Step::Wait(remaining.map(|it| it.min(CHECK_WALL_CLOCK_EVERY)))
}

fn delivery_ended(receiver: Name, failure: Option<String>) -> Input {
    Input::DeliveryEnded { receiver, failure }
}
