//! Automatic updates: at set times, the leader gives a service the newest version of its image.

use crate::WallTime;
use crate::image::ImageRef;
use crate::time::cron::{Cron, TimeZone};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutoUpdate {
    pub at: Cron,
    pub zone: TimeZone,
    pub follow: Follow,
}

string_enum! {
    pub enum Follow {
        /// The service gets new versions with the same tag.
        Tag = "tag",
        /// The service also gets tags with a higher patch number, such as 1.4.3 after 1.4.2.
        Patch = "patch",
    }
}

/// How far automatic updates have got. It is replicated, so a new leader continues from it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageUpdateState {
    /// When the leader looks for a newer image next.
    pub next_check: Option<WallTime>,
    /// The number of the spec that the last automatic update has created.
    pub spec_number: Option<u32>,
    /// The version that `skep build` or `skep image push` has given the service's tag since the
    /// service got its image. The next automatic update takes it.
    pub built_image: Option<ImageRef>,
    /// It is `None` if the last search for a newer image has had a result.
    pub failed_checks: Option<FailedChecks>,
}

/// The searches for a newer image that have failed in a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedChecks {
    pub count: u32,
    /// The error of the last one. It can quote a registry.
    pub reason: String,
}

impl ImageUpdateState {
    pub fn is_unused(&self) -> bool {
        *self == ImageUpdateState::default()
    }
}
