//! Calls for the images of all nodes. A name can also be an ID, or a prefix of an ID.

use crate::connection::{Answer, Client, Force};
use crate::error::Error;
use crate::views::{ImageView, convert_all};
use common::NodeId;
use common::container::ContainerSpec;
use common::status::image::{NewerImage, RemovedImages};
use proto::v1;

/// Which of the unused images are pruned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrunedImages {
    /// Those without a name, and those that skep has pulled or copied for a service.
    FromSkep,
    /// Also those that users have built, pushed or pulled.
    All,
}

impl Client {
    /// Lists images. No names mean all images.
    pub async fn images(&self, names: &[String]) -> Result<Answer<Vec<ImageView>>, Error> {
        let request = v1::ListImagesRequest {
            images: names.to_vec(),
            only_available: false,
        };
        let response = self.control().await?.list_images(request).await?;

        self.read_list(response, |it| (it.images, it.now))
    }

    /// Asks the registries for newer versions of the services' images.
    pub async fn newer_images(&self) -> Result<Vec<NewerImage>, Error> {
        let response = self
            .control()
            .await?
            .list_newer_images(v1::Empty {})
            .await?;
        Ok(convert_all(self.read(response).images)?)
    }

    /// Has a node pull an image from its registry, with the cluster's login.
    pub async fn pull_image(&self, node: NodeId, container: &ContainerSpec) -> Result<(), Error> {
        let request = v1::PullImageRequest {
            node: node.0,
            image: container.image.as_given().to_owned(),
            platform: container.platform.as_ref().map(Into::into),
        };
        self.control().await?.pull_image(request).await?;
        Ok(())
    }

    /// Removes images from all nodes, and returns what each node has done or failed to do. Without
    /// force, it removes none of them if a service or a rollback needs one.
    pub async fn remove_images(
        &self,
        names: &[String],
        force: Force,
    ) -> Result<Vec<RemovedImages>, Error> {
        let request = v1::RemoveImagesRequest {
            images: names.to_vec(),
            force: force == Force::Yes,
        };
        let response = self.control().await?.remove_images(request).await?;

        Ok(convert_all(self.read(response).nodes)?)
    }

    /// Removes unused images from all nodes, and returns what each node has done or failed to do.
    pub async fn prune_images(&self, which: PrunedImages) -> Result<Vec<RemovedImages>, Error> {
        let request = v1::PruneImagesRequest {
            all: which == PrunedImages::All,
        };
        let response = self.control().await?.prune_images(request).await?;

        Ok(convert_all(self.read(response).nodes)?)
    }
}
