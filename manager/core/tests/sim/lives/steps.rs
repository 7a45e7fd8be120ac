//! What can happen in a life.

use common::IdGen;
use common::node::Role;

const STEPS: usize = 24;
const CANCEL: &str = "stack cancel shop";

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Wait {
        seconds: u64,
    },

    /// The owner edits the Compose file, and deploys it.
    Deploy(Edit),
    /// A second stack mounts the database's volume.
    DeployOtherStack,
    /// `NODE`, `VOLUME` and `SERVICE` stand for the node, and for the database's volume and name.
    Type(&'static str, Which),
    Join(Role),
    /// These two take the snapshot at this position of the list.
    RestoreSnapshot(usize),
    RemoveSnapshot(usize),
    BackUp,
    /// The cluster continues with its state from the last backup.
    RestoreCluster,
    FollowRemedies,
    /// The primary dies, and the other one of two managers continues the cluster and the data.
    Recover,

    /// Docker Compose runs the database, while skep does not.
    ComposeUp(Which),
    EmptyVolume,
    /// The database rewrites all its files, like `VACUUM FULL`.
    Compact,
    /// The database crashes, and the owner runs `docker system prune --volumes` to make room.
    Prune(Which),
    SaveImages,
    OldImage(Which),
    NewCard(Which),
    BreakDisk(Which, DiskFault),
    Unplug(Which),
    ShutDown(Which),
    /// The primary of a healthy cluster fails, and stays so until a standby has had time to take
    /// over.
    LosePrimary(Death),
    /// The network cable is pulled, or plugged in again. The node's tasks go on writing.
    ToggleCable(Which),
    Blackout,
    BlackoutWithOneSurvivor(Which),
    /// A fault of the network, of a process or of an engine.
    Disturb(Which),
    Heal,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Edit {
    Nothing,
    RenameService,
    RenameVolume,
    ToggleMigration,
    ToggleUploads,
    Standbys(u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DiskFault {
    /// Only deletions work.
    Full,
    ReadOnly,
    /// The node starts without the disk that has its bind mounts and its copies.
    Missing,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Death {
    InLongBlackout,
    ReadOnlyDisk,
    Shutdown,
    HungEngine,
}

/// A node, by its part at the time of the step. So a step keeps its meaning in a shorter life.
#[derive(Debug, Clone, Copy)]
pub(super) enum Which {
    Primary,
    Standby,
    Snapshot,
    Number(u64),
}

/// The cluster starts with one board, and grows to two, three or five. Each life has only some
/// kinds of step, so that these meet often.
pub(super) fn generate(seed: u64) -> Vec<Step> {
    let random = &mut IdGen::from_seed(seed);
    let all_kinds = Vec::from_iter(0..kinds(random).len());
    let own_kinds: Vec<usize> = (0..3 + random.below(8))
        .map(|_| choose(random, &all_kinds))
        .collect();

    let mut steps = vec![Step::Deploy(Edit::Nothing), Step::Wait { seconds: 5 }];
    if random.below(8) == 0 {
        steps.insert(0, Step::ComposeUp(which(random)));
    }

    for _ in 1..choose(random, &[2, 3, 3, 5]) {
        let position = choose(random, &[0, 0, steps.len()]);
        steps.insert(
            position,
            Step::Join(choose(
                random,
                &[Role::Manager, Role::Manager, Role::Worker],
            )),
        );
    }
    steps.extend([Step::Wait { seconds: 10 }, Step::BackUp, Step::SaveImages]);

    for _ in 0..STEPS {
        let kind = kinds(random).swap_remove(choose(random, &own_kinds));
        let step = choose(random, &kind);

        // A migration rarely lasts until the next step.
        if matches!(step, Step::Type(CANCEL, _)) {
            steps.push(Step::Deploy(Edit::Nothing));
        }
        steps.push(step);

        let seconds = choose(random, &[1, 2, 5, 10, 20]);
        steps.push(Step::Wait { seconds });
        if random.below(4) == 0 {
            steps.push(Step::Heal);
        }
    }
    steps
}

/// Returns the steps by their kinds. A kind has the steps that need or undo each other.
fn kinds(random: &mut IdGen) -> Vec<Vec<Step>> {
    let node = which(random);
    let position = random.below(4) as usize;
    let fault = choose(
        random,
        &[DiskFault::Full, DiskFault::ReadOnly, DiskFault::Missing],
    );

    let skep = |command| Step::Type(command, node);
    let deploy = Step::Deploy(Edit::Nothing);
    let move_volume = skep("volume mv VOLUME NODE");
    let restore = skep("snapshot restore --node NODE VOLUME");

    vec![
        vec![Step::Deploy(Edit::RenameService)],
        vec![Step::Deploy(Edit::RenameVolume)],
        vec![Step::Deploy(Edit::ToggleMigration), skep(CANCEL)],
        vec![Step::Deploy(Edit::ToggleUploads)],
        vec![Step::Deploy(Edit::Standbys(random.below(3) as u32))],
        vec![Step::DeployOtherStack],
        vec![
            skep("stack rm shop"),
            Step::ComposeUp(Which::Primary),
            deploy,
            deploy,
        ],
        vec![
            skep("service rm SERVICE"),
            skep("volume rm VOLUME"),
            skep("volume create --node NODE uploads"),
            deploy,
        ],
        vec![
            skep("stack rollback shop"),
            skep("service rollback SERVICE"),
            skep("restart SERVICE"),
        ],
        vec![
            skep("stack stop shop"),
            skep("stack start shop"),
            skep("service scale SERVICE=0"),
            deploy,
        ],
        vec![
            skep("node drain NODE"),
            skep("node drain --move-volumes NODE"),
            skep("node update --availability active NODE"),
        ],
        vec![
            skep("node promote NODE"),
            skep("node demote NODE"),
            skep("node rm --force NODE"),
            Step::Join(Role::Worker),
        ],
        vec![move_volume],
        vec![move_volume],
        vec![move_volume, skep("volume mv --cancel VOLUME")],
        vec![skep("volume failover VOLUME")],
        vec![skep("volume update --primary NODE VOLUME")],
        vec![
            skep("volume rm --forget VOLUME"),
            skep("volume rm --node NODE VOLUME"),
        ],
        vec![Step::RestoreSnapshot(position)],
        vec![
            skep("volume update --accept-loss VOLUME"),
            Step::OldImage(node),
        ],
        vec![Step::RemoveSnapshot(position)],
        vec![Step::BackUp, restore, restore],
        vec![Step::BackUp, Step::RestoreCluster, Step::RestoreCluster],
        vec![Step::FollowRemedies],
        vec![Step::EmptyVolume],
        vec![Step::Compact, Step::ShutDown(Which::Primary)],
        vec![Step::Prune(node)],
        vec![Step::SaveImages, Step::OldImage(node), Step::OldImage(node)],
        vec![Step::NewCard(node)],
        vec![Step::BreakDisk(node, fault)],
        vec![Step::Unplug(node)],
        vec![Step::ShutDown(node)],
        vec![Step::Recover, skep("node promote NODE")],
        [
            Death::InLongBlackout,
            Death::ReadOnlyDisk,
            Death::Shutdown,
            Death::HungEngine,
        ]
        .map(Step::LosePrimary)
        .to_vec(),
        vec![Step::Blackout, Step::BlackoutWithOneSurvivor(node)],
        vec![Step::ToggleCable(node)],
        vec![Step::ToggleCable(Which::Primary)],
        vec![Step::Disturb(node)],
    ]
}

fn choose<T: Copy>(random: &mut IdGen, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize]
}

fn which(random: &mut IdGen) -> Which {
    match random.below(6) {
        0 | 1 => Which::Primary,
        2 => Which::Standby,
        3 => Which::Snapshot,
        _ => Which::Number(random.below(30)),
    }
}
