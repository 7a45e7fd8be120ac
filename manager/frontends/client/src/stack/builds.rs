//! Selects the images that a stack builds before its deployment, and their order.

use super::prepared::read_content;
use crate::build::{BuildOptions, BuildSource, Context, Dockerfile, ImageBuild};
use crate::connection::Client;
use crate::error::Error;
use crate::event::Event;
use crate::views::convert_all;
use common::config::ConfigKind;
use common::image::{ImageRef, NodeImage};
use common::secret::Secret;
use common::stack::git::{BadGitSource, GitSource};
use compose::Loaded;
use compose::model::Build;
use compose::spec::{BuildMode, DueBuild};
use proto::v1;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Which images a stack builds before its deployment, and on which node.
#[derive(Debug, Clone)]
pub struct StackBuildOptions {
    pub mode: BuildMode,
    /// The node to build on. `None` lets the leader choose.
    pub node: Option<String>,
    /// The memory limit of each build step.
    pub memory_bytes: Option<u64>,
    /// Also builds an image that was built by other means, unless it is from a registry.
    pub replaces_foreign: bool,
}

impl Default for StackBuildOptions {
    fn default() -> StackBuildOptions {
        StackBuildOptions {
            mode: BuildMode::Needed,
            node: None,
            memory_bytes: None,
            replaces_foreign: false,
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

        let images = self.available_images().await?;
        let names = images.iter().flat_map(|it| it.references.iter().cloned());
        let builds = compose::spec::builds(loaded, options.mode, &names.collect());
        for image in builds.pulled {
            self.report(Event::ImageIsPulled(image.clone()));
        }

        let with_secrets = |due: DueBuild<'_>| {
            let mut build = image_build(due, options)?;
            build.options.secrets = read_secrets(loaded, due.build)?;
            Ok::<_, Error>(build)
        };

        let mut pending = Vec::new();
        for due in builds.due {
            pending.push((with_secrets(due)?, true));
        }
        let own_images: Vec<&ImageRef> = builds.due_if_changed.iter().map(|it| it.image).collect();
        for due in builds.due_if_changed {
            // An image from elsewhere stays, and so does one whose source is on another machine.
            let current = newest_by_platform(&images, due.image);
            if !has_dockerfile(due.build) && repository_of(due.build).is_none_or(|it| it.is_err()) {
                continue;
            }
            let may_replace =
                options.replaces_foreign && current.iter().all(|it| !it.is_in_registry());
            if current.iter().all(|it| it.built_from.is_empty()) && !may_replace {
                self.report(Event::ImageIsFromElsewhere(due.image.clone()));
                continue;
            }

            let build = with_secrets(due)?;
            let digest = build.digest()?;
            let has_changed = current.iter().any(|it| !it.built_from.contains(&digest));

            // An earlier deployment may have built the base, and then failed.
            let built_at = |tag| {
                newest_by_platform(&images, tag)
                    .iter()
                    .map(|it| it.chosen_at())
                    .max()
            };
            let bases = build.base_images();
            let mut own_bases = own_images
                .iter()
                .filter(|own| bases.iter().any(|it| it.full() == own.full()));
            let has_newer_base = own_bases.any(|base| built_at(base) > built_at(due.image));

            pending.push((build, has_changed || has_newer_base));
        }

        let mut ordered: Vec<ImageBuild> = Vec::new();
        while !pending.is_empty() {
            let (build, is_due) = pending.remove(next_build(&pending));
            if is_due || ordered.iter().any(|base| is_built_from(&build, base)) {
                ordered.push(build);
            }
        }
        Ok(ordered)
    }

    async fn available_images(&self) -> Result<Vec<NodeImage>, Error> {
        let request = v1::ListImagesRequest {
            only_available: true,
            ..Default::default()
        };
        let response = self.control().await?.list_images(request).await?;

        let views = self.read(response).images;
        let images = views.into_iter().filter_map(|it| it.image);
        Ok(convert_all(images.collect())?)
    }
}

/// Returns the versions that a deployment would take for the tag.
fn newest_by_platform<'a>(images: &'a [NodeImage], tag: &ImageRef) -> Vec<&'a NodeImage> {
    let mut versions: Vec<&NodeImage> = images.iter().filter(|it| it.is(tag)).collect();
    versions.sort_by_key(|it| std::cmp::Reverse(it.chosen_at()));

    let mut platforms = BTreeSet::new();
    versions.retain(|it| platforms.insert(it.platform.normalized().to_string()));
    versions
}

/// The loader makes each context absolute that is not a URL.
fn repository_of(build: &Build) -> Option<Result<GitSource, BadGitSource>> {
    let text = build.context.to_string_lossy();
    (build.context.is_relative() && text.contains(':')).then(|| text.parse())
}

fn has_dockerfile(build: &Build) -> bool {
    match (&build.dockerfile_inline, &build.dockerfile) {
        (Some(_), _) => build.context.is_dir(),
        (None, Some(path)) => build.context.join(path).exists(),
        (None, None) => build.context.join("Dockerfile").exists(),
    }
}

/// Returns the position of the first build that is not `FROM` the image of another one.
fn next_build(pending: &[(ImageBuild, bool)]) -> usize {
    let can_start = |build| !pending.iter().any(|(base, _)| is_built_from(build, base));

    let position = pending.iter().position(|(build, _)| can_start(build));
    position.unwrap_or_default()
}

fn is_built_from(build: &ImageBuild, base: &ImageBuild) -> bool {
    let is_base = |image: &ImageRef| base.options.tags.iter().any(|it| it.full() == image.full());
    build.base_images().iter().any(is_base)
}

/// Returns a digest of what the build reads, without the files that `.dockerignore` leaves out.
pub(super) fn digest_of_build(image: &ImageRef, build: &Build) -> Result<String, Error> {
    let due = DueBuild {
        image,
        build,
        platform: None,
    };
    image_build(due, &StackBuildOptions::default())?.digest()
}

/// Returns the contents of a build's secrets, by the IDs that the Dockerfile uses.
fn read_secrets(loaded: &Loaded, build: &Build) -> Result<BTreeMap<String, Secret>, Error> {
    let mut secrets = BTreeMap::new();
    for used in &build.secrets {
        // The loader refuses a secret that is not defined, or that has no content here.
        let defined = loaded.project.secrets.get(&used.source);
        if let Some(content) = defined.and_then(|it| it.content.as_ref()) {
            let content = read_content(ConfigKind::Secret, content)?;
            secrets.insert(used.target.clone(), Secret::new(content.to_vec()));
        }
    }
    Ok(secrets)
}

fn open_context(build: &Build) -> Result<Context, Error> {
    Context::open(&build.context, dockerfile(build, &build.context))
}

fn dockerfile(build: &Build, directory: &Path) -> Dockerfile {
    match &build.dockerfile_inline {
        Some(text) => Dockerfile::Text(text.clone().into_bytes()),
        None => Dockerfile::File(build.dockerfile.as_ref().map(|it| directory.join(it))),
    }
}

fn image_build(due: DueBuild<'_>, options: &StackBuildOptions) -> Result<ImageBuild, Error> {
    let build = due.build;
    let source = match repository_of(build) {
        Some(Ok(source)) => BuildSource::Repository(source, dockerfile(build, Path::new(""))),
        Some(Err(reason)) => {
            return Err(Error::Git(format!("cannot build {}: {reason}", due.image)));
        }
        None => BuildSource::Directory(open_context(build)?),
    };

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
        secrets: BTreeMap::new(),
    };

    Ok(ImageBuild { source, options })
}
