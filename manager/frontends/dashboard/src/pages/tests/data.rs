//! The Data page offers what is possible now, and only to an admin.

use super::{session, text_of, volumes, world_after};
use crate::Role;
use crate::pages::{backups, data, snapshots};
use common::backup::Backup;
use common::status::backup::BackupView;
use maud::html;

const FAILED_OVER: &str = "STANDBY; down a; plan; failover data; INSTALLED";

fn page(commands: &str, role: Role) -> String {
    let world = world_after(commands);
    let session = session(role);
    let volumes = volumes(&world);

    let describe = |snapshot: &Backup| BackupView {
        id: snapshot.id.clone(),
        time: snapshot.time,
        volumes: snapshot.volumes.iter().cloned().collect(),
        node_name: String::new(),
        size_bytes: snapshot.size_bytes,
    };
    let saved = Vec::from_iter(world.state.backups().snapshots.iter().map(describe));

    text_of(&html! {
        (data::of_services(&session, &volumes))
        (snapshots::section(&session, &volumes))
        (backups::section(&session, &volumes, &saved))
    })
}

#[test]
fn the_buttons_follow_the_state() {
    let snapshots_are_down = format!("{FAILED_OVER}; down a; down b");

    for (commands, shown, not_shown) in [
        ("plan", "[Add a standby]", "Snapshots"),
        ("down a", "no standby", "[Add a standby]"),
        ("STANDBY", "[Move]", "[Add a standby]"),
        (FAILED_OVER, "[Restore] [Remove]", "(down)"),
        (&snapshots_are_down, "Snapshots", "[Restore]"),
        ("backup setup; BACK_UP", "on a  [Restore]", "Snapshots"),
        ("backup setup; BACK_UP; down a", "on b  [Restore]", "on a  "),
        ("backup setup; BACK_UP; mv data b", "1 backup", "[Restore]"),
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
