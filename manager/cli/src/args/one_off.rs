//! The flags of `skep run` that describe the container, and the job that runs it once.

use super::groups::words;
use super::process::ProcessFlags;
use super::{Invalid, attachments::NetworkFlags, config_refs::ConfigRefFlags, mount::parse_mount};
use clap::Args;
use common::Name;
use common::container::{ContainerSpec, Mount};
use common::image::BadImage;
use common::service::constraint::Constraint;
use common::service::{Mode, ONE_OFF_LABEL, ServiceSpec, TaskSpec};

#[derive(Debug, Args)]
pub(crate) struct OneOffFlags {
    /// Use the image, environment, networks, secrets and volumes of this service
    #[arg(long, value_name = "SERVICE")]
    pub(crate) like: Option<String>,
    /// Name of the job [default: a random name]
    #[arg(long)]
    name: Option<Name>,
    /// Command that replaces the entrypoint of the image
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    #[command(flatten)]
    process: ProcessFlags,
    /// Volume or path to mount, such as source=data,target=/data
    #[arg(long = "mount", value_name = "MOUNT", value_parser = parse_mount)]
    mounts: Vec<Mount>,
    /// Placement constraint, such as node.hostname==rasp2
    #[arg(long = "constraint", value_name = "CONSTRAINT")]
    constraints: Vec<Constraint>,
    /// Image, optionally followed by a command and its arguments; with --like, omit the image
    #[arg(
        required_unless_present = "like",
        trailing_var_arg = true,
        value_name = "IMAGE"
    )]
    words: Vec<String>,
    #[command(flatten)]
    config_refs: ConfigRefFlags,
    #[command(flatten)]
    networks: NetworkFlags,
}

impl OneOffFlags {
    /// `like`: the tasks of the service from `--like`.
    pub(crate) fn spec(
        &self,
        like: Option<&TaskSpec>,
        random: u64,
    ) -> Result<ServiceSpec, Invalid> {
        let (mut task, command) = match (like, &self.words[..]) {
            (Some(like), command) => (like.for_one_off(), command),
            (None, [image, command @ ..]) => {
                let image = image
                    .parse()
                    .map_err(|it: BadImage| Invalid(it.to_string()))?;
                (
                    TaskSpec::of_container(ContainerSpec::of_image(image)).for_one_off(),
                    command,
                )
            }
            (None, []) => unreachable!("clap requires an image"),
        };
        let mut added = TaskSpec::of_container(task.container.clone());
        self.networks.apply(&mut added)?;
        task.networks.extend(added.networks);
        task.constraints.extend(self.constraints.iter().cloned());
        let container = &mut task.container;
        container.network = added.container.network;
        if !command.is_empty() {
            container.args = Some(command.to_vec());
        }
        if let Some(line) = &self.entrypoint {
            container.entrypoint = Some(words("entrypoint", line)?.unwrap_or_default());
        }
        container.env.extend(self.process.environment());
        container.user = self.process.user.clone().or(container.user.take());
        container.workdir = self.process.workdir.clone().or(container.workdir.take());
        container.mounts.extend(self.mounts.iter().cloned());
        container.config_refs.extend(self.config_refs.requested());
        let name = self
            .name
            .clone()
            .unwrap_or_else(|| super::random_name::random_name(random));
        let mut spec = ServiceSpec::new(
            name,
            Mode::ReplicatedJob {
                completions: 1,
                concurrent_max: 0,
            },
            task,
        );
        spec.labels
            .insert(ONE_OFF_LABEL.to_owned(), "true".to_owned());
        Ok(spec)
    }
}
