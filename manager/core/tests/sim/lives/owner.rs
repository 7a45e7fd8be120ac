//! Plays the steps of a life. The owner says yes to every question, as people do.

use super::Life;
use super::cards::{Card, OCCUPIED};
use super::commands::parse;
use super::steps::Edit;
use super::steps::{Death, DiskFault, Step, Which};
use crate::bootstrap;
use crate::checks::Rule;
use crate::engine;
use crate::machine::{Machine, Membership};
use crate::{agent, faults, users};
use common::backup::{Backup, BackupRepository, BackupSettings};
use common::cluster::FEATURE_LEVEL;
use common::command::Risks;
use common::node::{DownReason, Node, Role};
use common::service::Service;
use common::stack::git::GitDeployment;
use common::status::problem::{Problem, ProblemKind};
use common::volume::{VolumeHolderPhase, VolumeName};
use common::{Name, NodeId, TaskId};
use manager_core::background::{Job, JobResult, Lane};
use manager_core::features::backups::Assignment;
use manager_core::leader::Disconnect;
use manager_core::requests::risks::{self, Risk};
use manager_core::requests::stacks::{self, StackPlan};
use manager_core::requests::{RequestError, recovery, writers};
use manager_core::state::State;
use manager_core::state::backups::{BackupChange, PartResult};
use manager_core::state::change::{Change, VolumeChange};
use manager_core::state::primaries;
use manager_core::state::volume_groups;
use manager_core::state::volume_operations;
use manager_core::status;
use std::collections::BTreeMap;

const BOARDS_MAX: usize = 5;
/// All nodes have reported their volumes so long after a blackout.
const REPORT_SECONDS: u64 = 20;
/// A deployment waits for its snapshot for 600 s, and a node that has failed often gets new tasks
/// only after 300 s.
const RECOVERY_ROUNDS: u64 = 64;
const RECOVERY_ROUND_SECONDS: u64 = 15;
/// A life has no Raft, and asks only while there is a leader.
const QUORUM: status::Quorum = status::Quorum {
    reachable: 1,
    voters: 1,
    has_leader: true,
};

impl Life {
    pub(super) fn take(&mut self, step: Step) {
        let rows = self.file.rows;
        if matches!(step, Step::Deploy(Edit::ToggleUploads | Edit::RenameVolume)) {
            self.ledger.split_groups();
        }

        match step {
            Step::Wait { seconds } => {
                self.tell(format!("sleep {seconds}"));
                self.run_for(seconds);
            }
            Step::Deploy(edit) if self.repository.is_some() => {
                self.file.edit(edit);
                self.tell(format!("git push    # {:?}", self.file));
            }
            Step::Deploy(edit) => {
                self.file.edit(edit);
                self.deploy("shop");
            }
            Step::DeployOtherStack => self.deploy("other"),
            Step::Type(command, which) => {
                let node = format!("node{}", self.node(which).0);
                let service = format!("shop_{}", self.file.database);
                self.run(
                    &command
                        .replace("NODE", &node)
                        .replace("VOLUME", rows)
                        .replace("SERVICE", &service),
                );
            }
            Step::Join(role) => self.join(role),
            Step::RestoreSnapshot(position) => self.run_on_snapshot("restore", rows, position),
            Step::RemoveSnapshot(position) => self.run_on_snapshot("rm", rows, position),
            Step::BackUp => {
                self.back_up();
                self.saved_state = Some(self.world.log.state().clone());
            }
            Step::RestoreCluster => self.restore_cluster(),
            Step::FollowRemedies => self.follow_remedies(),
            Step::Recover => self.recover_without(self.node(Which::Primary)),

            Step::ComposeUp(on) => self.compose_up(self.node(on)),
            Step::EmptyVolume => self.empty_volume(),
            Step::Compact => self.compact(),
            Step::Prune(on) => self.prune(self.node(on)),
            Step::SaveImages => {
                self.tell("# the owner makes images of all cards".to_owned());
                self.images.clone_from(&self.cards);
                for (node, image) in &mut self.images {
                    image.milestone = self.world.machine(*node).milestone;
                }
            }
            Step::OldImage(on) => {
                let node = self.node(on);
                self.tell(format!("# node{} starts from the old image", node.0));
                self.swap_card(node, self.images.get(&node).cloned().unwrap_or_default());
                faults::power_on(&mut self.world);
            }
            Step::NewCard(on) => {
                let node = self.node(on);
                self.tell(format!("skep rejoin    # node{} has a new card", node.0));
                self.swap_card(node, Card::default());
                faults::power_on(&mut self.world);
            }
            Step::BreakDisk(which, fault) => self.break_disk(self.node(which), fault),
            Step::Unplug(which) => {
                let node = self.node(which);
                self.tell(format!("# node{} is unplugged", node.0));
                faults::lose_machine(&mut self.world, node);
            }
            Step::ShutDown(which) => self.shut_down(self.node(which)),
            Step::LosePrimary(death) => self.lose_primary(death),
            Step::ToggleCable(which) => {
                let node = self.node(which);
                self.tell(format!(
                    "# the cable of node{} is pulled or plugged in",
                    node.0
                ));
                faults::toggle_cable(&mut self.world, node);
            }
            Step::Blackout => {
                self.tell("# a blackout".to_owned());
                for node in self.cards.keys() {
                    faults::lose_machine(&mut self.world, *node);
                }
                self.run_for(5);
                faults::power_on(&mut self.world);
            }
            Step::BlackoutWithOneSurvivor(which) => self.black_out_all_but(self.node(which)),
            Step::Disturb(which) => {
                let node = self.node(which);
                self.tell(format!("# a fault near node{}", node.0));
                faults::disturb_node(&mut self.world, node);
            }
            Step::Heal => self.heal(),
        }
    }

