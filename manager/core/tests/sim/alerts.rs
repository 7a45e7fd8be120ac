//! A receiver of alerts.

use crate::world::World;
use common::cluster::alert::ReceiverKind;
use common::command::Command;
use common::secret::Secret;

#[derive(Debug, Default)]
pub(crate) struct Alerts {
    /// The numbers of the notifications that the receiver has accepted, in their order.
    pub(crate) received: Vec<u64>,
}

pub(crate) fn add_receiver(world: &mut World) {
    world.execute(&Command::AddReceiver {
        name: "phone".parse().expect("a valid name"),
        kind: ReceiverKind::Ntfy,
        url: Secret::default(),
    });
}
