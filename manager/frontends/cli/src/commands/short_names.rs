//! Short names of services and volumes, such as `web` for `notes_web`. A `container_name` is
//! one too, and so is Compose's name for a container, such as `notes-web-1`.
//!
//! Only the command line has them. A program that asks the managers whether `web` exists must not
//! get another service.

use super::stack::project_name;
use crate::error::CliError;
use client::Client;
use common::Name;
use common::service::{STACK_DIRECTORY_LABEL, ServiceSpec};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// What a short name can mean.
pub(super) struct ShortNames {
    /// The name of each service, and its stack.
    services: Vec<(Name, Option<Name>)>,
    /// The `container_name` of each service that has one.
    container_names: BTreeMap<Name, String>,
    project: Project,
}

/// The Compose file in the current directory.
enum Project {
    None,
    Stack(Name),
    /// It is invalid, or meant for another cluster. So a short name could mean the wrong service.
    Unusable,
}

/// Returns the full name of a service or of a task, such as `web.2`.
pub(super) async fn expand(client: &Client, given: &str) -> Result<String, CliError> {
    ShortNames::load(client).await?.expand(given)
}

pub(super) async fn expand_all(client: &Client, given: &[String]) -> Result<Vec<String>, CliError> {
    if given.is_empty() {
        return Ok(Vec::new());
    }

    let names = ShortNames::load(client).await?;
    given.iter().map(|it| names.expand(it)).collect()
}

/// Returns the full name of a volume of the stack in the current directory. Elsewhere the managers
/// only suggest it, because a command for the data of the wrong stack may be hard to undo.
pub(super) async fn expand_volume(client: &Client, given: &str) -> Result<String, CliError> {
    let Ok(Some(stack)) = project_name(client) else {
        return Ok(given.to_owned());
    };
    if given.starts_with("./") {
        return expand_path(client, &stack, given).await;
    }
    let full = format!("{stack}_{given}");

    // A volume that was removed can still be restored.
    let client = client.silent();
    let volumes = client.volumes(&[]).await?;
    let snapshots = client.backup_status().await.map(|it| it.snapshots);

    let mut names: Vec<String> = volumes.into_iter().map(|it| it.name).collect();
    let saved = snapshots.into_iter().flatten().flat_map(|it| it.volumes);
    names.extend(saved.map(|it| it.to_string()));
    let exists = |name: &str| names.iter().any(|it| it == name);

    if exists(&full) && !exists(given) {
        return Ok(full);
    }
    Ok(given.to_owned())
}

/// Returns where the nodes have a relative path of the stack, such as `./uploads`.
async fn expand_path(client: &Client, stack: &Name, given: &str) -> Result<String, CliError> {
    let services = client.silent().stack_services(stack).await?;
    let mut labels = services.iter().map(|it| &it.service.spec.labels);
    let Some(directory) = labels.find_map(|it| it.get(STACK_DIRECTORY_LABEL)) else {
        return Ok(given.to_owned());
    };

    let path: PathBuf = Path::new(directory).join(given).components().collect();
    Ok(path.display().to_string())
}

impl ShortNames {
    pub(super) async fn load(client: &Client) -> Result<ShortNames, CliError> {
        let views = client.silent().services().await?.value;
        let specs = Vec::from_iter(views.into_iter().map(|it| it.service.spec));
        let named = |it: &ServiceSpec| Some((it.name.clone(), it.task.container.name.clone()?));

        Ok(ShortNames {
            container_names: specs.iter().filter_map(named).collect(),
            services: specs.into_iter().map(|it| (it.name, it.stack)).collect(),
            project: match project_name(client) {
                Ok(found) => found.map_or(Project::None, Project::Stack),
                Err(_) => Project::Unusable,
            },
        })
    }

    /// Returns the services of the stack in the current directory.
    pub(super) fn of_project(&self) -> Vec<String> {
        let in_project = self
            .services
            .iter()
            .filter(|(_, stack)| self.is_project(stack.as_ref()));
        in_project.map(|(name, _)| name.to_string()).collect()
    }

    /// A text that is no short name stays as it is, because it may be an ID.
    pub(super) fn expand(&self, given: &str) -> Result<String, CliError> {
        if let Some(service) = self.find(given)? {
            return Ok(service.to_string());
        }

        if let Some((service, task)) = given.split_once('.')
            && let Some(service) = self.find(service)?
        {
            return Ok(format!("{service}.{task}"));
        }
        let task = self.task_with_compose_name(given);
        Ok(task.unwrap_or_else(|| given.to_owned()))
    }