    /// When the faults end and the owner follows the printed remedies, the database runs again.
    pub(super) fn recover(&mut self) {
        self.heal();

        for round in 0..RECOVERY_ROUNDS {
            self.run_for(RECOVERY_ROUND_SECONDS);
            self.check_writes();
            if round >= 3 {
                self.check_failovers_begin();
            }

            if !self.world.violations.is_empty()
                || self.stalled_services().is_some_and(|it| it.is_empty())
            {
                return;
            }
            self.follow_remedies();
        }

        let problems = self
            .world
            .view()
            .map_or_default(|it| status::problems(it, QUORUM));
        let summaries = Vec::from_iter(problems.iter().map(|it| (&it.summary, &it.reason)));
        let detail = format!(
            "these do not run: {:?}, {summaries:?}",
            self.stalled_services()
        );
        self.world.report_violation(Rule::Replicas, detail);
    }

    fn empty_volume(&mut self) {
        let primary = self.node(Which::Primary);
        let rows = VolumeName::new(self.file.rows);
        let now = self.world.now;

        if let Some(data) = self.card(primary).places.get_mut(&rows) {
            data.rows.clear();
            data.changed_at = now;

            self.tell(format!("# on node{}: rm -r {rows}/*", primary.0));
            self.ledger.tamper_with(&rows, None, now);
            self.excuse_what_is_gone();
        }
    }

    fn compact(&mut self) {
        self.tell("# VACUUM FULL".to_owned());
        let primary = self.node(Which::Primary);
        let rows = VolumeName::new(self.file.rows);
        let now = self.world.now;

        let is_writable = self.is_working(primary) && self.cards[&primary].fault.is_none();
        if is_writable
            && let Some(data) = self.card(primary).places.get_mut(&rows)
            && data.has_log
        {
            data.changed_at = now;
        }
    }

    /// Only the leader's list protects a volume here, like one that Docker Compose has created.
    fn prune(&mut self, node: NodeId) {
        let state = self.world.log.state();
        let rows = VolumeName::new(self.file.rows);
        let should_run = state
            .active_services()
            .filter(|it| state.tasks_of(it.id).any(|it| it.is_live()))
            .flat_map(|it| primaries::volumes_of_service(state, it))
            .any(|it| it.name == rows);

        let machine = self.world.machine(node);
        let is_informed = should_run && self.is_working(node) && machine.agent.session().is_some();
        let Some(protected) = machine.agent.volumes_in_use.clone().filter(|_| is_informed) else {
            return;
        };

        let tasks = Vec::from_iter(machine.engine.containers().map(|(task, _)| task));
        self.tell(format!(
            "# on node{}: all containers crash; docker system prune --volumes",
            node.0
        ));
        for task in tasks {
            engine::remove_by_hand(&mut self.world, node, task);
        }

        if !protected.contains(self.file.rows) {
            let rows = [self.file.rows.to_owned()].into();
            self.world.machine_mut(node).engine.remove_volumes(&rows);
            agent::images_changed(&mut self.world, node);
        }
        self.run_for(2);
    }

