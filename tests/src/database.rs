//! SQLite or Postgres from this machine's packages: their image, and the rows in their files.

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
    Sqlite,
    Postgres,
}

impl Database {
    pub fn of_seed(seed: u64) -> Database {
        if seed.is_multiple_of(2) {
            Database::Sqlite
        } else {
            Database::Postgres
        }
    }

    pub fn image(self) -> Image {
        let template = self.run_script("template", scratch_folder().path());
        let errors = String::from_utf8_lossy(&template.stderr);
        assert!(template.status.success(), "no {self:?}: {errors}");

        let image = Image::new("db:1")
            .installed("/bin/busybox")
            .installed("/usr/bin/flock")
            .link("/bin/sh", "busybox")
            .file("/template.tar", template.stdout)
            .file("/database.sh", SCRIPT)
            .entrypoint(&["/database.sh", self.name(), "write"]);
        match self {
            Database::Sqlite => image.installed("/usr/bin/sqlite3"),
            Database::Postgres => with_postgres(image),
        }
    }

    /// Returns the rows that the database finds in a copy of a volume's directory. Files that are
    /// missing or damaged have no rows.
    pub fn rows_in_directory(self, directory: &str) -> Vec<String> {
        self.read(copy_of(&format!("{directory}/db")).path())
    }

    /// Does the same for a folder in `.skep-copies`.
    pub fn rows_in_replica(self, replica: &str, volume: &str) -> Vec<String> {
        let scratch = copy_of(replica);
        let from = scratch.path().display().to_string();
        let to = format!("{from}/exported");

        let skep = binary("skep").display().to_string();
        run(&[&skep, "volume", "export", "--from", &from, volume, &to]);
        self.rows_in_directory(&format!("{to}/{volume}"))
    }

    fn read(self, folder: &Path) -> Vec<String> {
        let output = self.run_script("read", folder);
        let rows = String::from_utf8_lossy(&output.stdout);
        rows.lines().map(str::to_owned).collect()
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
        }
    }
}

fn with_postgres(image: Image) -> Image {
    let versions = run(&["ls", "/usr/lib/postgresql"]).lines();
    let version = versions.last().expect("Postgres has made the template");
    let folder = format!("/usr/lib/postgresql/{version}");

    image
        .file("/etc/passwd", run(&["getent", "passwd", "postgres"]).stdout)
        .file("/etc/group", run(&["getent", "group", "postgres"]).stdout)
        .installed("/usr/bin/setpriv")
        .installed(&format!("{folder}/bin/postgres"))
        .installed(&format!("{folder}/bin/pg_ctl"))
        .installed(&format!("{folder}/bin/psql"))
        .installed(&format!("{folder}/lib/plpgsql.so"))
        .installed(&format!(
            "/usr/share/postgresql/{version}/timezonesets/Default"
        ))
}

fn copy_of(path: &str) -> TempDir {
    let scratch = scratch_folder();
    run(&["cp", "-a", path, &scratch.path().display().to_string()]);
    scratch
}

/// The user `postgres` can enter it.
fn scratch_folder() -> TempDir {
    tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o755))
        .tempdir()
        .expect("the folder for temporary files is writable")
}
