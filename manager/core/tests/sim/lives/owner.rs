//! Plays the steps of a life. The owner says yes to every question, as people do.

use super::Life;
use super::cards::Card;
use super::steps::{Edit, Step, Which};
use crate::checks::Rule;
use crate::{agent, faults};
use common::backup::{BackupRepository, BackupSettings, Snapshot};
use common::container::{Access, BindMount, ContainerSpec, Mount, MountSource, VolumeMount};
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::stack::StackSpec;
use common::volume::VolumeName;
use common::volume::replication::ReplicationStep;
use common::volume::standby::{FailoverMode, StandbyPolicy};
use common::volume::writers::{RunningWriter, WritableMount};
use common::{IdGen, Name, NodeId};
use manager_core::features::backups as backup_runs;
use manager_core::planner::draft::Draft;
use manager_core::requests::backups::{self, VolumeRestore};
use manager_core::requests::stacks::{self, StackPlan};
use manager_core::requests::volumes::{self, VolumeRemoval};
use manager_core::requests::writers::{self, OtherWriter};
use manager_core::requests::{RequestError, kept_copies, replications};
use manager_core::state::backups::{BackupChange, PartResult};
use manager_core::state::change::Change;
use manager_core::status;
use std::collections::BTreeMap;
use std::time::Duration;

const UPLOADS: &str = "uploads";
/// A node that has failed often gets new tasks only after 300 s.
const RECOVERY_ROUNDS: u64 = 40;
const RECOVERY_ROUND_SECONDS: u64 = 15;

type Changes = Result<Vec<Change>, RequestError>;

/// The Compose file of the stack `shop`, which has a database and a web server.
#[derive(Debug, Clone)]
pub(super) struct File {
    database: &'static str,
    /// A named volume or a path.
    rows: &'static str,
    has_uploads: bool,
    has_migration: bool,
    pub(super) standbys: u32,
    failover: FailoverMode,
    /// Each deployment changes the web server, so that its migration runs.
    version: u64,
}

impl File {
    pub(super) fn of_seed(seed: u64) -> File {
        let mut random = IdGen::from_seed(!seed);
        File {
            database: "db",
            rows: if random.below(3) == 0 {
                "/srv/rows"
            } else {
                "rows"
            },
            has_uploads: random.below(4) == 0,
            has_migration: random.below(4) == 0,
            standbys: [0, 1, 1, 2][random.below(4) as usize],
            failover: if random.below(3) == 0 {
                FailoverMode::Auto
            } else {
                FailoverMode::Manual
            },
            version: 0,
        }
    }

    fn edit(&mut self, edit: Edit) {
        self.version += 1;
        match edit {
            Edit::Nothing => {}
            Edit::RenameService => {
                self.database = if self.database == "db" {
                    "postgres"
                } else {
                    "db"
                }
            }
            Edit::ToggleMigration => self.has_migration = !self.has_migration,
            Edit::ToggleUploads => self.has_uploads = !self.has_uploads,
            Edit::Standbys(count) => self.standbys = count,
        }
    }

    fn spec(&self, stack: &str) -> StackSpec {
        let task = |image: &str| {
            TaskSpec::of_container(ContainerSpec::of_image(
                image.parse().expect("a valid image"),
            ))
        };
        let service = |short_name: &str, task| ServiceSpec {
            stack: Some(name(stack)),
            ..ServiceSpec::new(
                name(&format!("{stack}_{short_name}")),
                Mode::Replicated { replicas: 1 },
                task,
            )
        };

        let policy = StandbyPolicy {
            copies: self.standbys,
            every: Duration::from_secs(4),
            failover: self.failover,
            failover_after: Duration::from_secs(1),
            ..StandbyPolicy::default()
        };
        let mut database = task("db:1");
        database.at_most_one = self.failover == FailoverMode::Auto;
        database
            .standby_policies
            .insert(self.rows.to_owned(), policy);
        database.container.mounts.push(mount(self.rows, "/data"));
        if self.has_uploads {
            database.container.mounts.push(mount(UPLOADS, "/uploads"));
        }

        let mut web = task("web:1");
        web.container.args = Some(vec![self.version.to_string()]);
        let web = service("web", web);

        let mut migrations = BTreeMap::new();
        if self.has_migration {
            migrations.insert(web.name.clone(), vec!["migrate".to_owned()]);
        }

        StackSpec {
            name: name(stack),
            services: vec![service(self.database, database), web],
            migrations,
            configs: Vec::new(),
            networks: Vec::new(),
            prune: self.version.is_multiple_of(3),
            is_partial: false,
            file: String::new(),
            node: None,
        }
    }
}

