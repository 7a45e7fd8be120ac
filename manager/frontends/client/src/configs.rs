//! Configs and secrets. The client encrypts a secret before it sends it, so that the managers
//! never handle its plain text.

use crate::connection::{Answer, Client};
use crate::error::Error;
use common::command::{Command, Reply, Risks};
use common::config::{ConfigKind, NewConfig};
use common::status::config::ConfigView;
use common::{ConfigId, Name};
use proto::convert::read_secrets_key;
use proto::v1;
use runtime::sealing::SecretsKey;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use zeroize::Zeroizing;

/// A config or a secret without its content.
#[derive(Debug, Clone)]
pub struct ConfigHeader {
    pub kind: ConfigKind,
    pub name: Name,
    pub labels: BTreeMap<String, String>,
}

impl Client {
    /// Lists all configs or all secrets, without their content.
    pub async fn configs(&self, kind: ConfigKind) -> Result<Answer<Vec<ConfigView>>, Error> {
        let request = v1::ListConfigsRequest {
            kind: v1::ConfigKind::from(kind).into(),
            ..Default::default()
        };
        self.list_configs(request).await
    }

    /// Returns configs with their content, or secrets without it.
    pub async fn inspect_configs(
        &self,
        kind: ConfigKind,
        names: &[String],
    ) -> Result<Answer<Vec<ConfigView>>, Error> {
        let request = v1::ListConfigsRequest {
            kind: v1::ConfigKind::from(kind).into(),
            configs: names.to_vec(),
            with_content: true,
        };
        self.list_configs(request).await
    }

    async fn list_configs(
        &self,
        request: v1::ListConfigsRequest,
    ) -> Result<Answer<Vec<ConfigView>>, Error> {
        let response = self.control().await?.list_configs(request).await?;
        self.read_list(response, |it| (it.configs, it.now))
    }

    pub async fn create_config(
        &self,
        header: ConfigHeader,
        content: &[u8],
    ) -> Result<ConfigId, Error> {
        let key = self.sealing_key().await?;
        let config = seal(&key, header, content)?;
        self.create_sealed_config(&config).await
    }

    pub(crate) async fn create_sealed_config(&self, config: &NewConfig) -> Result<ConfigId, Error> {
        let config = config.clone();
        let command = Command::CreateConfig { config };
        let Reply::Config(id) = self.execute(&command, Risks::Refuse).await? else {
            return Err(Error::UnexpectedReply);
        };
        Ok(id)
    }

    /// Compares the digests, because the managers never return the content of a secret.
    pub async fn has_content(&self, config: &ConfigView, content: &[u8]) -> Result<bool, Error> {
        Ok(self.sealing_key().await?.digest(content) == config.digest)
    }

    /// Returns the key that encrypts secrets and logins. Managers store it, but decrypt nothing.
    pub(crate) async fn sealing_key(&self) -> Result<SecretsKey, Error> {
        let response = self.control().await?.get_sealing_key(v1::Empty {}).await?;

        let key = read_secrets_key(self.read(response).key)?;
        SecretsKey::new(&key).map_err(Error::SealingKey)
    }
}

/// Reads the content of a config or a secret from a file.
pub fn read_file(kind: ConfigKind, path: &Path) -> Result<Zeroizing<Vec<u8>>, Error> {
    let file = File::open(path).map_err(|it| Error::unreadable(path, it))?;
    read_content(kind, file, path)
}

/// Reads the content of a config or a secret. `path` names the source in errors.
pub fn read_content(
    kind: ConfigKind,
    source: impl Read,
    path: &Path,
) -> Result<Zeroizing<Vec<u8>>, Error> {
    // The buffer has the maximum size from the start. If it grew, it would leave copies in memory
    // that are not wiped.
    let bytes_max = kind.bytes_max();
    let mut content = Zeroizing::new(Vec::with_capacity(bytes_max + 2));

    source
        .take(bytes_max as u64 + 1)
        .read_to_end(&mut content)
        .map_err(|it| Error::unreadable(path, it))?;

    if content.len() > bytes_max {
        let path = path.to_owned();
        return Err(Error::TooLarge { path, kind });
    }
    Ok(content)
}

/// Computes the digest of the content, and encrypts the content if it is a secret.
pub(crate) fn seal(
    key: &SecretsKey,
    header: ConfigHeader,
    plaintext: &[u8],
) -> Result<NewConfig, Error> {
    let ConfigHeader { kind, name, labels } = header;

    match key.content(kind, &name, plaintext) {
        Ok(content) => Ok(NewConfig {
            name,
            labels,
            stack: None,
            digest: key.digest(plaintext),
            content,
        }),
        Err(source) => Err(Error::SealConfig { kind, name, source }),
    }
}