    /// If the status is quiet about data with `failover: auto`, a standby must really take over.
    fn lose_primary(&mut self, death: Death) {
        self.heal();
        self.run_for(2 * REPORT_SECONDS);

        let rows = VolumeName::new(self.file.rows);
        let primary = self.node(Which::Primary);
        let is_promised = self.promises_failover(&rows);
        self.ledger.has_expected_failover |= is_promised;

        match death {
            Death::ReadOnlyDisk => self.break_disk(primary, DiskFault::ReadOnly),
            Death::Shutdown => self.shut_down(primary),
            Death::HungEngine => {
                self.tell(format!("# the engine of node{} hangs", primary.0));
                engine::set_hung(&mut self.world, primary, true);
            }
            Death::InLongBlackout => {
                self.tell(format!(
                    "# a long blackout, after which node{} does not boot",
                    primary.0
                ));
                for node in self.cards.keys() {
                    faults::lose_machine(&mut self.world, *node);
                }
                self.run_for(60);
                faults::power_on(&mut self.world);
                faults::lose_machine(&mut self.world, primary);
            }
        }

        for _ in 0..RECOVERY_ROUNDS {
            if !is_promised || self.node(Which::Primary) != primary {
                return;
            }
            self.run_for(RECOVERY_ROUND_SECONDS);
        }
        let detail = format!("no standby has taken {rows} over: {:?}", self.problems());
        self.world.report_violation(Rule::Replicas, detail);
    }

    fn promises_failover(&self, volume: &VolumeName) -> bool {
        let state = self.world.log.state();
        let group = volume_groups::group_of(state, volume)
            .filter(|it| !it.writers.is_empty() && it.exists(state));
        let policy = group.and_then(|it| it.standby_policy(state));

        policy.is_some_and(|(it, _)| it.is_automatic())
            && self
                .problems()
                .is_some_and(|all| all.iter().all(|it| it.kind == ProblemKind::WritesLost))
    }

    /// Returns `None` while there is no leader.
    pub(super) fn problems(&self) -> Option<Vec<Problem>> {
        let mut problems = status::problems(self.world.view()?, QUORUM);

        // The simulated clocks are wrong on purpose, so the status would never be quiet.
        problems.retain(|it| it.kind != ProblemKind::WrongClock);
        Some(problems)
    }

    /// The machine waits for a shorter time than a real one, so that some moves are cut off.
    fn shut_down(&mut self, node: NodeId) {
        self.tell(format!("# node{} is shut down", node.0));
        self.world.machine_mut(node).agent.primary.is_shutting_down = true;

        for _ in 0..self.world.between(1, 8) {
            if !self.world.machine(node).agent.has_handed_over {
                self.run_for(1);
            }
        }

        // Like a real daemon, it waits a moment until the leader has recorded the shutdown.
        let goodbye = Disconnect::Down(DownReason::ShutDown);
        agent::send_disconnect(&mut self.world, node, goodbye);
        let deadline = self.world.now + 2_000;
        while self.world.log.state().is_up(node) && self.world.now < deadline {
            self.world.run_for(5);
            if !self.world.violations.is_empty() {
                return;
            }
        }
        faults::cut_power(&mut self.world, node);
    }

