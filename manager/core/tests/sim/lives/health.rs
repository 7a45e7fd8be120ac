//! Compares the status with the containers and the cards, in both directions, and tries its
//! remedies.

use super::Life;
use super::commands::parse;
use crate::checks::Rule;
use crate::world::World;
use common::service::Mode;
use common::status::problem::{Problem, ProblemKind, Subject};
use common::status::volume::VolumeAction;
use common::status::{Remedy, RemedyAction};
use common::volume::VolumeName;
use common::{IdGen, NodeId};
use manager_core::state::volume_groups::{self, VolumeGroup};
use manager_core::status::{self, ClusterView};
use std::collections::BTreeMap;

const CHECK_EVERY_MS: u64 = 2_000;
/// The status must follow a fact that has lasted so long under one leader.
const GRACE_MS: u64 = 30_000;
const REMEDY_SECONDS_MAX: u64 = 120;

/// The commands that lose data, each with the words in which its remedy must say so.
const LOSSES: [(&str, &str); 3] = [
    ("skep volume failover", "lacks the latest changes"),
    ("skep volume rm --forget", "give up the data"),
    ("skep snapshot restore", "restore th"),
];

/// Whether a node is connected, a service runs, or a volume is on all the cards that should have
/// it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Fact {
    subject: Subject,
    holds: bool,
}

#[derive(Debug, Default)]
pub(super) struct Observations {
    checked_at: u64,
    term: u64,
    /// The facts that the status contradicts, and since when.
    contradicted: BTreeMap<Fact, u64>,
}

impl Life {
    pub(super) fn check_status(&mut self) {
        let now = self.world.now;
        if now < self.health.checked_at + CHECK_EVERY_MS {
            return;
        }
        self.health.checked_at = now;

        let before = std::mem::take(&mut self.health.contradicted);
        let (Some(leader), Some(problems)) = (&self.world.leader, self.problems()) else {
            return;
        };
        if std::mem::replace(&mut self.health.term, leader.term) != leader.term {
            return;
        }

        for fact in self
            .facts()
            .into_iter()
            .filter(|it| contradicts(&problems, it))
        {
            let since = before.get(&fact).copied().unwrap_or(now);
            if now > since + GRACE_MS {
                let texts = Vec::from_iter(problems.iter().map(Problem::text));
                self.world
                    .report_violation(Rule::StatusIsTrue, format!("{fact:?}, but: {texts:?}"));
            }
            self.health.contradicted.insert(fact, since);
        }
    }

    /// Tries all that the status, `skep why` and the dashboard offer, on a copy of the state.
    pub(super) fn check_remedies_are_accepted(&mut self) {
        let (Some(view), Some(problems)) = (self.world.view(), self.problems()) else {
            return;
        };

        let findings = view
            .state
            .active_services()
            .flat_map(|it| status::diagnose(view, it, None).findings);
        let mut remedies: Vec<Remedy> = findings.flat_map(|it| it.problem.remedies).collect();
        remedies.extend(problems.iter().flat_map(|it| it.remedies.clone()));

        let mut commands = volume_actions(view);
        commands.extend(problems.iter().filter_map(restore_in_reason));

        let mut faults = Vec::new();
        for Remedy {
            command, purpose, ..
        } in remedies
        {
            if LOSSES
                .iter()
                .any(|(start, words)| command.starts_with(start) && !purpose.contains(words))
            {
                faults.push(format!("`{command}` does not name its loss"));
            }
            commands.push(command);
        }
        faults.extend(commands.iter().filter_map(|it| refusal(&self.world, it)));

        for fault in faults {
            self.world.report_violation(Rule::RemediesWork, fault);
        }
    }

    /// Tries the command that a refusal has advised, on a copy of the state. It may have to wait
    /// for a move or a node, but must not be a dead end.
    pub(super) fn check_is_accepted(&mut self, command: &str) {
        if let Some(fault) = refusal(&self.world, command)
            && !fault.contains(": wait ")
        {
            self.world.report_violation(Rule::RemediesWork, fault);
        }
    }

    /// Presses the buttons of the problems that are left after the faults. Each must end its
    /// problem.
    pub(super) fn check_remedies_help(&mut self) {
        for problem in self.problems().unwrap_or_default() {
            let Some(remedy) = problem.remedies.iter().find(|it| is_change(it)) else {
                continue;
            };
            let is_offered = |life: &Life| {
                life.problems()
                    .is_some_and(|all| all.iter().any(|it| it.remedies.contains(remedy)))
            };
            if !is_offered(self) {
                continue;
            }

            self.run(&remedy.command["skep ".len()..]);
            for _ in 0..REMEDY_SECONDS_MAX {
                if self.world.log.state().volume_operations().next().is_some() {
                    self.run_for(1);
                }
            }
            self.run_for(2);

            if is_offered(self) {
                let detail = format!("after `{}`: {}", remedy.command, problem.summary);
                self.world.report_violation(Rule::RemediesWork, detail);
            }
        }
    }

