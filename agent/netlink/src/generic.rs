//! Generic netlink: subsystems with a name instead of a number (`linux/genetlink.h`).

use crate::message::{ACK, Attributes, Message, array};
use crate::socket::{Result, Socket};
use nix::errno::Errno;
use nix::libc::{
    CTRL_ATTR_FAMILY_ID, CTRL_ATTR_FAMILY_NAME, CTRL_CMD_GETFAMILY, GENL_ID_CTRL, NETLINK_GENERIC,
};

#[derive(Debug)]
pub(crate) struct Subsystem {
    socket: Socket,
    id: u16,
}

impl Subsystem {
    /// Looks up the subsystem by its name, which has to end with a zero byte.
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
    const FEATURES_HEADER: u16 = 1;
    const HEADER_DEV_INDEX: u16 = 1;
    const FEATURES_WANTED: u16 = 3;
    const BITSET_BITS: u16 = 3;
    const BITS_BIT: u16 = 1;
    const BIT_NAME: u16 = 2;

    // A feature without a value is switched off.
    let feature = |it: Attributes| it.put(BIT_NAME, "rx-gro\0");
    let features = |it: Attributes| it.nest(BITSET_BITS, |it| it.nest(BITS_BIT, feature));
    let target = |it: Attributes| it.put(HEADER_DEV_INDEX, device.to_ne_bytes());
    let request = |it: Attributes| {
        it.nest(FEATURES_HEADER, target)
            .nest(FEATURES_WANTED, features)
    };

    Subsystem::open("ethtool\0")
        .await?
        .change(SET_FEATURES, request)
        .await
}
