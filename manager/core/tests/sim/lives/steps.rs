//! What can happen in a life.

use common::IdGen;

const STEPS: usize = 24;
/// How many kinds of step [`draw`] has.
const KINDS: u64 = 26;

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Wait {
        seconds: u64,
    },

    /// The owner edits the Compose file, and deploys it.
    Deploy(Edit),
    RemoveStack,
    RollBack,
    /// A second stack mounts the database's volume.
    DeployOtherStack,
    Move(Which),
    CancelMove,
    FailOver,
    SetHome(Which),
    /// These two take the copy at this position of the list.
    UseKept(usize),
    RemoveKept(usize),
    Forget,
    BackUp,
    Restore(Which),
    FollowRemedies,

    /// Docker Compose runs the database, while skep does not.
    ComposeUp(Which),
    EmptyVolume,
    SaveImages,
    OldImage(Which),
    NewCard(Which),
    Unplug(Which),
    /// The network cable is pulled, or plugged in again. The node's tasks go on writing.
    ToggleCable(Which),
    Blackout,
    /// A fault of the network, of a process or of an engine.
    Disturb(Which),
    Heal,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Edit {
    Nothing,
    RenameService,
    ToggleMigration,
    ToggleUploads,
    Standbys(u32),
}

/// A node, by its part at the time of the step. So a step keeps its meaning in a shorter life.
#[derive(Debug, Clone, Copy)]
pub(super) enum Which {
    Home,
    Standby,
    KeptCopy,
    Number(u64),
}

/// Each life has only some kinds of step, so that these meet often.
pub(super) fn generate(seed: u64) -> Vec<Step> {
    let mut random = IdGen::from_seed(seed);
    let kinds: Vec<u64> = (0..3 + random.below(8))
        .map(|_| random.below(KINDS))
        .collect();

    let mut steps = Vec::new();
    if random.below(8) == 0 {
        steps.push(Step::ComposeUp(which(&mut random)));
    }
    steps.extend([
        Step::Deploy(Edit::Nothing),
        Step::Wait { seconds: 15 },
        Step::BackUp,
        Step::SaveImages,
    ]);

    for _ in 0..STEPS {
        let kind = kinds[random.below(kinds.len() as u64) as usize];
        steps.push(draw(kind, &mut random));

        let seconds = [1, 2, 5, 10, 20][random.below(5) as usize];
        steps.push(Step::Wait { seconds });
        if random.below(4) == 0 {
            steps.push(Step::Heal);
        }
    }
    steps
}

fn draw(kind: u64, random: &mut IdGen) -> Step {
    let node = which(random);
    let position = random.below(4) as usize;

    match kind {
        0 => Step::Deploy(Edit::RenameService),
        1 => Step::Deploy(Edit::ToggleMigration),
        2 => Step::Deploy(Edit::ToggleUploads),
        3 => Step::Deploy(Edit::Standbys(random.below(3) as u32)),
        4 => [
            Step::RemoveStack,
            Step::ComposeUp(Which::Home),
            Step::Deploy(Edit::Nothing),
            Step::Deploy(Edit::Nothing),
        ][position],
        5 => Step::RollBack,
        6 => Step::DeployOtherStack,
        7..=9 => Step::Move(node),
        10 => Step::CancelMove,
        11 => Step::FailOver,
        12 => Step::SetHome(node),
        13 => Step::UseKept(position),
        14 => Step::RemoveKept(position),
        15 => Step::Forget,
        16 if position == 0 => Step::BackUp,
        16 => Step::Restore(node),
        17 => Step::FollowRemedies,
        18 => Step::EmptyVolume,
        19 if position == 0 => Step::SaveImages,
        19 => Step::OldImage(node),
        20 => Step::NewCard(node),
        21 => Step::Unplug(node),
        22 => Step::Blackout,
        23 => Step::ToggleCable(node),
        _ => Step::Disturb(node),
    }
}

fn which(random: &mut IdGen) -> Which {
    match random.below(6) {
        0 | 1 => Which::Home,
        2 => Which::Standby,
        3 => Which::KeptCopy,
        _ => Which::Number(1 + random.below(5)),
    }
}
