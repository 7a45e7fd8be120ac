//! Programs the kernel for the networks of this node, and repairs its configuration.

use super::bridges::AffectedNetworks;
use agent_core::network::LocalView;
use overlay::{KernelError, KernelNetwork, WireGuardKeys};
use std::path::PathBuf;

pub(super) struct KernelProgrammer {
    /// This is `None` until the cluster has a network.
    kernel: Option<KernelNetwork>,
    keys: WireGuardKeys,
    /// The file with the kernel settings from before skep has changed them.
    original_settings: PathBuf,
    /// The error of the last attempt. It is empty after a success.
    error: String,
    /// The kernel's state may differ from what was programmed.
    pub(super) needs_repair: bool,
    /// The next attempt first checks whether the firewall rules are still there.
    pub(super) needs_inspection: bool,
}

impl KernelProgrammer {
    pub(super) fn new(keys: WireGuardKeys, original_settings: PathBuf) -> KernelProgrammer {
        KernelProgrammer {
            kernel: None,
            keys,
            original_settings,
            error: String::new(),
            needs_repair: false,
            needs_inspection: false,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.kernel.is_some()
    }

    pub(super) fn error(&self) -> &str {
        &self.error
    }

    pub(super) fn next_program_at(&self) -> Option<tokio::time::Instant> {
        self.kernel.as_ref()?.next_program_at()
    }

    /// Returns which networks do not work because of an error.
    pub(super) async fn program(&mut self, view: &LocalView) -> Option<AffectedNetworks> {
        let (error, affected) = match self.program_or_repair(view).await {
            Ok(None) => (String::new(), None),
            Ok(Some(encryption_error)) => (encryption_error, Some(AffectedNetworks::Encrypted)),
            Err(error) => (error.to_string(), Some(AffectedNetworks::All)),
        };

        // Log an error once, even if the retries fail too.
        if affected.is_some() && error != self.error {
            tracing::warn!(%error, "cannot configure the networks on this node; trying again");
        }
        self.error = error;
        affected
    }

    /// Returns why encrypted networks do not work, if they do not.
    async fn program_or_repair(&mut self, view: &LocalView) -> Result<Option<String>, KernelError> {
        let needs_inspection = std::mem::take(&mut self.needs_inspection);
        let needs_repair = std::mem::take(&mut self.needs_repair);

        let kernel = self.open().await?;
        if needs_repair || (needs_inspection && !kernel.is_intact().await?) {
            kernel.repair(view).await?;
        } else {
            kernel.program(view).await?;
        }

        Ok(kernel.encryption_error().map(ToString::to_string))
    }

    async fn open(&mut self) -> Result<&mut KernelNetwork, KernelError> {
        let kernel = match self.kernel.take() {
            Some(kernel) => kernel,
            None => KernelNetwork::open(&self.original_settings, self.keys.clone()).await?,
        };
        Ok(self.kernel.insert(kernel))
    }

    pub(super) async fn describe(&mut self) -> Vec<String> {
        let Some(kernel) = &mut self.kernel else {
            return Vec::new();
        };
        match kernel.describe().await {
            Ok(lines) => lines,
            Err(error) => vec![error.to_string()],
        }
    }
}
