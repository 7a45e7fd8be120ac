//! Go templates in `--format`, variables and configs: skep has the same results as Docker Swarm.

use tests::cluster::{WAIT_LIMIT, boot, running};
use tests::hosts::Daemon;

const CREATE: &str = r#"
    echo a | $tool config create --label com.example.team=red app.conf -
    echo b | $tool secret create password -
    $tool network create -d overlay --subnet 10.9.0.0/24 --label zone=east back
    $tool node update --label-add disk=ssd --label-add zone=east $(hostname)
    $tool service create -d --no-resolve-image --name zero --mode global \
        --constraint node.role==worker box:1
    $tool service create -d --no-resolve-image --name web --replicas 2 box:1 sleep
    $tool service create -d --no-resolve-image --name database --replicas 0 -p 8080:80 \
        -e A=1 -e B=2 -l tier=back --secret password --constraint node.role==worker \
        --mount source=data,target=/data --limit-memory 64m box:1 print hello"#;

const STACK: &str = r#"
version: '3.8'
services:
  app:
    image: box:1
    command: sleep
    environment:
      ROLE: '{{if eq .Task.Slot "1"}}primary{{else}}replica{{end}}'
    secrets: [password]
    configs: [settings]
secrets: {password: {external: true}}
configs: {settings: {file: settings, template_driver: golang}}
"#;
const SETTINGS: &str =
    r#"{{ .Service.Name }} {{ env "ROLE" }} {{- env "NONE" }} {{ secret "password" }}."#;

const COMMANDS: [&str; 31] = [
    r"service ls --format '{{.Name}}'",
    r"service ls --format '{{.Name}} {{.Replicas}}'",
    r"service ls --format '{{.Name}}\t{{.Image}}\t{{.Mode}}'",
    r"service ls --format 'table {{.Name}}\t{{.Replicas}}\t{{.Ports}}'",
    r"service ls --format 'table {{upper .Name}}\t{{truncate .Image 3}}\t{{title .Mode}}'",
    r#"service ls --format '{{index (split .Image ":") 1}}'"#,
    r#"service ls --format '{{if eq .Replicas "2/2"}}up{{else}}down{{end}} {{json .Name}}'"#,
    r#"service ls --format '{{printf "%-12s|%s" .Name .Mode | lower}}'"#,
    r"service ps web --format '{{.Name}} on {{.Node}}: {{.DesiredState}}'",
    r"service ps web --format 'table {{.Name}}\t{{.DesiredState}}\t{{.Error}}'",
    r"service inspect -f '{{.Spec.Mode.Replicated.Replicas}}' web database",
    r"service inspect -f '{{range .Endpoint.Ports}}{{.PublishedPort}}{{end}}' web database",
    r"service inspect -f '{{json .Endpoint.Ports}}' database",
    r"service inspect -f '{{json .Endpoint.Spec}}' database",
    r"service ps web -f desired-state=Running --format '{{.Name}}'",
    r"service inspect -f '{{range .Spec.TaskTemplate.ContainerSpec.Env}}{{println .}}{{end}}' database",
    r#"service inspect -f '{{join .Spec.TaskTemplate.ContainerSpec.Args " "}}' database"#,
    r#"service inspect -f '{{index .Spec.Labels "tier"}} {{len .Spec.Labels}}' web database"#,
    r"service inspect -f '{{if .UpdateStatus}}{{.UpdateStatus.State}}{{else}}new{{end}}' web",
    r"service inspect -f '{{.Spec.TaskTemplate.Placement.Constraints}}' database",
    r"service inspect -f '{{(index .Spec.TaskTemplate.ContainerSpec.Mounts 0).Source}}' database",
    r"service inspect -f '{{if .Spec.Mode.Global}}global{{else}}replicated{{end}}' web zero",
    r"network inspect -f '{{eq .ID .Name}} {{if .ID}}set{{end}}' back",
    r"image ls --format '{{.Repository}} {{.Tag}}'",
    r"node ls --format '{{.Hostname}} {{.Status}} {{.Availability}} {{.ManagerStatus}} {{.Self}}'",
    r"node inspect -f '{{.Spec.Role}} {{.ManagerStatus.Leader}} {{.Spec.Labels}}' self",
    r"node inspect -f '{{range $k, $v := .Spec.Labels}}{{$k}}={{$v}} {{end}}' self",
    r"network ls -f name=back --format 'table {{.Name}}\t{{.Driver}}\t{{.Labels}}'",
    r"network inspect -f '{{range .IPAM.Config}}{{.Subnet}}{{end}}' back",
    r#"config ls --format '{{.Name}}: {{.Label "com.example.team"}}'"#,
    r"secret inspect -f '{{.Spec.Name}} {{json .Spec.Labels}}' password",
];

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn templates_print_the_same_as_in_docker() {
    let lab = boot("templates", 2);
    let ours = lab.host(1);
    let theirs = lab.host(2);
    ours.start_daemon(Daemon::Full);
    ours.skep(&["init"]).ok();
    theirs
        .docker(&["swarm", "init", "--advertise-addr", theirs.address()])
        .ok();
    let skep = tests::hosts::binary("skep").display().to_string();
    let both = |script: &str| {
        [(ours, skep.as_str()), (theirs, "docker")].map(|(host, tool)| {
            let output = host.run(&["sh", "-ec", &format!("tool={tool}; {script}")]);
            output.clone().ok();
            output.stdout.replace(host.name(), "rasp0")
        })
    };
    both(CREATE);
    lab.wait_for("the tasks", WAIT_LIMIT, || {
        running(ours, "web").len() == 2
            && both("$tool service ls").iter().all(|it| it.contains("2/2"))
    });
    let outputs = COMMANDS.iter().map(|it| (it, both(&format!("$tool {it}"))));
    let different: Vec<_> = outputs
        .filter(|(_, [ours, theirs])| ours != theirs)
        .collect();
    assert!(different.is_empty(), "{different:#?}");

    for host in [ours, theirs] {
        host.write_file("/root/stack.yml", STACK.as_bytes());
        host.write_file("/root/settings", SETTINGS.as_bytes());
    }
    both("$tool stack deploy --resolve-image never -c /root/stack.yml shop");

    let container = "docker ps -q -f name=shop_app";
    lab.wait_for("the stack", WAIT_LIMIT, || {
        both(container).iter().all(|it| !it.is_empty())
    });
    let settings = both(&format!(
        "docker exec $({container}) /testbox cat /settings"
    ));
    assert_eq!(settings, ["shop_app primary b\n."; 2]);
}
