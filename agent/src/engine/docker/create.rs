//! Creates a container, and before that the missing volumes and folders that it mounts.

use super::error::{Context, operation_failure};
use super::health_checks::{StartIntervals, health_config};
use super::{bridge_networks, convert, engine_unreachable, image_digests, look_into};
use crate::engine::mount_namespace::prefer_host_namespace;
use crate::engine::{
    EngineError, EngineResult, NetworkAttachments, OperationResult, Owner, resolv_conf,
};
use agent_core::container::{ContainerId, OperationFailure};
use bollard::models::{HostConfig, Volume, VolumeCreateRequest};
use bollard::query_parameters::CreateContainerOptionsBuilder;
use common::container::{ContainerSpec, MountSource};
use common::task::assignment::Assignment;
use common::volume::{VolumeKind, bound_folder};
use runtime::threads::run_blocking;
use std::path::Path;
use std::sync::atomic::Ordering;

/// `image` is the name under which the engine has the image.
pub(super) async fn create(
    docker: &super::Docker,
    client: &bollard::Docker,
    owner: Owner,
    assignment: &Assignment,
    image: &str,
    attachments: &NetworkAttachments,
) -> OperationResult<ContainerId> {
    let spec = &assignment.spec.container;
    if let Some(detail) = convert::unsupported_by(client.client_version(), spec) {
        return Err(OperationFailure::Refused { detail });
    }

    Box::pin(check_bound_folders(docker, spec)).await?;
    let filled_volumes = Box::pin(check_volumes(docker, assignment)).await?;
    let volumes = Box::pin(create_volumes(docker, spec)).await;
    let volumes = volumes.map_err(volume_failure)?;

    for folder in convert::folders_to_create(spec) {
        let create_folder = || std::fs::create_dir_all(&folder);
        run_blocking(|| prefer_host_namespace(create_folder)).map_err(|error| {
            OperationFailure::Refused {
                detail: format!("cannot create folder {folder}: {error}"),
            }
        })?;
    }

    let mut options = CreateContainerOptionsBuilder::new().name(&assignment.task_name());
    if let Some(platform) = &spec.platform {
        options = options.platform(&platform.to_string());
    }

    let mut body = convert::container(owner, assignment);
    body.image = Some(image.to_owned());
    bridge_networks::attach(&mut body, attachments);
    if attachments.is_internal {
        mount_resolv_conf(spec, attachments, body.host_config.get_or_insert_default())?;
    }
    keep_image_out_of(&filled_volumes, body.host_config.get_or_insert_default());
    if docker.needs_log_limit.load(Ordering::Relaxed) {
        super::log_limit::apply(body.host_config.get_or_insert_default());
    }

    let start_intervals = StartIntervals::of(client);
    body.healthcheck = spec
        .health
        .as_ref()
        .map(|it| health_config(it, start_intervals));
    if has_empty_arguments(spec) {
        body.entrypoint = Some(entrypoint(client, spec, image).await?);
    }

    let created = client.create_container(Some(options.build()), body).await;
    let created = created.map_err(|error| operation_failure(Context::Create, &error))?;

    // A prune may have come in between. From now on, the container keeps its volumes.
    Box::pin(check_volumes(docker, assignment)).await?;
    for volume in &volumes {
        docker.protect(volume);
    }
    Ok(ContainerId(created.id))
}

/// Returns the named volumes that have no driver or options of their own. The engine would create
/// the missing ones too, but not protect them from prunes.
async fn create_volumes(docker: &super::Docker, spec: &ContainerSpec) -> EngineResult<Vec<Volume>> {
    let mut volumes = Vec::new();

    for mount in &spec.mounts {
        if let MountSource::Volume(volume) = &mount.source
            && let Some(name) = &volume.name
            && matches!(volume.driver.as_deref(), None | Some("local"))
            && volume.options.is_empty()
        {
            let request = VolumeCreateRequest {
                name: Some(name.clone()),
                labels: Some(volume.labels.clone().into_iter().collect()),
                ..Default::default()
            };
            volumes.push(match docker.inspect_volume(name).await? {
                Some(existing) => existing,
                None => docker.create_protected_volume(request).await?,
            });
        }
    }
    Ok(volumes)
}

fn volume_failure(error: EngineError) -> OperationFailure {
    if let EngineError::Refused { detail } = error {
        return OperationFailure::Refused { detail };
    }
    engine_unreachable(&error)
}

