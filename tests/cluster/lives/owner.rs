//! Plays the steps of a life on daemons, and waits after each until the cluster is whole again.

use super::history::History;
use super::steps::{BOARDS, Step};
use crate::inprocess::{Client, Cluster, Node, join_request};
use agent::node::ShutdownReason;
use agent::node::member::MemberFile;
use manager::raft::SnapshotThreshold;
use proto::v1::Role;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::rc::Rc;
use tempfile::TempDir;

/// The board on which clones run.
const SPARE: usize = BOARDS;

pub(super) struct Owner {
    pub(super) cluster: Cluster,
    pub(super) history: Rc<History>,
    /// The roles of the boards that are in the cluster.
    members: BTreeMap<usize, Role>,
    /// The last image of each card. It is dropped when its certificate is revoked.
    images: BTreeMap<usize, TempDir>,
    /// How many services the cluster has confirmed.
    services: usize,
}

impl Owner {
    pub(super) async fn with_one_board(snapshot_threshold: SnapshotThreshold) -> Owner {
        let mut cluster = Cluster::new(SPARE as u8 + 1);
        for board in 0..=SPARE {
            cluster.node(board).snapshot_threshold = snapshot_threshold;
        }

        cluster.start(0).await;
        cluster.init(0).await;
        Owner {
            cluster,
            history: Rc::default(),
            members: [(0, Role::Manager)].into(),
            images: BTreeMap::new(),
            services: 0,
        }
    }

    pub(super) async fn play(&mut self, steps: &[Step]) {
        for step in steps {
            if self.is_possible(*step) {
                eprintln!("    {step:?}");
                Box::pin(self.take(*step)).await;
                self.wait_until_whole().await;
                self.create_service().await;
            }
        }
        self.wait_until_whole().await;
    }

    /// The accidents leave a majority of intact managers. Without one, Raft promises nothing.
    fn is_possible(&self, step: Step) -> bool {
        let is_member = |board| self.members.contains_key(&board);
        let has_other_manager = |board| self.managers().any(|it| it != board);

        match step {
            Step::Write { .. } | Step::Blackout => true,
            Step::JoinAsManager(board) | Step::JoinAsWorker(board) => !is_member(board),
            Step::Promote(board) => is_member(board) && !self.is_manager(board),
            Step::Demote(board) => self.is_manager(board) && has_other_manager(board),
            // The first board has the label of the history.
            Step::Remove(board) => board != 0 && is_member(board) && has_other_manager(board),
            Step::Restart(board) | Step::Crash(board) | Step::SaveImage(board) => is_member(board),
            Step::Hang(board) | Step::NewCard(board) | Step::OldImage(board) => {
                is_member(board) && self.has_quorum_without(board)
            }
            Step::Clone(board) => self.is_manager(board) && self.has_quorum_without(board),
        }
    }

    async fn take(&mut self, step: Step) {
        match step {
            Step::Write { count } => {
                for number in 0..count {
                    self.insist(async |it| it.put_label("n1", "write", &number.to_string()).await)
                        .await;
                }
            }
            Step::JoinAsManager(board) => self.join(board, Role::Manager).await,
            Step::JoinAsWorker(board) => self.join(board, Role::Worker).await,
            Step::Promote(board) => self.set_role(board, Role::Manager).await,
            Step::Demote(board) => self.set_role(board, Role::Worker).await,
            Step::Remove(board) => self.remove(board).await,
            Step::Restart(board) => {
                self.cluster.node(board).stop(ShutdownReason::Restart).await;
                self.cluster.start(board).await;
            }

            Step::Crash(board) => {
                self.cluster.node(board).kill();
                if self.has_quorum_without(board) {
                    self.create_service().await;
                }
                self.cluster.start(board).await;
            }
            Step::Hang(board) => {
                self.cluster.node(board).hang();
                self.create_service().await;
                self.cluster.node(board).resume();
            }
            Step::Blackout => {
                for board in self.members.keys() {
                    self.cluster.node(*board).kill();
                }
                for board in self.members.keys() {
                    self.cluster.start(*board).await;
                }
            }
            Step::NewCard(board) => self.rejoin_with_new_card(board).await,
            Step::SaveImage(board) => self.save_image(board).await,
            Step::OldImage(board) => {
                // No write is on its way: the old image and a manager that lacks it would be a
                // majority. And an image of the only manager leads until the others call it.
                let history = Rc::clone(&self.history);
                let _pause = history.pause().await;

                self.prepare_image(board).await;
                self.start_from_image(board).await;
                self.wait_until_whole().await;
            }
            Step::Clone(board) => {
                self.prepare_image(board).await;
                self.run_clone(board).await;
            }
        }
    }

    async fn join(&mut self, board: usize, role: Role) {
        self.cluster.start(board).await;

        let has_joined = async |cluster: &Cluster| {
            let Some(request) = request_to_join(cluster, board, role).await else {
                return false;
            };
            cluster.client(board).join(request).await.is_ok()
        };
        self.cluster
            .wait_for("the board has joined", has_joined)
            .await;
        self.members.insert(board, role);
    }

    async fn set_role(&mut self, board: usize, role: Role) {
        let name = self.board(board).name().to_owned();
        self.insist(async |it| it.set_role(&name, role).await).await;

        self.members.insert(board, role);
        self.images.remove(&board);
    }

    async fn remove(&mut self, board: usize) {
        self.set_role(board, Role::Worker).await;
        self.wait_until_whole().await;
        self.erase_card(board);

        let name = self.board(board).name().to_owned();
        self.insist(async |it| it.remove_node(&name, true).await)
            .await;
        self.members.remove(&board);
    }