    /// The board must run its tasks again by itself, as it would under Docker alone.
    fn black_out_all_but(&mut self, survivor: NodeId) {
        self.heal();
        self.tell(format!(
            "# a blackout, after which only node{} boots",
            survivor.0
        ));

        let state = self.world.log.state();
        let needs_no_leader = |id: &TaskId| {
            state.task(*id).is_some_and(|task| {
                let is_job = state
                    .service(task.service)
                    .is_none_or(|it| it.spec.mode.is_job());
                let mut stored = self.world.machine(survivor).stored_tasks.iter();
                let has_lease = stored.any(|it| it.task == *id && it.lease_length().is_some());
                task.is_live() && !is_job && !has_lease
            })
        };
        let running = self.world.machine(survivor).engine.running();
        let expected: Vec<TaskId> = running.filter(needs_no_leader).collect();

        faults::lose_machine(&mut self.world, survivor);
        faults::power_on(&mut self.world);
        for node in self.cards.keys().filter(|it| **it != survivor) {
            faults::lose_machine(&mut self.world, *node);
        }
        self.run_for(REPORT_SECONDS);

        // If the survivor is the only manager, it has created new tasks instead.
        let running: Vec<TaskId> = self.world.machine(survivor).engine.running().collect();
        if self.world.leader.is_none()
            && let Some(task) = expected.iter().find(|it| !running.contains(it))
        {
            let detail = format!("{survivor} has not restarted {task}");
            self.world.report_violation(Rule::Replicas, detail);
        }
    }

    /// With fewer than three managers, a lease would only be another way to lose the database.
    pub(super) fn check_leases_are_needed(&mut self) {
        let connected = self
            .world
            .machines
            .values()
            .filter(|it| it.frozen.is_none() && it.agent.session().is_some());
        let mut tasks = connected.flat_map(|it| &it.stored_tasks);

        if self.world.managers.len() < 3
            && let Some(task) = tasks.find(|it| it.lease_length().is_some())
        {
            let detail = format!("{} has a lease, although nothing can fail over", task.task);
            self.world.report_violation(Rule::StopsOnlyUnneeded, detail);
        }
    }

    /// Without faults, a failover does not wait for long, even if a time limit would end that.
    fn check_failovers_begin(&mut self) {
        let now = self.world.stamp().at;
        let is_stuck = self.world.log.state().volume_operations().any(|it| {
            it.step == volume_operations::Step::Stopping
                && now.since(it.since.at).as_secs() > 4 * RECOVERY_ROUND_SECONDS
        });

        if is_stuck {
            self.world
                .report_violation(Rule::Replicas, "a failover does not begin".to_owned());
        }
    }

    fn heal(&mut self) {
        self.tell("# all is plugged in, and Docker Compose is down".to_owned());
        self.world.compose = None;
        for machine in self.world.machines.values_mut() {
            machine.engine.foreign = Some(Vec::new());
        }
        for node in Vec::from_iter(self.cards.keys().copied()) {
            self.repair_disk(node);
            engine::set_hung(&mut self.world, node, false);
        }
        faults::heal(&mut self.world);
    }

    /// Returns each service without a running task, with the commands that `skep why` prints.
    fn stalled_services(&self) -> Option<BTreeMap<Name, Vec<String>>> {
        let view = self.world.view()?;
        let running = || {
            self.world
                .machines
                .values()
                .flat_map(|it| it.engine.running())
        };

        let mut stalled = BTreeMap::new();
        for service in view
            .state
            .active_services()
            .filter(|it| !it.spec.mode.is_job())
        {
            if !view
                .state
                .tasks_of(service.id)
                .any(|task| running().any(|it| it == task.id))
            {
                stalled.insert(service.spec.name.clone(), remedies(view, service));
            }
        }
        Some(stalled)
    }

    fn follow_remedies(&mut self) {
        let mut commands = Vec::from_iter(
            self.stalled_services()
                .unwrap_or_default()
                .into_values()
                .flatten(),
        );
        commands.retain(|it| it.starts_with("skep "));

        let position = self.world.rng.below(commands.len() as u64) as usize;
        if let Some(command) = commands.get(position) {
            let number = self.world.rng.next_u64();
            let node = format!("node{}", self.node(Which::Number(number)).0);
            self.run(&command["skep ".len()..].replace("NODE", &node));
        }
    }

