//! All that users have asked for, and the evidence that it holds.
//!
//! The cluster is healthy only if each [`Expectation`] has no problem, and fresh [`Evidence`]. The
//! compiler asks for both: a new table of the state must be named in [`all`], a new field of a
//! service in [`of_service`], and a new variant needs an arm in `problems` and in `evidence`.

use super::{
    ClusterView, Quorum, backups, ca_rotation, compose_takeovers, data, deployment, domains,
    failover, floating_addresses, git, network, problems, receivers, replications, restore_points,
    thefts,
};
use crate::state::deployments::Deployment;
use crate::state::restore_points::RestorePoint;
use crate::state::volume_groups::VolumeGroup;
use crate::state::{State, Tables};
use common::formats::units::display_age;
use common::network::floating::FloatingAddress;
use common::node::Node;
use common::service::{Service, ServiceSpec};
use common::stack::git::GitSource;
use common::status::problem::{Problem, ProblemKind, Subject};
use common::{Name, Timestamp, WallTime};
use std::collections::BTreeSet;
use std::time::Duration;

/// Periodic evidence may be late by this much. Probes and reports come several times as often.
const OVERDUE_AFTER: Duration = Duration::from_secs(120);

/// Something that a user has asked for.
#[derive(Clone, Copy)]
pub(super) enum Expectation<'a> {
    /// The managers can decide, and all nodes follow them.
    Cluster,
    Node(&'a Node),
    Deployment(&'a Name, &'a Deployment),
    /// The stack replaces the containers of Docker Compose, or else these run again.
    Takeover(&'a Name),
    /// The point is saved, so that the upgrade of the stack can begin.
    RestorePoint(&'a Name, &'a RestorePoint),
    /// The newest commit of the repository is deployed.
    Repository(&'a GitSource),
    Replicas(&'a Service),
    Schedule(&'a Service),
    /// The tasks listen where the service's published ports and domains lead.
    Ports(&'a Service),
    /// Each node reaches the tasks that it needs on other nodes.
    Paths,
    /// The volumes are at their primary, or on the way to a new one.
    Data(&'a VolumeGroup),
    Standbys(&'a VolumeGroup),
    /// skep can copy all volumes that should have standbys.
    Copyable,
    Backups,
    Address(FloatingAddress),
    /// The domains have certificates, and their logins work.
    Domains,
    /// The node serves the domains.
    Proxy(&'a Node),
    /// No stolen credential is still valid.
    Credentials,
    /// The receiver gets the alerts or heartbeats.
    Receiver(&'a Name),
}

/// How the leader would notice that an expectation no longer holds.
enum Evidence {
    /// Nodes report each change, and one without heartbeats is down within seconds.
    Heartbeats,
    /// Each sync reports a point, whose age the standby's policy limits.
    Syncs,
    /// The leader stores each result, and an operation without one stalls.
    StoredResult,
    /// The leader repeats each attempt until it succeeds, and each has a time limit.
    Attempts,
    /// Something happens regularly, and nothing fails if it does not.
    Periodic {
        subject: Subject,
        /// What is awaited, such as `the next backup`.
        what: String,
        awaited_for: Duration,
        command: String,
    },
}

pub(super) fn all<'a>(state: &'a State, groups: &'a [VolumeGroup]) -> Vec<Expectation<'a>> {
    let Tables {
        // These have expectations.
        cluster: _,
        ca_rotation: _,
        nodes: _,
        services: _,
        networks: _,
        volumes: _,
        replications: _,
        backups: _,
        deployments,
        compose_takeovers: _,
        restore_points: _,
        git,
        domains: _,
        floating_addresses,
        dashboard: _,
        thefts: _,
        alerts,
        // These matter only through the nodes and the services that use them.
        tasks: _,
        configs: _,
        addresses: _,
        logins: _,
        accepted_writers: _,
        // These are settings and records.
        version: _,
        clock: _,
        removed_nodes: _,
        certificate_serials: _,
        node_keys: _,
        unlock_key: _,
        deployed_on: _,
        events: _,
        milestones: _,
        stacks: _,
    } = &state.tables;

    let mut all = vec![
        Expectation::Cluster,
        Expectation::Paths,
        Expectation::Copyable,
        Expectation::Backups,
        Expectation::Domains,
        Expectation::Credentials,
    ];
    all.extend(alerts.receivers.keys().map(Expectation::Receiver));
    all.extend(state.stacks_taking_over().map(Expectation::Takeover));
    all.extend(git.repositories.keys().map(Expectation::Repository));
    all.extend(groups.iter().map(Expectation::Data));
    all.extend(groups.iter().map(Expectation::Standbys));
    all.extend(
        floating_addresses
            .values()
            .copied()
            .map(Expectation::Address),
    );

    for (stack, point) in state.points_being_saved() {
        all.push(Expectation::RestorePoint(stack, point));
    }

    let has_domains = state.routes().next().is_some() || state.dashboard_domain().is_some();
    for node in state.nodes() {
        all.push(Expectation::Node(node));
        if has_domains && state.is_up(node.id) {
            all.push(Expectation::Proxy(node));
        }
    }

    // The problem of a deployment says more than those of its jobs.
    let mut jobs = BTreeSet::new();
    for (stack, deployment) in deployments.iter() {
        all.push(Expectation::Deployment(stack, deployment));
        jobs.extend(deployment.jobs.iter().copied());
    }

    for service in state.active_services().filter(|it| !jobs.contains(&it.id)) {
        all.extend(of_service(service));
    }
    all
}

fn of_service(service: &Service) -> Vec<Expectation<'_>> {
    let ServiceSpec {
        // These have expectations of their own.
        ports,
        domains,
        schedule,
        // These are part of `Replicas`, and the data of the task has its groups.
        mode: _,
        task: _,
        update: _,
        rollback: _,
        depends_on: _,
        autoscale: _,
        no_rebalance: _,
        on_unhealthy: _,
        // These are names and settings.
        name: _,
        labels: _,
        stack: _,
        endpoint: _,
        local_tag: _,
        is_from_registry: _,
    } = &service.spec;

    let mut all = vec![Expectation::Replicas(service)];
    if !ports.is_empty() || !domains.is_empty() {
        all.push(Expectation::Ports(service));
    }
    if schedule.is_some() {
        all.push(Expectation::Schedule(service));
    }
    all
}

impl Expectation<'_> {
    /// Returns no problem only if the expectation holds, and the evidence for that is fresh.
    pub(super) fn judge(self, view: ClusterView<'_>, quorum: Quorum) -> Vec<Problem> {
        let mut found = self.problems(view, quorum);

        // Only a leader gets evidence, and to have none is a problem already.
        if !found.iter().any(Problem::needs_attention) && quorum.has_leader {
            found.extend(self.evidence(view).overdue());
        }
        found
    }

    fn problems(self, view: ClusterView<'_>, quorum: Quorum) -> Vec<Problem> {
        match self {
            Self::Cluster => {
                let mut found = problems::of_cluster(view, quorum);
                found.extend(failover::problem(view));
                found.extend(ca_rotation::problems(view.state));
                found
            }
            Self::Node(node) => problems::of_node(view, node),
            Self::Deployment(stack, deployment) => {
                Vec::from_iter(deployment::problem(view, stack, deployment))
            }
            Self::Takeover(stack) => Vec::from_iter(compose_takeovers::problem(view, stack)),
            Self::RestorePoint(stack, point) => {
                Vec::from_iter(restore_points::problem(view, stack, point))
            }
            Self::Repository(source) => git::problems(view, source),
            Self::Replicas(service) => problems::of_service(view, service),
            Self::Schedule(service) => Vec::from_iter(problems::of_schedule(view, service)),
            Self::Ports(service) => Vec::from_iter(network::problem_of_ports(view, service)),
            Self::Paths => network::problems_of_paths(view),
            Self::Data(group) => data::problems(view, group),
            Self::Standbys(group) => Vec::from_iter(replications::problem(view, group)),
            Self::Copyable => replications::problems_of_uncopyable(view),
            Self::Backups => backups::problems(view),
            Self::Credentials => thefts::problems(view.state),
            Self::Address(floating) => Vec::from_iter(floating_addresses::problem(view, floating)),
            Self::Domains => domains::problems(view),
            Self::Proxy(node) => Vec::from_iter(domains::problem_of_proxy(view, node)),
            Self::Receiver(name) => Vec::from_iter(receivers::problem(view, name)),
        }
    }

    fn evidence(self, view: ClusterView<'_>) -> Evidence {
        let ClusterView {
            state,
            reported,
            now,
            ..
        } = view;
        let age = |at: Timestamp| now.at.since(at.max(reported.leader_since));
        let delay = |due: Option<WallTime>| {
            let millis = due.map_or(0, |it| now.wall.0.saturating_sub(it.0));
            Duration::from_millis(millis).min(age(reported.leader_since))
        };

        match self {
            Self::Cluster
            | Self::Node(_)
            | Self::Replicas(_)
            | Self::Ports(_)
            | Self::Paths
            | Self::Data(_) => Evidence::Heartbeats,
            Self::Standbys(_) => Evidence::Syncs,
            Self::Deployment(..)
            | Self::Takeover(_)
            | Self::RestorePoint(..)
            | Self::Copyable
            | Self::Credentials => Evidence::StoredResult,
            Self::Receiver(_) | Self::Repository(_) => Evidence::Attempts,
            Self::Schedule(service) => Evidence::Periodic {
                subject: Subject::Service(service.spec.name.clone()),
                what: format!("the next run of job {}", service.spec.name),
                awaited_for: delay(service.schedule.next_run),
                command: "skep cron ls".to_owned(),
            },
            Self::Domains => match domains::next_renewal(state) {
                Some((due_at, name)) => Evidence::Periodic {
                    subject: Subject::Domain(name.clone()),
                    what: format!("a new certificate for {name}"),
                    awaited_for: delay(Some(due_at)),
                    command: "skep domain ls".to_owned(),
                },
                None => Evidence::StoredResult,
            },
            Self::Backups => Evidence::Periodic {
                subject: Subject::Backup("schedule".to_owned()),
                what: "the next backup".to_owned(),
                awaited_for: delay(state.backups().scheduled_at(now.wall)),
                command: "skep backup ls".to_owned(),
            },
            Self::Address(floating) => Evidence::Periodic {
                subject: Subject::Address(floating.address),
                what: format!("a check of address {}", floating.address),
                awaited_for: age(reported.address_probe.at),
                command: "skep address ls".to_owned(),
            },
            Self::Proxy(node) => {
                let reported_at = reported
                    .node_loads_at
                    .get(&node.id)
                    .copied()
                    .unwrap_or_default();
                Evidence::Periodic {
                    subject: Subject::Node(node.name.clone()),
                    what: format!("a report on the proxy of node {}", node.name),
                    awaited_for: age(reported_at.max(node.status.since.at)),
                    command: "skep doctor".to_owned(),
                }
            }
        }
    }
}

impl Evidence {
    fn overdue(self) -> Option<Problem> {
        match self {
            Self::Periodic {
                subject,
                what,
                awaited_for,
                command,
            } if awaited_for > OVERDUE_AFTER => {
                let time = display_age(awaited_for).to_lowercase();
                let summary = format!("{what} has been due for {time}");
                Some(Problem::new(
                    ProblemKind::Overdue,
                    subject,
                    summary,
                    command,
                ))
            }
            Self::Periodic { .. }
            | Self::Heartbeats
            | Self::Syncs
            | Self::StoredResult
            | Self::Attempts => None,
        }
    }
}
