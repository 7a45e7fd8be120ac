//! Runs the real Home Assistant on the host's network, and uses its page and its WebSocket through
//! the floating address: while another node holds that, and after a power cut of this holder.
//!
//! `deploy/dev/bench home_assistant` runs it. `SKEP_HOME_ASSISTANT` is the folder that
//! `deploy/dev/home-assistant-image` has filled.

use std::time::Instant;
use tests::cluster::{WAIT_LIMIT, boot, skep};
use tests::domains::form_with_visitor;

const VISIT: &[u8] = include_bytes!("home_assistant.py");
const COMPOSE: &str = "
services:
  hub:
    image: hass:1
    command: [python3.11, -m, homeassistant, --config, /config, --skip-pip]
    network_mode: host
    x-domain: hub.local:8123
    x-image-share: never
    pull_policy: never
    deploy: {placement: {constraints: [node.hostname == rasp1]}}
";

fn main() {
    let folder = std::env::var("SKEP_HOME_ASSISTANT").expect("deploy/dev/bench sets it");
    let lab = boot("hass", 3);
    let visitor = form_with_visitor(&lab);
    let manager = lab.host(1);
    for host in [manager, visitor] {
        let archive = format!("{folder}/root.tar");
        let variables = "ENV PYTHONPATH=/app";
        host.docker(&["import", "-c", variables, &archive, "hass:1"])
            .ok();
    }

    let address = manager.address_beside(50);
    skep(&lab, "node update --availability drain rasp1").ok();
    skep(&lab, &format!("address add {address}")).ok();
    lab.wait_for("the worker holds it", WAIT_LIMIT, || {
        lab.host(2).holds_address(&address)
    });
    skep(&lab, "node update --availability active rasp1").ok();

    manager.write_file("/root/compose.yml", COMPOSE.as_bytes());
    manager.shell("skep stack deploy -q house").ok();
    let request = format!("curl -sfk -m 1 --connect-to ::{address}: https://hub.local");
    let answers = || visitor.shell(&request).is_ok();
    lab.wait_for("Home Assistant answers", 10 * WAIT_LIMIT, answers);

    visitor.write_file("/root/ca.pem", skep(&lab, "domain ca").ok().as_bytes());
    visitor.write_file("/root/visit.py", VISIT);
    let visit = |when: &str| {
        let command = format!(
            "run --rm --network host --add-host hub.local:{address} -v /root:/visitor hass:1 \
             python3.11 /visitor/visit.py"
        );
        let result = visitor.docker(&Vec::from_iter(command.split(' '))).ok();

        eprintln!("{when}: {result}");
        assert!(result.ends_with(visitor.address()), "it sees the visitor");
    };
    visit("through another node");

    let cut_at = Instant::now();
    lab.power_off(2);
    lab.wait_for("it answers again", WAIT_LIMIT, answers);
    eprintln!("the site is back after {:.1?}", cut_at.elapsed());
    visit("after the address has moved");
}
