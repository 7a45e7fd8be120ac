//! `skep up` and `skep plan`, which are also spelled `skep stack deploy` and `skep stack plan`.

use super::builds::BuildFlags;
use super::compose_files::{ProjectFlags, StackArgument, has_file_flags};
use super::{compose_projects, outcome, watch};
use crate::args::choices::choice;
use crate::args::format::Format;
use crate::commands::backup::with_progress;
use crate::commands::confirmation::ConfirmFlag;
use crate::commands::context;
use crate::commands::login::RegistryAuthFlag;
use crate::commands::waiting::WaitFlags;
use crate::error::CliError;
use crate::render::stacks::{self, PlanContext};
use crate::terminal::out;
use crate::terminal::progress::Verbosity;
use clap::{Arg, Args};
use client::Client;
use client::stack::{
    Accepted, Checkout, ComposeFiles, DeployOptions, PreparedStack, Purpose, StackPlan,
};
use common::Name;
use common::container::ImageShare;
use common::image::ResolveImage;
use common::stack::git::GitSource;
use compose::Loaded;
use std::time::Instant;

/// The values of `--pull`, which has them from `docker compose up`.
const PULL_POLICIES: &[(&str, ResolveImage)] = &[
    ("always", ResolveImage::Always),
    ("missing", ResolveImage::Missing),
];

// The help texts are those of a deployment. `describe_plan` replaces them for a plan.
#[derive(Debug, Args)]
pub(crate) struct StackFlags {
    #[command(flatten)]
    project: ProjectFlags,
    /// Remove services that are no longer in the Compose files
    #[arg(long = "remove-orphans", visible_alias = "prune")]
    prune: bool,
    /// Treat warnings about the Compose files as errors
    #[arg(long)]
    strict: bool,
    /// Get the newest version of each image from its registry. Without this option, only missing
    /// images are pulled
    #[arg(long, value_name = "POLICY", num_args = 0..=1, default_missing_value = "always")]
    #[arg(value_parser = choice(PULL_POLICIES), conflicts_with = "resolve_image")]
    pull: Option<ResolveImage>,
    /// When to look up the version of an image, as in Docker Swarm: always, changed (only if a
    /// service's `image:` is new or changed) or never [default: missing]
    #[arg(long, value_name = "WHEN")]
    #[arg(value_parser = choice(ResolveImage::VALUES))]
    resolve_image: Option<ResolveImage>,
    /// Whether nodes copy images from other nodes, for all services: prefer (other nodes first,
    /// then the registry), only (other nodes only) or never (registry only)
    #[arg(long, value_name = "POLICY", value_parser = choice(ImageShare::VALUES))]
    image_share: Option<ImageShare>,
}

// What to deploy. These are the arguments of `stack deploy`, and `up` has only the services.
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// Name of the stack, or the URL of a git repository [default: `name` in the Compose file,
    /// or the name of its directory]
    #[arg(value_name = "STACK|URL")]
    pub(super) stack: Option<StackArgument>,
    /// Only deploy these services and their dependencies
    #[arg(value_name = "SERVICE")]
    pub(super) services: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Deploy {
    #[command(flatten)]
    flags: StackFlags,
    #[command(flatten)]
    builds: BuildFlags,
    #[command(flatten)]
    pub(super) confirm: ConfirmFlag,
    #[command(flatten)]
    pub(super) waiting: WaitFlags,
    #[command(flatten)]
    registry_auth: RegistryAuthFlag,
}

#[derive(Debug, Args)]
pub(crate) struct Plan {
    #[command(flatten)]
    flags: StackFlags,
    #[command(flatten)]
    builds: BuildFlags,
    /// Output format: table or json
    #[arg(long, default_value = "table")]
    format: Format,
}

pub(super) fn describe_plan(flag: Arg) -> Arg {
    match flag.get_id().as_str() {
        "prune" => flag.help("Plan to remove the services that are no longer in the Compose files"),
        "build" => flag.help("Plan to build all images, even if their files have not changed"),
        "pull" => flag.help("Plan to get the newest version of each image from its registry"),
        "no_build" => flag.help("Plan to build no images"),
        "build_on" | "build_memory" => flag.hide(true),
        "services" => flag.help("Only plan these services and their dependencies"),
        _ => flag,
    }
}

