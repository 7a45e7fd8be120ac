//! Captures all packets between the machines.

use super::namespace::Netns;
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use std::fs::File;
use std::io::Read;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

const FRAMES_MAX: usize = 65_536;
/// Longer than any frame needs.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Sniffer(Receiver<Vec<u8>>);

impl Sniffer {
    /// Captures on the switch, without the traffic between the client and the machines.
    pub(super) fn new(switch: &Netns) -> Sniffer {
        let open = || {
            let family = AddressFamily::Packet;
            let protocol = SockProtocol::EthAll;
            socket(family, SockType::Raw, SockFlag::empty(), protocol).expect("this runs as root")
        };
        let mut socket = File::from(switch.run(open));
        let (sender, frames) = sync_channel(FRAMES_MAX);
        std::thread::spawn(move || {
            let mut frame = [0; 2_048];
            while let Ok(length) = socket.read(&mut frame) {
                let frame = &frame[..length];
                if !is_of_client(frame) && sender.send(frame.to_vec()).is_err() {
                    return;
                }
            }
        });
        Sniffer(frames)
    }

    /// Whether `text` is captured before `last`, which must be sent.
    pub(crate) fn captures_before(&self, text: &str, last: &str) -> bool {
        loop {
            let frame = self.0.recv_timeout(TIMEOUT).expect("the last text is sent");
            if has(&frame, text) {
                return true;
            } else if has(&frame, last) {
                return false;
            }
        }
    }
}

fn has(frame: &[u8], text: &str) -> bool {
    frame.windows(text.len()).any(|it| it == text.as_bytes())
}

fn is_of_client(frame: &[u8]) -> bool {
    const CLIENT: [u8; 4] = [10, 98, 0, 9];
    let addresses = [26..30, 30..34].map(|it| frame.get(it));
    let is_machine = |it: &Option<&[u8]>| it.is_some_and(|it| it.starts_with(&CLIENT[..3]));
    addresses.iter().all(is_machine) && addresses.contains(&Some(&CLIENT))
}
