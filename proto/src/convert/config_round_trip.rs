//! Tests of the conversion of configs and secrets.

use crate::v1;
use common::config::{
    ConfigContent, ConfigKind, ConfigRef, ConfigSet, DeliveredConfig, Digest, Extent, NewConfig,
};
use common::secret::Secret;
use common::status::config::ConfigView;
use common::{ConfigId, Stamp, Timestamp, Version, WallTime};
use prost::Message;
use std::fmt::Debug;

const STAMP: Stamp = Stamp {
    at: Timestamp(7),
    wall: WallTime(1_700_000_000_123),
};

pub(super) fn config_refs() -> Vec<ConfigRef> {
    let name = |text: &str| text.parse().expect("a name");
    let secret = ConfigRef::of(ConfigId(3), ConfigKind::Secret, name("db-password"));
    let config = ConfigRef {
        target: "/etc/app".to_owned(),
        uid: 1000,
        gid: 100,
        mode: 0o440,
        ..ConfigRef::of(ConfigId(u64::MAX), ConfigKind::Config, name("app.conf"))
    };
    vec![secret, config]
}

fn round_trips<W, T>(value: &T)
where
    W: Message + Default + for<'a> From<&'a T>,
    T: TryFrom<W> + PartialEq + Debug,
    T::Error: Debug,
{
    let bytes = W::from(value).encode_to_vec();
    let wire = W::decode(bytes.as_slice()).expect("a valid message");
    assert_eq!(&T::try_from(wire).expect("a valid value"), value);
}

fn new_config(content: ConfigContent) -> NewConfig {
    NewConfig {
        name: "app.conf".parse().expect("a name"),
        labels: [("a".to_owned(), "b".to_owned())].into(),
        stack: Some("app".parse().expect("a name")),
        digest: Digest([9; 32]),
        content,
    }
}

#[test]
fn configs_and_secrets() {
    let contents = [
        ConfigContent::Config(vec![0, 255].into()),
        ConfigContent::Secret(vec![1; 40].into()),
    ];
    for content in contents.clone() {
        round_trips::<v1::NewConfig, _>(&new_config(content));
    }
    for content in [None, Some(Vec::new().into()), Some(vec![1, 2].into())] {
        let NewConfig {
            name,
            labels,
            stack,
            digest,
            ..
        } = new_config(contents[0].clone());
        let id = ConfigId(1);
        let version = Version(2);
        let kind = ConfigKind::Config;
        let created = STAMP;
        let updated = STAMP;
        let view = ConfigView {
            id,
            version,
            created,
            updated,
            kind,
            name,
            labels,
            stack,
            digest,
            content,
        };
        round_trips::<v1::ConfigView, _>(&view);
    }
    let name: common::Name = "app.conf".parse().expect("a name");
    let deliver = |content: ConfigContent| DeliveredConfig {
        file: ConfigId(1),
        name: name.clone(),
        content,
    };
    let put: Vec<DeliveredConfig> = contents.map(deliver).into();
    let changes = Extent::Changes {
        remove: vec![ConfigId(4)],
    };
    for set in [
        ConfigSet {
            extent: Extent::Complete,
            key: None,
            put: Vec::new(),
        },
        ConfigSet {
            extent: changes,
            key: Some(Secret::new(vec![1; 32])),
            put,
        },
    ] {
        round_trips::<v1::Configs, _>(&set);
    }
}

#[test]
fn debug_output_hides_the_content() {
    let wire = v1::NewConfig::from(&new_config(ConfigContent::Config(vec![1].into())));
    assert_eq!(format!("{wire:?}"), "NewConfig(…)");
    let key = v1::GetSealingKeyResponse { key: vec![1] };
    assert_eq!(format!("{key:?}"), "GetSealingKeyResponse(…)");
}

#[test]
fn invalid_messages_are_rejected() {
    let good = v1::NewConfig::from(&new_config(ConfigContent::Config(vec![1].into())));
    let with = |change: fn(&mut v1::NewConfig)| {
        let mut wire = good.clone();
        change(&mut wire);
        NewConfig::try_from(wire).map_err(|it| it.field)
    };
    assert!(with(|_| {}).is_ok());
    assert_eq!(with(|it| it.kind = 0), Err("config.kind"));
    assert_eq!(with(|it| it.kind = 99), Err("config.kind"));
    assert_eq!(with(|it| it.name = "a/b".to_owned()), Err("config.name"));
    assert_eq!(with(|it| it.digest.truncate(31)), Err("config.digest"));
    let key = Some(vec![1; 31]);
    assert!(
        ConfigSet::try_from(v1::Configs {
            key,
            ..Default::default()
        })
        .is_err()
    );
    let set = v1::Configs {
        complete: true,
        remove: vec![1],
        ..Default::default()
    };
    assert!(ConfigSet::try_from(set).is_err());
}