/// `--prune` needs all services of the files, to determine which ones are no longer there.
fn check_prune(prune: bool, services: &[String]) -> Result<(), CliError> {
    if prune && !services.is_empty() {
        return Err(CliError::Usage(format!(
            "--remove-orphans needs all services, but you have named only {}. Leave out one or the \
             other",
            services.join(", ")
        )));
    }
    Ok(())
}

/// What a deployment has changed.
pub(super) struct Deployed {
    pub(super) stack: Name,
    pub(super) plan: StackPlan,
}

/// The loaded files of a stack, and how to deploy them.
struct Project {
    loaded: Loaded,
    options: DeployOptions,
    /// The files of a repository exist only as long as this does.
    _checkout: Option<Checkout>,
}

impl StackFlags {
    async fn load(&self, client: &Client, target: &Target) -> Result<Project, CliError> {
        let client = &self.project.select(client);
        let mut files = ComposeFiles {
            services: target.services.clone(),
            is_strict: self.strict,
            ..client.project().clone()
        };

        let mut project = match &target.stack {
            Some(StackArgument::Git(source)) => Project::from_git(client, &files, source).await?,
            Some(StackArgument::Name(name)) => {
                check_is_no_service(client, &files, name)?;
                files.stack = Some(name.clone());
                self.load_files(client, &files)?
            }
            None => self.load_files(client, &files)?,
        };
        if let Some(resolve_image) = self.pull.or(self.resolve_image) {
            project.options.resolve_image = resolve_image;
        }
        project.options.image_share = self.image_share;

        if let Some(context) = &project.loaded.project.context {
            context::require(context, client.address())?;
        }
        if target.stack.is_none() && files.stack.is_none() {
            compose_projects::check_defaults(client, &project.loaded).await?;
        }
        Ok(project)
    }

    fn load_files(&self, client: &Client, files: &ComposeFiles) -> Result<Project, CliError> {
        check_prune(self.prune, &files.services)?;

        Ok(Project {
            loaded: client.load_compose_files(files)?,
            options: DeployOptions {
                prune: self.prune,
                is_partial: !files.services.is_empty(),
                ..DeployOptions::default()
            },
            _checkout: None,
        })
    }
}

/// Under Compose, `up db` means a service. Here, it would deploy a second copy of the whole file,
/// with empty volumes. Swarm's own command always has `-c`.
fn check_is_no_service(client: &Client, files: &ComposeFiles, name: &Name) -> Result<(), CliError> {
    if has_file_flags(files) {
        return Ok(());
    }

    let as_service = ComposeFiles {
        services: vec![name.to_string()],
        ..files.clone()
    };
    match client.silent().load_compose_files(&as_service) {
        Ok(loaded) if loaded.project.name != name.as_str() => Err(CliError::Usage(format!(
            "{name} is a service in this Compose file, but this argument names the stack\n  To \
             deploy the service: skep up {name}\n  To give the stack that name: skep up -p {name}"
        ))),
        Ok(_) | Err(_) => Ok(()),
    }
}

impl Project {
    async fn from_git(
        client: &Client,
        files: &ComposeFiles,
        source: &GitSource,
    ) -> Result<Project, CliError> {
        let has_flags = has_file_flags(files) || files.is_strict || files.stack.is_some();
        if has_flags || !files.services.is_empty() {
            return Err(CliError::usage(
                "a commit is deployed as it is: choose files and profiles in its `.env`, with \
                 COMPOSE_FILE and COMPOSE_PROFILES",
            ));
        }

        let checkout = with_progress("reading the repository", client.check_out(source)).await?;
        let (loaded, options) = checkout.load(client, source).await?;
        Ok(Project {
            loaded,
            options,
            _checkout: Some(checkout),
        })
    }

    async fn prepare(&self, client: &Client, purpose: Purpose) -> Result<PreparedStack, CliError> {
        let options = self.options.clone();
        Ok(client.prepare_stack(&self.loaded, options, purpose).await?)
    }
}

