//! One commit of a git repository, in a temporary folder.
//!
//! Its stacks are deployed as from a laptop, but get no variable and no file of this machine. So a
//! commit means the same, whichever leader or user deploys it.

use super::builds::digest_of_build;
use super::git::{Git, private_folder};
use super::prepared::read_secret_file;
use super::{ComposeFiles, DeployOptions};
use crate::build::{Context, Dockerfile};
use crate::connection::Client;
use crate::error::Error;
use common::container::{Access, MountSource};
use common::secret::Secret;
use common::stack::git::{GitDeployment, GitOrigin, GitSource};
use compose::Loaded;
use compose::model::Content;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// git's own files are beside the checkout, so that no build context has them.
const GIT_DIR: &str = "--git-dir=../../git";

/// One commit of a git repository, in a temporary folder.
#[derive(Debug)]
pub struct Checkout {
    git: Git,
    /// The top of the repository. It has its name, which is the default for a stack there.
    root: PathBuf,
    pub commit: String,
    _temporary: TempDir,
}

/// The paths that a deployment reads beside its Compose files and env files.
#[derive(Default)]
struct Inputs {
    /// An edit of these changes the stack.
    deployed: Vec<PathBuf>,
    /// These are only the first content of data.
    initial_data: Vec<PathBuf>,
    of_builds: Vec<PathBuf>,
}

impl Client {
    /// Downloads the newest commit. If the cluster follows the repository, this uses its keys.
    pub async fn check_out(&self, source: &GitSource) -> Result<Checkout, Error> {
        let mut followed = self.repositories().await?.into_iter();
        let keys = followed
            .find(|it| it.source.includes(source))
            .map(|it| it.keys);

        Checkout::new(Git::new(&keys.unwrap_or_default())?, source).await
    }
}

impl Checkout {
    pub(super) async fn new(git: Git, source: &GitSource) -> Result<Checkout, Error> {
        let temporary = private_folder(&std::env::temp_dir()).map_err(Error::TemporaryFolder)?;
        let directory = format!("files/{}", source.repository_name());

        let mut clone = vec!["clone", "--quiet", "--depth=1", "--separate-git-dir=git"];
        clone.extend(["--config", "core.autocrlf=false"]);
        clone.extend(
            source
                .reference()
                .into_iter()
                .flat_map(|it| ["--branch", it]),
        );
        clone.extend(["--", source.url(), &directory]);
        git.run(temporary.path(), &clone).await?;

        let root = temporary.path().join(directory);
        fs::remove_file(root.join(".git")).map_err(Error::TemporaryFolder)?;
        let commit = git.run(&root, &[GIT_DIR, "rev-parse", "HEAD"]).await?;

        Ok(Checkout {
            git,
            root,
            commit: commit.trim().to_owned(),
            _temporary: temporary,
        })
    }

    /// Returns the folder itself if it has a Compose file, and otherwise those in it that have one.
    pub(super) fn stack_folders(&self, source: &GitSource) -> Result<Vec<GitSource>, Error> {
        let directory = self.directory_of(source)?;
        let has_stack = |path: &Path| compose::MAIN_FILES.iter().any(|it| path.join(it).exists());
        if has_stack(&directory) {
            return Ok(vec![source.clone()]);
        }

        let mut folders = Vec::new();
        for entry in fs::read_dir(&directory).map_err(Error::TemporaryFolder)? {
            let entry = entry.map_err(Error::TemporaryFolder)?;
            let name = entry.file_name().to_string_lossy().into_owned();

            // For example, `.devcontainer` has a Compose file too.
            if !name.starts_with('.') && has_stack(&entry.path()) {
                folders.extend(source.subfolder(&name));
            }
        }

        folders.sort();
        if folders.is_empty() {
            return Err(Error::NoStackInRepository(source.to_string()));
        }
        Ok(folders)
    }

    /// Loads the stack in a folder, and returns the options for its deployment by a user.
    pub async fn load(
        &self,
        client: &Client,
        folder: &GitSource,
    ) -> Result<(Loaded, DeployOptions), Error> {
        let files = ComposeFiles {
            project_directory: Some(self.directory_of(folder)?),
            checkout: Some(self.root.clone()),
            age_key_file: self.git.age_key_file(),
            ..ComposeFiles::default()
        };
        let mut loaded = match client.load_compose_files(&files) {
            Err(Error::NoComposeFile) => {
                return Err(Error::NoStackInRepository(folder.to_string()));
            }
            result => result?,
        };

        // `.env` is often not committed, and a blank string could replace a password.
        loaded.require_variables().map_err(Error::Compose)?;

        let inputs = Inputs::of(&loaded);
        for path in inputs
            .deployed
            .iter()
            .chain(&inputs.initial_data)
            .chain(&inputs.of_builds)
        {
            check_is_inside(&self.root, path)?;
        }
        self.read_secrets(&mut loaded)?;

        let git = GitDeployment {
            origin: self.origin(client, folder, &loaded, &inputs).await?,
            is_automatic: false,
            previous_commit: None,
        };
        let options = DeployOptions {
            prune: true,
            git: Some(git),
            ..DeployOptions::default()
        };
        Ok((loaded, options))
    }

