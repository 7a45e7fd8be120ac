//! After a theft, the cluster replaces what it can, and lists the rest for its owner.

use crate::ca_rotation::authority;
use crate::image_requests::{commit, node};
use common::backup::{Backup, BackupRepository, BackupSettingsUpdate, SshAccess};
use common::cluster::KeyDigest;
use common::cluster::alert::{Receiver, ReceiverKind};
use common::command::NodeUpdate;
use common::config::{ConfigContent, Digest, NewConfig};
use common::image::registry::RegistryLogin;
use common::node::{DownReason, NodeState, Role};
use common::secret::Secret;
use common::status::problem::ProblemKind;
use common::{ConfigId, IdGen, Name, NodeId, Stamp, Timestamp, WallTime};
use manager_core::requests::{self, RequestError, backups, configs, recovery, thefts};
use manager_core::state::State;
use manager_core::state::alerts::AlertChange;
use manager_core::state::backups::{BackupChange, BackupPart, PartResult};
use manager_core::state::change::Change;
use manager_core::state::domains::{AcmeAccount, DomainChange};
use manager_core::state::thefts::TheftChange;
use manager_core::status::{self, ClusterView, Quorum};
use std::collections::BTreeMap;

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

    /// Returns the steps for the owner.
    fn steal(&mut self, number: u64) -> String {
        self.switch_off(number);
        let report = thefts::report(&self.state, &[format!("n{number}")], false, &[].into());
        let report = report.expect("it is down");

        commit(&mut self.state, report.proposal.changes);
        report.owner_steps.join("\n")
    }

    fn must_rejoin(&self, node: &str) -> bool {
        let problems = status::thefts::problems(&self.state);
        let summary = format!("node {node} has missed the new keys, and must rejoin");
        problems.iter().any(|it| it.summary == summary)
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
        world.create_secret("db", 9);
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

    assert!(world.must_rejoin("n5"));
    world.commit(world.renewal(5, key(55)));
    assert!(!world.must_rejoin("n5"));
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
    assert!(world.must_rejoin("n4"));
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
fn the_owner_is_told_what_the_thief_has_and_the_cluster_replaces_the_rest() {
    let of_any_node = ["db, dns", "ghcr.io", "old local CA", "Wi-Fi"];
    let of_manager = ["unlock key", "receiver phone", "skep events"];

    let mut world = World::with_credentials();
    let steps = world.steal(4);
    assert!(of_any_node.iter().all(|it| steps.contains(it)), "{steps}");
    assert!(!of_manager.iter().any(|it| steps.contains(it)), "{steps}");
    world.commit(new_keys(None));
    assert_eq!(world.state.domains().local_ca, None);

    let mut world = World::with_credentials();
    let steps = world.steal(3);
    assert!(of_any_node.iter().all(|it| steps.contains(it)), "{steps}");
    assert!(of_manager.iter().all(|it| steps.contains(it)), "{steps}");
    assert!(world.has_problem(ProblemKind::Stolen));

    world.renew(&[1, 2, 4, 5]);
    world.commit(new_keys(Some("new ")));
    world.renew(&[1, 2, 4, 5].repeat(3));
    assert_eq!(world.state.domains().account, None);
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

        let report = thefts::report(&world.state, &[], false, &connected.into_iter().collect());
        commit(
            &mut world.state,
            report.expect("all managers run").proposal.changes,
        );
        assert_eq!(world.must_rejoin("n5"), must_rejoin);
    }
}