impl Life {
    pub(super) fn take(&mut self, step: Step) {
        let rows = self.file.rows;

        match step {
            Step::Wait { seconds } => {
                self.tell(format!("sleep {seconds}"));
                self.run_for(seconds);
            }
            Step::Deploy(edit) => {
                self.file.edit(edit);
                self.deploy("shop");
            }
            Step::DeployOtherStack => self.deploy("other"),
            Step::RemoveStack => self.run("stack rm shop"),
            Step::RollBack => self.run("stack rollback shop"),
            Step::Move(to) => self.run(&format!("volume mv {rows} node{}", self.node(to).0)),
            Step::CancelMove => self.run(&format!("volume mv --cancel {rows}")),
            Step::FailOver => self.run(&format!("volume failover {rows}")),
            Step::SetHome(to) => self.run(&format!(
                "volume update --home node{} {rows}",
                self.node(to).0
            )),
            Step::UseKept(position) => self.run_on_kept("use", rows, position),
            Step::RemoveKept(position) => self.run_on_kept("rm", rows, position),
            Step::Forget => self.run(&format!("volume rm --forget {rows}")),
            Step::BackUp => self.back_up(),
            Step::Restore(to) => self.run(&format!(
                "volume restore --node node{} {rows}",
                self.node(to).0
            )),
            Step::FollowRemedies => self.follow_remedies(),

            Step::ComposeUp(on) => self.compose_up(self.node(on)),
            Step::EmptyVolume => {
                let home = self.node(Which::Home);
                self.tell(format!("# on node{}: rm -r {rows}/*", home.0));
                self.card(home).places.remove(&VolumeName::new(rows));
                self.excuse_what_is_gone();
            }
            Step::SaveImages => {
                self.tell("# the owner makes images of all cards".to_owned());
                self.images.clone_from(&self.cards);
            }
            Step::OldImage(on) => {
                let node = self.node(on);
                self.tell(format!("# node{} starts from the old image", node.0));
                self.swap_card(node, self.images.get(&node).cloned().unwrap_or_default());
            }
            Step::NewCard(on) => {
                let node = self.node(on);
                self.tell(format!("# node{} gets a new card, and rejoins", node.0));
                self.swap_card(node, Card::default());
            }
            Step::Unplug(which) => {
                let node = self.node(which);
                self.tell(format!("# node{} is unplugged", node.0));
                faults::lose_machine(&mut self.world, node);
            }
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

        for _ in 0..RECOVERY_ROUNDS {
            self.run_for(RECOVERY_ROUND_SECONDS);
            self.check_writes();
            if !self.world.violations.is_empty()
                || self.stalled_services().is_some_and(|it| it.is_empty())
            {
                return;
            }
            self.follow_remedies();
        }

        let detail = format!("these do not run: {:?}", self.stalled_services());
        self.world.report_violation(Rule::Replicas, detail);
    }

    fn heal(&mut self) {
        self.tell("# all is plugged in, and Docker Compose is down".to_owned());
        for machine in self.world.machines.values_mut() {
            machine.engine.foreign = Some(Vec::new());
        }
        faults::heal(&mut self.world);
    }

    /// Returns each service without a running task, with the commands that `skep why` prints.
    fn stalled_services(&self) -> Option<BTreeMap<Name, Vec<String>>> {
        let view = self.view()?;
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
                let findings = status::diagnose(view, service, None).findings;
                let commands = findings
                    .into_iter()
                    .flat_map(|it| it.remedies)
                    .map(|it| it.command);
                stalled.insert(service.spec.name.clone(), commands.collect());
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
        commands.retain(|it| it.starts_with("skep volume "));

        let position = self.world.rng.below(commands.len() as u64) as usize;
        if let Some(command) = commands.get(position) {
            let node = format!("node{}", faults::any(&mut self.world).0);
            self.run(&command["skep ".len()..].replace("NODE", &node));
        }
    }

    /// Types a command, without the word `skep`.
    fn run(&mut self, command: &str) {
        let words: Vec<&str> = command.split(' ').collect();
        if let ["volume", "kept", "ls", volume] = words[..] {
            let position = self.world.rng.below(16) as usize;
            return self.run_on_kept("use", volume, position);
        }

        let mut ids = self.ids();
        let Some(view) = self.view() else {
            return;
        };
        let changes = match view.with_draft(|draft| request(view, draft, &words, &mut ids)) {
            Ok(changes) => changes,
            Err(refusal) => {
                self.tell(format!("skep {command}    # refused: {refusal}"));

                // The last command in a refusal is its remedy.
                let text = refusal.to_string();
                let remedy = text.rsplit('`').find_map(|it| it.strip_prefix("skep "));
                if let Some(remedy) = remedy.filter(|it| it.starts_with("volume "))
                    && self.world.one_in(2)
                {
                    self.run(remedy);
                }
                return;
            }
        };

        self.tell(format!("skep {command}"));
        self.world.request(changes);

        self.ledger.has_forgotten |= words.contains(&"--forget");
        if !matches!(words[..], ["stack", ..] | ["volume", "mv", ..]) {
            self.ledger.may_go_back = true;
            self.ledger.may_run_on_two_nodes = true;
        }
        if matches!(
            words[..],
            ["volume", "rm", ..] | ["volume", "kept", "rm", _]
        ) {
            self.excuse_what_is_gone();
        }
    }

    fn run_on_kept(&mut self, verb: &str, volume: &str, position: usize) {
        let mut copies = self.view().map(status::kept_copies).unwrap_or_default();
        copies.retain(|it| it.volumes.contains(&VolumeName::new(volume)));

        if let Some(copy) = copies.iter().cycle().nth(position) {
            self.tell(format!(
                "# {} is on {}, {}",
                copy.id, copy.node_name, copy.reason
            ));
            self.run(&format!("volume kept {verb} {}", copy.id));
        }
    }

    fn deploy(&mut self, stack: &str) {
        self.tell(format!("skep stack deploy {stack}    # {:?}", self.file));
        self.ledger.may_go_back |= self.file.failover == FailoverMode::Auto;

        let mut ids = self.ids();
        let spec = self.file.spec(stack);
        let before = self.world.log.state();
        let Ok(plan) = stacks::deploy(before, spec.clone(), true, &mut ids) else {
            return;
        };

        // An owner who deploys a file means its services to be all that the stack has.
        let preview = StackPlan::preview(before, &spec, &mut ids).expect("it can be deployed");
        let after = before
            .dry_run(preview.changes.clone())
            .expect("it was planned");
        let request = writers::Request {
            before,
            after: &after,
            declared: &preview.deployed(),
        };
        for asked in request.second_writers(&BTreeMap::new()) {
            self.ledger.may_share |=
                matches!(asked.other, OtherWriter::Service(it) if !it.as_str().starts_with(stack));
        }

        self.world.request(plan.changes);
        if self.file.standbys == 0 && self.ledger.may_go_back {
            self.excuse_what_is_gone();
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

        // A run has a part for each group of volumes, and a few more.
        for _ in 0..8 {
            let time = self.world.stamp().wall;
            let change = match backup_runs::next_step(self.world.log.state(), NodeId(1), time) {
                backup_runs::Step::Wait(_) => return,
                backup_runs::Step::Commit(change) => change,
                backup_runs::Step::Work(part) => {
                    let snapshot = Snapshot {
                        id: format!("{:08}", self.snapshots.len())
                            .parse()
                            .expect("it has eight digits"),
                        time,
                        volumes: part.volumes.clone(),
                        node: part.node,
                        empty: Default::default(),
                        has_failed_hook: false,
                        size_bytes: 1,
                    };

                    let mut saved = self.cards[&part.node].places.clone();
                    saved.retain(|name, _| part.volumes.contains(name));
                    self.snapshots.push((snapshot.id.clone(), saved));
                    part.end(PartResult {
                        snapshot: Some(snapshot),
                        ..PartResult::default()
                    })
                }
            };
            self.world.request(vec![Change::Backup(change)]);
        }
    }

    fn compose_up(&mut self, node: NodeId) {
        let has_services = self.world.log.state().services().next().is_some();
        let has_writers = self
            .world
            .machines
            .values()
            .any(|it| !it.engine.writers().is_empty());
        if has_services || has_writers {
            return;
        }

        self.tell(format!("# on node{}: docker compose up -d", node.0));
        let engine = &mut self.world.machine_mut(node).engine;
        engine.add_volume(self.file.rows);
        engine.foreign = Some(vec![RunningWriter {
            container: "shop-db-1".to_owned(),
            task: None,
            compose_service: Some("db".to_owned()),
            image: "db:1".to_owned(),
            mounts: vec![WritableMount {
                source: self.file.rows.to_owned(),
                target: "/data".to_owned(),
            }],
        }]);

        // skep does not stop it when the data gets another home.
        self.ledger.may_run_on_two_nodes = true;
        agent::images_changed(&mut self.world, node);
        self.run_for(2);
    }

    fn swap_card(&mut self, node: NodeId, card: Card) {
        faults::lose_machine(&mut self.world, node);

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

        *self.card(node) = card;
        self.excuse_what_is_gone();
        self.run_for(5);
        faults::power_on(&mut self.world);
    }

    fn node(&self, which: Which) -> NodeId {
        let state = self.world.log.state();
        let rows = VolumeName::new(self.file.rows);

        let found = match which {
            Which::Home => state.home(&rows),
            Which::Standby => state
                .replications_of(&rows)
                .find(|it| it.step == ReplicationStep::Standby)
                .map(|it| it.target),
            Which::KeptCopy => state.kept_copies().last().map(|it| it.node),
            Which::Number(number) => Some(NodeId(number)),
        };
        found.unwrap_or(NodeId(5))
    }

    fn tell(&mut self, line: String) {
        self.world.trace_line(|| line.clone());
        if self.ledger.story.last() != Some(&line) || line.starts_with("sleep") {
            self.ledger.story.push(line);
        }
    }
}

fn request(
    view: status::ClusterView<'_>,
    draft: &Draft<'_>,
    words: &[&str],
    ids: &mut IdGen,
) -> Changes {
    let state = view.state;
    let mut restore = |volume: &str, node: Option<&str>| {
        let given = VolumeRestore {
            volume: volume.to_owned(),
            node: node.map(str::to_owned),
            ..VolumeRestore::default()
        };
        backups::restore(draft, &given, ids).map(|it| it.changes)
    };
    let remove = |volume: &str, node: Option<&str>| {
        let nodes = Vec::from_iter(node.map(str::to_owned));
        volumes::remove(
            state,
            &VolumeRemoval {
                volumes: vec![volume.to_owned()],
                forget: nodes.is_empty(),
                nodes,
            },
        )
    };

    match *words {
        ["stack", "rm", stack] => stacks::remove(state, &[stack.to_owned()]),
        ["stack", "rollback", stack] => {
            Ok(stacks::roll_back(state, &name(stack), None, ids)?.changes)
        }
        ["volume", "mv", "--cancel", volume] => replications::cancel(state, volume),
        ["volume", "mv", volume, node] => {
            Ok(replications::start_move(draft, volume, node, ids)?.changes)
        }
        ["volume", "failover", volume] => Ok(replications::fail_over(draft, volume, None)?.changes),
        ["volume", "update", "--home", node, volume] => volumes::set_home(state, volume, node),
        ["volume", "kept", "use", id] => Ok(kept_copies::put_to_use(draft, id)?.changes),
        ["volume", "kept", "rm", id] => Ok(kept_copies::remove(draft, id)?.changes),
        ["volume", "restore", volume] => restore(volume, None),
        ["volume", "restore", "--node", node, volume] => restore(volume, Some(node)),
        ["volume", "rm", "--forget", volume] => remove(volume, None),
        ["volume", "rm", "--node", node, volume] => remove(volume, Some(node)),
        _ => Err(RequestError::Invalid("it changes nothing".to_owned())),
    }
}

fn mount(source: &str, target: &str) -> Mount {
    let source = if source.starts_with('/') {
        MountSource::Bind(BindMount {
            path: source.to_owned(),
            ..BindMount::default()
        })
    } else {
        MountSource::Volume(VolumeMount {
            name: Some(source.to_owned()),
            ..VolumeMount::default()
        })
    };
    Mount {
        target: target.to_owned(),
        access: Access::ReadWrite,
        source,
    }
}

fn name(text: &str) -> Name {
    text.parse().expect("a valid name")
}
