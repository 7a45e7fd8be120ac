//! After a theft, the cluster replaces what it can, and lists the rest until it is done.

use crate::ca_rotation::authority;
use crate::image_requests::{commit, node, web};
use common::backup::{Backup, BackupRepository, BackupSettingsUpdate, SshAccess};
use common::cluster::KeyDigest;
use common::cluster::alert::{Receiver, ReceiverKind};
use common::command::NodeUpdate;
use common::config::{ConfigContent, ConfigKind, ConfigObject, ConfigRef, Digest, NewConfig};
use common::domains::{Auth, Route};
use common::image::registry::RegistryLogin;
use common::node::{DownReason, NodeState, Role};
use common::secret::Secret;
use common::status::problem::ProblemKind;
use common::task::{DesiredState, Placement, Slot, Task, TaskState, TaskStatus};
use common::{ConfigId, IdGen, Name, NodeId, Stamp, Timestamp, WallTime};
use manager_core::requests::{self, RequestError, backups, configs, recovery, thefts};
use manager_core::state::State;
use manager_core::state::alerts::AlertChange;
use manager_core::state::backups::{BackupChange, BackupPart, PartResult};
use manager_core::state::change::{Change, ConfigChange};
use manager_core::state::domains::{AcmeAccount, DomainChange};
use manager_core::state::thefts::TheftChange;
use manager_core::status::{self, ClusterView, Quorum};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The managers `n1` to `n3`, and the workers `n4` and `n5`.
struct World {
    state: State,
    ids: IdGen,
}

fn name(text: &str) -> Name {
    text.parse().expect("a name")
}

fn secret(text: &str) -> Secret {
    Secret::new(text.into())
}

fn key(number: u64) -> KeyDigest {
    KeyDigest(number.to_string())
}

fn new_keys(ca: Option<&str>) -> Change {
    Change::Theft(TheftChange::ReplaceKeys {
        authority: ca.map(authority),
    })
}

impl World {
    fn new() -> World {
        let mut world = World {
            state: State::default(),
            ids: IdGen::from_seed(1),
        };
        let mut cluster = crate::new_cluster::cluster();
        cluster.authority = authority("old ");
        world.commit(Change::InitCluster(Box::new(cluster)));

        for number in 1..=5 {
            let mut added = node(NodeId(number), &format!("n{number}"), "linux/amd64");
            if number <= 3 {
                added.spec.role = Role::Manager;
            }
            world.commit(Change::AddNode(Box::new(added)));
            world.renew(&[number]);
        }
        world
    }

    fn commit(&mut self, change: Change) {
        commit(&mut self.state, vec![change]);
    }

    fn refuses(&self, change: Change) -> bool {
        self.state.dry_run(vec![change]).is_err()
    }

    fn renewal(&self, number: u64, key: KeyDigest) -> Change {
        Change::RevokeCertificates {
            node: NodeId(number),
            below: self.state.ca_rotation().first_serial,
            key,
        }
    }

    fn renew(&mut self, numbers: &[u64]) {
        for number in numbers {
            self.commit(self.renewal(*number, key(*number)));
        }
    }

    fn switch_off(&mut self, number: u64) {
        self.commit(Change::SetNodeState {
            node: NodeId(number),
            state: NodeState::Down(DownReason::ShutDown),
            schedulable_at: Timestamp::default(),
            flaps: 0,
        });
    }

    fn steal(&mut self, number: u64) {
        self.switch_off(number);
        let proposal = thefts::report(&self.state, &[format!("n{number}")], false, &[].into());
        commit(&mut self.state, proposal.expect("it is down").changes);
    }

    fn steps(&self) -> String {
        let steps = status::thefts::steps(&self.state).into_iter();
        steps.map(|it| it.what).collect::<Vec<_>>().join(", ")
    }

    fn has_problem(&self, kind: ProblemKind) -> bool {
        let view = ClusterView {
            state: &self.state,
            reported: &Default::default(),
            waiting: &BTreeMap::new(),
            now: Stamp::default(),
        };
        status::problems(view, Quorum::default())
            .iter()
            .any(|it| it.kind == kind)
    }

