//! Limits the size of a project while it is loaded.
//!
//! Aliases, `extends` and variables can make a small file expand to gigabytes. So files and copies
//! have a cost, which all passes take from one budget. A node costs 1, plus its text.

use crate::problem::Fault;
use crate::source::Position;
use crate::yaml::node::{Value, YamlNode};

/// A tree of this cost takes a few dozen megabytes. Real stacks need about 1% of it.
const COST_MAX: usize = 250_000;
/// This many bytes of text cost as much as one node.
const BYTES_PER_UNIT: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct Budget {
    spent: usize,
}

impl Budget {
    /// Adds a cost, and fails if the total exceeds the limit. `at` is the position of the node or
    /// file that causes the cost.
    pub(crate) fn spend(&mut self, at: Position, cost: usize) -> Result<(), Fault> {
        self.spent = self.spent.saturating_add(cost);
        if self.spent > COST_MAX {
            let text = "the project is too large after expanding aliases, variables and `extends`";
            return Err(Fault::new(at, text));
        }
        Ok(())
    }
}

pub(crate) fn cost_of_text(text: &str) -> usize {
    text.len() / BYTES_PER_UNIT
}

/// Returns the cost of parsing a file. Its bytes cost less than text in the tree, because comments
/// take time to read but no memory.
pub(crate) fn cost_of_bytes(bytes: &[u8]) -> usize {
    bytes.len() / (8 * BYTES_PER_UNIT)
}

/// Returns the cost of a copy of the node.
pub(crate) fn cost_of(node: &YamlNode) -> usize {
    let inner = match &node.value {
        Value::Null => 0,
        Value::Text(text) => cost_of_text(&text.text),
        Value::List(list) => list.iter().map(cost_of).sum(),
        Value::Map(map) => map
            .iter()
            .map(|(key, entry)| cost_of_text(key) + cost_of(&entry.node))
            .sum(),
    };

    inner + 1
}