    /// Types a command, without the word `skep`.
    pub(super) fn run(&mut self, command: &str) {
        let words: Vec<&str> = command.split(' ').collect();
        if let ["snapshot", "ls", volume] = words[..] {
            let position = self.world.rng.below(16) as usize;
            return self.run_on_snapshot("restore", volume, position);
        }

        if command == super::upgrades::DEPLOY_OTHER_IMAGE {
            self.file.is_upgraded = !self.file.is_upgraded;
            return self.deploy("shop");
        }
        if command == super::commits::FOLLOW {
            return self.follow_repository();
        }
        if command == super::commits::DEPLOY_COMMIT {
            return self.deploy_commit_by_hand();
        }
        if words == ["stack", "deploy"] {
            self.deploy("shop");

            let answer = self.ledger.story.last();
            if answer.is_some_and(|it| it.contains("deploy the new name first")) {
                self.run(super::upgrades::DEPLOY_OTHER_IMAGE);
            }
            return;
        }
        if let ["volume", "mv", volume, node] = words[..] {
            self.clear_place_if_asked(&VolumeName::new(volume), node);
        }

        let mut ids = self.ids();
        let Some(parsed) = parse(self.world.log.state(), &words) else {
            return;
        };
        let Some(decided) = self.world.decide_with_consent(&parsed, &mut ids) else {
            return;
        };
        let decision = match decided {
            Ok(decision) => decision,
            Err(refusal) => {
                self.tell(format!("skep {command}    # refused: {refusal}"));

                // The last command in a refusal is its remedy.
                let text = refusal.to_string();
                let remedy = text.rsplit('`').find_map(|it| it.strip_prefix("skep "));
                if let Some(remedy) = remedy.filter(|it| it.starts_with("volume ")) {
                    self.check_is_accepted(&format!("skep {remedy}"));
                    if self.world.one_in(2) {
                        self.run(remedy);
                    }
                }
                return;
            }
        };

        self.tell(format!("skep {command}"));
        let before = self.world.log.state().clone();
        let changes = decision.changes.clone();
        self.world.request(changes.clone());
        if self.world.log.state().version() == before.version() {
            return;
        }

        self.follow_membership();
        self.agree_to(&risks::of_changes(&before, &changes));
        self.allow_accepted_containers(&changes);
        if let ["stack" | "service", "rollback", given] = words[..] {
            self.allow_second_writers(&before, changes, given);
        }
        // Its later step may bring back a database beside that of the other stack.
        let has_other_stack = !stacks::services(&before, &super::file::name("other")).is_empty();
        if words.contains(&"--with-data") && has_other_stack {
            self.ledger.allow_sharing("shop", "other");
        }
        if let ["volume", "create", _, node, volume] = words[..] {
            let node = before.node_named(node).expect("it was accepted").id;
            self.world.machine_mut(node).engine.add_volume(volume);
            agent::images_changed(&mut self.world, node);
        }

        self.note_statements(&before, &decision);

        // These commands name the loss themselves.
        let is_given_up = match words[..] {
            ["volume", "rm", "--node", node, volume] => {
                let primary = before.primary(&VolumeName::new(volume));
                !decision.risks.is_empty()
                    || primary.is_none_or(|it| node == format!("node{}", it.0))
            }
            ["volume", "rm", ..] | ["snapshot", "rm", _] => true,
            _ => false,
        };
        if is_given_up {
            self.excuse_what_is_gone();
        }
    }

    /// Follows the remedy of a move that has failed because of files that skep does not list.
    fn clear_place_if_asked(&mut self, name: &VolumeName, node: &str) {
        let state = self.world.log.state();
        let (Some(volume), Some(node)) = (state.volume(name), state.node_named(node)) else {
            return;
        };
        let node = node.id;

        let failure = volume.move_failure.as_deref().unwrap_or_default();
        let Some(occupied) = failure.strip_prefix(OCCUPIED).map(VolumeName::new) else {
            return;
        };

        let phase = state.volume(&occupied).and_then(|it| it.phase_on(node));
        if phase != Some(VolumeHolderPhase::Present) {
            self.tell(format!("# on node{}: rm -r {occupied}/*", node.0));
            self.card(node).places.remove(&occupied);
        }
    }

    /// A loss is excused only if the question has named it.
    fn agree_to(&mut self, risks: &[Risk]) {
        if risks
            .iter()
            .any(|it| matches!(it, Risk::DataGivenUp { .. } | Risk::PrimaryRemoved { .. }))
        {
            self.excuse_what_is_gone();
        }
    }

