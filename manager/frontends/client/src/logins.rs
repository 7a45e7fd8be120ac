//! Logins to registries. The cluster has one for each registry, which all services use.

mod docker_config;

pub use docker_config::docker_login;

use crate::connection::{Answer, Client};
use crate::error::Error;
use crate::event::Event;
use common::command::{Command, Risks};
use common::image::ImageRef;
use common::image::registry::{Registry, RegistryCredentials};
use common::status::access::LoginView;
use proto::v1;
use std::collections::BTreeSet;

impl Client {
    /// Lists the logins of the cluster, without their passwords.
    pub async fn logins(&self) -> Result<Answer<Vec<LoginView>>, Error> {
        let response = self.control().await?.list_logins(v1::Empty {}).await?;
        self.read_list(response, |it| (it.logins, it.now))
    }

    /// Lets the daemon ask the registry whether the credentials are valid.
    pub async fn verify_login(
        &self,
        registry: &Registry,
        credentials: &RegistryCredentials,
    ) -> Result<(), Error> {
        let request = v1::CheckLoginRequest {
            registry: registry.to_string(),
            user: credentials.user.clone(),
            password: credentials.password.reveal().to_vec(),
        };
        let response = self.local().await?.check_login(request).await?;

        self.read(response);
        Ok(())
    }

    /// Stores a login in the cluster. It is encrypted before it is sent, like a secret.
    pub async fn login(
        &self,
        registry: &Registry,
        credentials: &RegistryCredentials,
    ) -> Result<(), Error> {
        let key = self.sealing_key().await?;
        let sealed = key
            .seal_login(registry, credentials)
            .map_err(|source| Error::SealLogin {
                registry: registry.clone(),
                source,
            })?;

        let command = Command::Login {
            registry: registry.clone(),
            user: credentials.user.clone(),
            sealed,
        };
        self.execute(&command, Risks::Refuse).await?;
        Ok(())
    }

    /// Gives the cluster the logins that Docker has on this machine for the images' registries.
    pub async fn share_docker_logins(
        &self,
        images: impl IntoIterator<Item = &ImageRef>,
    ) -> Result<(), Error> {
        let registries: BTreeSet<Registry> = images.into_iter().map(ImageRef::registry).collect();

        for registry in registries {
            match docker_login(&registry) {
                Ok(Some(credentials)) => self.offer_login(registry, &credentials).await?,
                Ok(None) => {}
                Err(error) => {
                    let reason = error.to_string();
                    self.report(Event::DockerLoginUnreadable { reason });
                }
            }
        }
        Ok(())
    }

    /// All services use the cluster's login. So only a valid one of the same user replaces it.
    pub async fn offer_login(
        &self,
        registry: Registry,
        new: &RegistryCredentials,
    ) -> Result<(), Error> {
        let logins = self.silent().logins().await?.value;
        let old = logins.iter().find(|it| it.registry == registry);

        let objection = match old {
            None => None,
            Some(old) if old.user != new.user => Some(format!("it is that of {}", old.user)),
            Some(_) => {
                let verified = self.verify_login(&registry, new).await;
                verified.err().map(|it| it.to_string())
            }
        };

        if let Some(reason) = objection {
            self.report(Event::LoginKept { registry, reason });
            return Ok(());
        }
        self.login(&registry, new).await
    }
}
