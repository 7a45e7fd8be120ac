//! Replaces the cluster's certificate authority (CA) without an interruption.
//!
//! In each step, every node renews its certificate, and gets the trusted CAs with it. The serial
//! number of a certificate shows in which step it was issued. So a step is complete when all nodes
//! have used a certificate with a high enough serial number.

use crate::state::State;
use crate::state::outcome::{Conflict, Event, Outcome};
use common::NodeId;
use common::cluster::CertificateAuthority;
use common::node::Node;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Within a step, the serial number is a time in milliseconds, which is always less than this.
const SERIALS_PER_STEP: u64 = 1 << 48;
/// Only a thief of the CA's key issues such numbers. A rotation waits until their node is removed.
const FORGED_SERIALS: u64 = 1 << 63;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct CaRotation {
    /// `None` means that no rotation is in progress.
    pub step: Option<Step>,
    /// Nodes must renew certificates with a lower serial number.
    pub first_serial: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Step {
    /// Nodes trust both CAs. The old one still signs.
    TrustNew { new: CertificateAuthority },
    /// Nodes trust both CAs. The new one signs.
    Reissue { old_certificate_pem: String },
    /// Nodes trust only the new CA.
    DistrustOld,
}

impl State {
    pub fn ca_rotation(&self) -> &CaRotation {
        &self.tables.ca_rotation
    }

    /// The certificates of the CAs that nodes must trust, in PEM.
    pub fn trusted_authorities(&self) -> String {
        let signing = self
            .cluster()
            .map_or("", |it| &it.authority.certificate_pem);
        let other = match &self.ca_rotation().step {
            Some(Step::TrustNew { new }) => &new.certificate_pem,
            Some(Step::Reissue {
                old_certificate_pem,
            }) => old_certificate_pem,
            Some(Step::DistrustOld) | None => "",
        };
        [signing, other].concat()
    }

    /// The nodes that the current step waits for.
    pub fn nodes_to_renew(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes().filter(|it| !self.has_renewed(it.id))
    }

    fn has_renewed(&self, node: NodeId) -> bool {
        let CaRotation { step, first_serial } = self.ca_rotation();
        step.is_none()
            || (*first_serial..FORGED_SERIALS).contains(&self.certificate_serial_min(node))
    }

    pub(super) fn start_ca_rotation(&mut self, new: &CertificateAuthority) -> Outcome {
        self.cluster().ok_or(Conflict::NoCluster)?;
        if self.ca_rotation().step.is_some() {
            return Err(Conflict::CaRotationInProgress);
        }

        self.begin_step(Step::TrustNew { new: new.clone() });
        Ok(Event::ClusterChanged)
    }

    /// Begins the next step if all nodes have completed the current one. Call this after a node has
    /// used a new certificate, or was removed.
    pub(super) fn continue_ca_rotation(&mut self) {
        if self.nodes_to_renew().next().is_some() {
            return;
        }

        match self.tables.ca_rotation.step.take() {
            Some(Step::TrustNew { new }) => {
                let Some(cluster) = &mut self.tables.cluster else {
                    return;
                };
                let old = std::mem::replace(&mut Arc::make_mut(cluster).authority, new);
                self.begin_step(Step::Reissue {
                    old_certificate_pem: old.certificate_pem,
                });
            }
            Some(Step::Reissue { .. }) => self.begin_step(Step::DistrustOld),
            Some(Step::DistrustOld) | None => {}
        }
    }

    fn begin_step(&mut self, step: Step) {
        // After a restore, nodes may have certificates from later steps than the state's.
        let used = self
            .tables
            .certificate_serials
            .values()
            .filter(|it| **it < FORGED_SERIALS);
        let highest = used.fold(self.ca_rotation().first_serial, |a, b| a.max(*b));

        let first_serial = (highest / SERIALS_PER_STEP + 1) * SERIALS_PER_STEP;
        self.tables.ca_rotation = CaRotation {
            step: Some(step),
            first_serial,
        };
    }
}
