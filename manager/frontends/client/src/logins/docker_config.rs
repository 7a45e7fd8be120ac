//! The logins of Docker on this machine: in `~/.docker/config.json`, or in a credential helper.

use crate::error::Error;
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

/// Returns Docker's login to a registry, if it has one.
pub fn docker_login(registry: &Registry) -> Result<Option<RegistryCredentials>, Error> {
    let Some(path) = config_file() else {
        return Ok(None);
    };
    let text = match std::fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::unreadable(&path, error)),
    };

    let config: DockerConfig =
        serde_json::from_slice(&text).map_err(|error| Error::InvalidFile {
            path,
            reason: error.to_string(),
        })?;

    match config.helper(registry) {
        Some(helper) => ask_helper(helper, registry),
        None => Ok(config.stored(registry)),
    }
}

fn config_file() -> Option<PathBuf> {
    let folder = match std::env::var_os("DOCKER_CONFIG") {
        Some(folder) => PathBuf::from(folder),
        None => PathBuf::from(std::env::var_os("HOME")?).join(".docker"),
    };
    Some(folder.join("config.json"))
}

/// Looks up a registry. The keys are parsed, because Docker writes some registries as URLs.
fn value_for<'a, T>(values: &'a BTreeMap<String, T>, registry: &Registry) -> Option<&'a T> {
    let is_it = |server: &str| server.parse::<Registry>().is_ok_and(|it| it == *registry);
    let (_, value) = values.iter().find(|(server, _)| is_it(server))?;
    Some(value)
}

impl DockerConfig {
    fn helper(&self, registry: &Registry) -> Option<&str> {
        let helper = value_for(&self.cred_helpers, registry).unwrap_or(&self.creds_store);
        (!helper.is_empty()).then_some(helper)
    }

    fn stored(&self, registry: &Registry) -> Option<RegistryCredentials> {
        let login = value_for(&self.auths, registry)?;
        if !login.identitytoken.is_empty() {
            return Some(credentials(IDENTITY_TOKEN_USER, &login.identitytoken));
        }

        let decoded = BASE64_STANDARD.decode(&login.auth).ok()?;
        let text = String::from_utf8(decoded).ok()?;
        let (user, password) = text.split_once(':')?;
        Some(credentials(user, password))
    }
}

fn credentials(user: &str, password: &str) -> RegistryCredentials {
    RegistryCredentials {
        user: user.to_owned(),
        password: Secret::new(password.as_bytes().to_vec()),
    }
}

fn ask_helper(helper: &str, registry: &Registry) -> Result<Option<RegistryCredentials>, Error> {
    let program = format!("docker-credential-{helper}");
    let failed = |reason: String| Error::CredentialHelper {
        program: program.clone(),
        reason,
    };

    let output = run(&program, registry).map_err(|it| failed(it.to_string()))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stdout);
        // The protocol of helpers has no other way to report this: they all print this text.
        if reason.contains("credentials not found") {
            return Ok(None);
        }
        return Err(failed(reason.trim().to_owned()));
    }

    let answer: HelperAnswer =
        serde_json::from_slice(&output.stdout).map_err(|it| failed(it.to_string()))?;
    if answer.secret.is_empty() {
        return Ok(None);
    }
    Ok(Some(RegistryCredentials {
        user: answer.username,
        password: Secret::new(answer.secret.into_bytes()),
    }))
}

fn run(program: &str, registry: &Registry) -> io::Result<Output> {
    let mut child = Command::new(program)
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
