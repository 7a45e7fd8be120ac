//! Followed repositories: the calls of users, and the look that the leader takes each minute.

use super::git::Git;
use super::{Checkout, Purpose, StackBuildOptions};
use crate::connection::Client;
use crate::error::Error;
use crate::views::convert_all;
use common::command::Risks;
use common::stack::git::{GitSource, RepositoryCheck, RepositoryView};
use proto::v1;
use std::collections::BTreeMap;

/// The errors with these words are about a file that was not read, so they quote nothing of it.
const UNREAD_FILE: [&str; 2] = ["cannot decrypt it", "leads out of the repository"];

/// The deployment of the folders of one commit.
struct Round<'a> {
    client: &'a Client,
    /// The repository as it was before the commit was read.
    repository: &'a RepositoryView,
    checkout: &'a Checkout,
    /// A stack has lost its folder. A new folder may then be the same application, renamed.
    has_orphans: bool,
}

impl Client {
    /// Returns the followed repositories with their keys.
    pub async fn repositories(&self) -> Result<Vec<RepositoryView>, Error> {
        let response = self
            .control()
            .await?
            .list_repositories(v1::Empty {})
            .await?;
        Ok(convert_all(self.read(response).repositories)?)
    }

    /// Deploys the folders that have changed. If the repository has a `check`, and still the commit
    /// of that, this neither downloads anything nor calls the cluster.
    pub async fn look_at_repository(
        &self,
        repository: &RepositoryView,
    ) -> Result<RepositoryCheck, Error> {
        let source = &repository.source;
        let git = Git::new(&repository.keys)?;

        let newest = git.newest_commit(source).await?;
        if let Some(known) = repository
            .check
            .clone()
            .filter(|it| it.commit == Some(newest))
        {
            return Ok(RepositoryCheck {
                failure: None,
                ..known
            });
        }

        let checkout = Checkout::new(git, source).await?;
        let refused = match checkout.stack_folders(source) {
            Ok(folders) => self.deploy_folders(repository, &checkout, folders).await?,
            Err(error) => [(source.clone(), error.to_string())].into(),
        };

        Ok(RepositoryCheck {
            commit: Some(checkout.commit),
            failure: None,
            refused,
        })
    }

    /// Returns the folders that are not deployed, with the reasons. None holds up the others.
    async fn deploy_folders(
        &self,
        repository: &RepositoryView,
        checkout: &Checkout,
        folders: Vec<GitSource>,
    ) -> Result<BTreeMap<GitSource, String>, Error> {
        let mut refused = BTreeMap::new();

        for stack in self.stacks().await? {
            let name = &stack.name;
            if let Some(origin) = repository.stacks.get(name)
                && !folders.contains(&origin.source)
            {
                let reason = format!(
                    "its folder is gone, but {name} still runs. If you have renamed the folder, \
                     add `name: {name}` to its file, which keeps the data. If you want to end the \
                     application, run `skep stack rm {name}`"
                );
                refused.insert(origin.source.clone(), reason);
            }
        }

        let round = Round {
            client: self,
            repository,
            checkout,
            has_orphans: !refused.is_empty(),
        };
        for folder in folders {
            if let Err(error) = Box::pin(round.deploy(&folder)).await {
                refused.insert(folder, checkout.without_root(&round.describe(&error)));
            }
        }
        Ok(refused)
    }
}

impl Round<'_> {
    /// Viewers and alerts get this text, and the errors of a file may quote what was decrypted.
    fn describe(&self, error: &Error) -> String {
        let Error::Compose(problems) = error else {
            return error.to_string();
        };
        let is_unread =
            |it: &compose::Problem| UNREAD_FILE.iter().any(|text| it.text.contains(text));

        if self.repository.keys.age.is_none() {
            error.to_string()
        } else if let Some(problem) = problems.found.iter().find(|it| is_unread(it)) {
            problem.to_string()
        } else {
            let place = problems.found.iter().find_map(|it| it.at.as_deref());
            let place = place.unwrap_or("a file");
            format!("{place} has an error, which `skep stack deploy` of this folder shows")
        }
    }

    async fn deploy(&self, folder: &GitSource) -> Result<(), Error> {
        let client = self.client;
        let (loaded, mut options) = self.checkout.load(client, folder).await?;
        let git = options.git.as_mut().expect("it is from a checkout");

        let mut stacks = self.repository.stacks.iter();
        match stacks.find(|(name, _)| name.as_str() == loaded.project.name) {
            Some((_, known)) if known.has_same_files(&git.origin) => return Ok(()),
            Some((_, known)) => git.previous_commit = Some(known.commit.clone()),
            None if self.has_orphans => return Err(Error::MayBeRenamed),
            None => {}
        }
        git.is_automatic = true;

        // No user is there to add `--build` for an image that Docker Compose has built.
        let build_options = StackBuildOptions {
            replaces_foreign: true,
            ..StackBuildOptions::default()
        };

        // A commit that the cluster refuses must build no image and create no secret.
        let builds = client.due_builds(&loaded, &build_options).await?;
        let tags = Vec::from_iter(builds.iter().flat_map(|it| &it.options.tags));
        let planned = client
            .prepare_stack(&loaded, options.clone(), Purpose::Plan)
            .await?;

        let risks = planned.plan(&tags).await?.risks;
        if !risks.is_empty() {
            return Err(Error::Unconfirmed { risks });
        }

        for image in builds {
            client.build_image(image).await?.finish().await?;
        }
        let stack = client
            .prepare_stack(&loaded, options, Purpose::Deploy)
            .await?;
        stack.deploy(Risks::Refuse).await.map(drop)
    }
}
