//! Whether the engine writes its firewall rules with iptables or, since version 29, with nftables.

use super::Docker;
use crate::engine::EngineResult;
use bollard::models::SystemInfo;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FirewallBackend {
    Iptables,
    Nftables,
}

impl FirewallBackend {
    fn of(info: &SystemInfo) -> FirewallBackend {
        let backend = info.firewall_backend.as_ref();
        let driver = backend.and_then(|it| it.driver.as_deref());

        // The name may have a suffix, as in `nftables+firewalld`.
        if driver.is_some_and(|it| it.starts_with("nftables")) {
            FirewallBackend::Nftables
        } else {
            FirewallBackend::Iptables
        }
    }

    /// Whether an internal network of the cluster can be an internal network of the engine.
    ///
    /// The engine drops all packets that enter or leave such a network, also those of other nodes.
    /// With iptables, skep accepts these before, in the chain `DOCKER-USER`. With nftables, nothing
    /// overrides the engine's rule, so only skep's own rules isolate the network.
    pub(super) fn allows_internal_networks(self) -> bool {
        match self {
            FirewallBackend::Iptables => true,
            FirewallBackend::Nftables => false,
        }
    }
}

impl Docker {
    pub(super) async fn firewall_backend(&self) -> EngineResult<FirewallBackend> {
        let client = self.client().await?;
        let info = self.quickly(Box::pin(client.info())).await?;
        Ok(FirewallBackend::of(&info))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nftables_rules_out_internal_networks() {
        let cases = [
            (r#"{}"#, true),
            (r#"{"FirewallBackend": {"Driver": "iptables"}}"#, true),
            (
                r#"{"FirewallBackend": {"Driver": "iptables+firewalld"}}"#,
                true,
            ),
            (r#"{"FirewallBackend": {"Driver": "nftables"}}"#, false),
            (
                r#"{"FirewallBackend": {"Driver": "nftables+firewalld"}}"#,
                false,
            ),
        ];

        for (json, is_allowed) in cases {
            let backend = FirewallBackend::of(&serde_json::from_str(json).unwrap());
            assert_eq!(backend.allows_internal_networks(), is_allowed, "{json}");
        }
    }
}
