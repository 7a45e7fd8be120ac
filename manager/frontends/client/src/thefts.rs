//! Calls for stolen nodes.

use crate::connection::Client;
use crate::error::Error;
use proto::v1;

/// What the cluster and its owner have yet to do after a theft.
#[derive(Debug, Clone)]
pub struct TheftStatus {
    /// The cluster has not finished replacing its own keys.
    pub is_replacing_keys: bool,
    pub steps: Vec<TheftStep>,
}

/// Something that is left to do after a theft.
#[derive(Debug, Clone)]
pub struct TheftStep {
    /// Only a step with a number can be marked as done.
    pub number: Option<u32>,
    pub what: String,
    pub remedy: String,
}

impl Client {
    pub async fn theft_status(&self) -> Result<TheftStatus, Error> {
        let response = self.control().await?.get_theft_status(v1::Empty {}).await?;

        let status = self.read(response);
        let read = |step: v1::TheftStep| TheftStep {
            number: step.number,
            what: step.what,
            remedy: step.remedy,
        };
        Ok(TheftStatus {
            is_replacing_keys: status.is_replacing_keys,
            steps: status.steps.into_iter().map(read).collect(),
        })
    }
}
