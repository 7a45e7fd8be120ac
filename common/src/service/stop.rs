//! A stopped service keeps its spec, its addresses and its data, but has no running tasks.

use crate::Timestamp;
use serde::{Deserialize, Serialize};

/// Whether a service is stopped. It then keeps its spec, its addresses and its data, but runs no
/// tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StopState {
    pub is_stopped: bool,
    /// When a user last started it. Earlier tasks don't count for `depends_on` or a crash loop.
    pub started_at: Timestamp,
}

impl StopState {
    pub fn is_unused(&self) -> bool {
        *self == StopState::default()
    }
}
