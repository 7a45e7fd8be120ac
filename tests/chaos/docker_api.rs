//! A sidecar that mounts the Docker socket. It must keep both its network and its socket.

use crate::checks::eventually;
use anyhow::{Context as _, ensure};
use tests::cluster::{containers, docker, running, skep};
use tests::hosts::Lab;

pub(crate) fn deploy(lab: &Lab) {
    let socket = "type=bind,src=/var/run/docker.sock,dst=/var/run/docker.sock,readonly";
    let create = "service create -q --restart-delay 1s --stop-grace-period 1s --name";

    for service in [
        "owner --network back --constraint node.role==manager box:1 http 80",
        &format!("watcher --network service:owner --mount {socket} box:1 graceful"),
    ] {
        skep(lab, &format!("{create} {service}")).ok();
    }
}

pub(crate) fn wait_converged(lab: &Lab) {
    eventually(|| {
        let mut all = lab.hosts().flat_map(|host| {
            let ids = containers(host, "watcher").into_iter();
            ids.map(move |id| (host, id))
        });
        let (host, container) = all.next().context("the sidecar does not run")?;

        let answer = host.docker(&["exec", &container, "/testbox", "get", "127.0.0.1:80"]);
        ensure!(answer.is_ok(), "the sidecar is not in its owner's network");

        let script = format!(
            "process=$(docker inspect -f '{{{{.State.Pid}}}}' {container})
            docker -H unix:///proc/$process/root/var/run/docker.sock \
                service ps -q -f desired-state=running web"
        );
        let listed = docker(host, &script);
        ensure!(listed.is_ok(), "its socket fails: {}", listed.stderr);

        let count = listed.stdout.lines().count();
        ensure!(
            count == running(host, "web").len(),
            "it lists {count} tasks"
        );
        Ok(())
    });
}
