//! Stacks whose files are in a git repository, and the repositories that the cluster follows.

use crate::backup::SshAccess;
use crate::config::Digest;
use crate::name::Name;
use crate::secret::Secret;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// A folder in a repository, written as for `docker build`: `git@nas:home.git#main:blog`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct GitSource {
    url: String,
    /// A branch or a tag. It is empty for the default branch.
    reference: String,
    /// It is empty for the top of the repository.
    folder: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadGitSource {
    #[error("a repository is https://HOST/PATH.git, ssh://USER@HOST/PATH or USER@HOST:PATH")]
    Url,
    #[error("all users of the cluster would see the login in this URL: use SSH instead")]
    HasLogin,
    #[error("the repository could be changed on its way: use https:// or SSH")]
    Insecure,
    #[error("after the URL, write #BRANCH or #BRANCH:FOLDER, with a folder of the repository")]
    Fragment,
}

/// The keys with which the cluster reads a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GitKeys {
    pub ssh: Option<SshAccess>,
    /// The content of a file with age keys, for encrypted files.
    pub age: Option<Secret>,
}

/// What a stack was deployed from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GitOrigin {
    /// It names the folder of the stack itself.
    pub source: GitSource,
    pub commit: String,
    /// A digest of all that the deployment has read. A commit that leaves it alone deploys nothing,
    /// and so repeats no migration that has failed.
    pub inputs: Digest,
    /// The same for each writable relative path. Its files are only the first content of the data.
    pub initial_data: BTreeMap<String, Digest>,
}

/// The part of a request that says which commit it deploys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GitDeployment {
    pub origin: GitOrigin,
    /// The cluster follows the repository, and no user has asked for this deployment.
    pub is_automatic: bool,
    /// The commit that the stack had before the repository was read. It keeps a slow deployment of
    /// a former leader from replacing a newer commit.
    pub previous_commit: Option<String>,
}

/// The result of one look at a followed repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryCheck {
    /// The newest commit that could be read.
    pub commit: Option<String>,
    /// Why the repository cannot be read now.
    pub failure: Option<String>,
    /// The folders of that commit that are not deployed, each with the reason.
    pub refused: BTreeMap<GitSource, String>,
}

/// A followed repository, as an administrator gets it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryView {
    pub source: GitSource,
    pub keys: GitKeys,
    /// It is `None` until the first look after `skep stack follow`.
    pub check: Option<RepositoryCheck>,
    /// The stacks that were deployed from it, also those that a user has removed since.
    pub stacks: BTreeMap<Name, GitOrigin>,
}

impl GitOrigin {
    /// Whether the two commits differ only in files that do not concern the stack.
    pub fn has_same_files(&self, other: &GitOrigin) -> bool {
        self.source == other.source
            && self.inputs == other.inputs
            && self.initial_data == other.initial_data
    }
}

impl GitSource {
    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn reference(&self) -> Option<&str> {
        Some(self.reference.as_str()).filter(|it| !it.is_empty())
    }

    pub fn folder(&self) -> &str {
        &self.folder
    }

    /// Returns the name that `git clone` gives its directory.
    pub fn repository_name(&self) -> &str {
        let last = self.url.rsplit(['/', ':']).next().unwrap_or_default();
        last.trim_end_matches(".git")
    }

    /// Returns the host and the port, if the repository is reached by SSH.
    pub fn ssh_server(&self) -> Option<(&str, Option<u16>)> {
        let authority = match self.url.split_once("://") {
            Some(("ssh", rest)) => rest.split('/').next()?,
            Some(_) => return None,
            None => self.url.split(':').next()?,
        };
        Some(split_port(authority.rsplit('@').next()?))
    }

    pub fn subfolder(&self, name: &str) -> Result<GitSource, BadGitSource> {
        format!("{}#{}:{}/{name}", self.url, self.reference, self.folder).parse()
    }

    /// Whether following this source deploys the other one: its own folder, or one directly in it.
    pub fn includes(&self, other: &GitSource) -> bool {
        let (parent, _) = other.folder.rsplit_once('/').unwrap_or_default();
        let has_folder = self.folder == other.folder || self.folder == parent;

        self.url == other.url && self.reference == other.reference && has_folder
    }
}

