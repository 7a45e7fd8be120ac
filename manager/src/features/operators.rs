//! Adds and removes operators: users that call the managers with a certificate of their own.

use super::ca;
use super::certificates::CertificateError;
use super::keys::new_ids;
use crate::cluster::{ClusterError, ClusterHandle};
use common::Name;
use manager_core::state::change::Change;
use manager_core::state::operators::Operator;

#[derive(Debug)]
pub(crate) struct NewOperator {
    pub(crate) name: Name,
    pub(crate) is_read_only: bool,
    pub(crate) csr_der: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct Added {
    pub(crate) certificate_pem: String,
    pub(crate) authority_pem: String,
}

pub(crate) async fn add(
    cluster: &ClusterHandle,
    new: NewOperator,
) -> Result<Added, CertificateError> {
    let record = cluster.record()?;
    let operator = Operator {
        id: new_ids().operator(),
        is_read_only: new.is_read_only,
        created: cluster.now(),
    };

    let signed = ca::sign_for_operator(&record, &new.csr_der, operator.id, operator.created.wall);
    let certificate_pem = signed.map_err(CertificateError::NotSigned)?;

    let change = Change::SetOperator {
        name: new.name,
        operator: Some(operator),
    };
    cluster.commit(vec![change]).await?;

    Ok(Added {
        certificate_pem,
        authority_pem: record.authority.certificate_pem.clone(),
    })
}

pub(crate) async fn remove(cluster: &ClusterHandle, names: Vec<Name>) -> Result<(), ClusterError> {
    let removal = |name| Change::SetOperator {
        name,
        operator: None,
    };
    cluster
        .commit(names.into_iter().map(removal).collect())
        .await
}
