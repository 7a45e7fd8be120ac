//! The life of a cluster's membership, with the real Raft: boards join, leave and get other cards.
//!
//! A seed gives a list of [`steps`], which the [`owner`] plays. After each there must be one leader,
//! and each manager must have all that the cluster has confirmed. Meanwhile users write and read,
//! and their [`history`] must be linearizable. The simulation has the lives of volumes.
//!
//! `SKEP_LIVES` sets the number of lives, and `SKEP_LIVES_FROM` the first seed. A seed repeats the
//! steps, but not their timing. `SKEP_LIVES_SHRINK=1` shrinks a failure, which takes minutes.

mod history;
mod owner;
mod steps;

use crate::inprocess::Cluster;
use common::IdGen;
use futures_util::FutureExt as _;
use manager::raft::SnapshotThreshold;
use owner::{Owner, has_set_store_aside, member_file};
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use steps::{MANY_WRITES, Step};
use tests::torture::number;

const LIVES: u64 = 2;
const FREQUENT_SNAPSHOTS: SnapshotThreshold = SnapshotThreshold(24);

/// The first board has a long past as the only manager, and an image from that time.
const GROWTH: [Step; 4] = [
    Step::Write { count: MANY_WRITES },
    Step::SaveImage(0),
    Step::JoinAsManager(1),
    Step::JoinAsManager(2),
];

#[tokio::test]
async fn no_life_forgets_a_confirmed_command() {
    let first = number("SKEP_LIVES_FROM", 0);

    for seed in first..first + number("SKEP_LIVES", LIVES) {
        let mut random = IdGen::from_seed(seed);
        let threshold = match random.below(2) {
            0 => FREQUENT_SNAPSHOTS,
            _ => SnapshotThreshold::default(),
        };
        let mut steps = steps::generate(&mut random);

        eprintln!("SKEP_LIVES_FROM={seed}");
        if fails(threshold, &steps).await {
            if number("SKEP_LIVES_SHRINK", 0) == 1 {
                steps = shrink(threshold, steps).await;
            }
            panic!("seed {seed} fails with {steps:?}");
        }
    }
}

#[tokio::test]
async fn each_manager_gets_an_old_image_a_new_card_and_a_clone() {
    replace_each_card(SnapshotThreshold::default()).await;
}

#[tokio::test]
async fn each_manager_gets_an_old_image_a_new_card_and_a_clone_after_a_snapshot() {
    replace_each_card(FREQUENT_SNAPSHOTS).await;
}

#[tokio::test]
async fn no_node_follows_an_image_of_the_only_manager_that_starts_first() {
    let mut owner = Owner::with_one_board(SnapshotThreshold::default()).await;
    owner.play(&GROWTH).await;

    let have_membership = async |cluster: &Cluster| {
        cluster.nodes()[1..3].iter().all(|node| {
            let record = member_file(node).load().expect("it is intact");
            node.manager(|it| it.raft_node().membership_version())
                == record.map(|it| it.membership_version)
        })
    };
    owner
        .cluster
        .wait_for("the nodes have stored the membership", have_membership)
        .await;

    for board in [1, 2] {
        owner.cluster.node(board).kill();
    }
    owner.start_from_image(0).await;
    assert_eq!(owner.cluster.wait_leader().await, 0);

    for board in [1, 2] {
        owner.cluster.start(board).await;
    }
    owner.wait_until_whole().await;
    assert_eq!(
        [0, 1, 2].map(|it| has_set_store_aside(owner.board(it))),
        [true, false, false]
    );
}

#[tokio::test]
async fn one_of_two_managers_recovers_from_lost_entries() {
    let mut owner = Owner::with_one_board(SnapshotThreshold::default()).await;
    owner
        .play(&[Step::JoinAsManager(1), Step::SaveImage(1)])
        .await;

    owner.start_from_image(1).await;

    owner.create_service().await;
    owner.wait_until_whole().await;
}

#[tokio::test]
async fn an_old_image_finds_the_cluster_although_it_knows_none_of_its_managers() {
    let steps = [
        Step::JoinAsManager(1),
        Step::SaveImage(1),
        Step::JoinAsManager(2),
        Step::JoinAsManager(3),
        Step::Demote(0),
        // Another manager leads from here on, and notices the lost entries.
        Step::Crash(1),
        Step::OldImage(1),
    ];
    live(SnapshotThreshold::default(), &steps).await;
}

async fn replace_each_card(threshold: SnapshotThreshold) {
    let mut steps = GROWTH.to_vec();
    for board in 0..3 {
        steps.extend([
            Step::OldImage(board),
            Step::NewCard(board),
            Step::Clone(board),
        ]);
    }
    live(threshold, &steps).await;
}

/// Panics if the life breaks a rule.
async fn live(threshold: SnapshotThreshold, steps: &[Step]) {
    let mut owner = Owner::with_one_board(threshold).await;
    let history = Rc::clone(&owner.history);

    tokio::select! {
        () = owner.play(steps) => {}
        () = Box::pin(history.play_user(1)) => {}
        () = Box::pin(history.play_user(2)) => {}
    }
    assert!(history.is_linearizable(), "not linearizable: {history:?}");
}

async fn fails(threshold: SnapshotThreshold, steps: &[Step]) -> bool {
    AssertUnwindSafe(live(threshold, steps))
        .catch_unwind()
        .await
        .is_err()
}

/// Leaves out each step without which the life still fails.
async fn shrink(threshold: SnapshotThreshold, mut steps: Vec<Step>) -> Vec<Step> {
    for position in (0..steps.len()).rev() {
        let mut fewer = steps.clone();
        fewer.remove(position);
        if fails(threshold, &fewer).await {
            steps = fewer;
        }
    }
    steps
}
