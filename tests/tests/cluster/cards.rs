//! Managers get new cards and old images of their cards, in a cluster that began with one manager.
//! Afterwards, there is one leader, and each manager has all that the cluster has confirmed.

use proto::v1::Role;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;
use tests::inprocess::{Cluster, join_request};

/// More than one message of the leader holds, so a new card sees a log with one voter at first.
const EARLY_WRITES: usize = 100;
/// Enough for a snapshot, after which the early log is gone.
const WRITES_FOR_SNAPSHOT: usize = 2_100;

/// A cluster, and how many services it has confirmed.
struct Home {
    cluster: Cluster,
    services: usize,
}

impl Home {
    /// The first node is the only manager.
    async fn with_a_past(nodes: u8, writes: usize) -> Home {
        let cluster = Cluster::formed(1, nodes - 1).await;
        for number in 0..writes {
            let client = cluster.client(0);
            client
                .put_label("n1", "write", &number.to_string())
                .await
                .expect("it has a quorum");
        }

        let mut home = Home {
            cluster,
            services: 0,
        };
        home.write().await;
        home
    }

    async fn promote_all(&mut self) {
        for node in &self.cluster.nodes()[1..] {
            let client = self.cluster.client(0);
            client
                .set_role(node.name(), Role::Manager)
                .await
                .expect("it has a quorum");
        }
        self.wait_until_whole().await;
        self.write().await;
    }

    async fn write(&mut self) {
        let name = format!("service{}", self.services);
        let is_written = async |cluster: &Cluster| {
            let Some(leader) = cluster.leader() else {
                return false;
            };

            // An attempt that an election has interrupted may have taken effect.
            let created = cluster.client(leader).create(&name, 0).await;
            created
                .err()
                .is_none_or(|it| it.message().contains("exists already"))
        };

        self.cluster
            .wait_for("a write is confirmed", is_written)
            .await;
        self.services += 1;
    }

    /// Waits until each node votes with the store that it has now, and has all services.
    async fn wait_until_whole(&mut self) {
        let services = self.services;
        let is_whole = async |cluster: &Cluster| {
            let mut ids = Vec::new();
            let mut leaders = Vec::new();

            for node in cluster.nodes() {
                let Some(manager) = node.manager(Clone::clone) else {
                    return false;
                };
                if manager.state().active_services().count() != services {
                    return false;
                }

                ids.push(manager.raft_node().id());
                if manager.raft_node().leads() {
                    leaders.push(manager.raft_node().clone());
                }
            }

            let [leader] = &leaders[..] else {
                return false;
            };
            let all_vote = ids
                .iter()
                .all(|it| leader.is_voter(it.node) && leader.member_on(it.node) == Some(*it));
            all_vote && leader.committed_membership_version().is_some()
        };

        self.cluster
            .wait_for("all managers have all writes", is_whole)
            .await;
        self.cluster.wait_healthy().await;
    }

    async fn take_image(&mut self, position: usize) -> TempDir {
        let image = tempfile::tempdir().expect("a folder can be created");

        self.cluster.node(position).kill();
        copy(self.cluster.nodes()[position].data_dir(), image.path());
        self.cluster.start(position).await;
        image
    }

    /// Switches the node off, and replaces its card. Without an image, the card is empty.
    fn swap_card(&mut self, position: usize, image: Option<&TempDir>) {
        let node = self.cluster.node(position);
        node.kill();

        std::fs::remove_dir_all(node.data_dir()).expect("the daemon has ended");
        if let Some(image) = image {
            copy(image.path(), node.data_dir());
        }
    }

    async fn rejoin(&mut self, position: usize) {
        let has_rejoined = async |cluster: &Cluster| {
            let node = &cluster.nodes()[position];
            let other = &cluster.nodes()[(position + 1) % cluster.nodes().len()];
            let Ok(token) = other.client().token(Role::Manager).await else {
                return false;
            };

            let mut local = node.client().local().await.expect("the daemon runs");
            local
                .rejoin(join_request(node, other, &token))
                .await
                .is_ok()
        };
        self.cluster
            .wait_for("the node has rejoined", has_rejoined)
            .await;
    }

    fn has_set_store_aside(&self, position: usize) -> bool {
        self.cluster.nodes()[position]
            .data_dir()
            .join("set-aside/1/store/db")
            .exists()
    }

    /// Waits until the node has stored that there are several voters.
    async fn wait_for_membership_on(&mut self, position: usize) {
        let has_stored = async |cluster: &Cluster| {
            let node = &cluster.nodes()[position];
            let file = agent::node::member::MemberFile::at(node.data_dir().join("member.json"));
            let record = file
                .load()
                .expect("it is intact")
                .expect("the node is a member");
            node.manager(|it| it.raft_node().membership_version())
                == Some(record.membership_version)
        };
        self.cluster
            .wait_for("the node has the membership", has_stored)
            .await;
    }
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-aT").args([from, to]).status();
    assert!(status.expect("cp is installed").success());
}

async fn replace_each_card(writes: usize) {
    let mut home = Home::with_a_past(3, writes).await;
    home.promote_all().await;

    for position in 0..3 {
        home.swap_card(position, None);
        home.cluster.start(position).await;
        home.rejoin(position).await;
        home.wait_until_whole().await;

        let image = home.take_image(position).await;
        home.write().await;
        home.wait_until_whole().await;

        home.swap_card(position, Some(&image));
        home.cluster.start(position).await;
        home.wait_until_whole().await;
    }
}

#[tokio::test]
async fn each_manager_gets_a_new_card_and_an_old_image() {
    replace_each_card(EARLY_WRITES).await;
}

#[tokio::test]
async fn each_manager_gets_a_new_card_and_an_old_image_after_a_snapshot() {
    replace_each_card(WRITES_FOR_SNAPSHOT).await;
}

#[tokio::test]
async fn an_image_from_the_time_as_the_only_manager_is_set_aside() {
    let mut home = Home::with_a_past(3, EARLY_WRITES).await;
    let image = home.take_image(0).await;
    home.write().await;
    home.promote_all().await;

    home.swap_card(0, Some(&image));
    home.cluster.start(0).await;

    home.wait_until_whole().await;
    assert!(home.has_set_store_aside(0));
}

#[tokio::test]
async fn no_node_follows_such_an_image_if_it_starts_first() {
    let mut home = Home::with_a_past(3, EARLY_WRITES).await;
    let image = home.take_image(0).await;
    home.write().await;
    home.promote_all().await;

    for position in [1, 2] {
        home.wait_for_membership_on(position).await;
    }
    for position in [1, 2] {
        home.cluster.node(position).kill();
    }
    home.swap_card(0, Some(&image));
    home.cluster.start(0).await;
    assert_eq!(home.cluster.wait_leader().await, 0);

    home.cluster.start_all().await;
    home.wait_until_whole().await;
    assert_eq!(
        [0, 1, 2].map(|it| home.has_set_store_aside(it)),
        [true, false, false]
    );
}

#[tokio::test]
async fn one_of_two_managers_recovers_from_lost_entries() {
    let mut home = Home::with_a_past(2, 0).await;
    home.promote_all().await;
    let follower = 1 - home.cluster.wait_leader().await;

    let image = home.take_image(follower).await;
    home.write().await;
    home.swap_card(follower, Some(&image));
    home.cluster.start(follower).await;

    home.write().await;
    home.wait_until_whole().await;
}
