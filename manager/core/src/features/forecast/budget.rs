//! Limits the work for a forecast. A pure function cannot read a clock, so it counts objects.

/// How many more tasks, nodes, services and volumes a request may read.
#[derive(Debug)]
pub(super) struct Budget(usize);

/// The budget does not suffice. It is empty from then on.
#[derive(Debug)]
pub(super) struct Exhausted;

impl Budget {
    /// The budget for a request that scripts and open dashboards repeat.
    pub(super) fn for_status() -> Budget {
        Budget(100_000)
    }

    /// The budget for a request that a user makes once.
    pub(super) fn for_command() -> Budget {
        Budget(1_000_000)
    }

    /// Call this before the work.
    pub(super) fn spend(&mut self, objects: usize) -> Result<(), Exhausted> {
        self.0 = self.0.saturating_sub(objects);
        if self.0 == 0 { Err(Exhausted) } else { Ok(()) }
    }
}
