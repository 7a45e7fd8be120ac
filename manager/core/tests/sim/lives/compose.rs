//! Docker Compose runs the database, and a deployment takes it over.

use super::Life;
use super::file::name;
use super::steps::{Edit, Step, Which};
use crate::compose::Project;
use common::volume::writers::{RunningWriter, WritableMount};
use common::{IdGen, NodeId};

pub(super) const TAKEN_OVER: &str = "# skep stops the container of Docker Compose";
pub(super) const GIVEN_BACK: &str = "# skep starts the container of Docker Compose again";

/// Lets the owner go back to Compose and return, so that the next step meets a takeover.
pub(super) fn add_to(steps: &mut Vec<Step>, seed: u64) {
    let mut random = IdGen::from_seed(seed);

    for _ in 0..3 {
        let round_trip = [
            Step::Type("stack rm shop", Which::Primary),
            Step::Wait { seconds: 15 },
            Step::ComposeUp(Which::Primary),
            Step::Deploy(Edit::Nothing),
            Step::Wait {
                seconds: random.below(4),
            },
        ];
        let position = steps.len() - random.below(steps.len() as u64 * 3 / 4) as usize;
        steps.splice(position..position, round_trip);
    }
}

impl Life {
    pub(super) fn compose_up(&mut self, node: NodeId) {
        // Compose would give it another name. `compose_takeovers.rs` plays that.
        if self.file.is_anonymous() {
            return;
        }

        let state = self.world.log.state();
        let is_in_use =
            state.services().next().is_some() || state.stacks_taking_over().next().is_some();
        let mut machines = self.world.machines.values();
        if is_in_use || machines.any(|it| !it.engine.writers().is_empty()) {
            return;
        }

        self.tell(format!("# on node{}: docker compose up -d", node.0));
        let container = RunningWriter {
            container: "shop-db-1".to_owned(),
            task: None,
            compose_service: Some(self.file.database.to_owned()),
            image: "db:1".to_owned(),
            mounts: vec![WritableMount {
                source: self.file.rows.to_owned(),
                target: "/data".to_owned(),
            }],
        };
        self.world.compose_up(Project {
            name: name("shop"),
            node,
            container,
            has_failing_engine: false,
        });

        // What Compose finds there is the owner's choice.
        let rows = common::volume::VolumeName::new(self.file.rows);
        self.ledger.note(
            &rows,
            super::ledger::Statement::GoesBackTo(self.last_row(node, &rows)),
        );
        self.ledger.split_groups();
        self.run_for(2);
    }

    pub(super) fn tell_about_takeover(&mut self, was_running: bool) {
        match (was_running, self.world.is_compose_running()) {
            (true, false) => self.tell(TAKEN_OVER.to_owned()),
            (false, true) => self.tell(GIVEN_BACK.to_owned()),
            (true, true) | (false, false) => {}
        }
    }
}