    fn create_secret(&mut self, given: &str, content: u8) -> ConfigId {
        let new = NewConfig {
            name: name(given),
            labels: BTreeMap::new(),
            stack: Some(name("home")),
            digest: Digest([content; 32]),
            content: ConfigContent::Secret(vec![content; 100].into()),
        };
        let (id, changes) = configs::create(&self.state, new, &mut self.ids).expect("it is new");
        commit(&mut self.state, changes);
        id
    }

    /// Lets the node have a task with a new secret, and deletes the task.
    fn deliver_secret(&mut self, given: &str, number: u64) {
        let secret = self.create_secret(given, 9);
        let mut spec = web("web:1");
        let reference = ConfigRef::of(secret, ConfigKind::Secret, name(given));
        Arc::make_mut(&mut spec.task).container.config_refs = vec![reference];
        let created =
            requests::create_service(&self.state, spec, &mut self.ids).expect("it is new");
        commit(&mut self.state, created.changes);

        let task = self.ids.task();
        self.commit(Change::CreateTask(Box::new(Task {
            id: task,
            service: created.id,
            slot: Slot::Replica(1),
            template: self.state.version(),
            placement: Placement::Unplaced,
            desired: DesiredState::Running,
            status: TaskStatus {
                state: TaskState::New,
                since: Stamp::default(),
                failure: None,
            },
            created: Stamp::default(),
            ran: None,
            addresses: BTreeMap::new(),
            network_owner: None,
        })));
        self.commit(Change::PlaceTask {
            task,
            node: NodeId(number),
        });
        self.commit(Change::RemoveTask { task });
    }

    fn set_up_backups(&mut self, location: &str, passphrase: &str) -> Result<(), RequestError> {
        self.set_up_backups_with(location, passphrase, None)
    }

    fn set_up_backups_with(
        &mut self,
        location: &str,
        passphrase: &str,
        ssh_key: Option<&str>,
    ) -> Result<(), RequestError> {
        let ssh = ssh_key.map(|it| SshAccess {
            private_key: secret(it),
            known_hosts: String::new(),
        });
        let update = BackupSettingsUpdate {
            repository: Some(BackupRepository {
                location: location.parse().expect("a folder"),
                password: secret(passphrase),
                environment: BTreeMap::new(),
                ssh,
            }),
            ..BackupSettingsUpdate::default()
        };
        let settings = backups::update_settings(&self.state, &update, secret(location))?;
        self.commit(Change::Backup(BackupChange::Configure(Box::new(settings))));
        Ok(())
    }

    fn with_credentials() -> World {
        let mut world = World::new();
        world.deliver_secret("db", 4);
        world.create_secret("dns", 1);

        let login = RegistryLogin {
            user: "pi".to_owned(),
            since: Stamp::default(),
            sealed: Default::default(),
        };
        let receiver = Receiver {
            kind: ReceiverKind::Ntfy,
            url: secret("url"),
            host: String::new(),
        };
        let account = AcmeAccount {
            credentials: secret("account"),
            thumbprint: String::new(),
        };

        let changes = vec![
            Change::SetUnlockKey {
                key: Some(secret("key")),
            },
            Change::SetLogin {
                registry: "ghcr.io".parse().expect("a registry"),
                login: Some(login),
            },
            Change::Alert(AlertChange::SetReceiver {
                name: name("phone"),
                receiver: Some(receiver),
            }),
            Change::Domain(DomainChange::SetAccount(account)),
            Change::Domain(DomainChange::SetLocalCa(authority("local"))),
        ];
        commit(&mut world.state, changes);
        world
    }
}

#[test]
fn the_new_ca_exists_only_after_all_nodes_have_pinned_the_keys() {
    let mut world = World::new();
    world.switch_off(5);
    world.steal(3);
    assert_eq!(world.state.pinned_keys(), [1, 2, 4].map(key).into());

    world.renew(&[1, 2]);
    assert!(world.refuses(new_keys(Some("new "))));
    world.renew(&[4]);
    assert!(world.refuses(new_keys(None)));
    world.commit(new_keys(Some("new ")));

    for (trusted, pinned) in [("old new ", 3), ("new old ", 3), ("new ", 0)] {
        assert_eq!(world.state.trusted_authorities(), trusted);
        assert_eq!(world.state.pinned_keys().len(), pinned);
        assert!(thefts::check_keys_replaced(&world.state).is_err());
        for number in [1, 4, 5] {
            assert!(world.refuses(world.renewal(number, key(3))));
        }
        world.renew(&[1, 2, 4]);
    }
    assert!(!world.state.is_replacing_keys());

    assert!(world.steps().starts_with("node n5 must rejoin"));
    world.commit(world.renewal(5, key(55)));
    assert!(!world.steps().contains("rejoin"));
}