    /// Opens the folder for `build: URL#BRANCH:FOLDER`.
    pub(crate) fn build_context(
        &self,
        folder: &GitSource,
        mut dockerfile: Dockerfile,
    ) -> Result<Context, Error> {
        let directory = self.root.join(folder.folder());

        let mut name = None;
        if let Dockerfile::File(Some(path)) = &mut dockerfile {
            *path = directory.join(&*path);
            name = Some(path.as_path());
        }
        for path in paths_of_build(&directory, name) {
            check_is_inside(&self.root, &path)?;
        }

        Context::open(&directory, dockerfile)
    }

    /// Replaces the temporary paths in a text, so that it is the same for each checkout.
    pub(super) fn without_root(&self, text: &str) -> String {
        let parent = self.root.parent().unwrap_or(&self.root);
        text.replace(&format!("{}/", parent.display()), "")
    }

    fn directory_of(&self, source: &GitSource) -> Result<PathBuf, Error> {
        let directory = self.root.join(source.folder());
        check_is_inside(&self.root, &directory)?;

        if !directory.is_dir() {
            return Err(Error::NoStackInRepository(source.to_string()));
        }
        Ok(directory)
    }

    /// Only the checkout has the key for encrypted files, so it reads them itself.
    fn read_secrets(&self, loaded: &mut Loaded) -> Result<(), Error> {
        for secret in loaded.project.secrets.values_mut() {
            if let Some(Content::File(path)) = &secret.content {
                let plaintext = read_secret_file(path, self.git.age_key_file().as_deref())?;
                secret.content = Some(Content::Inline(Secret::new(plaintext.to_vec())));
            }
        }
        Ok(())
    }

    async fn origin(
        &self,
        client: &Client,
        folder: &GitSource,
        loaded: &Loaded,
        inputs: &Inputs,
    ) -> Result<GitOrigin, Error> {
        // The digests have a key, because their inputs have passwords.
        let key = client.sealing_key().await?;
        let project = &loaded.project;

        let mut all = self.without_root(&loaded.render()).into_bytes();
        for config in project.configs.values().chain(project.secrets.values()) {
            if let Some(Content::Environment { value, .. }) = &config.content {
                all.extend(key.digest(value.reveal()).0);
            }
        }
        for path in &inputs.deployed {
            all.extend(self.list_files(path).await?);
        }
        for service in project.services.values() {
            if let Some(build) = &service.build {
                all.extend(digest_of_build(&service.task.container.image, build)?.bytes());
            }
        }

        let mut initial_data = BTreeMap::new();
        for path in &inputs.initial_data {
            let name = self.without_root(&path.to_string_lossy());
            initial_data.insert(name, key.digest(&self.list_files(path).await?));
        }

        Ok(GitOrigin {
            source: folder.clone(),
            commit: self.commit.clone(),
            inputs: key.digest(&all),
            initial_data,
        })
    }

    /// Returns the names, permissions and hashes of the files at or below the path.
    async fn list_files(&self, path: &Path) -> Result<Vec<u8>, Error> {
        let Ok(path) = path.canonicalize() else {
            return Ok(Vec::new());
        };

        let arguments = [
            GIT_DIR,
            "ls-files",
            "-z",
            "--stage",
            "--",
            &path.to_string_lossy(),
        ];
        Ok(self.git.run(&self.root, &arguments).await?.into_bytes())
    }
}

impl Inputs {
    fn of(loaded: &Loaded) -> Inputs {
        let project = &loaded.project;
        let mut inputs = Inputs::default();

        for config in project.configs.values().chain(project.secrets.values()) {
            if let Some(Content::File(path)) = &config.content {
                inputs.deployed.push(path.clone());
            }
        }

        let mut read_only = Vec::new();
        for service in project.services.values() {
            for mount in &service.mounts {
                if let MountSource::Bind(bind) = &mount.source
                    && bind.is_relative
                {
                    let has_policy = service.task.volume_policies.contains_key(&bind.path);
                    if mount.access == Access::ReadWrite || has_policy {
                        inputs.initial_data.push(bind.path.clone().into());
                    } else {
                        read_only.push(PathBuf::from(&bind.path));
                    }
                }
            }
        }

        // A folder is data if another mount writes to a part of it.
        let is_data = |path: &PathBuf| inputs.initial_data.iter().any(|it| it.starts_with(path));
        let (data, sent): (Vec<_>, Vec<_>) = read_only.into_iter().partition(is_data);
        inputs.initial_data.extend(data);
        inputs.deployed.extend(sent);

        for build in project.services.values().flat_map(|it| &it.build) {
            let paths = paths_of_build(&build.context, build.dockerfile.as_deref());
            inputs.of_builds.extend(paths);
        }
        inputs
    }
}

/// Returns the only paths at which a build follows symlinks.
fn paths_of_build(context: &Path, dockerfile: Option<&Path>) -> [PathBuf; 4] {
    let dockerfile = context.join(dockerfile.unwrap_or(Path::new("Dockerfile")));
    [
        context.to_owned(),
        context.join(".dockerignore"),
        dockerfile.with_added_extension("dockerignore"),
        dockerfile,
    ]
}

/// Fails if the path leads out of the checkout, also through symlinks. It need not exist.
pub(super) fn check_is_inside(root: &Path, path: &Path) -> Result<(), Error> {
    let existing = path.ancestors().find_map(|it| it.canonicalize().ok());

    // A commit has no home directory, so `~/music` would mount an empty folder.
    let is_in_home = path.iter().any(|it| it == "~");

    if existing.is_some_and(|it| it.starts_with(root)) && !is_in_home {
        return Ok(());
    }
    let shown = path.trim_prefix(root);
    Err(Error::OutsideOfRepository(shown.to_owned()))
}
