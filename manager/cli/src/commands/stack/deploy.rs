//! `skep stack deploy` and `skep stack plan`.

use super::builds::BuildFlags;
use super::compose_files::{self, ProjectFlags, StackArgument};
use super::hooks;
use crate::args::choices::choice;
use crate::args::format::Format;
use crate::commands::configs;
use crate::commands::confirmation::ConfirmFlag;
use crate::commands::login::RegistryAuthFlag;
use crate::commands::progress::{Verbosity, WaitFlags, WaitTarget, wait_until_converged};
use crate::error::CliError;
use crate::render::stacks;
use crate::target::{Address, Target, warn_if_stale};
use crate::terminal::out;
use crate::views::convert_all;
use clap::{Arg, Args};
use common::config::{ConfigKind, NewConfig};
use common::image::ResolveImage;
use common::stack::{NetworkPlan, ServicePlan, StackSpec};
use common::{Name, NodeId};
use compose::Loaded;
use compose::model::Content;
use compose::spec::{DeclaredConfig, Specs};
use proto::v1;
use std::collections::BTreeSet;
use zeroize::Zeroizing;

/// The help texts are those of `stack deploy`; `describe_plan` replaces them for `stack plan`.
#[derive(Debug, Args)]
pub(crate) struct StackFlags {
    #[command(flatten)]
    project: ProjectFlags,
    /// Remove services that are no longer in the Compose files
    #[arg(long)]
    prune: bool,
    /// When to resolve image tags to their newest digest: always, changed (only if a service's
    /// `image:` is new or changed) or never
    #[arg(long, value_name = "WHEN", default_value = "always")]
    #[arg(value_parser = choice(ResolveImage::VALUES))]
    resolve_image: ResolveImage,
    /// Name of the stack, or the URL of a Compose file [default: `name` in the Compose file, or the
    /// name of its directory]
    #[arg(value_name = "STACK|URL")]
    stack: Option<StackArgument>,
    /// Only deploy these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Deploy {
    #[command(flatten)]
    flags: StackFlags,
    #[command(flatten)]
    builds: BuildFlags,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    waiting: WaitFlags,
    #[command(flatten)]
    registry_auth: RegistryAuthFlag,
}

#[derive(Debug, Args)]
pub(crate) struct Plan {
    #[command(flatten)]
    flags: StackFlags,
    /// Output format: table or json
    #[arg(long, default_value = "table")]
    format: Format,
}

pub(super) fn describe_plan(flag: Arg) -> Arg {
    match flag.get_id().as_str() {
        "prune" => flag.help("Include the services that `stack deploy --prune` would remove"),
        "services" => flag.help("Only plan these services and their dependencies"),
        _ => flag,
    }
}

/// `--prune` needs all services of the files, to determine which ones are no longer there.
fn check_prune(prune: bool, services: &[String]) -> Result<(), CliError> {
    if prune && !services.is_empty() {
        return Err(CliError::Usage(format!(
            "--prune cannot be used when only some services are deployed ({}): omit --prune, or \
             deploy all services",
            services.join(", ")
        )));
    }
    Ok(())
}

pub(super) async fn plan(target: &Target, given: Plan) -> Result<(), CliError> {
    let loaded = load(target, &given.flags)?;
    let deployment = Deployment::prepare(target, &given.flags, &loaded, DeployMode::Plan).await?;
    let plan = deployment.plan(target).await?;
    plan.warnings
        .iter()
        .chain(&plan.risks)
        .for_each(|it| out::warning(it));
    out::write(plan.render(given.format))
}

pub(super) async fn deploy(target: &Target, given: Deploy) -> Result<(), CliError> {
    let Deploy {
        flags,
        builds,
        confirm,
        waiting,
        registry_auth,
    } = given;
    let loaded = load(target, &flags)?;
    if compose_files::is_named_by_download(&flags.project, flags.stack.as_ref()) {
        confirm_existing_stack(target, &flags, &loaded, confirm).await?;
    }

    builds
        .run(target, &loaded, &registry_auth, waiting.verbosity())
        .await?;
    let deployment = Deployment::prepare(target, &flags, &loaded, DeployMode::Deploy).await?;
    let images = deployment
        .spec
        .services
        .iter()
        .map(|it| &it.task.container.image);
    registry_auth.apply(target, images).await?;

    let send = async |is_confirmed| {
        deployment
            .send(target, &deployment.spec, DeployMode::Deploy, is_confirmed)
            .await
    };
    let plan = if hooks::exist(&loaded.project) {
        // The user must be asked before a migration changes anything.
        let plan = deployment.plan(target).await?;
        let has_risks = !plan.risks.is_empty();
        if has_risks {
            confirm.confirm(plan.risks.iter().map(String::as_str))?;
        }
        hooks::run(target, &deployment, &plan, &loaded.project, &waiting).await?;
        if has_risks {
            send(true).await?
        } else {
            confirm.send(send).await?
        }
    } else {
        confirm.send(send).await?
    };
    plan.follow(target, &deployment.spec.name, &waiting).await
}

