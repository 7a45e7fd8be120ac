//! Adds to specs what depends on the place and time of a deployment: the versions of images, and
//! the rules of time zones. `requests::image_versions` chooses each version.

use super::{Context, Decided, Question, Undecided};
use crate::requests::image_versions::{self, ImageVersion, RegistryAnswer};
use crate::requests::{RequestError, schedule};
use common::NodeId;
use common::container::ContainerSpec;
use common::image::{ImageRef, ResolveImage};
use common::service::{Service, ServiceSpec};
use common::status::image::NewerImage;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The version that was chosen for the tag of an image.
struct Chosen {
    image: ImageRef,
    warning: Option<String>,
}

/// What a stack tells about the origin of its images. Other requests have the default.
#[derive(Clone, Copy, Default)]
pub(super) struct ImageOrigins<'a> {
    pub(super) deploying_node: Option<NodeId>,
    pub(super) built_images: &'a [ImageRef],
}

/// Completes the specs, and returns warnings. `resolve` says when an image gets a new version.
pub(super) fn resolve_specs(
    context: Context<'_>,
    specs: &mut [ServiceSpec],
    origins: ImageOrigins<'_>,
    resolve: impl Fn(&ContainerSpec) -> ResolveImage,
) -> Decided<Vec<String>> {
    for schedule in specs.iter_mut().flat_map(|it| &mut it.schedule) {
        let found = context.facts.time_zone(&schedule.zone.name)?;
        schedule::complete_zone(&mut schedule.zone, found)?;
    }

    let versions = choose_versions(context, specs, origins, resolve)?;

    let view = context.view;
    let mut warnings = BTreeSet::new();
    for (spec, chosen) in specs.iter_mut().zip(versions) {
        check_version_is_known(context, spec, &chosen.image)?;

        let container = &mut Arc::make_mut(&mut spec.task).container;
        let given = std::mem::replace(&mut container.image, chosen.image);
        spec.local_tag =
            image_versions::local_tag(view.state, view.reported, spec, origins.deploying_node);
        spec.is_from_registry = image_versions::is_from_registry(
            view.state,
            view.reported,
            spec,
            &given,
            origins.deploying_node,
            &context.facts.registries,
        );
        warnings.extend(chosen.warning);
    }
    Ok(warnings.into_iter().collect())
}

/// Refuses to move a service from a registry's image to a tag that the registry hasn't resolved.
/// Any worker could then supply its content.
fn check_version_is_known(
    context: Context<'_>,
    spec: &ServiceSpec,
    image: &ImageRef,
) -> Decided<()> {
    let service = context.view.state.service_named(spec.name.as_str());
    let answer = context.facts.registries.get(image);

    if image.digest().is_none()
        && service.is_some_and(|it| image_versions::stays_with_registry(it, image))
        && let Some(reason) = answer.and_then(RegistryAnswer::failure)
    {
        let text = format!(
            "cannot update {} to {image} without its registry\n  {reason}\n  If you trust the \
             node that has this tag, add the ID from `skep image inspect`: {image}@sha256:…",
            spec.name
        );
        return Err(RequestError::Conflict(text).into());
    }
    Ok(())
}

/// Refuses an image that no node has, and that its registry has just denied to [`resolve_specs`].
pub(super) fn check_images_exist(context: Context<'_>, specs: &[ServiceSpec]) -> Decided<()> {
    let view = context.view;

    for spec in specs {
        let image = &spec.task.container.image;
        let reason = match context.facts.registries.get(image) {
            Some(RegistryAnswer::NotFound) => "The registry has no such image or tag.",
            Some(RegistryAnswer::Denied { reason }) => reason,
            Some(RegistryAnswer::Found { .. } | RegistryAnswer::Failed { .. }) | None => continue,
        };

        let mut nodes = view.state.nodes();
        if nodes.all(|it| view.reported.has_image(it.id, image) == Some(false)) {
            let text = format!(
                "the image {image} of {} is on no node, and can't be pulled\n  {reason}\n  Check \
                 its name and tag. If it's private, run `skep login {}`.",
                spec.name,
                image.registry()
            );
            return Err(RequestError::Conflict(text).into());
        }
    }
    Ok(())
}

/// Returns the services that `stack deploy --pull` would give another image now, and those for
/// which that is unknown.
pub fn newer_images(context: Context<'_>) -> Decided<Vec<NewerImage>> {
    let mut services = Vec::from_iter(context.view.state.active_services());
    services.sort_by_key(|it| &it.spec.name);

    let mut with_tags = Vec::new();
    let mut specs = Vec::new();
    for service in services {
        let Some(tag) = service.spec.task.container.image.without_digest() else {
            continue;
        };

        let mut spec = service.spec.clone();
        Arc::make_mut(&mut spec.task).container.image = tag;
        with_tags.push(service);
        specs.push(spec);
    }

    let versions = choose_versions(context, &specs, ImageOrigins::default(), |_| {
        ResolveImage::Always
    })?;
    let pairs = with_tags.into_iter().zip(versions);
    Ok(pairs.filter_map(|(it, chosen)| newer(it, chosen)).collect())
}

/// Returns `None` if the service is up to date.
fn newer(service: &Service, chosen: Chosen) -> Option<NewerImage> {
    let Chosen { image, warning } = chosen;
    let listed = |newest, remark| NewerImage {
        service: service.spec.name.clone(),
        current: service.spec.task.container.image.clone(),
        newest,
        remark,
    };

    let uses_image = |it: &ServiceSpec| it.task.container.image.digest() == image.digest();
    if image.digest().is_none() || uses_image(&service.spec) {
        // A registry that doesn't respond may have a newer one.
        return warning.map(|it| listed(None, Some(it)));
    }

    let was_rolled_back = service.history.iter().any(|it| uses_image(&it.spec));
    let remark = was_rolled_back.then(|| "was rolled back before".to_owned());
    Some(listed(Some(image), remark))
}

fn choose_versions(
    context: Context<'_>,
    specs: &[ServiceSpec],
    origins: ImageOrigins<'_>,
    resolve: impl Fn(&ContainerSpec) -> ResolveImage,
) -> Decided<Vec<Chosen>> {
    let view = context.view;

    // Nodes report an image a moment after `docker build`, but a deployment may follow at once.
    let needs_reports = specs.iter().any(|spec| {
        let container = &spec.task.container;
        container.image.repository_and_tag().is_some() && resolve(container) != ResolveImage::Never
    });
    if needs_reports && !context.facts.has_image_reports {
        return Err(Undecided::Ask(Question::ImageReports));
    }

    let find = |spec: &ServiceSpec| {
        let container = &spec.task.container;
        let node = origins.deploying_node;
        let mut version =
            image_versions::find(view.state, view.reported, spec, resolve(container), node);

        if origins.built_images.contains(&container.image) {
            version.trust_workers();
        }
        version
    };
    let versions: Vec<ImageVersion> = specs.iter().map(find).collect();

    let lookups = versions.iter().flat_map(ImageVersion::lookups);
    let answers = context.facts.registries(lookups.cloned().collect())?;

    let choose = |version: ImageVersion| {
        let (image, warning) = version.choose(answers);
        Chosen { image, warning }
    };
    Ok(versions.into_iter().map(choose).collect())
}
