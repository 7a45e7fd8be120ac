//! `SERVICE=REPLICAS`, and numbers of replicas.

use super::Invalid;
use std::str::FromStr;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Scale {
    pub(crate) service: String,
    /// `None` stands for `auto`, which resumes autoscaling.
    pub(crate) replicas: Option<u32>,
}

impl FromStr for Scale {
    type Err = Invalid;
    fn from_str(text: &str) -> Result<Scale, Invalid> {
        let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
        let Some((service, replicas)) = pair else {
            return Err(Invalid::Expected("SERVICE=REPLICAS, such as web=3"));
        };

        let replicas = match replicas {
            "auto" => None,
            number => Some(parse_replicas(number)?),
        };
        Ok(Scale {
            service: service.to_owned(),
            replicas,
        })
    }
}

/// Rejects `+1`, which Rust would parse as 1.
pub(super) fn parse_replicas(text: &str) -> Result<u32, Invalid> {
    if text.starts_with(['+', '-']) {
        return Err(Invalid::RelativeReplicas(text.to_owned()));
    }
    text.parse()
        .map_err(|_| Invalid::malformed(text, "a number of replicas"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn scales() {
        let web = Scale {
            service: "web".to_owned(),
            replicas: Some(0),
        };
        assert_eq!("web=0".parse().ok(), Some(web));
        for text in ["web", "=3", "web=", "web=3x", "web=4294967296"] {
            assert!(text.parse::<Scale>().is_err(), "{text}");
        }
        for change in ["+1", "-1"] {
            let error = format!("web={change}").parse::<Scale>().expect_err(change);
            assert_matches!(error, Invalid::RelativeReplicas(_), "{error}");
        }
    }
}
