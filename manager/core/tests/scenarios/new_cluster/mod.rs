//! The cluster record of a new cluster.

use common::cluster::{CertificateAuthority, Cluster};
use common::secret::Secret;
use common::{ClusterId, Stamp, Version};

pub(crate) fn cluster() -> Cluster {
    Cluster {
        id: ClusterId(1),
        version: Version(0),
        created: Stamp::default(),
        authority: CertificateAuthority {
            certificate_pem: String::new(),
            key_pem: Secret::default(),
        },
        worker_secret: Secret::default(),
        manager_secret: Secret::default(),
        task_history: 0,
        secrets_key: Secret::new(vec![1; 32]),
        peer_key: Secret::new(vec![7; 32]),
    }
}
