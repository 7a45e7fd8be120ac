//! The Data page offers what is possible now, and only to an admin.

use super::{session, text_of, volumes, world_after};
use crate::Role;
use crate::pages::{data, kept_copies, snapshots};
use common::backup::Snapshot;
use common::status::backup::SnapshotView;
use maud::html;

const FAILED_OVER: &str = "STANDBY; down a; plan; failover data; INSTALLED";

fn page(commands: &str, role: Role) -> String {
    let world = world_after(commands);
    let session = session(role);
    let volumes = volumes(&world);

    let describe = |snapshot: &Snapshot| SnapshotView {
        id: snapshot.id.clone(),
        time: snapshot.time,
        volumes: snapshot.volumes.iter().cloned().collect(),
        node_name: String::new(),
        size_bytes: snapshot.size_bytes,
    };
    let saved = Vec::from_iter(world.state.backups().snapshots.iter().map(describe));

    text_of(&html! {
        (data::of_services(&session, &volumes))
        (kept_copies::section(&session, &volumes))
        (snapshots::section(&session, &volumes, &saved))
    })
}

#[test]
fn the_buttons_follow_the_state() {
    let copy_is_down = format!("{FAILED_OVER}; down a");

    for (commands, shown, not_shown) in [
        ("plan", "[Add a standby]", "Snapshots"),
        ("down a", "no standby", "[Add a standby]"),
        ("STANDBY", "[Move]", "[Add a standby]"),
        (FAILED_OVER, "[Use this copy] [Remove]", "(down)"),
        (&copy_is_down, "Kept copies", "[Use this copy]"),
        ("backup setup; BACK_UP", "on a  [Restore]", "Kept copies"),
        ("backup setup; BACK_UP; down a", "on b  [Restore]", "on a  "),
        (
            "backup setup; BACK_UP; mv data b",
            "1 snapshot",
            "[Restore]",
        ),
    ] {
        let text = page(commands, Role::Admin);
        assert!(
            text.contains(shown) && !text.contains(not_shown),
            "{commands}: {text}"
        );

        let text = page(commands, Role::Viewer);
        assert!(!text.contains('['), "{commands}: {text}");
    }
}
