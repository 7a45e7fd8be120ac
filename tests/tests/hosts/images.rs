//! Images that exist on one node only: the other nodes copy them.

use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, inspect, skep, tasks, text, wait_running,
};
use tests::images::testbox;

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_image_of_one_node_runs_on_all_nodes() {
    let lab = boot("images", 3);
    form(&lab, 2);
    lab.host(1)
        .load_image(&testbox("consumer:latest").command(&["sleep"]).archive());
    let create = [
        "service",
        "create",
        "-q",
        "--name",
        "web",
        "--replicas",
        "3",
    ];
    let spread = ["--replicas-max-per-node", "1", "consumer:latest"];
    lab.host(1).skep(&[&create[..], &spread].concat()).ok();
    wait_running(&lab, lab.host(1), "web", 3);
    for host in lab.hosts() {
        assert_eq!(containers(host, "web").len(), 1, "{}", host.name());
    }
    let rejected = tasks(lab.host(1), "web")
        .iter()
        .any(|it| !text(it, "Error").is_empty());
    assert!(!rejected, "{:?}", tasks(lab.host(1), "web"));

    // The second task waits for an hour, but its node gets the image together with the first one.
    lab.host(1)
        .load_image(&testbox("consumer:2").layer("version", "2").archive());
    skep(
        &lab,
        "service update -d --update-delay 1h --image consumer:2 web",
    )
    .ok();
    lab.wait_for("all nodes have the new image", WAIT_LIMIT, || {
        lab.hosts()
            .all(|it| it.docker(&["image", "inspect", "consumer:2"]).is_ok())
    });
}

/// At first, no node has the image. After it was loaded on one node, both nodes run it.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_image_that_must_not_be_pulled_comes_from_another_node() {
    let lab = boot("share", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    let create = [
        "service", "create", "-dq", "--name", "web", "--mode", "global",
    ];
    manager
        .skep(&[&create[..], &["--image-share", "only", "consumer", "sleep"]].concat())
        .ok();
    lab.wait_for(
        "both nodes report that no node has the image",
        WAIT_LIMIT,
        || {
            let tasks = tasks(manager, "web");
            let errors = tasks.iter().map(|it| text(it, "Error"));
            errors
                .filter(|it| it.contains("No such image: consumer (no node has it"))
                .count()
                == 2
        },
    );
    lab.host(2)
        .load_image(&testbox("consumer:latest").archive());
    wait_running(&lab, manager, "web", 2);
    let spec = inspect(manager, "web")["Spec"]["TaskTemplate"]["ContainerSpec"].take();
    assert_eq!(text(&spec, "ImageShare"), "only");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_service_survives_the_node_that_has_built_its_image() {
    let lab = boot("spare-image", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    lab.host(2)
        .load_image(&testbox("consumer:latest").command(&["sleep"]).archive());
    let create = ["service", "create", "-q", "--name", "web", "--constraint"];
    manager
        .skep(&[&create[..], &["node.hostname==rasp2", "consumer"]].concat())
        .ok();
    lab.wait_for("the other node has copied the image", WAIT_LIMIT, || {
        !manager
            .docker(&["image", "ls", "-q", "consumer"])
            .lines()
            .is_empty()
    });
    lab.power_off(2);
    let update = [
        "service",
        "update",
        "-dq",
        "--constraint-rm",
        "node.hostname==rasp2",
        "web",
    ];
    manager.skep(&update).ok();
    wait_running(&lab, manager, "web", 1);
}
