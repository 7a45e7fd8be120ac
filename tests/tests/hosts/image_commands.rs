//! `skep image`: lists, removes and prunes the images of all nodes.

use tests::cluster::{WAIT_LIMIT, boot, form, rows, text, wait_running};
use tests::hosts::{Host, Lab};
use tests::images::testbox;
use tests::terminal::Terminal;

/// A value of an image in `skep image ls`. Empty if no node has the image.
fn shown(host: &Host, image: &str, key: &str) -> String {
    let images = rows(host, &["image", "ls"]);
    let found = images.iter().find(|it| text(it, "Image") == image);
    found.map(|it| text(it, key).to_owned()).unwrap_or_default()
}

/// Loads an image on one node, runs it on both nodes, and removes the service again.
fn load_and_run(lab: &Lab, image: &str) {
    let host = lab.host(1);
    // Images with the same content would be one version.
    host.load_image(&testbox(image).file("name", image).archive());
    lab.wait_for("one node has the image", WAIT_LIMIT, || {
        shown(host, image, "Nodes").starts_with("rasp")
    });
    let create = [
        "service",
        "create",
        "-q",
        "--name",
        "web",
        "--replicas",
        "2",
    ];
    host.skep(&[&create[..], &["--replicas-max-per-node", "1", image]].concat())
        .ok();
    wait_running(lab, host, "web", 2);
    lab.wait_for("both nodes have the image", WAIT_LIMIT, || {
        shown(host, image, "Nodes") == "rasp1,rasp2"
    });
    assert_eq!(shown(host, image, "UsedBy"), "web");
    let refused = host.skep(&["image", "rm", image]).refused();
    assert!(refused.contains("in use by web"), "{refused}");
    host.skep(&["service", "rm", "web"]).ok();
    lab.wait_for("the containers are removed", WAIT_LIMIT, || {
        let filter = "label=skep.service.name=web";
        lab.hosts().all(|it| {
            it.docker(&["ps", "-aq", "--filter", filter])
                .lines()
                .is_empty()
        })
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn images_are_listed_and_removed() {
    let lab = boot("imgcmd", 2);
    form(&lab, 1);
    let host = lab.host(1);
    lab.wait_for(
        "the same image on two nodes is one version",
        WAIT_LIMIT,
        || shown(host, "box:1", "Nodes") == "rasp1,rasp2",
    );

    load_and_run(&lab, "app:1");
    host.skep(&["image", "rm", "app:1"]).ok();
    for host in lab.hosts() {
        assert!(
            host.docker(&["image", "ls", "-q", "app:1"])
                .lines()
                .is_empty(),
            "{}",
            host.name()
        );
    }

    load_and_run(&lab, "job:1");
    let refused = host.skep(&["image", "prune"]).refused();
    assert!(refused.contains("add --force to continue"), "{refused}");
    let terminal = Terminal::open(&lab, host, (120, 24));
    terminal.enter("skep image prune; echo exit $?");
    terminal.expect("Continue? [y/N]");
    terminal.enter("n");
    terminal.expect("exit 0\nclient>");
    // So the answer has kept the image.
    let pruned = host.skep(&["image", "prune", "--force"]).ok();
    assert!(
        pruned.contains("job:1") && !pruned.contains("box:1"),
        "{pruned}"
    );
    lab.wait_for("only the copy is removed", WAIT_LIMIT, || {
        let nodes = shown(host, "job:1", "Nodes");
        !nodes.is_empty() && !nodes.contains(',')
    });
    let pruned = host.skep(&["image", "prune", "--all", "--force"]).ok();
    assert!(
        pruned.contains("job:1") && pruned.contains("box:1"),
        "{pruned}"
    );
    lab.wait_for("no image is left", WAIT_LIMIT, || {
        rows(host, &["image", "ls"]).is_empty()
    });
}
