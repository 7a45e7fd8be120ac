//! Generic netlink: subsystems with a name instead of a number (`linux/genetlink.h`).

use crate::message::{ACK, Attributes, Message, array};
use crate::socket::{Result, Socket};
use netlink_sys::protocols::NETLINK_GENERIC;
use nix::errno::Errno;
use nix::libc::{CTRL_ATTR_FAMILY_ID, CTRL_ATTR_FAMILY_NAME, CTRL_CMD_GETFAMILY, GENL_ID_CTRL};

#[derive(Debug)]
pub(crate) struct Subsystem {
    socket: Socket,
    id: u16,
}

impl Subsystem {
    /// `name` ends with a zero byte.
    pub(crate) async fn open(name: &str) -> Result<Subsystem> {
        let socket = Socket::open(NETLINK_GENERIC)?;
        let content = header(CTRL_CMD_GETFAMILY as u8).put(CTRL_ATTR_FAMILY_NAME as u16, name);
        let request = Message {
            kind: GENL_ID_CTRL as u16,
            flags: ACK,
            content,
        };
        let replies = socket.send(&[request]).await?;

        let id = replies
            .first()
            .and_then(|it| array(it.get(4..)?, CTRL_ATTR_FAMILY_ID as u16));
        let id = id.ok_or(Errno::ENOENT)?;
        Ok(Subsystem {
            socket,
            id: u16::from_ne_bytes(id),
        })
    }

    pub(crate) async fn change(
        &self,
        command: u8,
        fill: impl FnOnce(Attributes) -> Attributes,
    ) -> Result<()> {
        self.socket
            .change(self.id, 0, fill(header(command)), &[])
            .await
    }

    pub(crate) async fn dump(
        &self,
        command: u8,
        fill: impl FnOnce(Attributes) -> Attributes,
    ) -> Result<Vec<Vec<u8>>> {
        self.socket.dump(self.id, fill(header(command))).await
    }
}

fn header(command: u8) -> Attributes {
    Attributes::after(&[[command, 1, 0, 0]])
}

/// Stops a device from merging received packets (GRO).
pub async fn disable_gro(device: u32) -> Result<()> {
    const SET_FEATURES: u8 = 12;
    // A feature without a value is switched off.
    let feature = |it: Attributes| it.put(2, "rx-gro\0");
    let request = |it: Attributes| {
        let it = it.nest(1, |it| it.put(1, device.to_ne_bytes()));
        it.nest(3, |it| it.nest(3, |it| it.nest(1, feature)))
    };
    Subsystem::open("ethtool\0")
        .await?
        .change(SET_FEATURES, request)
        .await
}