    fn run_on_snapshot(&mut self, verb: &str, volume: &str, position: usize) {
        let mut snapshots = self.world.view().map(status::snapshots).unwrap_or_default();
        snapshots.retain(|it| it.volumes.contains(&VolumeName::new(volume)));

        if let Some(snapshot) = snapshots.iter().rev().cycle().nth(position) {
            let id = snapshot.id;
            self.tell(format!(
                "# {id} is on {}: {}",
                snapshot.node_name, snapshot.kind
            ));
            match verb {
                "rm" => self.run(&format!("snapshot rm {id}")),
                _ => self.run(&format!("snapshot restore {volume} {id}")),
            }
        }
    }

    fn deploy(&mut self, stack: &str) {
        // No user can deploy twice within a millisecond.
        if self.world.log.state().clock().at == self.world.stamp().at {
            self.world.run_for(1);
        }

        self.tell(format!("skep stack deploy {stack}    # {:?}", self.file));
        if let Err(refusal) = self.request_deployment(stack, None) {
            self.tell(format!("# refused: {refusal}"));
        }
    }

    pub(super) fn request_deployment(
        &mut self,
        stack: &str,
        commit: Option<&GitDeployment>,
    ) -> Result<(), RequestError> {
        let mut ids = self.ids();
        let before = self.world.log.state().clone();
        let spec = self.file.spec(stack);
        let command = users::deploy(spec.clone(), commit.cloned());

        let decision = if commit.is_some_and(|it| it.is_automatic) {
            // No user can be asked about a commit.
            let decided = self.world.decide(&command, Risks::Refuse, &mut ids);
            decided.and_then(Result::ok)
        } else {
            self.world
                .decide_with_consent(&command, &mut ids)
                .transpose()?
        };
        let Some(decision) = decision else {
            return Ok(());
        };

        // The owner has agreed to share the data only if skep has asked.
        if !decision.risks.is_empty() {
            let preview = StackPlan::preview(&before, &spec, &mut ids)?.changes;
            self.allow_second_writers(&before, preview, stack);
            self.allow_accepted_containers(&decision.changes);
        }
        self.world.request(decision.changes);
        Ok(())
    }

    fn allow_accepted_containers(&mut self, changes: &[Change]) {
        for change in changes {
            if let Change::Volume(VolumeChange::AcceptWriter { service, container }) = change {
                self.ledger.allow_sharing(service.as_str(), container);
            }
        }
    }

    /// Allows what skep has asked about for the services whose name begins with `given`.
    fn allow_second_writers(&mut self, before: &State, changes: Vec<Change>, given: &str) {
        let Ok(after) = before.dry_run(changes) else {
            return;
        };
        let names = after.active_services().map(|it| it.spec.name.clone());
        let request = writers::Request {
            before,
            after: &after,
            declared: &names.filter(|it| it.as_str().starts_with(given)).collect(),
        };

        for found in request.second_writers(&BTreeMap::new()) {
            if let writers::OtherWriter::Service(other) = found.other {
                self.ledger
                    .allow_sharing(found.service.as_str(), other.as_str());
            }
        }
    }

    fn back_up(&mut self) {
        self.tell("skep backup run".to_owned());
        let repository = BackupRepository {
            location: "/backups".parse().expect("it is a folder"),
            password: Default::default(),
            environment: Default::default(),
            ssh: None,
        };
        let settings = Box::new(BackupSettings::new(repository, Default::default()));
        for change in [BackupChange::Configure(settings), BackupChange::Start] {
            self.world.request(vec![Change::Backup(change)]);
        }

        for _ in 0..REPORT_SECONDS {
            if self.world.log.state().backups().current_part().is_some() {
                self.run_for(1);
            }
        }
    }

    /// Does the part of a backup that the leader has asked a node for.
    pub(super) fn continue_backup(&mut self) {
        let Some(Job::Backup(part)) = self.world.job_of(&Lane::Backups) else {
            return;
        };

        let result = if self.world.answers(part.node) {
            let snapshot = self.take_snapshot(&part);
            PartResult {
                snapshot: Some(snapshot),
                ..PartResult::default()
            }
        } else {
            PartResult::failed("the node is down or disconnected")
        };
        self.world
            .end_job(Lane::Backups, JobResult::Backup(Box::new(result)));
    }

