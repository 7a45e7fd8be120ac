//! What can happen to the members of a cluster.

use common::IdGen;

pub(super) const BOARDS: usize = 5;
/// More than one message of the leader holds, so a new card sees a log with one voter at first.
pub(super) const MANY_WRITES: usize = 80;
const STEPS: usize = 5;

/// The numbers are those of boards, from 0. A step that is impossible at its time is skipped.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Write {
        count: usize,
    },
    JoinAsManager(usize),
    JoinAsWorker(usize),
    Promote(usize),
    Demote(usize),
    Remove(usize),
    Restart(usize),

    Crash(usize),
    Hang(usize),
    Blackout,
    NewCard(usize),
    SaveImage(usize),
    OldImage(usize),
    /// The image runs on a further board, beside the original.
    Clone(usize),
}

/// The cluster starts with one board, grows to two, three or five, and may shrink again.
pub(super) fn generate(random: &mut IdGen) -> Vec<Step> {
    let mut below = |end: usize| random.below(end as u64) as usize;
    let boards = [2, 3, 3, 3, BOARDS][below(5)];

    let mut steps = vec![Step::Write {
        count: below(2) * MANY_WRITES,
    }];
    for board in 1..boards {
        if below(3) == 0 {
            steps.push(Step::SaveImage(below(board)));
        }
        steps.push(match below(6) {
            0 => Step::JoinAsWorker(board),
            _ => Step::JoinAsManager(board),
        });
    }

    for _ in 0..STEPS {
        let board = below(boards);
        let choices = [
            Step::Write { count: MANY_WRITES },
            Step::JoinAsManager(board),
            Step::Promote(board),
            Step::Demote(board),
            Step::Remove(board),
            Step::Restart(board),
            Step::Crash(board),
            Step::Hang(board),
            Step::Blackout,
            Step::NewCard(board),
            Step::NewCard(board),
            Step::SaveImage(board),
            Step::OldImage(board),
            Step::OldImage(board),
            Step::Clone(board),
        ];
        steps.push(choices[below(choices.len())]);
    }
    steps
}
