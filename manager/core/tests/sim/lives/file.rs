//! The Compose file that the owner edits.

use super::steps::Edit;
use crate::bootstrap::IMAGE_WITH_VOLUME;
use common::container::{Access, BindMount, ContainerSpec, Mount, MountSource, VolumeMount};
use common::service::{Dependency, DependencyCondition, Mode, ServiceSpec, TaskSpec};
use common::stack::StackSpec;
use common::volume::anonymous;
use common::volume::standby::{FailoverMode, StandbyPolicy};
use common::{IdGen, Name};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const UPGRADED_IMAGE: &str = "job:1";
const ANONYMOUS_OF_DB: &str = "shop_db-anonymous-data";
const ANONYMOUS_OF_POSTGRES: &str = "shop_postgres-anonymous-data";
const UPLOADS: &str = "uploads";
const PAGES: &str = "pages";
pub(super) const VOLUMES: [&str; 6] = [
    "rows",
    "/srv/rows",
    ANONYMOUS_OF_DB,
    ANONYMOUS_OF_POSTGRES,
    UPLOADS,
    PAGES,
];

/// The Compose file of the stack `shop`, which has a database and a web server.
#[derive(Debug, Clone)]
pub(super) struct File {
    pub(super) database: &'static str,
    /// A named volume, a path, or the name that the `VOLUME` of the database's image gets.
    pub(super) rows: &'static str,
    /// The database's image declares a `VOLUME`.
    has_image_volume: bool,
    has_uploads: bool,
    has_migration: bool,
    pub(super) standbys: u32,
    pub(super) failover: FailoverMode,
    /// Each deployment changes the web server, so that its migration runs.
    pub(super) version: u64,
    web: Web,
    pub(super) is_upgraded: bool,
}

/// What ties the web server to the database.
#[derive(Debug, Clone, Copy)]
enum Web {
    Independent,
    DependsOnDatabase,
    /// Its volume has the same standby policy, so that the stack is synced to one point.
    HasOwnVolume,
}

impl File {
    pub(super) fn of_seed(seed: u64) -> File {
        let mut random = IdGen::from_seed(!seed);
        let mut file = File {
            database: "db",
            rows: if random.below(3) == 0 {
                "/srv/rows"
            } else {
                "rows"
            },
            has_image_volume: matches!(seed % 16, 0 | 7 | 8),
            has_uploads: random.below(4) == 0,
            has_migration: random.below(4) == 0,
            standbys: [0, 1, 1, 2][random.below(4) as usize],
            failover: if random.below(2) == 0 {
                FailoverMode::Auto
            } else {
                FailoverMode::Manual
            },
            version: 0,
            is_upgraded: false,
            web: match random.below(4) {
                0 => Web::DependsOnDatabase,
                1 => Web::HasOwnVolume,
                _ => Web::Independent,
            },
        };

        if file.has_image_volume {
            file.rows = ANONYMOUS_OF_DB;
        }
        file
    }

    pub(super) fn edit(&mut self, edit: Edit) {
        self.version += 1;
        match edit {
            Edit::Nothing => {}
            Edit::RenameService => {
                self.database = if self.database == "db" {
                    "postgres"
                } else {
                    "db"
                };
                if self.is_anonymous() {
                    self.rows = self.anonymous_volume();
                }
            }
            Edit::RenameVolume => {
                self.rows = if self.rows == "rows" && self.has_image_volume {
                    self.anonymous_volume()
                } else if self.rows == "rows" {
                    "/srv/rows"
                } else {
                    "rows"
                }
            }
            Edit::ToggleMigration => self.has_migration = !self.has_migration,
            Edit::ToggleUploads => self.has_uploads = !self.has_uploads,
            Edit::Standbys(count) => self.standbys = count,
        }
    }

    pub(super) fn is_anonymous(&self) -> bool {
        [ANONYMOUS_OF_DB, ANONYMOUS_OF_POSTGRES].contains(&self.rows)
    }

    fn anonymous_volume(&self) -> &'static str {
        if self.database == "db" {
            ANONYMOUS_OF_DB
        } else {
            ANONYMOUS_OF_POSTGRES
        }
    }

    pub(super) fn spec(&self, stack: &str) -> StackSpec {
        let task = |image: &str| {
            TaskSpec::of_container(ContainerSpec::of_image(
                image.parse().expect("a valid image"),
            ))
        };
        let service = |short_name: &str, task| ServiceSpec {
            stack: Some(name(stack)),
            ..ServiceSpec::new(
                name(&format!("{stack}_{short_name}")),
                Mode::Replicated { replicas: 1 },
                task,
            )
        };

        let policy = StandbyPolicy {
            copies: self.standbys,
            every: Duration::from_secs(4),
            failover: self.failover,
            // Some deployments make the lease longer, and some shorter.
            failover_after: Duration::from_secs(if self.version % 3 == 2 { 25 } else { 1 }),
            max_loss: Some(Duration::from_secs(30)),
            ..StandbyPolicy::default()
        };
        let mut database = task(if self.has_image_volume {
            IMAGE_WITH_VOLUME
        } else {
            "db:1"
        });

        let policies = &mut database.standby_policies;
        if self.is_anonymous() {
            policies.insert(anonymous::POLICY_KEY.to_owned(), policy);
        } else {
            policies.insert(self.rows.to_owned(), policy);
            database.container.mounts.push(mount(self.rows, "/data"));
        }
        if self.has_uploads {
            database.container.mounts.push(mount(UPLOADS, "/uploads"));
        }

        let mut web = task(if self.is_upgraded {
            UPGRADED_IMAGE
        } else {
            "web:1"
        });
        web.container.args = Some(vec![self.version.to_string()]);

        let database = service(self.database, database);
        let mut depends_on = Vec::new();
        match self.web {
            Web::Independent => {}
            Web::DependsOnDatabase => depends_on.push(Dependency {
                service: database.name.clone(),
                condition: DependencyCondition::Started,
                required: true,
            }),
            Web::HasOwnVolume => {
                web.standby_policies.insert(PAGES.to_owned(), policy);
                web.container.mounts.push(mount(PAGES, "/pages"));
            }
        }
        let web = ServiceSpec {
            depends_on,
            ..service("web", web)
        };

        let mut migrations = BTreeMap::new();
        // A migration would write to the web server's volume beside it.
        if self.has_migration && !matches!(self.web, Web::HasOwnVolume) {
            migrations.insert(web.name.clone(), vec!["migrate".to_owned()]);
        }

        StackSpec {
            name: name(stack),
            services: vec![database, web],
            migrations,
            configs: Vec::new(),
            networks: Vec::new(),
            prune: self.version.is_multiple_of(3),
            is_partial: false,
            file: Default::default(),
            node: None,
        }
    }
}

/// Whether some version of the file mounts the volume.
pub(super) fn has_volume(name: &str) -> bool {
    VOLUMES.contains(&name)
}

fn mount(source: &str, target: &str) -> Mount {
    let source = if source.starts_with('/') {
        MountSource::Bind(BindMount {
            path: source.to_owned(),
            ..BindMount::default()
        })
    } else {
        MountSource::Volume(VolumeMount {
            name: Some(source.to_owned()),
            ..VolumeMount::default()
        })
    };
    Mount {
        target: target.to_owned(),
        access: Access::ReadWrite,
        source,
    }
}

pub(super) fn name(text: &str) -> Name {
    text.parse().expect("a valid name")
}
