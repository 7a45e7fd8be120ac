//! The certificate authority (CA) of the cluster, and its rotation.

use crate::connection::Client;
use crate::error::Error;
use proto::v1::{self, ca_status::Step};

/// The cluster's certificate authority (CA), and the progress of its rotation.
#[derive(Debug, Clone)]
pub struct CaStatus {
    /// The certificate of the CA that signs certificates now.
    pub certificate_pem: String,
    /// `None` means that no rotation is in progress.
    pub rotation: Option<RotationStep>,
    /// The names of the nodes that have not completed the step of the rotation.
    pub waiting_for: Vec<String>,
    /// The names of the nodes that are not ready. A rotation waits for them.
    pub nodes_down: Vec<String>,
    /// Whether the cluster still uses a stolen join token or CA.
    pub is_replacing_keys: bool,
}

/// What all nodes must do before a rotation continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RotationStep {
    /// Only a rotation after a theft has this step.
    PinKeys,
    TrustNew,
    Reissue,
    DistrustOld,
}

impl Client {
    pub async fn ca_status(&self) -> Result<CaStatus, Error> {
        let response = self.control().await?.get_ca(v1::Empty {}).await?;

        let status = self.read(response);
        let rotation = match status.step() {
            Step::Unspecified => None,
            Step::PinKeys => Some(RotationStep::PinKeys),
            Step::TrustNew => Some(RotationStep::TrustNew),
            Step::Reissue => Some(RotationStep::Reissue),
            Step::DistrustOld => Some(RotationStep::DistrustOld),
        };

        Ok(CaStatus {
            certificate_pem: status.certificate_pem,
            rotation,
            waiting_for: status.waiting_for,
            nodes_down: status.down,
            is_replacing_keys: status.is_replacing_keys,
        })
    }
}
