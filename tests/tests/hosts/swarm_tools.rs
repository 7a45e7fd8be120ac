//! Programs that were written for Docker Swarm work with a cluster: Traefik, Prometheus and Ansible.

use serde_json::Value;
use std::collections::BTreeSet;
use tests::cluster::{WAIT_LIMIT, boot, docker, form, form_with, running, text};
use tests::hosts::{Daemon, Host, Lab, Signal, binary};

/// Both of Traefik's providers, as public stacks configure them. The program and its loader are
/// mounted, because an image with them would take long to load.
const PROXIES: &str = "
x-traefik: &traefik
  image: box:1
  entrypoint: /traefik
  volumes:
    - /var/run/docker.sock:/var/run/docker.sock:ro
    - PROGRAM:/traefik:ro
    - /lib:/lib:ro
    - /lib64:/lib64:ro
services:
  swarm:
    <<: *traefik
    command:
      - --providers.swarm
      - --providers.swarm.network=traefik-net
      - --providers.swarm.exposedByDefault=false
      - --providers.swarm.endpoint=unix:///var/run/docker.sock
      - --providers.swarm.refreshSeconds=2
      - --entrypoints.http.address=:80
    ports: [{target: 80, published: 81, mode: host}]
    deploy: {placement: {constraints: [node.role == manager]}}
  docker:
    <<: *traefik
    x-docker-api: all-nodes
    command:
      - --providers.docker=true
      - --providers.docker.exposedbydefault=false
      - --entrypoints.web.address=:80
    ports: ['82:80']
networks:
  default: {external: true, name: traefik-net}
";

/// The first labels are for the Docker provider, and those in `deploy` for the Swarm provider.
const SITE: &str = "
version: '3.8'
services:
  web:
    image: box:1
    command: http 8080
    hostname: '{{.Task.ID}}'
    networks: [internal, traefik]
    labels:
      - traefik.enable=true
      - traefik.docker.network=traefik-net
      - traefik.http.routers.site.rule=Host(`site.test`)
      - traefik.http.services.site.loadbalancer.server.port=8080
    deploy:
      replicas: 3
      labels:
        - traefik.enable=true
        - traefik.http.routers.site.rule=Host(`site.test`)
        - traefik.http.services.site.loadbalancer.server.port=8080
networks:
  internal: {driver: overlay}
  traefik: {external: true, name: traefik-net}
";

const PROMETHEUS: &str = "
scrape_configs:
  - {job_name: nodes, dockerswarm_sd_configs: [{host: &host 'unix:///run/skep/docker.sock', role: nodes, refresh_interval: 2s}]}
  - {job_name: services, dockerswarm_sd_configs: [{host: *host, role: services, refresh_interval: 2s}]}
  - {job_name: tasks, dockerswarm_sd_configs: [{host: *host, role: tasks, refresh_interval: 2s}]}
";

const PLAYBOOK: &str = "
- hosts: localhost
  gather_facts: false
  vars: {ansible_python_interpreter: /usr/bin/python3}
  tasks:
    - community.docker.docker_network: {name: back, driver: overlay}
    - community.docker.docker_secret: {name: token, data: hunter2}
    - community.docker.docker_swarm_service:
        name: web
        image: box:1
        args: [http, '80']
        replicas: 3
        env: {MODE: test}
        labels: {team: a}
        networks: [back]
        publish: [{published_port: 8080, target_port: 80}]
        secrets: [{secret_name: token}]
        mounts: [{type: tmpfs, target: /scratch}]
        limits: {memory: 50M}
        placement: {constraints: [node.platform.os == linux]}
        restart_config: {condition: on-failure, delay: 2s, max_attempts: 3}
        update_config: {parallelism: 2, order: start-first}
";

