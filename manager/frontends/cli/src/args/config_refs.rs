//! `--secret` and `--config` of services: `source`, or
//! `source=db-password,target=password,uid=1000,gid=1000,mode=0400`.

use super::options::{Options, any, parse_file_mode};
use super::{Invalid, headings};
use clap::Args;
use common::config::{CONFIG_MODE_DEFAULT, ConfigKind, ConfigRef};
use common::{ConfigId, Name};

#[derive(Debug, Args)]
#[command(next_help_heading = headings::CONFIGS)]
pub(crate) struct ConfigRefFlags {
    /// Secret to mount at /run/secrets/NAME; long form:
    /// source=NAME,target=PATH,uid=0,gid=0,mode=0444
    #[arg(long = "secret", value_name = "SECRET")]
    #[arg(value_parser = |it: &str| parse_config_ref(ConfigKind::Secret, it))]
    secrets: Vec<ConfigRef>,
    /// Config to mount at /NAME; long form: source=NAME,target=PATH,uid=0,gid=0,mode=0444
    #[arg(long = "config", value_name = "CONFIG")]
    #[arg(value_parser = |it: &str| parse_config_ref(ConfigKind::Config, it))]
    configs: Vec<ConfigRef>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = headings::CONFIGS)]
pub(crate) struct ConfigRefUpdateFlags {
    /// Secret to mount: NAME or source=NAME,target=PATH
    #[arg(long = "secret-add", value_name = "SECRET")]
    #[arg(value_parser = |it: &str| parse_config_ref(ConfigKind::Secret, it))]
    secrets_added: Vec<ConfigRef>,
    /// Secret to remove from the service, by name or ID
    #[arg(long = "secret-rm", value_name = "SECRET")]
    secrets_removed: Vec<String>,
    /// Config to mount: NAME or source=NAME,target=PATH
    #[arg(long = "config-add", value_name = "CONFIG")]
    #[arg(value_parser = |it: &str| parse_config_ref(ConfigKind::Config, it))]
    configs_added: Vec<ConfigRef>,
    /// Config to remove from the service, by name or ID
    #[arg(long = "config-rm", value_name = "CONFIG")]
    configs_removed: Vec<String>,
}

impl ConfigRefFlags {
    pub(super) fn requested(&self) -> Vec<ConfigRef> {
        [&self.secrets[..], &self.configs[..]].concat()
    }
}

impl ConfigRefUpdateFlags {
    /// Removes references first, so that one command can replace a reference.
    pub(super) fn apply(&self, config_refs: &mut Vec<ConfigRef>) {
        config_refs.retain(|it| !self.removes(it));
        config_refs.extend_from_slice(&self.secrets_added);
        config_refs.extend_from_slice(&self.configs_added);
    }

    fn removes(&self, reference: &ConfigRef) -> bool {
        let removed = match reference.kind {
            ConfigKind::Secret => &self.secrets_removed,
            ConfigKind::Config => &self.configs_removed,
            ConfigKind::Files | ConfigKind::InitialData | ConfigKind::Variables => return false,
        };
        let id = reference.file.to_string();
        removed
            .iter()
            .any(|given| *given == reference.name.as_str() || *given == id)
    }
}

/// The source can also be an ID. The managers resolve it.
fn parse_config_ref(kind: ConfigKind, text: &str) -> Result<ConfigRef, Invalid> {
    let mut options = Options::parse_or_word(text, "source")?;
    let name = options.take("source|src", str::parse::<Name>)?;
    let target = options.take("target", any)?.unwrap_or_default();
    let uid = options.take("uid", parse_owner)?.unwrap_or(0);
    let gid = options.take("gid", parse_owner)?.unwrap_or(0);
    let mode = options.take("mode", |it| parse_file_mode(it, 0o777))?;
    let mode = mode.unwrap_or(CONFIG_MODE_DEFAULT);
    options.finish("source, target, uid, gid or mode")?;

    let Some(name) = name else {
        return Err(Invalid::MissingPart {
            part: "source",
            expected: "NAME or source=NAME,target=…",
        });
    };
    Ok(ConfigRef {
        file: ConfigId::default(),
        kind,
        name,
        target,
        uid,
        gid,
        mode,
        is_template: false,
    })
}

/// Accepts only numbers, because user names are defined by the image, which skep does not read.
fn parse_owner(value: &str) -> Result<u32, Invalid> {
    value
        .parse()
        .map_err(|_| Invalid::malformed(value, "a number such as 1000"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_forms() {
        let name = "db".parse().expect("a name");
        let plain = ConfigRef::of(ConfigId::default(), ConfigKind::Secret, name);
        let plain = ConfigRef {
            target: String::new(),
            ..plain
        };
        let cases = [
            ("db", plain.clone()),
            ("source=db", plain.clone()),
            (
                "src=db,target=pw",
                ConfigRef {
                    target: "pw".to_owned(),
                    ..plain.clone()
                },
            ),
            (
                "source=db,\"target=/a,b\",uid=1000,gid=5,mode=0400",
                ConfigRef {
                    target: "/a,b".to_owned(),
                    uid: 1000,
                    gid: 5,
                    mode: 0o400,
                    ..plain.clone()
                },
            ),
            (
                "source=db,mode=440",
                ConfigRef {
                    mode: 0o440,
                    ..plain.clone()
                },
            ),
            (
                "source=db,mode=0o440",
                ConfigRef {
                    mode: 0o440,
                    ..plain
                },
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(
                parse_config_ref(ConfigKind::Secret, text).unwrap(),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn invalid_references() {
        for (text, words) in [
            ("", "`` is not a valid name"),
            ("target=a", "the source is missing"),
            ("source=", "`` is not a valid name"),
            ("a,b", "invalid option `a`"),
            ("source=a,source=b", "`source` is given twice"),
            ("source=a,uid=root", "uid: `root` is not a number"),
            ("source=a,gid=-1", "gid: `-1` is not a number"),
            ("source=a,mode=0999", "mode: `0999`"),
            ("source=a,mode=4755", "mode: `4755`"),
            ("source=a,dst=b", "unknown option `dst`"),
        ] {
            let error = parse_config_ref(ConfigKind::Secret, text)
                .expect_err(text)
                .to_string();
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
