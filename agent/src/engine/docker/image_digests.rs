//! Image references with a digest, which means one version of an image, even if its tag moves.
//!
//! Docker Engine finds only the digests of images that it has pulled itself, and `docker image
//! prune` removes images without a tag. So each version gets a tag of its own:
//! `app:sha256-5e0b…`.

use super::error::{Context, operation_failure, pull_failure};
use super::login::credentials;
use super::{Docker, health_checks};
use crate::engine::{EngineError, EngineResult, OperationResult};
use agent_core::container::OperationFailure;
use bollard::errors::Error;
use bollard::models::{ContainerConfig, ContainerCreateBody, ImageInspect};
use bollard::query_parameters::{
    CreateContainerOptions, InspectImageOptions, RemoveContainerOptionsBuilder,
    TagImageOptionsBuilder,
};
use common::image::registry::{Registry, RegistryCredentials};
use common::image::{ImageRef, NodeImage};
use std::time::Duration;

const REGISTRY_LIMIT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub(crate) enum DigestError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("cannot reach {0}: no answer in time")]
    Timeout(Registry),
    #[error("{0}")]
    Lookup(OperationFailure),
}

impl Docker {
    /// Asks the registry for the digest of an image. Returns an empty text if no registry has the
    /// image.
    pub(crate) async fn registry_digest(
        &self,
        image: &ImageRef,
        login: Option<RegistryCredentials>,
    ) -> Result<String, DigestError> {
        let registry = image.registry();
        let client = self.client().await?;
        let login = login.map(|it| credentials(&registry, &it));

        let asked = Box::pin(client.inspect_registry_image(image.full(), login));
        let Ok(found) = self.patience.within(REGISTRY_LIMIT, asked).await else {
            return Err(DigestError::Timeout(registry));
        };

        // For other images, the same answer may mean that they need a login.
        let may_be_missing = image.has_official_name() || image.digest().is_some();
        match found.map_err(|error| pull_failure(&registry, &error)) {
            Ok(found) => Ok(found.descriptor.digest.unwrap_or_default()),
            Err(OperationFailure::NoSuchImage { .. }) if may_be_missing => Ok(String::new()),
            Err(failure) => Err(DigestError::Lookup(failure)),
        }
    }

    /// Returns the name with which the engine creates a container, or `None` if it does not have
    /// the image. Adds the tags that a version lacks.
    pub(crate) async fn local_name(&self, image: &ImageRef) -> EngineResult<Option<String>> {
        let given = image.as_given().to_owned();
        let Some(tag) = image.digest_tag() else {
            return Ok(Some(given));
        };

        let client = self.client().await?;
        if self.lacks_digest_tag(image).await? {
            // Docker Engine 26 does not list a pulled image whose layer files it lacks.
            let pulled = self.quickly(inspect(&client, image.full())).await?;
            let pulled_id = pulled.and_then(|it| it.id);
            let Some(id) = self.local_id(image.full()).await?.or(pulled_id) else {
                return Ok(None);
            };
            self.quickly(Box::pin(add_tags(&client, &id, image)))
                .await?;
        }

        // `docker ps` shows this name without the digest.
        let is_pulled = self.quickly(inspect(&client, &given)).await?.is_some();
        if is_pulled {
            Ok(Some(given))
        } else {
            Ok(Some(tag.full().to_owned()))
        }
    }

    pub(crate) async fn lacks_digest_tag(&self, image: &ImageRef) -> EngineResult<bool> {
        let Some(tag) = image.digest_tag() else {
            return Ok(false);
        };

        let client = self.client().await?;
        let tagged = self.quickly(inspect(&client, tag.full())).await?;
        Ok(tagged.is_none())
    }

    /// Returns the engine's ID for a reference with a digest, in full form. Returns other names as
    /// they are.
    pub(super) async fn local_id(&self, name: &str) -> EngineResult<Option<String>> {
        match name.parse::<ImageRef>() {
            Ok(image) if image.digest().is_some() => {
                let found = self.find_image(&image).await?;
                Ok(found.map(|(id, _)| id))
            }
            Ok(_) | Err(_) => Ok(Some(name.to_owned())),
        }
    }

