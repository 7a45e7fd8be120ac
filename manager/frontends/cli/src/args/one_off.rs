//! The flags of `skep run` that describe the container, and the job that runs it once.

use super::groups::words;
use super::process::ProcessFlags;
use super::{Invalid, attachments::NetworkFlags, config_refs::ConfigRefFlags, mount::parse_mount};
use clap::Args;
use common::Name;
use common::container::{ContainerSpec, Mount};
use common::image::ImageRef;
use common::name::random_name;
use common::service::constraint::Constraint;
use common::service::{Mode, ONE_OFF_LABEL, ServiceSpec, TaskSpec};
use common::volume::writers::WritableMount;

#[derive(Debug, Args)]
pub(crate) struct OneOffFlags {
    /// Run this image instead of a service's
    #[arg(long)]
    image: Option<ImageRef>,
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
    /// Service, optionally followed by a command and its arguments; with --image, only the command
    #[arg(
        required_unless_present = "image",
        trailing_var_arg = true,
        value_name = "SERVICE"
    )]
    words: Vec<String>,
    #[command(flatten)]
    config_refs: ConfigRefFlags,
    #[command(flatten)]
    networks: NetworkFlags,
}

impl OneOffFlags {
    /// Returns the service whose settings the job gets. With `--image`, there is none.
    pub(crate) fn service(&self) -> Option<&str> {
        match self.image {
            Some(_) => None,
            None => self.words.first().map(String::as_str),
        }
    }

    /// Returns the job. `like` is the task spec of [`OneOffFlags::service`], and `random` is the
    /// seed of a random name.
    pub(crate) fn spec(
        &self,
        like: Option<&TaskSpec>,
        random: u64,
    ) -> Result<ServiceSpec, Invalid> {
        let (mut task, command) = match (like, &self.image, &self.words[..]) {
            (Some(like), _, [_]) if self.entrypoint.is_none() && writes_data(like) => {
                return Err(Invalid::SecondInstance);
            }
            (Some(like), _, [_, command @ ..]) => (like.for_one_off(), command),
            (None, Some(image), command) => {
                let task = TaskSpec::of_container(ContainerSpec::of_image(image.clone()));
                (task.for_one_off(), command)
            }
            (Some(_), _, []) | (None, None, _) => unreachable!("clap requires one of them"),
        };
        self.add_networks(&mut task)?;
        task.constraints.extend(self.constraints.iter().cloned());
        self.apply_to_container(&mut task.container, command)?;

        let name = self.name.clone().unwrap_or_else(|| random_name(random));
        let mode = Mode::ReplicatedJob {
            completions: 1,
            concurrent_max: 0,
        };
        let mut spec = ServiceSpec::new(name, mode, task);
        spec.labels
            .insert(ONE_OFF_LABEL.to_owned(), "true".to_owned());
        Ok(spec)
    }

    /// Checks the flags without the networks of the service, and then adds them.
    fn add_networks(&self, task: &mut TaskSpec) -> Result<(), Invalid> {
        let mut added = TaskSpec::of_container(task.container.clone());
        self.networks.apply(&mut added)?;

        task.networks.extend(added.networks);
        task.container.network = added.container.network;
        Ok(())
    }

    fn apply_to_container(
        &self,
        container: &mut ContainerSpec,
        command: &[String],
    ) -> Result<(), Invalid> {
        if !command.is_empty() {
            container.args = Some(command.to_vec());
        }
        if let Some(line) = &self.entrypoint {
            let entrypoint = words("entrypoint", line)?;
            container.entrypoint = Some(entrypoint.unwrap_or_default());
        }
        if let Some(user) = &self.process.user {
            container.user = Some(user.clone());
        }
        if let Some(workdir) = &self.process.workdir {
            container.workdir = Some(workdir.clone());
        }

        container.env.extend(self.process.environment());
        container.mounts.extend(self.mounts.iter().cloned());
        container.config_refs.extend(self.config_refs.requested());
        Ok(())
    }
}

fn writes_data(task: &TaskSpec) -> bool {
    !WritableMount::all_of(task).is_empty()
}
