//! WireGuard between the nodes: the kernel module if available, otherwise a userspace
//! implementation.

mod kernel_module;
mod userspace;

use crate::error::{Context, KernelError};
use crate::keys::WireGuardKeys;
use agent_core::network::tunnel::{WIREGUARD_DEVICE, WireGuardConfig};
use netlink::route::{Address, Device, RouteSocket};
use userspace::UserspaceWireGuard;

/// Prefix length of the nodes' WireGuard addresses.
const PREFIX_BITS: u8 = 16;

pub(crate) struct WireGuard {
    keys: WireGuardKeys,
    /// This is `None` while there is no encrypted network.
    active: Option<(Implementation, WireGuardConfig)>,
    /// Whether the actual configuration is known. An earlier agent or another program may have
    /// changed it.
    is_known: bool,
}

enum Implementation {
    Kernel,
    Userspace(UserspaceWireGuard),
}

impl Implementation {
    fn has_ended(&self) -> bool {
        matches!(self, Implementation::Userspace(it) if it.has_ended())
    }
}

impl WireGuard {
    pub(crate) fn new(keys: WireGuardKeys) -> WireGuard {
        WireGuard {
            keys,
            active: None,
            is_known: false,
        }
    }

    /// Does nothing if the configuration has not changed since the last call.
    pub(crate) async fn apply(
        &mut self,
        desired: Option<&WireGuardConfig>,
    ) -> Result<(), KernelError> {
        let active = self.active.as_ref().filter(|(it, _)| !it.has_ended());
        if self.is_known && active.map(|(_, config)| config) == desired {
            return Ok(());
        }
        let Some(config) = desired else {
            return self.remove().await;
        };

        let private_key = self
            .keys
            .private_key(config.public_key)
            .map_err(KernelError::Keys)?;
        // After a reboot the old key is gone: wait until the map has the new one.
        let Some(private_key) = private_key else {
            return Ok(());
        };

        let implementation = match self.active.take() {
            Some((it, _)) if !it.has_ended() => it,
            // Drop the stopped one first: the new one needs the same device.
            ended => {
                drop(ended);
                open().await?
            }
        };

        let device = configure_device(config).await?;
        match &implementation {
            Implementation::Kernel => kernel_module::apply(device, config, &private_key).await?,
            Implementation::Userspace(userspace) => userspace.apply(config, private_key),
        }

        self.active = Some((implementation, config.clone()));
        self.is_known = true;
        Ok(())
    }

    pub(crate) fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// Makes the next `apply` check the whole configuration.
    pub(crate) fn invalidate(&mut self) {
        self.is_known = false;
    }

    pub(crate) async fn remove(&mut self) -> Result<(), KernelError> {
        self.active = None;
        routes()?
            .remove(&device())
            .await
            .context("remove the WireGuard device")?;
        self.is_known = true;
        Ok(())
    }
}

fn routes() -> Result<RouteSocket, KernelError> {
    RouteSocket::open().context("open a netlink socket for devices")
}

fn device() -> Device {
    Device {
        name: WIREGUARD_DEVICE.to_owned(),
        ..Device::default()
    }
}

async fn find_device() -> Result<Option<Device>, KernelError> {
    let devices: Vec<Device> = routes()?.list().await.context("list devices")?;
    Ok(devices.into_iter().find(|it| it.name == WIREGUARD_DEVICE))
}

/// Uses the device of an earlier agent if there is one.
async fn open() -> Result<Implementation, KernelError> {
    let module = Device {
        kind: "wireguard".to_owned(),
        ..device()
    };
    let is_module = match find_device().await? {
        Some(device) => device.kind == module.kind,
        None => routes()?.put(&module).await.is_ok(),
    };
    if is_module {
        return Ok(Implementation::Kernel);
    }
    Ok(Implementation::Userspace(UserspaceWireGuard::open().await?))
}

/// Applies the settings that both implementations need. Returns the device's index.
async fn configure_device(config: &WireGuardConfig) -> Result<u32, KernelError> {
    let routes = routes()?;
    let settings = Device {
        mtu: Some(config.mtu),
        is_up: true,
        ..device()
    };
    routes
        .put(&settings)
        .await
        .context("activate the WireGuard device")?;

    let index = find_device().await?.unwrap_or_default().index;
    let address = Address {
        device: index,
        address: config.address,
        prefix_bits: PREFIX_BITS,
    };
    routes
        .put(&address)
        .await
        .context("set WireGuard's address")?;
    Ok(index)
}