/// Waits until each proxy sends requests to all running tasks, and to no others.
#[track_caller]
fn wait_for_routes(lab: &Lab, count: usize) {
    let host = lab.host(1);

    for port in [81, 82] {
        let what = format!("port {port} reaches {count} tasks");
        let url = format!("'http://{}:{port}/[1-{}]'", host.address(), 2 * count);

        lab.wait_for(&what, 2 * WAIT_LIMIT, || {
            let curl = format!("curl -s -m 1 -w '\\n' -H 'Host: site.test' {url}");
            let output = lab.run_outside(&["sh", "-c", &curl]);
            let answers = output.stdout.lines().filter(|it| !it.is_empty());
            let reached: BTreeSet<&str> = answers.filter_map(|it| it.split('/').next()).collect();

            let tasks = running(host, "site_web");
            let expected: BTreeSet<&str> = tasks.iter().map(|it| text(it, "ID")).collect();
            expected.len() == count && reached == expected && output.is_ok()
        });
    }
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn traefik_routes_to_the_tasks_of_all_nodes() {
    let lab = boot("traefik", 3);
    form_with(&lab, 1, Daemon::Worker);
    let host = lab.host(1);

    let program = binary("traefik").display().to_string();
    let proxies = PROXIES.replace("PROGRAM", &program);
    host.write_file("/root/proxies.yml", proxies.as_bytes());
    host.write_file("/root/site.yml", SITE.as_bytes());
    let script = "docker network create -d overlay traefik-net
        docker stack deploy -c site.yml site
        skep stack deploy -c proxies.yml proxies";
    docker(host, script).ok();
    wait_for_routes(&lab, 3);

    docker(host, "docker service scale -d site_web=5").ok();
    wait_for_routes(&lab, 5);

    lab.power_off(3);
    lab.wait_for("the tasks are replaced", WAIT_LIMIT, || {
        let tasks = running(host, "site_web");
        tasks.iter().all(|it| text(it, "Node") != "rasp3")
    });
    wait_for_routes(&lab, 5);

    // The proxies have open connections to the socket of the old daemon.
    host.kill_daemon(Signal::SIGTERM);
    host.start_daemon(Daemon::Full);
    lab.wait_for("the manager takes changes", WAIT_LIMIT, || {
        host.skep(&["service", "scale", "-d", "site_web=2"]).is_ok()
    });
    wait_for_routes(&lab, 2);
}

/// Returns the labels of the targets that Prometheus has discovered for a job.
fn targets(host: &Host, job: &str) -> Vec<Value> {
    let url = format!("localhost:9090/api/v1/targets?scrapePool={job}");
    let answer = host.run(&["curl", "-s", &url]).stdout;
    let answer: Value = serde_json::from_str(&answer).unwrap_or_default();

    let active = answer["data"]["activeTargets"].as_array().into_iter();
    active
        .flatten()
        .map(|it| it["discoveredLabels"].clone())
        .collect()
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn ansible_deploys_a_service_and_prometheus_finds_it() {
    let lab = boot("ansible", 3);
    form(&lab, 1);
    let host = lab.host(1);

    host.write_file("/root/playbook.yml", PLAYBOOK.as_bytes());
    for changed in ["changed=3", "changed=0"] {
        let play = "LC_ALL=C.UTF-8 /usr/bin/ansible-playbook -v playbook.yml </dev/null 2>&1 | cat";
        let output = docker(host, play).ok();
        assert!(
            output.contains(changed) && output.contains("failed=0"),
            "{output}"
        );
    }

    host.write_file("/root/prometheus.yml", PROMETHEUS.as_bytes());
    let prometheus = binary("tools/prometheus").display().to_string();
    host.start_script(
        "prometheus",
        &format!("{prometheus} --config.file=prometheus.yml --storage.tsdb.path=data"),
    );

    for (job, label, expected) in [
        (
            "nodes",
            "node_hostname",
            ["rasp1", "rasp2", "rasp3"].as_slice(),
        ),
        ("services", "service_label_team", &["a"]),
        ("services", "network_name", &["back"]),
        ("tasks", "node_hostname", &["rasp1", "rasp2", "rasp3"]),
        ("tasks", "task_state", &["running"]),
        ("tasks", "network_name", &["back"]),
    ] {
        let label = format!("__meta_dockerswarm_{label}");

        lab.wait_for(&format!("{job} have {label}"), WAIT_LIMIT, || {
            let targets = targets(host, job);
            let values = targets.iter().filter_map(|it| it[&label].as_str());
            BTreeSet::from_iter(values).iter().eq(expected)
        });
    }
}