/// With the name of an existing stack, a file replaces its services and gets its volumes.
async fn confirm_existing_stack(
    target: &Target,
    flags: &StackFlags,
    loaded: &Loaded,
    confirm: ConfirmFlag,
) -> Result<(), CliError> {
    let name = &loaded.project.name;
    let listed = warn_if_stale(target.control().await?.list_stacks(v1::Empty {}).await?);
    if listed.stacks.iter().all(|it| it.name != *name) {
        return Ok(());
    }

    let deployment = Deployment::prepare(target, flags, loaded, DeployMode::Plan).await?;
    let plan = deployment.plan(target).await?;
    out::write(plan.render(Format::Table))?;

    let risk = format!(
        "the downloaded file changes the existing stack {name}; `-c URL NAME` chooses another name"
    );
    confirm.confirm(plan.risks.iter().chain([&risk]).map(String::as_str))
}

pub(super) async fn roll_back(
    target: &Target,
    stack: &Name,
    to: Option<u32>,
    confirm: ConfirmFlag,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let send = async |is_confirmed| {
        let request = v1::RollBackStackRequest {
            stack: stack.to_string(),
            to,
            is_confirmed,
        };
        Ok(warn_if_stale(
            target.control().await?.roll_back_stack(request).await?,
        ))
    };
    StackPlan::read(confirm.send(send).await?)?
        .follow(target, stack, waiting)
        .await
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeployMode {
    Plan,
    Deploy,
    /// With the versions of images that a plan has chosen.
    DeployResolved,
}

pub(super) struct StackPlan {
    pub(super) services: Vec<ServicePlan>,
    new_configs: Vec<String>,
    pub(super) networks: Vec<NetworkPlan>,
    reached: Vec<v1::ServiceRevision>,
    warnings: Vec<String>,
    risks: Vec<String>,
}

impl StackPlan {
    fn read(answer: v1::DeployStackResponse) -> Result<Self, CliError> {
        Ok(StackPlan {
            services: convert_all(answer.services)?,
            new_configs: answer.new_configs,
            networks: convert_all(answer.networks)?,
            reached: answer.reached,
            warnings: answer.warnings,
            risks: answer.risks,
        })
    }

    fn render(&self, format: Format) -> String {
        let StackPlan {
            services,
            new_configs,
            networks,
            ..
        } = self;
        stacks::plan(
            services,
            &stacks::PlanContext {
                new_configs,
                networks,
            },
            format,
        )
    }

    /// Prints the changes, and waits until they are complete.
    async fn follow(
        self,
        target: &Target,
        stack: &Name,
        waiting: &WaitFlags,
    ) -> Result<(), CliError> {
        self.warnings.iter().for_each(|it| out::warning(it));
        if waiting.verbosity() == Verbosity::Progress {
            out::write(self.render(Format::Table))?;
        }
        // A request without services would watch all services of the cluster.
        if waiting.detach || self.reached.is_empty() {
            return Ok(());
        }
        let watched = WaitTarget {
            what: format!("Stack {stack}"),
            command: format!("skep stack ps {stack}"),
            request: v1::WatchRequest {
                revisions: self.reached,
                ..Default::default()
            },
        };
        wait_until_converged(target, &watched, waiting.verbosity(), waiting.limit()).await
    }
}

fn load(target: &Target, flags: &StackFlags) -> Result<Loaded, CliError> {
    check_prune(flags.prune, &flags.services)?;
    let loaded = compose_files::load(&flags.project, flags.stack.as_ref(), &flags.services)?;
    if let Some(context) = &loaded.project.context {
        crate::commands::context::require(context, target.address())?;
    }
    Ok(loaded)
}

/// The Compose files, converted for the managers.
pub(super) struct Deployment {
    pub(super) spec: StackSpec,
    resolve_image: ResolveImage,
}

impl Deployment {
    async fn prepare(
        target: &Target,
        flags: &StackFlags,
        loaded: &Loaded,
        mode: DeployMode,
    ) -> Result<Self, CliError> {
        let declared = compose::spec::configs(loaded).map_err(compose_files::usage_error)?;
        let configs = read_configs(target, declared, mode).await?;
        let node = own_node(target).await?;
        let specs = compose::spec::services(loaded, node).map_err(compose_files::usage_error)?;
        specs
            .warnings
            .iter()
            .for_each(|it| out::warning(&it.to_string()));
        let Specs {
            services, networks, ..
        } = specs;
        let name = loaded
            .project
            .name
            .parse()
            .expect("the loader has checked the name");
        let (prune, is_partial) = (flags.prune, !flags.services.is_empty());
        let spec = StackSpec {
            name,
            services,
            configs,
            networks,
            prune,
            is_partial,
            node,
        };
        Ok(Deployment {
            spec,
            resolve_image: flags.resolve_image,
        })
    }

    async fn plan(&self, target: &Target) -> Result<StackPlan, CliError> {
        self.send(target, &self.spec, DeployMode::Plan, false).await
    }

    pub(super) async fn send(
        &self,
        target: &Target,
        spec: &StackSpec,
        mode: DeployMode,
        is_confirmed: bool,
    ) -> Result<StackPlan, CliError> {
        let resolve = if mode == DeployMode::DeployResolved {
            ResolveImage::Never
        } else {
            self.resolve_image
        };
        let request = v1::DeployStackRequest {
            spec: Some(v1::StackSpec::from(spec)),
            plan_only: mode == DeployMode::Plan,
            resolve_image: v1::ResolveImage::from(resolve).into(),
            is_confirmed,
        };
        let answer = warn_if_stale(target.control().await?.deploy_stack(request).await?);
        StackPlan::read(answer)
    }
}

/// The node that has the files to which relative paths refer. Over a remote connection, `self` is
/// the manager that answers, and the files are on another machine.
async fn own_node(target: &Target) -> Result<Option<NodeId>, CliError> {
    match target.address() {
        Address::Socket(_) => {}
        Address::Ssh(_) | Address::Operator(_) => return Ok(None),
    }

    let request = v1::ListNodesRequest {
        nodes: vec!["self".to_owned()],
    };
    let answer = warn_if_stale(target.control().await?.list_nodes(request).await?);
    let node = answer.nodes.into_iter().next().and_then(|it| it.node);
    Ok(node.map(|it| NodeId(it.id)))
}

/// Reads the content of configs and secrets, and encrypts the secrets.
async fn read_configs(
    target: &Target,
    declared: Vec<DeclaredConfig>,
    mode: DeployMode,
) -> Result<Vec<NewConfig>, CliError> {
    if declared.is_empty() {
        return Ok(Vec::new());
    }
    let key = configs::sealing_key(target).await?;
    let (secrets, mut of_stack) = (configs::list(target, ConfigKind::Secret).await?, Vec::new());
    for DeclaredConfig {
        kind,
        name,
        labels,
        content,
    } in declared
    {
        let is_generated = content == Content::GeneratedPassword;
        if is_generated && secrets.iter().any(|it| it.name == name) {
            continue;
        }
        let config = configs::new_config(&key, kind, (name, labels), &read(kind, &content)?)?;
        if is_generated && mode == DeployMode::Deploy {
            // It does not belong to the stack: a database keeps its password after `stack rm`.
            target
                .control()
                .await?
                .create_config(v1::CreateConfigRequest::from(&config))
                .await?;
            out::note(&format!("Generated the secret {}", config.name));
        } else {
            of_stack.push(config);
        }
    }
    Ok(of_stack)
}

/// The configs and secrets of a stack, such as `secret db-password`. All versions have the same
/// name.
pub(super) async fn config_names(target: &Target, stack: &Name) -> Result<Vec<String>, CliError> {
    let mut found = Vec::new();
    for kind in [ConfigKind::Secret, ConfigKind::Config] {
        let mut configs = configs::list(target, kind).await?;
        configs.retain(|it| it.stack.as_ref() == Some(stack));
        let names: BTreeSet<Name> = configs.into_iter().map(|it| it.name).collect();
        found.extend(names.iter().map(|it| format!("{kind} {it}")));
    }
    Ok(found)
}

fn read(kind: ConfigKind, content: &Content) -> Result<Zeroizing<Vec<u8>>, CliError> {
    match content {
        Content::File(path) => configs::read(kind, path),
        Content::GeneratedPassword => {
            // Hexadecimal digits need no escaping in URLs and configuration files.
            let random = Zeroizing::new(runtime::clock::random_bytes::<16>());
            Ok(Zeroizing::new(
                format!("{:032x}", u128::from_le_bytes(*random)).into_bytes(),
            ))
        }
        Content::Environment { value, .. } | Content::Inline(value) => {
            Ok(Zeroizing::new(value.reveal().to_vec()))
        }
    }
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
        assert!(error.contains("omit --prune"), "{error}");
    }
}
