//! Images whose tag moves: a service runs the same version on all nodes, until it is deployed again.

use tests::cluster::{WAIT_LIMIT, boot, containers, form, inspect, skep, text};
use tests::hosts::{Host, Lab};
use tests::images::testbox;

const FILE: &str = "/root/compose.yml";
const COMPOSE: &str = "
services:
  web:
    image: app:dev
    deploy:
      replicas: 2
      placement: {max_replicas_per_node: 1}
      restart_policy: {delay: 0s}
";

fn build(host: &Host, version: &str) {
    host.load_image(&testbox("app:dev").env(version).archive());
}

/// Deploys the stack, and returns the image of the service.
fn deploy(host: &Host) -> String {
    host.skep(&["stack", "deploy", "-c", FILE, "shop"]).ok();
    image(host)
}

fn image(host: &Host) -> String {
    let service = inspect(host, "shop_web");
    let image = text(&service["Spec"]["TaskTemplate"]["ContainerSpec"], "Image").to_owned();
    assert!(image.starts_with("app:dev@sha256:"), "{image}");
    image
}

/// The versions that run on all hosts, from the variable in their images.
fn versions(lab: &Lab) -> Vec<String> {
    let mut versions = Vec::new();
    for host in lab.hosts() {
        for container in containers(host, "shop_web") {
            let form = "{{range .Config.Env}}{{println .}}{{end}}";
            let variables = host
                .docker(&["inspect", "--format", form, &container])
                .lines();
            versions.extend(
                variables
                    .into_iter()
                    .filter(|it| it.starts_with("VERSION=")),
            );
        }
    }
    versions
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn all_replicas_run_the_version_of_the_last_deployment() {
    let lab = boot("versions", 2);
    form(&lab, 1);
    let first = lab.host(1);
    let second = lab.host(2);
    first.write_file(FILE, COMPOSE.as_bytes());
    build(first, "VERSION=1");
    let one = deploy(first);
    assert_eq!(versions(&lab), ["VERSION=1"; 2]);

    build(first, "VERSION=2");
    for host in [first, second] {
        let before = containers(host, "shop_web");
        host.docker(&["kill", &before[0]]).ok();
        lab.wait_for("the task is replaced", WAIT_LIMIT, || {
            let now = containers(host, "shop_web");
            now.len() == 1 && now != before
        });
    }
    assert_eq!(versions(&lab), ["VERSION=1"; 2]);

    let two = deploy(first);
    assert_ne!(one, two);
    assert_eq!(versions(&lab), ["VERSION=2"; 2]);
    assert_eq!(deploy(first), two, "nothing has changed");

    first.skep(&["service", "rollback", "-q", "shop_web"]).ok();
    assert_eq!(image(first), one);
    assert_eq!(versions(&lab), ["VERSION=1"; 2]);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn only_the_tags_of_users_make_a_version_the_newest() {
    // A worker's tag wouldn't count while the registry is unreachable.
    let lab = boot("tag-times", 2);
    form(&lab, 2);
    let first = lab.host(1);
    let second = lab.host(2);
    let tag = |host: &Host| host.docker(&["tag", "app:dev", "app:mine"]).ok();
    let create = "service create -q --constraint node.hostname==rasp1 --name";
    let update = || {
        skep(&lab, "service update -d --image app:dev shop_web").ok();
        image(first)
    };
    build(first, "VERSION=1");
    skep(&lab, &format!("{create} shop_web --replicas 0 app:dev")).ok();
    let one = image(first);
    build(second, "VERSION=2");
    tag(second);
    // For its first container, skep tags the first version.
    skep(&lab, &format!("{create} other {one}")).ok();
    assert_ne!(update(), one);
    tag(first);
    assert_eq!(update(), one);
}