    fn take_snapshot(&mut self, part: &Assignment) -> Backup {
        let id = format!("{:08}", self.backups.len());
        let snapshot = Backup {
            id: id.parse().expect("it has eight digits"),
            time: self.world.stamp().wall,
            volumes: part.volumes.clone(),
            node: part.node,
            empty: Default::default(),
            has_failed_hook: false,
            size_bytes: 1,
        };

        let places = &self.cards[&part.node].places;
        let saved = part
            .volumes
            .iter()
            .filter_map(|it| Some((it.clone(), places.get(it)?.rows.clone())));
        self.backups.insert(snapshot.id.clone(), saved.collect());
        snapshot
    }

    /// Does nothing if nodes have come or gone since the backup: those would have to join again.
    fn restore_cluster(&mut self) {
        let members = |state: &State| Vec::from_iter(state.nodes().map(|it| it.id));
        let current = members(self.world.log.state());
        let Some(saved) = self.saved_state.clone().filter(|it| members(it) == current) else {
            return;
        };

        let machine = saved.nodes().next().expect("a cluster has a node");
        let mut recovered = match recovery::recover(&saved, Node::clone(machine)) {
            Ok(recovered) => recovered,
            Err(refusal) => return self.tell(format!("skep restore    # refused: {refusal}")),
        };
        recovered.abandon_restores();

        self.heal();
        self.tell("skep restore    # after a blackout".to_owned());
        for node in self.cards.keys() {
            faults::lose_machine(&mut self.world, *node);
        }
        self.run_for(5);

        self.note_restored_cluster(&recovered.state);
        self.world.log.replace(recovered.state);
        self.excuse_what_is_gone();

        // Tasks that have ended since the backup may start once more.
        self.world.attempts.clear();
        let unplaced = saved.tasks().filter(|it| it.placement.node().is_none());
        self.world.unplaced_by_restore = unplaced.map(|it| it.id).collect();

        self.follow_membership();
        faults::power_on(&mut self.world);
        self.run_for(REPORT_SECONDS);
    }

    /// Does nothing unless the node is one of two managers. No confirmed write is excused: what the
    /// standby lacks must be in a snapshot.
    fn recover_without(&mut self, dead: NodeId) {
        let managers = Vec::from_iter(self.world.managers.iter().copied());
        let survivor = match managers[..] {
            [one, other] | [other, one] if one == dead => other,
            _ => return,
        };

        self.heal();
        faults::lose_machine(&mut self.world, dead);
        self.run_for(REPORT_SECONDS);

        let state = self.world.log.state();
        let machine = Node::clone(state.node(survivor).expect("it is a manager"));
        let recovered = recovery::recover(state, machine).expect("it is a member");

        self.tell(format!("skep recover    # node{} is unplugged", dead.0));
        self.world.log.replace(recovered.state);
        self.follow_membership();
        self.run_for(REPORT_SECONDS);

        self.run(&format!("volume failover {}", self.file.rows));
    }

    fn swap_card(&mut self, node: NodeId, card: Card) {
        faults::lose_machine(&mut self.world, node);
        self.world.compose.take_if(|it| it.node == node);

        let engine = &mut self.world.machine_mut(node).engine;
        let tasks: Vec<_> = engine.containers().map(|(task, _)| task).collect();
        engine.take_disk();
        engine.foreign = Some(Vec::new());
        for name in card.places.keys() {
            engine.add_volume(name.as_str());
        }
        for task in tasks {
            self.world.attempts.remove(&task);
        }

        // What was only on the previous card is destroyed, even if the image has some of it.
        *self.card(node) = Card::default();
        self.excuse_what_is_gone();

        self.world.machine_mut(node).milestone = card.milestone;
        self.world.machine_mut(node).stored_tasks.clear();
        *self.card(node) = card;

        let (held, others): (Vec<_>, Vec<_>) = super::file::VOLUMES
            .map(VolumeName::new)
            .into_iter()
            .partition(|it| self.world.log.state().primary(it) == Some(node));
        self.note_swapped_volumes(node, &held);
        self.repair_disk(node);
        self.run_for(5);

        // The report that the node has installed a volume may have been on its way.
        self.note_swapped_volumes(node, &others);
    }

