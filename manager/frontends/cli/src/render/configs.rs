//! Output of `config` and `secret`, in Docker's format.

use super::json::page;
use super::output::{Column, Inspected, List};
use super::{ago, display_labels, label_lines};
use crate::args::filter::{ConfigFilter, passes};
use client::docker_json;
use common::config::ConfigKind;
use common::status::config::ConfigView;
use common::time::calendar::rfc3339;
use common::{ConfigId, Stamp, Version};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) fn matches(config: &ConfigView, filters: &[ConfigFilter]) -> bool {
    passes(filters, |filter| match filter {
        ConfigFilter::Id(id) => config.id.to_string().starts_with(id),
        ConfigFilter::Name(name) => config.name.as_str().starts_with(name),
        ConfigFilter::Label(label) => label.matches(&config.labels),
    })
}

/// Returns the old versions: those whose name a newer config or secret has. Services use them until
/// the next deployment, and after a rollback.
pub(crate) fn superseded(configs: &[ConfigView]) -> BTreeSet<ConfigId> {
    let mut newest: BTreeMap<&str, (Version, ConfigId)> = BTreeMap::new();
    for config in configs {
        let entry = newest.entry(config.name.as_str()).or_default();
        *entry = (*entry).max((config.version, config.id));
    }

    let current: BTreeSet<ConfigId> = newest.into_values().map(|(_, id)| id).collect();
    configs
        .iter()
        .map(|it| it.id)
        .filter(|it| !current.contains(it))
        .collect()
}

/// `old` are the superseded versions.
pub(crate) fn list(
    kind: ConfigKind,
    configs: &[ConfigView],
    old: &BTreeSet<ConfigId>,
    now: Stamp,
) -> List {
    // Only secrets have this column, and it is always empty.
    let driver: Column<'_, ConfigView> = match kind {
        ConfigKind::Secret => ("DRIVER", "Driver", &|_| "".into()),
        ConfigKind::Config
        | ConfigKind::Files
        | ConfigKind::InitialData
        | ConfigKind::Variables => ("", "", &|_| "".into()),
    };

    let columns: &[Column<'_, ConfigView>] = &[
        ("ID", "ID", &|it| it.id.to_string().into()),
        ("NAME", "", &|config| {
            let mark = if old.contains(&config.id) {
                " (old)"
            } else {
                ""
            };
            format!("{}{mark}", config.name).into()
        }),
        ("", "Name", &|it| it.name.as_str().into()),
        driver,
        ("CREATED", "CreatedAt", &|it| {
            ago(it.created.age(now)).into()
        }),
        ("UPDATED", "UpdatedAt", &|it| {
            ago(it.updated.age(now)).into()
        }),
        ("", "Labels", &|it| display_labels(&it.labels).into()),
        ("", "Current", &|it| (!old.contains(&it.id)).into()),
    ];
    List::new(configs, columns)
}

/// Secrets have no `Data`, because the managers do not return their content.
pub(crate) fn inspect(configs: &[ConfigView]) -> Inspected {
    Inspected::new(&configs.iter().map(docker_json::config).collect::<Vec<_>>())
}

