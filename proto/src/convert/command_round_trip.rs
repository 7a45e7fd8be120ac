//! Tests of the conversion of commands.

use crate::v1;
use common::WallTime;
use common::cluster::alert::ReceiverKind;
use common::command::{Command, NodeUpdate, Risks, VolumeRestore};
use common::node::Availability;
use common::secret::Secret;
use prost::Message as _;
use std::time::Duration;

const URL: &str = "https://ntfy.sh/private-topic";

fn add_receiver() -> Command {
    Command::AddReceiver {
        name: "phone".parse().unwrap(),
        kind: ReceiverKind::Ntfy,
        url: Secret::new(URL.into()),
    }
}

#[test]
fn a_command_arrives_as_it_was_sent() {
    let update = NodeUpdate {
        availability: Some(Availability::Drain),
        labels_put: [("disk".to_owned(), "ssd".to_owned())].into(),
        down_after: Some(Duration::ZERO),
        ..NodeUpdate::default()
    };
    let restore = VolumeRestore {
        volume: "data".to_owned(),
        not_after: Some(WallTime(7)),
        ..VolumeRestore::default()
    };
    let node = "rasp1".to_owned();

    for (command, name) in [
        (Command::StopDashboard, "StopDashboard"),
        (Command::SetAutolock { is_on: false }, "SetAutolock"),
        (Command::UpdateNode { node, update }, "UpdateNode"),
        (Command::RestoreVolume { restore }, "RestoreVolume"),
        (add_receiver(), "AddReceiver"),
    ] {
        let bytes = v1::Command::from(&command).encode_to_vec();
        let wire = v1::Command::decode(&*bytes).unwrap();

        assert_eq!(wire.of.as_ref().unwrap().name(), name);
        assert_eq!(Command::try_from(wire), Ok(command));
    }
}

#[test]
fn the_url_of_a_receiver_is_never_printed() {
    let command = add_receiver();
    let request = v1::ExecuteRequest::new(&command, Risks::Refuse);

    let printed = format!("{command:?} {request:?}");
    assert!(!printed.contains(URL), "{printed}");
    assert!(
        !printed.contains(&format!("{:?}", URL.as_bytes())),
        "{printed}"
    );
}
