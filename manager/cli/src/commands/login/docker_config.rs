//! The logins of Docker on this machine: in `~/.docker/config.json`, or in a credential helper.

use crate::error::CliError;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use common::image::registry::{IDENTITY_TOKEN_USER, Registry, RegistryCredentials};
use common::secret::Secret;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write as _};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DockerConfig {
    auths: BTreeMap<String, StoredLogin>,
    /// The helper for all registries that `cred_helpers` does not contain.
    creds_store: String,
    cred_helpers: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredLogin {
    /// User name and password, separated by a colon, in base64.
    auth: String,
    identitytoken: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperAnswer {
    username: String,
    secret: String,
}

/// `None`: Docker has no login to the registry.
pub(super) fn find(registry: &Registry) -> Result<Option<RegistryCredentials>, CliError> {
    let folder = std::env::var_os("DOCKER_CONFIG").map(PathBuf::from);
    let home = || Some(PathBuf::from(std::env::var_os("HOME")?).join(".docker"));
    let Some(folder) = folder.or_else(home) else {
        return Ok(None);
    };
    let path = folder.join("config.json");
    let text = match std::fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(CliError::unreadable(&path, &error)),
    };
    let config: DockerConfig = serde_json::from_slice(&text)
        .map_err(|error| CliError::Failed(format!("{}: {error}", path.display())))?;
    match config.helper(registry) {
        Some(helper) => ask_helper(helper, registry),
        None => Ok(config.stored(registry)),
    }
}

/// The value for a registry. Docker writes some registries as URLs.
fn value_for<'a, T>(values: &'a BTreeMap<String, T>, registry: &Registry) -> Option<&'a T> {
    let is_it = |server: &str| server.parse::<Registry>().is_ok_and(|it| it == *registry);
    values
        .iter()
        .find(|(server, _)| is_it(server))
        .map(|(_, value)| value)
}

impl DockerConfig {
    fn helper(&self, registry: &Registry) -> Option<&str> {
        let helper = value_for(&self.cred_helpers, registry).unwrap_or(&self.creds_store);
        (!helper.is_empty()).then_some(helper)
    }

    fn stored(&self, registry: &Registry) -> Option<RegistryCredentials> {
        let StoredLogin {
            auth,
            identitytoken,
        } = value_for(&self.auths, registry)?;
        if !identitytoken.is_empty() {
            let password = Secret::new(identitytoken.clone().into_bytes());
            return Some(RegistryCredentials {
                user: IDENTITY_TOKEN_USER.to_owned(),
                password,
            });
        }
        let decoded = String::from_utf8(BASE64_STANDARD.decode(auth).ok()?).ok()?;
        let (user, password) = decoded.split_once(':')?;
        let password = Secret::new(password.as_bytes().to_vec());
        Some(RegistryCredentials {
            user: user.to_owned(),
            password,
        })
    }
}

fn ask_helper(helper: &str, registry: &Registry) -> Result<Option<RegistryCredentials>, CliError> {
    let program = format!("docker-credential-{helper}");
    let failed = |reason: &str| CliError::Failed(format!("{program}: {reason}"));
    let output = run(&program, registry).map_err(|error| failed(&error.to_string()))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stdout);
        // All helpers print this text.
        let is_missing = reason.contains("credentials not found");
        return if is_missing {
            Ok(None)
        } else {
            Err(failed(reason.trim()))
        };
    }
    let answer: HelperAnswer =
        serde_json::from_slice(&output.stdout).map_err(|error| failed(&error.to_string()))?;
    let HelperAnswer {
        username: user,
        secret,
    } = answer;
    let password = Secret::new(secret.into_bytes());
    Ok(Some(RegistryCredentials { user, password }).filter(|it| !it.password.reveal().is_empty()))
}

fn run(program: &str, registry: &Registry) -> io::Result<Output> {
    let mut command = Command::new(program);
    let mut child = command
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(registry.server_address().as_bytes())?;
    }
    child.wait_with_output()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_and_helpers() {
        let config = r#"{
            "auths": {
                "https://index.docker.io/v1/": {"auth": "cGk6cmFzcDpiZXJyeQ=="},
                "azurecr.io": {"auth": "cGk6", "identitytoken": "t"},
                "ghcr.io": {}
            },
            "credHelpers": {"gcr.io": "gcloud"},
            "psFormat": "x"
        }"#;
        let mut config: DockerConfig = serde_json::from_str(config).unwrap();
        for (registry, expected) in [
            ("docker.io", Some(("pi", "rasp:berry"))),
            ("azurecr.io", Some(("<token>", "t"))),
            ("ghcr.io", None),
            ("quay.io", None),
        ] {
            let expected = expected.map(|(user, password)| RegistryCredentials {
                user: user.to_owned(),
                password: Secret::new(password.as_bytes().to_vec()),
            });
            assert_eq!(
                config.stored(&registry.parse().unwrap()),
                expected,
                "{registry}"
            );
        }
        let [special, other] = ["gcr.io", "ghcr.io"].map(|it| it.parse().unwrap());
        assert_eq!(
            (config.helper(&special), config.helper(&other)),
            (Some("gcloud"), None)
        );
        config.creds_store = "pass".to_owned();
        assert_eq!(
            (config.helper(&special), config.helper(&other)),
            (Some("gcloud"), Some("pass"))
        );
    }
}