    async fn rejoin_with_new_card(&mut self, board: usize) {
        self.images.remove(&board);
        self.erase_card(board);
        self.cluster.start(board).await;

        let has_rejoined = async |cluster: &Cluster| {
            let Some(request) = request_to_join(cluster, board, Role::Manager).await else {
                return false;
            };
            let mut local = cluster
                .client(board)
                .local()
                .await
                .expect("the daemon runs");
            local.rejoin(request).await.is_ok()
        };
        self.cluster
            .wait_for("the board has rejoined", has_rejoined)
            .await;
    }

    async fn save_image(&mut self, board: usize) {
        let image = tempfile::tempdir().expect("a folder can be created");

        self.cluster.node(board).kill();
        copy(self.board(board).data_dir(), image.path());
        self.cluster.start(board).await;
        self.images.insert(board, image);
    }

    /// Makes sure that there is an image, and that all managers have a write that it lacks.
    async fn prepare_image(&mut self, board: usize) {
        if !self.images.contains_key(&board) {
            self.save_image(board).await;
        }
        self.create_service().await;
        self.wait_until_whole().await;
    }

    pub(super) async fn start_from_image(&mut self, board: usize) {
        self.erase_card(board);
        copy(self.images[&board].path(), self.board(board).data_dir());
        self.cluster.start(board).await;
    }

    async fn run_clone(&mut self, board: usize) {
        let clone = self.board(SPARE);
        copy(self.images[&board].path(), clone.data_dir());

        // A router gives it another address.
        let file = member_file(clone);
        let mut record = file.load().expect("it is intact").expect("it is a member");
        record.address = clone.address();
        record.listen = clone.address();
        file.save(&record).expect("the folder exists");

        self.cluster.start(SPARE).await;
        let has_given_up = async |it: &Cluster| has_set_store_aside(&it.nodes()[SPARE]);
        self.cluster
            .wait_for("the clone has set its store aside", has_given_up)
            .await;

        self.create_service().await;
        self.erase_card(SPARE);
    }

    fn erase_card(&mut self, board: usize) {
        let node = self.cluster.node(board);
        node.kill();
        std::fs::remove_dir_all(node.data_dir()).expect("the daemon has ended");
    }

    pub(super) async fn create_service(&mut self) {
        let name = format!("service{}", self.services);
        self.insist(async |it| it.create(&name, 0).await.map(drop))
            .await;
        self.services += 1;
    }

    /// Repeats a command until it is confirmed. An attempt that has failed may have taken effect.
    async fn insist(&mut self, command: impl AsyncFn(Client) -> tonic::Result<()>) {
        let is_done = async |cluster: &Cluster| {
            let Some(leader) = cluster.leader() else {
                return false;
            };
            let Err(refusal) = command(cluster.client(leader)).await else {
                return true;
            };
            refusal.message().contains("already exists") || refusal.code() == tonic::Code::NotFound
        };
        self.cluster
            .wait_for("a command is confirmed", is_done)
            .await;
    }

    /// Waits until there is one leader, each manager votes with the store that it has now and has
    /// all services, and no other board runs a manager.
    pub(super) async fn wait_until_whole(&mut self) {
        let managers: Vec<usize> = self.managers().collect();
        let services = self.services;

        let is_whole = async |cluster: &Cluster| {
            let boards = cluster.nodes().iter().enumerate();
            let running: BTreeMap<_, _> = boards
                .filter_map(|(board, node)| Some((board, node.manager(Clone::clone)?)))
                .collect();
            let raft_nodes = || running.values().map(|it| it.raft_node());

            let [leader] = Vec::from_iter(raft_nodes().filter(|it| it.leads()))[..] else {
                return false;
            };
            let votes = |id: manager::raft::RaftId| {
                leader.is_voter(id.node) && leader.member_on(id.node) == Some(id)
            };
            let version = leader.committed_membership_version();

            running.keys().eq(&managers)
                && leader.voters().voters.len() == managers.len()
                && leader.voters().reverted.is_empty()
                && raft_nodes().all(|it| votes(it.id()) && it.membership_version() == version)
                && running
                    .values()
                    .all(|it| it.state().active_services().count() == services)
        };
        self.cluster
            .wait_for("all managers have all writes", is_whole)
            .await;
        self.cluster.wait_healthy().await;

        let clients = managers.iter().map(|it| self.cluster.client(*it));
        self.history.managers.replace(clients.collect());
    }

    pub(super) fn board(&self, board: usize) -> &Node {
        &self.cluster.nodes()[board]
    }

    fn managers(&self) -> impl Iterator<Item = usize> {
        (0..BOARDS).filter(|it| self.is_manager(*it))
    }

    fn is_manager(&self, board: usize) -> bool {
        self.members.get(&board) == Some(&Role::Manager)
    }

    fn has_quorum_without(&self, board: usize) -> bool {
        !self.is_manager(board) || self.managers().count() >= 3
    }
}

pub(super) fn has_set_store_aside(node: &Node) -> bool {
    node.data_dir().join("set-aside/1/store/db").exists()
}

pub(super) fn member_file(node: &Node) -> MemberFile {
    MemberFile::at(node.data_dir().join("member.json"))
}

/// Returns `None` while there is no leader.
async fn request_to_join(
    cluster: &Cluster,
    board: usize,
    role: Role,
) -> Option<proto::v1::LocalJoinRequest> {
    let leader = &cluster.nodes()[cluster.leader()?];
    let token = leader.client().token(role).await.ok()?;
    Some(join_request(&cluster.nodes()[board], leader, &token))
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-aT").args([from, to]).status();
    assert!(status.expect("cp is installed").success());
}