    /// Records which of the volumes have gone back in time on their primary.
    fn note_swapped_volumes(&mut self, node: NodeId, volumes: &[VolumeName]) {
        for volume in volumes {
            // skep cannot miss data that was destroyed before the node could report it.
            let state = self.world.log.state();
            let phase = state.volume(volume).and_then(|it| it.phase_on(node));
            let is_unreported = phase == Some(VolumeHolderPhase::Expected);
            let is_in_image = self.cards[&node].places.contains_key(volume);

            if state.primary(volume) == Some(node) && (is_in_image || is_unreported) {
                self.ledger
                    .tamper_with(volume, self.last_row(node, volume), self.world.now);
            }
        }
    }

    fn break_disk(&mut self, node: NodeId, fault: DiskFault) {
        if self.card(node).fault.is_some() {
            return;
        }
        self.tell(format!("# the disk of node{} is {fault:?}", node.0));
        self.card(node).fault = Some(fault);

        if fault == DiskFault::Missing {
            faults::lose_machine(&mut self.world, node);
            self.card(node).unmounted = self.world.machine_mut(node).engine.take_paths();
            faults::power_on(&mut self.world);
        }
    }

    fn repair_disk(&mut self, node: NodeId) {
        if self.card(node).fault.take() == Some(DiskFault::Missing) {
            faults::lose_machine(&mut self.world, node);
        }
        for path in std::mem::take(&mut self.card(node).unmounted) {
            self.world.machine_mut(node).engine.add_volume(&path);
        }
    }

    fn join(&mut self, role: Role) {
        if self.world.log.state().nodes().count() == BOARDS_MAX {
            return;
        }

        let id = NodeId(self.cards.len() as u64 + 1);
        self.world
            .request(vec![Change::AddNode(Box::new(bootstrap::node(id, role)))]);
        if self.world.log.state().node(id).is_none() {
            return;
        }
        self.tell(format!("skep join    # node{} as a {role}", id.0));

        let mut machine = Machine::new(id, bootstrap::all_images(), FEATURE_LEVEL);
        machine.engine.foreign = Some(Vec::new());
        self.world.machines.insert(id, machine);
        self.cards.insert(id, Card::default());
        agent::start(&mut self.world, id);

        self.follow_membership();
        self.run_for(1);
    }

    /// Makes the managers the voters, and unplugs the removed nodes. The tests of clusters in one
    /// process have the lives with the real Raft.
    fn follow_membership(&mut self) {
        let state = self.world.log.state().clone();
        let managers = state.nodes().filter(|it| it.spec.role == Role::Manager);
        self.world.managers = managers.map(|it| it.id).collect();

        if self
            .world
            .leader
            .as_ref()
            .is_some_and(|it| !self.world.managers.contains(&it.node))
        {
            self.world.hand_over();
        }
        for node in self.cards.keys().filter(|it| state.was_removed(**it)) {
            faults::cut_power(&mut self.world, *node);
            self.world.machine_mut(*node).membership = Membership::Lost;
        }
    }

    fn node(&self, which: Which) -> NodeId {
        let state = self.world.log.state();
        let rows = VolumeName::new(self.file.rows);

        let found = match which {
            Which::Primary => state.primary(&rows),
            Which::Standby => state.standbys_of(&rows).next().map(|it| it.node),
            Which::Snapshot => state.snapshots_of(&rows).last().map(|it| it.node),
            Which::Number(number) => {
                let nodes = Vec::from_iter(state.nodes());
                Some(nodes[number as usize % nodes.len()].id)
            }
        };
        found.unwrap_or(NodeId(self.cards.len() as u64))
    }

    pub(super) fn tell(&mut self, line: String) {
        self.world.trace_line(|| line.clone());
        if self.ledger.story.last() != Some(&line) || line.starts_with("sleep") {
            self.ledger.story.push(line);
        }
    }
}

/// Returns the commands that `skep why` prints, and those for the services that it points to.
fn remedies(view: status::ClusterView<'_>, service: &Service) -> Vec<String> {
    let printed = |service: &Service| -> Vec<String> {
        let findings = status::diagnose(view, service, None).findings;
        findings
            .into_iter()
            .flat_map(|it| it.problem.remedies)
            .map(|it| it.command)
            .collect()
    };

    let mut commands = Vec::new();
    for command in printed(service) {
        match command
            .strip_prefix("skep why ")
            .and_then(|it| view.state.service_named(it))
        {
            Some(other) => commands.extend(printed(other)),
            None => commands.push(command),
        }
    }
    commands
}
