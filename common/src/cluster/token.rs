//! Join tokens.

use crate::node::Role;
use std::fmt;
use std::str::FromStr;

/// The token with which a machine joins a cluster. A token has the form
/// `SKEP-1-<digest of the CA certificate>-<secret>`, with both parts in hexadecimal. Each role has
/// its own secret, but only the managers can tell which role a secret belongs to.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    pub authority_digest: [u8; 32],
    pub secret: [u8; SECRET_LENGTH],
}

pub const SECRET_LENGTH: usize = 16;
const PREFIX: &str = "SKEP-1-";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadToken {
    #[error("this is a Docker Swarm join token: run `skep join-token worker` on a skep manager")]
    OfSwarm,
    #[error(
        "this is not a join token: a token begins with SKEP-1- and is printed by \
         `skep join-token worker` on a manager"
    )]
    NotAToken,
    #[error("the join token is incomplete or has invalid characters: copy it again")]
    Damaged,
}

impl FromStr for JoinToken {
    type Err = BadToken;
    fn from_str(text: &str) -> Result<Self, BadToken> {
        let text = text.trim();
        if text.starts_with("SWMTKN-") {
            return Err(BadToken::OfSwarm);
        }

        let rest = text.strip_prefix(PREFIX).ok_or(BadToken::NotAToken)?;
        let (digest, secret) = rest.split_once('-').ok_or(BadToken::Damaged)?;
        Ok(JoinToken {
            authority_digest: from_hex(digest)?,
            secret: from_hex(secret)?,
        })
    }
}

fn from_hex<const N: usize>(text: &str) -> Result<[u8; N], BadToken> {
    let mut bytes = [0; N];
    hex::decode_to_slice(text, &mut bytes).map_err(|_| BadToken::Damaged)?;
    Ok(bytes)
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digest = hex::encode(self.authority_digest);
        let secret = hex::encode(self.secret);
        write!(f, "{PREFIX}{digest}-{secret}")
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinToken(…)")
    }
}

/// Returns the role that the secret of a join token gives, or `None` if the secret is wrong.
pub fn role_of(secret: &[u8], cluster: &crate::cluster::Cluster) -> Option<Role> {
    if cluster.manager_secret.matches(secret) {
        return Some(Role::Manager);
    }
    if cluster.worker_secret.matches(secret) {
        return Some(Role::Worker);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_token_can_be_parsed() {
        let token = JoinToken {
            authority_digest: [7; 32],
            secret: [0xab; SECRET_LENGTH],
        };
        assert_eq!(token.to_string().parse(), Ok(token));
    }

    #[test]
    fn invalid_tokens_are_rejected() {
        for text in [
            "",
            "abc",
            "SKEP-1-",
            "SKEP-1-zz-zz",
            "SKEP-1-é-é",
            "SWMTKN-1-a-b",
        ] {
            assert!(text.parse::<JoinToken>().is_err(), "{text}");
        }
    }
}
