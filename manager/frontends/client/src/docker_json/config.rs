//! A config or a secret as `docker config inspect` prints it.

use super::service::version;
use super::value::{Object, object};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use common::status::config::ConfigView;
use common::time::calendar::rfc3339;

pub fn config(config: &ConfigView) -> Object {
    let data = config
        .content
        .as_ref()
        .map(|it| BASE64_STANDARD.encode(it.bytes()));
    let spec = object(&[
        ("Name", &config.name.as_str()),
        ("Labels", &Some(config.labels.clone())),
        ("Data", &data),
    ]);

    object(&[
        ("ID", &config.id.to_string()),
        ("Version", &version(config.version.0)),
        ("CreatedAt", &rfc3339(config.created.wall)),
        ("UpdatedAt", &rfc3339(config.updated.wall)),
        ("Spec", &spec),
    ])
}
