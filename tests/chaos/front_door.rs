//! A site with a domain, behind a floating address.

use crate::checks::eventually;
use anyhow::ensure;
use common::network::ports;
use tests::cluster::skep;
use tests::hosts::{Host, Lab, binary};

/// No host gets this number as a new address.
const HOST_NUMBER: u8 = 200;

#[derive(Debug)]
pub(crate) struct FrontDoor {
    address: String,
}

impl FrontDoor {
    pub(crate) fn create(lab: &Lab) -> FrontDoor {
        let address = lab.host(1).address_beside(HOST_NUMBER);

        skep(lab, &format!("address add {address}")).ok();
        let flags = "--name site --replicas 2 --network back --domain site.local,allow=cluster";
        skep(lab, &format!("service create -q {flags} box:1 http 80")).ok();
        FrontDoor { address }
    }

    /// Exactly one node holds the address, and every host reaches that node and the site there.
    pub(crate) fn wait_converged(&self, lab: &Lab) {
        let address = &self.address;
        let holds = |it: &&Host| {
            // A previous holder has it on its loopback device.
            let devices = it
                .run(&["ip", "-br", "addr", "show", "to", address])
                .lines();
            devices.iter().any(|it| !it.starts_with("lo "))
        };

        // Each node answers its own requests for the site, so only another port leads to the holder.
        let request = format!(
            "{testbox} reach {address}:{port}
             curl -sSfk -m 10 --connect-to ::{address}: https://site.local",
            testbox = binary("testbox").display(),
            port = ports::TRANSFER,
        );

        eventually(|| {
            let holders: Vec<&str> = lab.hosts().filter(holds).map(Host::name).collect();
            ensure!(holders.len() == 1, "{address} is on {holders:?}");

            for host in lab.hosts() {
                let answer = host.shell(&request);
                ensure!(answer.is_ok(), "on {}: {}", host.name(), answer.stderr);
            }
            Ok(())
        });
    }
}
