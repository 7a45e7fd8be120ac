//! The address of a repository, in restic's notation.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The address of a backup repository: a folder, an SFTP server or an S3 bucket. It contains no
/// credentials, so lists may show it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Location(String);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadLocation {
    #[error(
        "expected an absolute path, sftp:USER@HOST:/PATH, sftp://USER@HOST:PORT//PATH or \
         s3:https://HOST/BUCKET"
    )]
    UnknownForm,
    #[error("the credentials for S3 belong in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")]
    Credentials,
}

/// The user, host and port of an SFTP location. Its texts are safe as arguments of `ssh`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SftpServer<'a> {
    pub user: Option<&'a str>,
    pub host: &'a str,
    pub port: Option<u16>,
}

impl Location {
    pub fn is_folder(&self) -> bool {
        self.0.starts_with('/')
    }

    pub fn is_s3(&self) -> bool {
        self.0.starts_with("s3:")
    }

    pub fn sftp_server(&self) -> Option<SftpServer<'_>> {
        let rest = self.0.strip_prefix("sftp:")?;

        let (login, port) = match rest.strip_prefix("//") {
            Some(url) => {
                let (authority, _path) = url.split_once('/')?;
                match authority.split_once(':') {
                    Some((login, port)) => (login, Some(port.parse().ok()?)),
                    None => (authority, None),
                }
            }
            None => (rest.split_once(':')?.0, None),
        };
        let (user, host) = match login.split_once('@') {
            Some((user, host)) => (Some(user), host),
            None => (None, login),
        };

        let server = SftpServer { user, host, port };
        (user.is_none_or(is_plain_word) && is_plain_word(host)).then_some(server)
    }
}

fn is_plain_word(text: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    !text.is_empty() && !text.starts_with('-') && text.chars().all(is_allowed)
}

impl FromStr for Location {
    type Err = BadLocation;

    fn from_str(text: &str) -> Result<Location, BadLocation> {
        let location = Location(text.to_owned());
        if location.is_s3() && text.contains('@') {
            return Err(BadLocation::Credentials);
        }

        let is_known = location.is_folder() || location.is_s3() || location.sftp_server().is_some();
        if is_known && !text.contains(char::is_control) {
            Ok(location)
        } else {
            Err(BadLocation::UnknownForm)
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_sftp_name_the_server() {
        for (text, user, port) in [
            ("sftp:pi@nas:/skep", Some("pi"), None),
            ("sftp:nas:skep", None, None),
            ("sftp://pi@nas:2222//skep", Some("pi"), Some(2222)),
        ] {
            let location: Location = text.parse().unwrap();
            let host = "nas";
            assert_eq!(
                location.sftp_server(),
                Some(SftpServer { user, host, port })
            );
        }
    }

    #[test]
    fn a_location_runs_no_command_and_has_no_password() {
        for text in [
            "backups",
            "rclone:remote:skep",
            "sftp:-oProxyCommand=id:/skep",
            "sftp:pi@nas -v:/skep",
            "sftp://pi:word@nas//skep",
            "s3:https://key:word@nas/skep",
        ] {
            assert!(text.parse::<Location>().is_err(), "{text}");
        }
    }
}
