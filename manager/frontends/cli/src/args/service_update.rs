//! The flags of `service update`, and how they change a service spec.

use super::groups::{
    KernelFlags, PolicyFlags, ReplicaFlags, ResourceFlags, RunFlags, complete, words,
};
use super::{
    Invalid, attachments::NetworkUpdateFlags, config_refs::ConfigRefUpdateFlags, headings,
    pairs::parse_label, ports::PublishUpdateFlags,
};
use clap::{Arg, Args};
use common::image::{ImageRef, ResolveImage};
use common::service::ServiceSpec;
use lists::ListFlags;
use std::sync::Arc;

mod lists;

/// The order of the fields is the order of the headings in the help text.
#[derive(Debug, Args)]
#[command(mut_args(for_update))]
pub(crate) struct UpdateFlags {
    /// New image
    #[arg(long)]
    image: Option<ImageRef>,
    /// Command to run instead of the image's default, such as 'sleep 1d'
    #[arg(long, value_name = "COMMAND", allow_hyphen_values = true)]
    args: Option<String>,
    #[command(flatten)]
    replicas: ReplicaFlags,
    /// Service label to add or change
    #[arg(long = "label-add", value_name = "NAME=VALUE", value_parser = parse_label)]
    labels_added: Vec<(String, String)>,
    /// Service label to remove
    #[arg(long = "label-rm", value_name = "NAME")]
    labels_removed: Vec<String>,
    /// Replace all tasks even if nothing has changed
    #[arg(long)]
    force: bool,
    /// Roll back to the previous version; cannot be combined with changes
    #[arg(long)]
    pub(crate) rollback: bool,
    #[command(flatten)]
    run: RunFlags,
    #[command(flatten)]
    config_refs: ConfigRefUpdateFlags,
    #[command(flatten)]
    publish: PublishUpdateFlags,
    #[command(flatten)]
    networks: NetworkUpdateFlags,
    /// Maximum number of tasks per node; 0 means unlimited
    #[arg(long, value_name = "NUMBER", help_heading = headings::PLACEMENT)]
    replicas_max_per_node: Option<u32>,
    #[command(flatten)]
    resources: ResourceFlags,
    #[command(flatten)]
    kernel: KernelFlags,
    #[command(flatten)]
    lists: ListFlags,
    #[command(flatten)]
    policies: PolicyFlags,
}

impl UpdateFlags {
    /// Without `--image` or `--pull always`, the service keeps its version.
    pub(crate) fn resolve_image(&self) -> ResolveImage {
        let is_requested = self.image.is_some() || self.run.pulls_always();
        if is_requested {
            self.run.resolve_image()
        } else {
            ResolveImage::Never
        }
    }

    /// Returns the new spec. `variable` looks up a variable of the current environment.
    pub(crate) fn spec(
        &self,
        current: &ServiceSpec,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<ServiceSpec, Invalid> {
        let mut spec = current.clone();
        self.replicas
            .apply(&mut spec, &self.replicas_max_per_node)?;
        lists::set_pairs(&mut spec.labels, &self.labels_removed, &self.labels_added);
        self.publish.apply(&mut spec);
        self.policies.apply(&mut spec)?;

        let task = Arc::make_mut(&mut spec.task);
        task.force += u64::from(self.force);
        self.resources.apply(task);
        self.lists.apply_to_task(task);
        self.networks.apply(task)?;

        let container = &mut task.container;
        if let Some(image) = &self.image {
            container.image = image.clone();
        } else if self.run.pulls_always()
            && let Some(tag) = container.image.without_digest()
        {
            container.image = tag;
        }
        if let Some(line) = &self.args {
            container.args = words("args", line)?;
        }
        self.run.apply(container)?;
        self.kernel.apply(&mut container.kernel);
        self.lists.apply_to_container(container, variable)?;
        self.config_refs.apply(&mut container.config_refs);

        self.policies
            .apply_default_of_at_most_one(&mut spec, Some(current));
        Ok(spec)
    }
}

/// A flag that is not given keeps the current value, so its help text has no default. `--rollback`
/// excludes all changes.
fn for_update(flag: Arg) -> Arg {
    let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
    let flag = match help.split_once(" [default: ") {
        Some((text, _)) => complete(flag).help(text.to_owned()),
        None => complete(flag),
    };

    let is_change = !flag.is_positional() && flag.get_id() != "rollback";
    if is_change {
        flag.conflicts_with("rollback")
    } else {
        flag
    }
}

#[cfg(test)]
mod tests;