#[test]
fn a_theft_replaces_a_rotation_in_any_step() {
    for (steps_done, trusted) in [(0, "old "), (1, "new old "), (2, "new ")] {
        let mut world = World::new();
        world.commit(Change::RotateCa {
            new: authority("new "),
        });
        for _ in 0..steps_done {
            world.renew(&[1, 2, 3, 4, 5]);
        }

        world.steal(3);
        world.steal(4);
        assert_eq!(world.state.trusted_authorities(), trusted);
        assert_eq!(world.state.pinned_keys(), [1, 2, 5].map(key).into());

        world.renew(&[1, 2, 5]);
        world.commit(new_keys(Some("newest")));
        world.renew(&[1, 2, 5].repeat(3));
        assert_eq!(world.state.trusted_authorities(), "newest");
    }
}

#[test]
fn a_recovery_during_the_rotation_finishes_it() {
    let mut world = World::new();
    world.steal(3);

    let machine = node(NodeId(1), "n1", "linux/amd64");
    let mut recovered = recovery::recover(&world.state, machine).expect("it is a node");
    recovered.record_key(key(11));
    world.state = recovered.state;

    world.commit(world.renewal(1, key(11)));
    assert_eq!(world.state.keys_to_replace(), Some(Role::Manager));
    assert!(world.steps().contains("node n4 must rejoin"));
}

#[test]
fn a_former_manager_counts_as_a_manager() {
    let mut world = World::new();
    let demotion = NodeUpdate {
        role: Some(Role::Worker),
        ..NodeUpdate::default()
    };
    let (changes, _) =
        requests::update_node(&world.state, "n3", demotion, |_| true).expect("two remain");
    commit(&mut world.state, changes);

    world.steal(3);
    assert!(world.state.ca_rotation().are_keys_pinned);
}

#[test]
fn a_report_keeps_the_guards_of_a_removal_and_the_quorum() {
    let mut world = World::new();
    world.switch_off(2);
    world.switch_off(3);

    for (node, expected) in [
        ("n1", "demote it first"),
        ("n3", "only 1 of 2 managers"),
        ("n4", "is not down"),
        ("gone", "skep ca --rotate --stolen"),
    ] {
        let refusal =
            thefts::report(&world.state, &[node.to_owned()], false, &[].into()).expect_err(node);
        assert!(refusal.to_string().contains(expected), "{refusal}");
    }
}

#[test]
fn a_worker_exposes_only_the_secrets_that_it_has_had() {
    let mut world = World::with_credentials();
    world.steal(4);
    world.commit(new_keys(None));

    assert_eq!(
        world.steps(),
        "the login to ghcr.io, the secret db, the old local CA, other passwords"
    );
    assert_eq!(world.state.domains().local_ca, None);
}

#[test]
fn a_manager_exposes_everything_until_it_is_changed_or_marked_as_done() {
    let mut world = World::with_credentials();
    world.steal(3);

    world.renew(&[1, 2, 4, 5]);
    world.commit(new_keys(Some("new ")));
    world.renew(&[1, 2, 4, 5].repeat(3));
    assert_eq!(world.state.domains().account, None);
    for exposed in ["unlock key", "receiver phone", "secret db", "secret dns"] {
        assert!(world.steps().contains(exposed), "{exposed}");
    }

    world.commit(Change::SetUnlockKey {
        key: Some(secret("another")),
    });
    assert!(!world.steps().contains("unlock key"));

    for (content, is_listed) in [(1, true), (2, false)] {
        let removal = configs::remove(&world.state, ConfigKind::Secret, &["dns".to_owned()]);
        commit(&mut world.state, removal.expect("it is unused"));
        world.create_secret("dns", content);
        assert_eq!(world.steps().contains("secret dns"), is_listed);
    }

    for step in status::thefts::steps(&world.state) {
        assert!(world.has_problem(ProblemKind::Stolen));
        let number = step.number.expect("only the owner's steps are left");
        world.commit(Change::Theft(TheftChange::FinishStep(number)));
    }
    assert!(!world.has_problem(ProblemKind::Stolen));
}