/// Gives the container a file that also names the agent's DNS server, unless the user mounts one.
fn mount_resolv_conf(
    spec: &ContainerSpec,
    attachments: &NetworkAttachments,
    host: &mut HostConfig,
) -> OperationResult {
    let target = resolv_conf::PATH_IN_CONTAINER;
    if spec.mounts.iter().any(|it| it.target == target) {
        return Ok(());
    }
    let (Some(files), Some(server)) = (&attachments.resolv_conf_files, attachments.name_server)
    else {
        return Ok(());
    };

    let search = host.dns_search.as_deref().unwrap_or_default();
    let options = host.dns_options.as_deref().unwrap_or_default();
    let provided = run_blocking(|| files.provide(server, search, options));
    let file = provided.map_err(|error| OperationFailure::Refused {
        detail: format!("cannot write the file for {target}: {error}"),
    })?;

    let bind = format!("{}:{target}:ro", file.display());
    host.binds.get_or_insert_default().push(bind);
    Ok(())
}

/// Fails if a volume with the task's data is gone, or an empty one has taken its place. Returns
/// those that have files.
async fn check_volumes<'a>(
    docker: &super::Docker,
    assignment: &'a Assignment,
) -> OperationResult<Vec<&'a str>> {
    let mut filled = Vec::new();

    for name in &assignment.required_volumes {
        let missing = || OperationFailure::Refused {
            detail: format!("{} is missing on this node", name.describe()),
        };

        if name.kind() != VolumeKind::Named {
            let exists = || Path::new(name.source()).try_exists();
            if run_blocking(|| prefer_host_namespace(exists)).is_ok_and(|it| !it) {
                return Err(missing());
            }
            continue;
        }

        let is_on_demand = docker.is_mounted_on_demand(name.as_str()).await;
        if is_on_demand.map_err(|error| engine_unreachable(&error))? {
            continue;
        }

        let folder = docker.volume_path(name.as_str()).await;
        let folder = folder.map_err(|error| engine_unreachable(&error))?;
        let found = folder.map(|it| run_blocking(|| prefer_host_namespace(|| look_into(&it))));

        let instance = assignment.volume_instances.get(name).copied();
        let found = found.filter(|it| !it.is_empty_replacement(instance));
        if !found.ok_or_else(missing)?.is_empty {
            filled.push(name.as_str());
        }
    }
    Ok(filled)
}

/// Docker copies the files of the image into an empty volume. If it has to create one of these
/// again, they would pass for the data.
fn keep_image_out_of(volumes: &[&str], host: &mut HostConfig) {
    for mount in host.mounts.iter_mut().flatten() {
        if mount
            .source
            .as_deref()
            .is_some_and(|it| volumes.contains(&it))
        {
            mount.volume_options.get_or_insert_default().no_copy = Some(true);
        }
    }
}

/// Fails if a volume should bind a folder, but exists with another one. The engine would ignore the
/// new options, while the managers would take that folder for the place of the data.
async fn check_bound_folders(docker: &super::Docker, spec: &ContainerSpec) -> OperationResult {
    for mount in &spec.mounts {
        if let MountSource::Volume(volume) = &mount.source
            && let Some(name) = &volume.name
            && let Some(wanted) = bound_folder(&volume.options)
            && let Ok(Some(actual)) = docker.volume_path(name).await
            && actual != Path::new(wanted)
        {
            let actual = actual.display();
            let detail = format!(
                "volume {name} is in {actual}, and Docker cannot change that to {wanted}: stop the \
                 stack, copy the files, and give the volume a new name"
            );
            return Err(OperationFailure::Refused { detail });
        }
    }
    Ok(())
}

/// Whether the spec has an empty list of arguments. The engine would then use the image's own
/// arguments, unless the request also contains an entry point.
fn has_empty_arguments(spec: &ContainerSpec) -> bool {
    spec.args.as_ref().is_some_and(Vec::is_empty)
        && spec.entrypoint.as_ref().is_none_or(Vec::is_empty)
}

async fn entrypoint(
    client: &bollard::Docker,
    spec: &ContainerSpec,
    image: &str,
) -> OperationResult<Vec<String>> {
    // In Docker's API, an empty string means no entry point. Without a command either, the engine
    // refuses to create the container.
    let none = vec![String::new()];
    if spec.entrypoint.is_some() {
        return Ok(none);
    }

    let own = image_digests::defaults(client, image).await?.entrypoint;
    Ok(if own.is_empty() { none } else { own })
}
