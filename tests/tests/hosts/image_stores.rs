//! Copies between engines with the classic image store and with the containerd image store.

use tests::cluster::{assert_no_errors, form, read_in_containers, skep};
use tests::hosts::Engine::{ClassicStore, Installed, Newest};
use tests::hosts::{Host, Lab};

const LAYER_BYTES: u64 = 2_000_000;
const DOCKERFILE: &[u8] = b"FROM box:1\nCOPY large /\nCOPY version /";
const CREATE: &str = "service create -q --mode global --update-parallelism 0 --update-monitor 1ms";

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn each_store_sends_an_image_and_its_update_to_all_others() {
    let lab = Lab::with_engines("stores", &[Installed, ClassicStore, Newest, Newest]);
    form(&lab, 1);
    let first = lab.host(1);
    first.write_file("/root/app/Dockerfile", DOCKERFILE);
    for source in lab.hosts().take(3) {
        let name = source.name();
        let build = |version: &str| {
            first.write_file("/root/app/version", version.as_bytes());
            skep(
                &lab,
                &format!("image build -t {name} --build-on {name} /root/app"),
            )
            .ok();
        };
        first
            .run(&[
                "sh",
                "-c",
                &format!("head -c {LAYER_BYTES} /dev/urandom >/root/app/large"),
            ])
            .ok();
        build("1");
        skep(&lab, &format!("{CREATE} --name {name} {name}")).ok();
        // The last build comes from the cache, so it is older than the version that it replaces.
        for version in ["2", "1"] {
            build(version);
            let sent = || lab.hosts().map(Host::sent_bytes).sum::<u64>();
            let before = sent();
            skep(&lab, &format!("service update -q --image {name} {name}")).ok();
            assert!(
                sent() - before < LAYER_BYTES,
                "the large layer of {name} was sent again"
            );
            assert_eq!(
                read_in_containers(&lab, name, "/version"),
                [version; 4],
                "from {name}"
            );
        }
        assert_no_errors(first, name);
    }
}
