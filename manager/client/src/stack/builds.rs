//! Selects the images that a stack builds before its deployment, and their order.

use crate::build::{BuildOptions, Context, Dockerfile, ImageBuild};
use crate::connection::Client;
use crate::error::Error;
use crate::event::Event;
use common::image::ImageRef;
use compose::Loaded;
use compose::spec::{BuildMode, DueBuild};
use proto::v1;
use std::collections::BTreeSet;

#[derive(Debug, Clone)]
pub struct StackBuildOptions {
    pub mode: BuildMode,
    /// The node to build on. `None` lets the leader choose.
    pub node: Option<String>,
    /// The memory limit of each build step.
    pub memory_bytes: Option<u64>,
}

impl Default for StackBuildOptions {
    fn default() -> StackBuildOptions {
        StackBuildOptions {
            mode: BuildMode::Missing,
            node: None,
            memory_bytes: None,
        }
    }
}

impl Client {
    /// Returns the images to build. An image comes after those that it is built `FROM`.
    pub async fn due_builds(
        &self,
        loaded: &Loaded,
        options: &StackBuildOptions,
    ) -> Result<Vec<ImageBuild>, Error> {
        let mut services = loaded.project.services.values();
        if services.all(|it| it.build.is_none()) {
            return Ok(Vec::new());
        }

        let existing = self.available_images().await?;
        let builds = compose::spec::builds(loaded, options.mode, &existing);
        for image in builds.pulled {
            self.report(Event::ImageIsPulled(image.clone()));
        }

        let mut pending = Vec::new();
        for due in builds.due {
            pending.push(image_build(due, options)?);
        }

        let mut ordered = Vec::new();
        while !pending.is_empty() {
            ordered.push(pending.remove(next_build(&pending)));
        }
        Ok(ordered)
    }

    /// Returns the full names of the images on the nodes.
    async fn available_images(&self) -> Result<BTreeSet<String>, Error> {
        let request = v1::ListImagesRequest {
            only_available: true,
            ..Default::default()
        };
        let response = self.control().await?.list_images(request).await?;

        let views = self.read(response).images;
        let images = views.into_iter().filter_map(|it| it.image);
        Ok(images.flat_map(|it| it.references).collect())
    }
}

/// Returns the position of the first build that is not `FROM` the image of another one.
fn next_build(pending: &[ImageBuild]) -> usize {
    let is_pending = |base: &ImageRef| {
        let mut tags = pending.iter().flat_map(|it| &it.options.tags);
        tags.any(|it| it.full() == base.full())
    };
    let can_start = |build: &ImageBuild| !build.base_images().iter().any(is_pending);

    pending.iter().position(can_start).unwrap_or_default()
}

fn image_build(due: DueBuild<'_>, options: &StackBuildOptions) -> Result<ImageBuild, Error> {
    let build = due.build;
    let dockerfile = match &build.dockerfile_inline {
        Some(text) => Dockerfile::Text(text.clone().into_bytes()),
        None => Dockerfile::File(build.dockerfile.as_ref().map(|it| build.context.join(it))),
    };
    let context = Context::open(&build.context, dockerfile)?;

    let platforms = match due.platform {
        Some(of_service) if build.platforms.is_empty() => vec![of_service.clone()],
        Some(_) | None => build.platforms.clone(),
    };
    let options = BuildOptions {
        tags: [due.image]
            .into_iter()
            .chain(&build.tags)
            .cloned()
            .collect(),
        arguments: build.args.clone(),
        labels: build.labels.clone(),
        target: build.target.clone(),
        network: build.network.clone(),
        platforms,
        no_cache: build.no_cache,
        pull: build.pull,
        node: options.node.clone(),
        memory_bytes: options.memory_bytes,
    };

    Ok(ImageBuild { context, options })
}
