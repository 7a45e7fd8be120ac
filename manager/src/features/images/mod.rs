//! Images: builds, copies, searches, versions and updates.

pub(crate) mod builds;
pub(crate) mod copies;
pub(crate) mod reports;
pub(crate) mod search;
pub(crate) mod updates;
pub(crate) mod versions;