#[test]
fn backups_need_a_new_repository_and_passphrase_and_the_old_ones_stay() {
    let mut world = World::new();
    world
        .set_up_backups("/old", "old")
        .expect("it is the first");
    let snapshot = Backup {
        id: "12345678".parse().expect("an ID"),
        time: WallTime::default(),
        volumes: [].into(),
        empty: [].into(),
        has_failed_hook: false,
        node: NodeId(1),
        size_bytes: 1,
    };
    world.commit(Change::Backup(BackupChange::Start));
    world.commit(Change::Backup(BackupChange::EndPart {
        run: 1,
        part: BackupPart::State,
        result: PartResult {
            snapshot: Some(snapshot),
            ..PartResult::default()
        },
    }));

    world.steal(4);
    world
        .set_up_backups("/new", "new")
        .expect_err("the keys are old");
    world.commit(new_keys(None));
    assert!(world.has_problem(ProblemKind::Backup));
    world
        .set_up_backups("/old", "new")
        .expect_err("the repository is stolen");
    world
        .set_up_backups("/new", "old")
        .expect_err("the passphrase is stolen");

    world.set_up_backups("/new", "new").expect("both are new");
    assert!(backups::start(&world.state).is_ok());
    assert_eq!(world.state.backups().snapshots.len(), 0);

    world
        .set_up_backups("/old", "old")
        .expect("a restore needs it");
    assert!(world.refuses(Change::Backup(BackupChange::Start)));
    assert_eq!(world.state.backups().snapshots.len(), 1);
}

#[test]
fn a_new_repository_needs_a_new_key_for_its_server() {
    let mut world = World::new();
    let first = world.set_up_backups_with("sftp:nas:/old", "old", Some("stolen"));
    first.expect("nothing is stolen yet");
    world.steal(4);
    world.commit(new_keys(None));

    let mut set_up = |key| world.set_up_backups_with("sftp:nas:/new", "new", Some(key));
    let refusal = set_up("stolen").expect_err("the thief can log in");
    assert!(refusal.to_string().contains("SSH or S3 key"), "{refusal}");
    set_up("another").expect("all is new");
}

#[test]
fn a_new_user_of_a_site_does_not_end_the_step_for_its_passwords() {
    let mut world = World::new();
    let users = world.create_secret("users", 1);
    let mut spec = web("web:1");
    spec.domains.push(Route {
        auth: Some(Auth::Basic(name("users"))),
        .."wiki.local".parse().expect("a route")
    });
    let created = requests::create_service(&world.state, spec, &mut world.ids);
    commit(&mut world.state, created.expect("it is new").changes);
    world.steal(4);

    let mut edited = ConfigObject::clone(world.state.config(users).expect("it exists"));
    edited.id = world.ids.config();
    edited.digest = Digest([2; 32]);
    world.commit(Change::Config(ConfigChange::Create(Box::new(edited))));
    assert!(world.steps().contains("secret users"));
}

#[test]
fn a_node_without_docker_is_left_out_once_its_agent_is_gone_too() {
    for (connected, must_rejoin) in [(Some(NodeId(5)), false), (None, true)] {
        let mut world = World::new();
        let detail = String::new();
        world.commit(Change::SetNodeState {
            node: NodeId(5),
            state: NodeState::Down(DownReason::EngineUnavailable { detail }),
            schedulable_at: Timestamp::default(),
            flaps: 0,
        });

        let proposal = thefts::report(&world.state, &[], false, &connected.into_iter().collect());
        commit(
            &mut world.state,
            proposal.expect("all managers run").changes,
        );
        assert_eq!(world.steps().contains("node n5 must rejoin"), must_rejoin);
    }
}

#[test]
fn a_node_with_the_stolen_keys_of_sites_is_a_step_until_it_is_back() {
    let mut world = World::new();
    let mut spec = web("web:1");
    spec.domains.push("wiki.local".parse().expect("a route"));
    let created = requests::create_service(&world.state, spec, &mut world.ids);
    commit(&mut world.state, created.expect("it is new").changes);

    world.switch_off(5);
    world.steal(4);
    assert!(world.steps().contains("on node n5"));

    world.commit(Change::SetNodeState {
        node: NodeId(5),
        state: NodeState::Ready,
        schedulable_at: Timestamp::default(),
        flaps: 0,
    });
    assert!(!world.steps().contains("on node n5"));
}