pub(super) async fn plan(client: &Client, given: &Plan, target: &Target) -> Result<(), CliError> {
    let project = given.flags.load(client, target).await?;
    let stack = project.prepare(client, Purpose::Plan).await?;

    let builds = given.builds.due(client, &project.loaded).await?;
    let tags = builds.iter().filter_map(|it| it.options.tags.first());
    let images: Vec<_> = tags.collect();
    let plan = stack.plan(&images).await?;

    out::warnings(&plan.warnings);
    out::warnings(&plan.risks);

    out::write(stacks::builds(images.into_iter(), given.format))?;
    print_plan(&plan, given.format)
}

pub(super) async fn deploy(
    client: &Client,
    given: &Deploy,
    target: &Target,
) -> Result<Deployed, CliError> {
    let Deploy {
        flags,
        builds,
        confirm,
        waiting,
        registry_auth,
    } = given;

    let project = flags.load(client, target).await?;
    if project.options.git.is_some() {
        confirm_existing_stack(client, &project, *confirm).await?;
    }

    builds
        .run(client, &project.loaded, registry_auth, waiting.verbosity())
        .await?;
    let stack = project.prepare(client, Purpose::Deploy).await?;
    registry_auth.apply(client, stack.images()).await?;

    let send = async |risks| stack.deploy(risks).await;
    let accepted = confirm.send(send).await?;

    follow(client, stack.name(), &accepted, waiting).await?;
    Ok(Deployed {
        stack: stack.name().clone(),
        plan: accepted.plan,
    })
}

pub(super) async fn roll_back(
    client: &Client,
    stack: &Name,
    to: client::stack::RollbackTarget,
    confirm: ConfirmFlag,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let send = async |risks| client.roll_back_stack(stack, to, risks).await;
    let accepted = confirm.send(send).await?;

    follow(client, stack, &accepted, waiting).await
}

/// With the name of an existing stack, a commit replaces its services and gets its volumes.
async fn confirm_existing_stack(
    client: &Client,
    project: &Project,
    confirm: ConfirmFlag,
) -> Result<(), CliError> {
    let name = &project.loaded.project.name;
    let stacks = client.stacks().await?;
    if stacks.iter().all(|it| it.name.as_str() != name) {
        return Ok(());
    }

    let stack = project.prepare(client, Purpose::Plan).await?;
    let plan = stack.plan(&[]).await?;
    print_plan(&plan, Format::Table)?;

    let mut risks = plan.risks;
    risks.push(format!("the existing stack {name} gets this commit"));
    confirm.confirm(&risks)
}

/// Prints the changes, and waits until they are complete.
async fn follow(
    client: &Client,
    stack: &Name,
    accepted: &Accepted,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let started = Instant::now();

    out::warnings(&accepted.plan.warnings);
    if waiting.verbosity() == Verbosity::Progress {
        print_plan(&accepted.plan, Format::Table)?;
    }

    if waiting.detach {
        return Ok(());
    }
    watch::follow(client, stack, &accepted.deployment, waiting).await?;

    let is_deployed = |name: &Name| {
        let mut planned = accepted.plan.services.iter();
        planned.any(|it| it.name == *name && it.action.is_deployed())
    };
    outcome::report(client, stack, is_deployed, started, waiting.verbosity()).await?;

    if accepted.deployment.is_takeover() && waiting.verbosity() == Verbosity::Progress {
        out::note(
            "the containers of Docker Compose are stopped, even after a reboot. They are kept so \
             that you can go back, but `docker compose up` would now run the application twice",
        );
    }
    Ok(())
}

fn print_plan(plan: &StackPlan, format: Format) -> Result<(), CliError> {
    let context = PlanContext {
        new_configs: &plan.new_configs,
        networks: &plan.networks,
    };
    out::write(stacks::plan(&plan.services, &context, format))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prune_requires_all_services() {
        let web = ["web".to_owned()];
        assert!(check_prune(true, &[]).is_ok());
        assert!(check_prune(false, &web).is_ok());
        let error = check_prune(true, &web)
            .expect_err("only one service")
            .to_string();
        assert!(error.contains("named only web"), "{error}");
    }
}
