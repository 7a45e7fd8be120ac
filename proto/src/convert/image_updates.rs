//! The settings and the state of automatic updates.

use super::field::{enums, same_messages};
use crate::v1;
use common::service::image_updates::{AutoUpdate, FailedChecks, Follow, ImageUpdateState};

same_messages! {
    "auto_update": AutoUpdate;
    "failed_checks": FailedChecks;
    default "image_updates": ImageUpdateState;
}

enums! {
    "auto_update.follow": v1::auto_update::Follow = Follow { Tag Patch }
}
