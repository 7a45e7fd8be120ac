//! The settings and the state of automatic updates.

use super::field::{enums, same_messages};
use crate::v1;
use common::service::image_updates::{AutoUpdate, Follow, ImageUpdateState};

same_messages! {
    "auto_update": AutoUpdate;
    default "image_updates": ImageUpdateState;
}

enums! {
    "auto_update.follow": v1::auto_update::Follow = Follow { Tag Patch }
}
