//! Prometheus scrapes a cluster, and answers queries that were written for cAdvisor.

use serde_json::Value;
use tests::cluster::{WAIT_LIMIT, boot, form_started};
use tests::hosts::{Daemon, Host, binary};

const CONFIG: &str = "
global: {scrape_interval: 1s}
scrape_configs: [{job_name: skep, static_configs: [{targets: ['rasp1:7379', 'rasp2:7379', 'rasp3:7379']}]}]
";
const DASHBOARD: &str = include_str!("../../../docs/grafana-dashboard.json");
/// This cluster has no sensor, no backups and no certificate from a public CA.
const ABSENT: [&str; 3] = ["temperature", "last_backup", "certificate_expiry"];
/// With the range of the answer. `@` stands for the label with the name of the service.
const QUERIES: [(&str, f64, f64); 10] = [
    ("sum(up)", 3.0, 3.0),
    (
        r#"sum(rate(container_cpu_usage_seconds_total{@="busy"}[5s])) by (@) * 100"#,
        2.0,
        12.0,
    ),
    (
        r#"count(container_last_seen{@="web"} > time() - 30)"#,
        3.0,
        3.0,
    ),
    (
        r#"max(container_memory_usage_bytes{@="large"} / container_spec_memory_limit_bytes)"#,
        0.5,
        0.8,
    ),
    (
        r#"sum(container_network_receive_bytes_total{name=~"web.*", image!=""})"#,
        3e3,
        1e6,
    ),
    (
        r#"sum(container_network_accepted_connections_total{@="web"})"#,
        20.0,
        25.0,
    ),
    (
        "sum(skep_service_tasks_running) / sum(skep_service_tasks_desired)",
        1.0,
        1.0,
    ),
    ("sum(skep_node_up) + sum(skep_raft_leader)", 4.0, 4.0),
    ("sum(skep_volume_primary_up)", 1.0, 1.0),
    ("max(skep_volume_standby_age_seconds)", 0.0, 10.0),
];

fn query(host: &Host, query: &str) -> Option<f64> {
    let query = format!(
        "query={}",
        query.replace('@', "container_label_com_docker_swarm_service_name")
    );
    let answer = host.run(&[
        "curl",
        "-s",
        "--data-urlencode",
        &query,
        "localhost:9090/api/v1/query",
    ]);
    let answer: Value = serde_json::from_str(&answer.stdout).ok()?;
    answer["data"]["result"][0]["value"][1]
        .as_str()?
        .parse()
        .ok()
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn prometheus_scrapes_all_nodes() {
    let lab = boot("metrics", 3);
    for host in lab.hosts() {
        let kind = if host.index() < 3 {
            Daemon::Full
        } else {
            Daemon::Worker
        };
        host.start_daemon_with(kind, &["--metrics-addr", "0.0.0.0:7379"]);
    }
    form_started(&lab, 2, Daemon::Worker);
    let host = lab.host(1);
    host.write_file("/root/prometheus.yml", CONFIG.as_bytes());
    let prometheus = binary("tools/prometheus").display().to_string();
    let command = [
        &prometheus,
        "--config.file=/root/prometheus.yml",
        "--storage.tsdb.path=/root/data",
    ];
    host.start_program("prometheus", &command.map(str::to_owned));
    let script = "skep service create -d --name busy --limit-cpu 0.05 box:1 spin
        skep service create -d --name large --limit-memory 100m box:1 memory 60
        skep service create -q --name db --mount source=rows,target=/rows box:1 graceful
        skep volume update --standby 1 --standby-every 2s rows
        skep service create -q --name web --replicas 3 -p 81:80 box:1 http 80
        skep service create -q --name site --domain site.localhost box:1 http 80";
    host.shell(script).ok();
    tests::calls::call_host(&lab, 1, 81, 20, 100);
    for (text, min, max) in QUERIES {
        lab.wait_for(text, WAIT_LIMIT, || {
            query(host, text).is_some_and(|it| (min..=max).contains(&it))
        });
    }

    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("it is JSON");
    let panels = dashboard["panels"].as_array().expect("it has panels");
    let expressions = panels
        .iter()
        .filter_map(|it| it["targets"][0]["expr"].as_str());
    for expression in expressions.filter(|it| ABSENT.iter().all(|name| !it.contains(name))) {
        lab.wait_for(expression, WAIT_LIMIT, || {
            host.shell("curl -sk --connect-to ::127.0.0.1: https://site.localhost");
            query(host, &expression.replace("$__rate_interval", "10s")).is_some()
        });
    }

    for node in lab.hosts() {
        let promtool = binary("tools/promtool");
        let check = format!(
            "curl -sf {}:7379/metrics | {} check metrics 2>&1",
            node.name(),
            promtool.display()
        );
        assert_eq!(host.shell(&check).ok(), "");
    }
}
