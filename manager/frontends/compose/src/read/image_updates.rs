//! The extension `x-update`.

use super::fields::Fields;
use super::schedule::zone;
use common::service::image_updates::{AutoUpdate, Follow};

pub(super) fn auto_update(fields: &Fields<'_>) -> Option<AutoUpdate> {
    let follow = fields
        .choice("follow", Follow::VALUES)
        .unwrap_or(Follow::Tag);
    Some(AutoUpdate {
        at: fields.require("at")?.parsed("at")?,
        zone: zone(fields),
        follow,
    })
}