    /// Makes this version the one that its tag means, and gives it a tag of its own: the containerd
    /// store deletes an image when a build takes its last tag.
    pub(crate) async fn move_tag(&self, name: &ImageRef) -> EngineResult<Option<NodeImage>> {
        let Some((id, image)) = self.find_image(name).await? else {
            return Ok(None);
        };

        let client = self.client().await?;
        let own_tag = name
            .with_digest(&image.version)
            .and_then(|it| it.digest_tag());
        for tag in name.without_digest().iter().chain(&own_tag) {
            self.quickly(add_tag(&client, &id, tag)).await?;
        }

        self.inspected_images.lock().await.remove(&id);
        Ok(Some(image))
    }
}

/// Returns `None` if the image does not exist.
pub(super) async fn inspect(
    client: &bollard::Docker,
    name: &str,
) -> Result<Option<ImageInspect>, Error> {
    match Box::pin(client.inspect_image(name, None::<InspectImageOptions>)).await {
        Err(Error::DockerResponseServerError {
            status_code: 404, ..
        }) => Ok(None),
        // The containerd store runs an image without its layer files, if it has the same layers
        // with another compression. Docker Engine 28 describes it with an invalid, empty answer.
        Err(Error::JsonDataError { .. }) => Ok(Some(ImageInspect {
            id: Some(name.to_owned()),
            ..ImageInspect::default()
        })),
        image => image.map(Some),
    }
}

/// What an image adds to the containers that are created from it.
#[derive(Debug)]
pub(super) struct ImageDefaults {
    pub(super) volumes: Vec<String>,
    pub(super) entrypoint: Vec<String>,
}

/// Unlike [`inspect`], this never guesses: data in a `VOLUME` that skep misses would be lost.
pub(super) async fn defaults(
    client: &bollard::Docker,
    name: &str,
) -> OperationResult<ImageDefaults> {
    let found = match Box::pin(client.inspect_image(name, None::<InspectImageOptions>)).await {
        Ok(image) => Ok(image.config.map(|it| (it.volumes, it.entrypoint))),
        Err(Error::JsonDataError { .. }) => Box::pin(config_of_container(client, name))
            .await
            .map(|config| config.map(|it| (it.volumes, it.entrypoint))),
        Err(error) => Err(error),
    };

    let found = found.map_err(|error| operation_failure(Context::Create, &error))?;
    let (volumes, entrypoint) = found.unwrap_or_default();
    Ok(ImageDefaults {
        volumes: volumes.unwrap_or_default(),
        entrypoint: entrypoint.unwrap_or_default(),
    })
}

/// Reads an image that the engine cannot describe from a container that is never started.
async fn config_of_container(
    client: &bollard::Docker,
    image: &str,
) -> Result<Option<ContainerConfig>, Error> {
    let body = ContainerCreateBody {
        image: Some(image.to_owned()),
        cmd: Some(vec!["none".to_owned()]),
        ..ContainerCreateBody::default()
    };
    let id = client
        .create_container(None::<CreateContainerOptions>, body)
        .await?
        .id;

    let inspected = health_checks::inspect(client, &id).await;
    let with_volumes = RemoveContainerOptionsBuilder::new().v(true).build();
    client.remove_container(&id, Some(with_volumes)).await?;
    Ok(inspected?.config)
}

/// Names an image. If the reference has a digest, its tag may already belong to a newer version.
pub(super) async fn add_tags(
    client: &bollard::Docker,
    id: &str,
    image: &ImageRef,
) -> Result<(), Error> {
    let digest_tag = image.digest_tag();
    if let Some(tag) = &digest_tag {
        add_tag(client, id, tag).await?;
    }

    let Some(name) = image.without_digest() else {
        return Ok(());
    };
    if digest_tag.is_some()
        && let Some(tagged) = inspect(client, name.full()).await?
    {
        let this = inspect(client, id).await?;
        let is_newer = this.is_some_and(|it| it.created > tagged.created);
        if !is_newer {
            return Ok(());
        }
    }

    add_tag(client, id, &name).await
}

pub(super) async fn add_tag(
    client: &bollard::Docker,
    id: &str,
    name: &ImageRef,
) -> Result<(), Error> {
    let Some((repository, tag)) = name.repository_and_tag() else {
        return Ok(());
    };
    let options = TagImageOptionsBuilder::new()
        .repo(repository)
        .tag(tag)
        .build();
    client.tag_image(id, Some(options)).await
}