    /// Returns `notes_web.2` for `notes-web-2`, unless that name could mean several services.
    fn task_with_compose_name(&self, given: &str) -> Option<String> {
        let (prefix, slot) = given.rsplit_once('-')?;
        let slot: u32 = slot.parse().ok()?;

        let has_prefix = |(name, stack): &&(Name, Option<Name>)| {
            let key_in = |stack: &Name| prefix.strip_prefix(stack.as_str())?.strip_prefix('-');
            stack.as_ref().is_some_and(|stack| {
                key_in(stack).is_some_and(|key| name.as_str() == format!("{stack}_{key}"))
            })
        };

        match Vec::from_iter(self.services.iter().filter(has_prefix))[..] {
            [(name, _)] => Some(format!("{name}.{slot}")),
            _ => None,
        }
    }

    /// Whether a stack has this name, and no service does.
    pub(super) fn is_only_stack(&self, name: &str) -> bool {
        let mut stacks = self.services.iter().filter_map(|(_, stack)| stack.as_ref());
        let mut services = self.services.iter().map(|(service, _)| service);

        stacks.any(|it| it.as_str() == name) && services.all(|it| it.as_str() != name)
    }

    /// Like [`ShortNames::expand`], but does not guess outside the project's directory. A second
    /// `skep service rm web` must not remove the `web` of a stack.
    pub(super) fn expand_for_removal(&self, given: &str) -> Result<String, CliError> {
        let full = self.expand(given)?;
        if full == given || self.of_project().contains(&full) {
            return Ok(full);
        }

        let text = format!("no such service: {given}; did you mean {full}?");
        Err(CliError::Failed(text))
    }

    fn find(&self, given: &str) -> Result<Option<&Name>, CliError> {
        if let Some((name, _)) = self
            .services
            .iter()
            .find(|(name, _)| name.as_str() == given)
        {
            return Ok(Some(name));
        }

        let has_short_name = |(name, stack): &&(Name, Option<Name>)| {
            let is_in_stack = |it: &Name| name.as_str() == format!("{it}_{given}");
            stack.as_ref().is_some_and(is_in_stack)
                || self.container_names.get(name).is_some_and(|it| it == given)
        };
        let mut found: Vec<_> = self.services.iter().filter(has_short_name).collect();

        // In the directory of a stack, a name never means a service of another one.
        if !matches!(self.project, Project::None) {
            found.retain(|(_, stack)| self.is_project(stack.as_ref()));
        }

        match found[..] {
            [] => Ok(None),
            [(name, _)] => Ok(Some(name)),
            [..] => {
                let names: Vec<&str> = found.iter().map(|(name, _)| name.as_str()).collect();
                let text = format!("several stacks have {given}: choose {}", names.join(" or "));
                Err(CliError::Failed(text))
            }
        }
    }

    fn is_project(&self, stack: Option<&Name>) -> bool {
        matches!(&self.project, Project::Stack(name) if Some(name) == stack)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_directory_of(project: Option<&str>) -> ShortNames {
        let name = |text: &str| text.parse::<Name>().unwrap();
        let service = |full: &str| {
            (
                name(full),
                full.split_once('_').map(|(stack, _)| name(stack)),
            )
        };

        let all = ["cache", "notes_cache", "notes_web", "shop_db", "shop_web"];
        ShortNames {
            services: all.map(service).into(),
            container_names: [(name("shop_db"), "postgres".to_owned())].into(),
            project: project.map_or(Project::None, |it| Project::Stack(name(it))),
        }
    }

    fn text(result: Result<String, CliError>) -> String {
        result.unwrap_or_else(|it| it.to_string())
    }

    #[test]
    fn a_short_name_means_one_service() {
        let cases = [
            (Some("notes"), "web", "notes_web"),
            (Some("notes"), "web.2", "notes_web.2"),
            (Some("notes"), "shop_web", "shop_web"),
            (Some("notes"), "cache", "cache"),
            (Some("notes"), "db", "db"),
            (Some("not-deployed"), "db", "db"),
            (None, "db.rasp2", "shop_db.rasp2"),
            (
                None,
                "web",
                "several stacks have web: choose notes_web or shop_web",
            ),
            (None, "postgres", "shop_db"),
            (None, "shop-web-2", "shop_web.2"),
            (None, "shop-web-x", "shop-web-x"),
            (None, "4fer2", "4fer2"),
        ];
        for (project, given, expected) in cases {
            assert_eq!(text(in_directory_of(project).expand(given)), expected);
        }
    }

    #[test]
    fn a_removal_does_not_guess_the_stack() {
        let remove = |project| text(in_directory_of(project).expand_for_removal("db"));

        assert_eq!(remove(Some("shop")), "shop_db");
        assert_eq!(remove(None), "no such service: db; did you mean shop_db?");
    }
}