    fn facts(&self) -> Vec<Fact> {
        let state = self.world.log.state();
        let mut facts = Vec::new();

        for node in state.nodes() {
            facts.push(Fact {
                subject: Subject::Node(node.name.clone()),
                holds: self.is_connected(node.id),
            });
        }

        for service in state
            .active_services()
            .filter(|it| matches!(it.spec.mode, Mode::Replicated { .. }) && !it.stop.is_stopped)
        {
            let running = state.tasks_of(service.id).filter(|task| {
                let node = task.placement.node().filter(|it| self.is_connected(*it));
                task.is_live()
                    && node.is_some_and(|node| {
                        self.world
                            .machine(node)
                            .engine
                            .running()
                            .any(|it| it == task.id)
                    })
            });
            facts.push(Fact {
                subject: Subject::Service(service.spec.name.clone()),
                holds: running.count() >= service.spec.mode.slot_count() as usize,
            });
        }

        // The data of a node that is away has no problem of its own.
        for group in volume_groups::groups(state)
            .iter()
            .filter(|it| self.is_connected(it.primary))
        {
            facts.extend(self.has_all_copies(group).map(|holds| Fact {
                subject: Subject::Volume(group.name().clone()),
                holds,
            }));
        }
        facts
    }

    /// Returns `None` if the primary has no rows to copy, or a disk has a fault.
    fn has_all_copies(&self, group: &VolumeGroup) -> Option<bool> {
        let state = self.world.log.state();
        if group
            .volumes
            .iter()
            .any(|it| self.is_pruned(it, group.primary))
        {
            return Some(false);
        }

        let on_primary = &self.cards[&group.primary].places;
        let has_rows =
            group.exists(state) && group.volumes.iter().all(|it| on_primary.contains_key(it));
        if !has_rows || self.cards.values().any(|it| it.fault.is_some()) {
            return None;
        }

        // Docker Compose on the target rightly holds up the installation of a copy.
        let operation = group.operation(state);
        let has_compose = |node| {
            let writers = self.world.machine(node).engine.writers();
            writers.iter().any(|it| it.task.is_none())
        };
        if operation.is_some_and(|it| it.step.installs() && has_compose(it.target)) {
            return None;
        }

        let complete = group.standbys(state).filter(|standby| {
            let copy = self.cards[&standby.node].snapshots.get(&standby.id);
            self.is_connected(standby.node) && copy.is_some()
        });
        let wanted = group.standby_policy(state).map_or(0, |(it, _)| it.copies);
        Some(complete.count() >= wanted as usize)
    }

    /// Whether the node has only an empty volume, which is newer than the cluster's record of data.
    fn is_pruned(&self, name: &VolumeName, node: NodeId) -> bool {
        let recorded = self.world.log.state().volume(name);
        let holder = recorded.and_then(|it| it.holders.get(&node));
        let found = self.world.machine(node).engine.volumes().get(name.as_str());

        holder.zip(found).is_some_and(|(holder, found)| {
            found.is_empty && holder.instance.is_some() && holder.instance != found.instance
        })
    }

    fn is_connected(&self, node: NodeId) -> bool {
        let machine = self.world.machine(node);
        let reaches_leader = self
            .world
            .leader
            .as_ref()
            .is_some_and(|it| self.world.reaches(node, it.node));
        reaches_leader
            && machine.frozen.is_none()
            && machine.engine.answers()
            && machine.agent.session().is_some()
    }
}

fn contradicts(problems: &[Problem], fact: &Fact) -> bool {
    use ProblemKind::{DataMissing, FailoverPossible, NodeDown, Overdue, ReplicasMissing, Stalled};

    let mut own = problems.iter().filter(|it| it.subject == fact.subject);
    if !fact.holds {
        return own.next().is_none();
    }

    // The other kinds are about the past, or about settings.
    own.any(|it| {
        matches!(
            it.kind,
            NodeDown | ReplicasMissing | DataMissing | FailoverPossible | Stalled | Overdue
        )
    })
}

fn is_change(remedy: &Remedy) -> bool {
    use RemedyAction::{AcceptLoss, ActivateNode, CancelMove, FailOver};

    matches!(
        remedy.action,
        Some(AcceptLoss { .. } | ActivateNode { .. } | CancelMove { .. } | FailOver { .. })
    )
}

/// Returns the command that brings back the writes which a failover has lost.
fn restore_in_reason(problem: &Problem) -> Option<String> {
    if problem.kind != ProblemKind::WritesLost {
        return None;
    }

    let command = problem.reason.as_ref()?.split('`').nth(1)?;
    Some(command.to_owned())
}

/// Returns the commands behind the buttons of the volumes.
fn volume_actions(view: ClusterView<'_>) -> Vec<String> {
    let mut commands = Vec::new();
    for volume in status::volume_views(view, &[]).expect("it names no volume") {
        let name = volume.name;
        match volume.action {
            Some(VolumeAction::Move { nodes }) => {
                commands.extend(nodes.iter().map(|it| format!("skep volume mv {name} {it}")))
            }
            Some(VolumeAction::CancelMove) => {
                commands.push(format!("skep volume mv --cancel {name}"))
            }
            Some(VolumeAction::FailOver) => commands.push(format!("skep volume failover {name}")),
            None => {}
        }
    }
    commands
}

/// Returns `None` if the managers accept the command, or if the owner must complete it first.
fn refusal(world: &World, command: &str) -> Option<String> {
    let words: Vec<&str> = command.strip_prefix("skep ")?.split(' ').collect();
    if words.contains(&"NODE") {
        return None;
    }

    let mut ids = IdGen::from_seed(u64::MAX);
    let parsed = parse(world.log.state(), &words)?;
    let refusal = world.decide_with_consent(&parsed, &mut ids)?.err()?;
    Some(format!("`{command}` is refused: {refusal}"))
}
