//! Real databases from this machine's packages: their image, and the rows in their files.

use crate::hosts::{binary, run};
use crate::images::Image;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};
use tempfile::TempDir;

const SCRIPT: &str = include_str!("database.sh");

#[derive(Debug, Clone, Copy)]
pub enum Database {
    /// In WAL mode.
    Sqlite,
    Postgres,
    MariaDb,
    /// With an append-only file.
    Redis,
}

impl Database {
    pub fn of_seed(seed: u64) -> Database {
        use Database::{MariaDb, Postgres, Redis, Sqlite};
        [Sqlite, Postgres, MariaDb, Redis][seed as usize % 4]
    }

    pub fn image(self) -> Image {
        let template = self.run_script("template", scratch_folder().path());
        let errors = String::from_utf8_lossy(&template.stderr);
        assert!(template.status.success(), "no {self:?}: {errors}");

        let image = Image::new("db:1")
            .installed("/bin/busybox")
            .installed("/usr/bin/date")
            .installed("/usr/bin/flock")
            .link("/bin/sh", "busybox")
            .file("/etc/passwd", accounts("passwd"))
            .file("/etc/group", accounts("group"))
            .file("/template.tar", template.stdout)
            .file("/database.sh", SCRIPT)
            .entrypoint(&["/database.sh", self.name(), "write"]);
        match self {
            Database::Sqlite => image.installed("/usr/bin/sqlite3"),
            Database::Postgres => with_postgres(image),
            Database::MariaDb => image
                .installed("/usr/sbin/mariadbd")
                .installed("/usr/bin/mariadb"),
            Database::Redis => image
                .installed("/usr/bin/redis-server")
                .installed("/usr/bin/redis-cli"),
        }
    }

    /// Returns the rows that the database finds in a volume's directory, or in a folder from
    /// `.skep-copies`. Files that are missing or damaged have no rows.
    ///
    /// Pass a copy, because the database changes the files when it starts.
    pub fn rows_in(self, folder: &Path, volume: &str) -> Vec<String> {
        if folder.join("point").exists() {
            return self.rows_in_replica(folder, volume);
        }

        // A snapshot of ordinary folders names them by their positions.
        match std::fs::read_dir(folder.join("volumes")) {
            Ok(entries) => Vec::from_iter(entries.flatten().flat_map(|it| self.read(&it.path()))),
            Err(_) => self.read(folder),
        }
    }

    fn rows_in_replica(self, replica: &Path, volume: &str) -> Vec<String> {
        let scratch = scratch_folder();
        let from = scratch.path().display().to_string();
        let to = format!("{from}/exported");
        run(&["mv", &replica.display().to_string(), &from]).ok();

        let skep = binary("skep").display().to_string();
        run(&[&skep, "volume", "export", "--from", &from, volume, &to]);
        self.read(Path::new(&format!("{to}/{volume}")))
    }

    fn read(self, directory: &Path) -> Vec<String> {
        // The path of a socket must be short.
        let scratch = scratch_folder();
        if std::fs::rename(directory.join("db"), scratch.path().join("db")).is_err() {
            return Vec::new();
        }

        let output = self.run_script("read", scratch.path());
        let rows = String::from_utf8_lossy(&output.stdout);
        rows.split_whitespace().map(str::to_owned).collect()
    }

    fn run_script(self, verb: &str, folder: &Path) -> Output {
        Command::new("timeout")
            .args(["120", "sh", "-c", SCRIPT, "database.sh", self.name(), verb])
            .arg(folder)
            .output()
            .expect("timeout is part of coreutils")
    }

    fn name(self) -> &'static str {
        match self {
            Database::Sqlite => "sqlite",
            Database::Postgres => "postgres",
            Database::MariaDb => "mariadb",
            Database::Redis => "redis",
        }
    }
}

fn accounts(kind: &str) -> String {
    run(&["getent", kind, "root", "postgres"]).stdout
}

fn with_postgres(image: Image) -> Image {
    let versions = run(&["ls", "/usr/lib/postgresql"]).lines();
    let version = versions.last().expect("Postgres has made the template");
    let folder = format!("/usr/lib/postgresql/{version}");

    image
        .installed("/usr/bin/setpriv")
        .installed(&format!("{folder}/bin/postgres"))
        .installed(&format!("{folder}/bin/psql"))
        .installed(&format!("{folder}/lib/plpgsql.so"))
        .installed(&format!(
            "/usr/share/postgresql/{version}/timezonesets/Default"
        ))
}

/// Returns a temporary folder that the user `postgres` can write to.
pub fn scratch_folder() -> TempDir {
    let folder = tempfile::tempdir().expect("the folder for temporary files is writable");
    std::fs::set_permissions(&folder, Permissions::from_mode(0o1777)).expect("the folder is ours");
    folder
}