pub(crate) fn pretty(config: &ConfigView) -> String {
    let identity = format!("ID:\t\t\t{}\nName:\t\t\t{}\n", config.id, config.name);
    let created = rfc3339(config.created.wall);
    let updated = rfc3339(config.updated.wall);
    let times = format!("Created at:\t\t{created}\nUpdated at:\t\t{updated}\n");
    let data = match &config.content {
        Some(content) => format!("{}\n", String::from_utf8_lossy(content.bytes())),
        None => String::new(),
    };

    page(&[
        ("", identity),
        ("Labels", label_lines(&config.labels)),
        ("", times),
        ("Data", data),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::config::Digest;
    use common::{Timestamp, WallTime};
    use expect_test::expect;

    fn at(seconds: u64) -> Stamp {
        Stamp {
            at: Timestamp(seconds * 1_000),
            wall: WallTime(seconds * 1_000),
        }
    }

    fn view(kind: ConfigKind, name: &str, content: Option<&[u8]>) -> ConfigView {
        ConfigView {
            id: ConfigId(1),
            version: Version(7),
            created: at(0),
            updated: at(290),
            kind,
            name: name.parse().expect("a name"),
            labels: BTreeMap::from([("env".to_owned(), "dev".to_owned())]),
            stack: None,
            digest: Digest([1; 32]),
            content: content.map(|it| it.to_vec().into()),
        }
    }

    #[test]
    fn ls() {
        let none = BTreeSet::new();
        let config = [view(ConfigKind::Config, "app.conf", None)];
        expect![[r#"
            ID              NAME       CREATED         UPDATED
            0000000000001   app.conf   5 minutes ago   10 seconds ago
        "#]]
        .assert_eq(&list(ConfigKind::Config, &config, &none, at(300)).table());
        let mut newer = view(ConfigKind::Config, "app.conf", None);
        newer.id = ConfigId(2);
        newer.version = Version(9);
        let [older] = config;
        let both = [older, newer];
        expect![[r#"
            ID              NAME             CREATED         UPDATED
            0000000000001   app.conf (old)   5 minutes ago   10 seconds ago
            0000000000002   app.conf         5 minutes ago   10 seconds ago
        "#]]
        .assert_eq(&list(ConfigKind::Config, &both, &superseded(&both), at(300)).table());
        expect![[r#"
            {"CreatedAt":"5 minutes ago","Current":false,"ID":"0000000000001","Labels":"env=dev","Name":"app.conf","UpdatedAt":"10 seconds ago"}
            {"CreatedAt":"5 minutes ago","Current":true,"ID":"0000000000002","Labels":"env=dev","Name":"app.conf","UpdatedAt":"10 seconds ago"}
        "#]]
        .assert_eq(&list(ConfigKind::Config, &both, &superseded(&both), at(300)).json());
        let secret = [view(ConfigKind::Secret, "password", None)];
        expect![[r#"
            ID              NAME       DRIVER    CREATED         UPDATED
            0000000000001   password             5 minutes ago   10 seconds ago
        "#]]
        .assert_eq(&list(ConfigKind::Secret, &secret, &none, at(300)).table());
        expect![[r#"
            {"CreatedAt":"5 minutes ago","Current":true,"Driver":"","ID":"0000000000001","Labels":"env=dev","Name":"password","UpdatedAt":"10 seconds ago"}
        "#]]
        .assert_eq(&list(ConfigKind::Secret, &secret, &none, at(300)).json());
    }

    #[test]
    fn inspect_shows_the_content_of_configs_only() {
        let config = view(ConfigKind::Config, "app.conf", Some(b"a=1"));
        expect![[r#"
            [
                {
                    "ID": "0000000000001",
                    "Version": {
                        "Index": 7
                    },
                    "CreatedAt": "1970-01-01T00:00:00.000Z",
                    "UpdatedAt": "1970-01-01T00:04:50.000Z",
                    "Spec": {
                        "Name": "app.conf",
                        "Labels": {
                            "env": "dev"
                        },
                        "Data": "YT0x"
                    }
                }
            ]
        "#]]
        .assert_eq(&inspect(std::slice::from_ref(&config)).json());
        expect![[r#"
            ID:			0000000000001
            Name:			app.conf
            Labels:
             - env=dev
            Created at:		1970-01-01T00:00:00.000Z
            Updated at:		1970-01-01T00:04:50.000Z
            Data:
            a=1
        "#]]
        .assert_eq(&pretty(&config));
        let secret = inspect(&[view(ConfigKind::Secret, "password", None)]).json();
        assert!(!secret.contains("Data"), "{secret}");
    }

    #[test]
    fn filters() {
        for (text, expected) in [
            ("name=app", true),
            ("name=pp", false),
            ("label=env", true),
            ("id=2", false),
        ] {
            let filters = [text.parse().expect("a filter")];
            let config = view(ConfigKind::Config, "app.conf", None);
            assert_eq!(matches(&config, &filters), expected, "{text}");
        }
    }
}