impl FromStr for GitSource {
    type Err = BadGitSource;

    fn from_str(text: &str) -> Result<GitSource, BadGitSource> {
        let (url, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (reference, folder) = fragment.split_once(':').unwrap_or((fragment, ""));
        check_url(url)?;

        let parts = Vec::from_iter(folder.split('/').filter(|it| !matches!(*it, "" | ".")));
        if reference.starts_with('-') || parts.contains(&"..") || text.contains(char::is_control) {
            return Err(BadGitSource::Fragment);
        }

        let source = GitSource {
            url: url.to_owned(),
            reference: reference.to_owned(),
            folder: parts.join("/"),
        };
        if matches!(source.repository_name(), "" | "." | "..") {
            return Err(BadGitSource::Url);
        }
        Ok(source)
    }
}

/// git also takes options, local paths, and commands such as `ext::sh`.
fn check_url(url: &str) -> Result<(), BadGitSource> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let authority = rest.split('/').next().unwrap_or_default();

    let is_plain =
        authority.starts_with(|it: char| it.is_ascii_alphanumeric()) && !url.contains("::");
    let is_repository = match url.split_once("://") {
        Some((scheme, _)) => scheme == "ssh" || url.ends_with(".git"),
        None => url.contains(':'),
    };
    if !is_plain || !is_repository {
        return Err(BadGitSource::Url);
    }

    match scheme {
        "http" | "https" if authority.contains('@') => Err(BadGitSource::HasLogin),
        "http" if !matches!(split_port(authority).0, "localhost" | "127.0.0.1") => {
            Err(BadGitSource::Insecure)
        }
        "http" | "https" | "ssh" => Ok(()),
        "" if authority.contains(':') => Ok(()),
        _ => Err(BadGitSource::Url),
    }
}

fn split_port(server: &str) -> (&str, Option<u16>) {
    match server.split_once(':') {
        Some((host, port)) => (host, port.parse().ok()),
        None => (server, None),
    }
}

/// Shortens the hash of a commit as git does.
pub fn short_commit(commit: &str) -> String {
    format!("{commit:.7}")
}

impl fmt::Display for GitSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.reference.as_str(), self.folder.as_str()) {
            ("", "") => f.write_str(&self.url),
            (reference, "") => write!(f, "{}#{reference}", self.url),
            (reference, folder) => write!(f, "{}#{reference}:{folder}", self.url),
        }
    }
}

impl TryFrom<String> for GitSource {
    type Error = BadGitSource;

    fn try_from(text: String) -> Result<GitSource, BadGitSource> {
        text.parse()
    }
}

impl From<GitSource> for String {
    fn from(source: GitSource) -> String {
        source.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_reads_back_as_it_was_written() {
        for (text, server) in [
            ("https://example.com/ann/home.git", None),
            ("http://127.0.0.1:8000/home.git#:blog", None),
            ("git@example.com:home.git#main", Some(("example.com", None))),
            ("ssh://git@nas:222/home#v1:a/b", Some(("nas", Some(222)))),
        ] {
            let source: GitSource = text.parse().unwrap();

            assert_eq!(source.to_string(), text);
            assert_eq!(source.ssh_server(), server);
            assert_eq!(source.repository_name(), "home");
            assert!(source.includes(&source.subfolder("wiki").unwrap()));
        }
    }

    #[test]
    fn git_gets_no_option_no_command_and_no_local_path() {
        for (text, expected) in [
            ("--upload-pack=sh:x", BadGitSource::Url),
            ("ext::sh", BadGitSource::Url),
            ("ssh://-oProxyCommand=sh/x", BadGitSource::Url),
            ("file:///srv/home.git", BadGitSource::Url),
            ("srv/a:b.git", BadGitSource::Url),
            ("git@nas:..", BadGitSource::Url),
            ("https://ann:x@example.com/a.git", BadGitSource::HasLogin),
            ("http://example.com/a.git", BadGitSource::Insecure),
            ("git@nas:a.git#main:../b", BadGitSource::Fragment),
        ] {
            assert_eq!(text.parse::<GitSource>(), Err(expected), "{text}");
        }
    }
}
