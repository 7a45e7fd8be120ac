//! The Compose file that the owner edits. A seed gives its first settings.

use super::steps::Edit;
use crate::below;
use common::IdGen;
use serde_json::{Value, json};

pub(super) const VOLUME: &str = "rows";
const PATH: &str = "/var/lib/data/rows";
/// The database has its rows in one of these.
pub(super) const SOURCES: [&str; 2] = [VOLUME, PATH];

#[derive(Debug)]
pub(super) struct File {
    pub(super) database: &'static str,
    pub(super) rows: &'static str,
    has_uploads: bool,
    has_migration: bool,
    standbys: u32,
    failover: &'static str,
    /// Each deployment changes the web server, so that its migration runs.
    pub(super) version: u64,
}

impl File {
    pub(super) fn of_seed(seed: u64) -> File {
        let random = &mut IdGen::from_seed(!seed);
        File {
            database: "db",
            rows: [PATH, VOLUME, VOLUME][below(random, 3)],
            has_uploads: random.below(2) == 0,
            has_migration: random.below(4) == 0,
            standbys: [0, 1, 1, 2][below(random, 4)],
            failover: ["auto", "manual"][below(random, 2)],
            version: 0,
        }
    }

    pub(super) fn edit(&mut self, edit: Edit) {
        self.version += 1;
        match edit {
            Edit::Nothing => {}
            Edit::RenameService if self.database == "db" => self.database = "postgres",
            Edit::RenameService => self.database = "db",
            Edit::RenameVolume if self.rows == VOLUME => self.rows = PATH,
            Edit::RenameVolume => self.rows = VOLUME,
            Edit::ToggleMigration => self.has_migration = !self.has_migration,
            Edit::ToggleUploads => self.has_uploads = !self.has_uploads,
            Edit::Standbys(count) => self.standbys = count,
        }
    }

    /// Returns JSON, which is also YAML.
    pub(super) fn text(&self, stack: &str, journal: &str) -> String {
        let standby = json!({
            "copies": self.standbys,
            "every": "4s",
            "failover": self.failover,
            "failover_after": "1s",
        });

        let mut volumes = json!({});
        let mut mounts = vec![bind(
            journal,
            "/journal",
            json!({"x-volume-policy": "none"}),
        )];
        if self.rows == VOLUME {
            volumes[VOLUME] = json!({"name": VOLUME, "x-standby": standby});
            mounts.push(json!("rows:/data"));
        } else {
            let options = json!({"create_host_path": true, "x-standby": standby});
            mounts.push(bind(PATH, "/data", options));
        }
        if self.has_uploads {
            volumes["uploads"] = json!({"name": "uploads"});
            mounts.push(json!("uploads:/uploads"));
        }

        let database = json!({
            "image": "db:1",
            "environment": {"STACK": stack, "NODE": "{{.Node.Hostname}}", "VOLUME": self.rows},
            "volumes": mounts,
        });
        let mut web = json!({
            "image": "db:1",
            "entrypoint": ["/bin/busybox"],
            "command": "sleep 1000000",
            "environment": {"VERSION": self.version},
            "stop_grace_period": "1s",
        });
        if self.has_migration {
            web["x-before-update"] = json!("sleep 3");
        }

        json!({"services": {self.database: database, "web": web}, "volumes": volumes}).to_string()
    }
}

fn bind(source: &str, target: &str, options: Value) -> Value {
    json!({"type": "bind", "source": source, "target": target, "bind": options})
}
