//! The cluster deploys the commits of a repository, over HTTP and over SSH.

use crate::backups::start_sftp_server;
use nix::sys::signal::Signal;
use tests::cluster::{WAIT_LIMIT, boot, containers, form, leader, rows, skep, text, wait_running};
use tests::hosts::{Daemon, Host, Lab, Output};
use tests::images::testbox;

const OVER_HTTP: &str = "http://127.0.0.1:8000/cgi-bin/git/home.git#main:stacks";

const HTTP_BACKEND: &str = "#!/bin/sh
GIT_PROJECT_ROOT=/srv GIT_HTTP_EXPORT_ALL=1 exec git http-backend
";

const BLOG: &str = r#"
services:
  web:
    image: box:1
    command: http 80
    environment: [PASSWORD=$PASSWORD]
    volumes: [../page:/page:ro, data:/data]
    deploy: {update_config: {monitor: 1s}, rollback_config: {monitor: 1s}}
volumes:
  data:
"#;

/// Its migration adds a line to a file, and then waits for the test.
const SHOP: &str = r#"
name: shop
services:
  web:
    build: .
    command: busybox sleep 9999
    stop_grace_period: 1s
    volumes: [/srv/runs:/runs]
    x-before-update:
      - busybox
      - sh
      - -c
      - echo ran >>/runs/log; until [ -e /runs/go ]; do busybox sleep 1; done; [ ! -e /runs/fail ]
    deploy: {placement: {constraints: [node.hostname == rasp1]}, update_config: {monitor: 1s}}
"#;

const DOCKERFILE: &str = r#"
FROM scratch
COPY busybox page /bin/
RUN ["busybox", "sleep", "5"]
"#;

/// Creates the repository `/srv/home.git`, and its working copy `/root/apps`.
pub(crate) fn create_repository(host: &Host) {
    let script = "git config --system user.name Ann; git config --system user.email ann@example.com
        git config --system safe.directory '*'
        git init -q --bare -b main /srv/home.git; git clone -q /srv/home.git /root/apps";
    host.shell(script).ok();
}

/// Runs the script in the working copy, and pushes the result. Returns the commit.
pub(crate) fn push(host: &Host, script: &str) -> String {
    let push = "git add -A; git commit -qm edit; git push -qf origin HEAD:main";
    let script = format!("cd /root/apps\n{script}\n{push}; git rev-parse --short=7 HEAD");
    host.shell(&script).ok()
}

/// Has the leader look now.
fn look(lab: &Lab, source: &str) -> Output {
    let output = lab.host(1).shell(&format!("skep stack follow {source}"));
    assert!(!output.stderr.contains("planted") && !output.stdout.contains("planted"));
    output
}

fn assert_refused(lab: &Lab, reason: &str) {
    let error = look(lab, OVER_HTTP).refused();
    assert!(error.contains(reason), "{error}");

    let status = skep(lab, "status --format json").stdout;
    assert!(
        status.contains("not-deployed") && status.contains(reason),
        "{status}"
    );
}

fn commit_of(host: &Host, stack: &str) -> String {
    let stacks = rows(host, &["stack", "ls"]);
    let found = stacks.iter().find(|it| text(it, "Name") == stack);
    found.map_or("", |it| text(it, "Commit")).to_owned()
}

pub(crate) fn serve_over_http(lab: &Lab, host: &Host) {
    host.shell("mkdir -p /srv/www/cgi-bin").ok();
    host.write_file("/srv/www/cgi-bin/git", HTTP_BACKEND.as_bytes());
    host.shell("chmod +x /srv/www/cgi-bin/git").ok();

    host.start_script("git", "busybox httpd -f -p 127.0.0.1:8000 -h /srv/www");
    lab.wait_for("the server answers", WAIT_LIMIT, || {
        host.shell("curl -s 127.0.0.1:8000").is_ok()
    });
}

/// Restarts the leader, and waits for the next one.
fn cause_election(lab: &Lab) {
    let host = lab.host(leader(lab.host(1)).expect("there is a leader"));
    host.kill_daemon(Signal::SIGKILL);
    host.start_daemon(Daemon::Full);

    lab.wait_for("a leader", WAIT_LIMIT, || leader(lab.host(1)).is_some());
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn commits_are_deployed_unless_they_need_a_user() {
    let lab = boot("git-http", 1);
    form(&lab, 1);
    let host = lab.host(1);
    create_repository(host);
    serve_over_http(&lab, host);

    host.write_file("/root/blog.yml", BLOG.as_bytes());
    host.shell("age-keygen -o keys; age-keygen -o other").ok();
    let first = push(
        host,
        "mkdir -p stacks/blog; cp ../blog.yml stacks/blog/compose.yml; echo one >stacks/page
        echo PASSWORD=planted | age -a -r $(age-keygen -y ../keys) >stacks/blog/.env",
    );

    look(&lab, &format!("{OVER_HTTP} --age-key other")).refused();
    assert_refused(&lab, "cannot decrypt it");
    look(&lab, &format!("{OVER_HTTP} --age-key keys")).ok();
    skep(&lab, "stack watch blog").ok();
    assert!(
        skep(&lab, "exec blog_web /testbox env")
            .ok()
            .contains("PASSWORD=planted")
    );

    // An unrelated commit changes nothing, and neither would another checkout.
    push(host, "echo notes >stacks/blog/README");
    look(&lab, OVER_HTTP).ok();
    assert_eq!(commit_of(host, "blog"), first);
    let plan = skep(&lab, &format!("stack plan {OVER_HTTP}/blog")).ok();
    assert!(plan.contains("1 unchanged"), "{plan}");

    // A broken stack does not hold up the others.
    let second = push(
        host,
        "mkdir stacks/bad; echo [ >stacks/bad/compose.yml; echo two >stacks/page",
    );
    assert_refused(&lab, "compose.yml:");
    assert_eq!(commit_of(host, "blog"), second);
    skep(&lab, "stack watch blog").ok();
    assert_eq!(skep(&lab, "exec blog_web /testbox cat /page").ok(), "two");

    for escape in [
        "services: {a: {image: a, env_file: out/passwd}}",
        "services: {a: {image: a, volumes: [./out:/etc:ro]}}",
        "services: {a: {build: {dockerfile: out/passwd}}}",
        "{services: {a: {image: a, configs: [a]}}, configs: {a: {file: /etc/passwd}}}",
    ] {
        push(
            host,
            &format!("cd stacks/bad; ln -sfn /etc out; echo '{escape}' >compose.yml"),
        );
        assert_refused(&lab, "leads out of the repository");
    }

    push(
        host,
        "rm -r stacks/bad; sed -i 's/data:/other:/' stacks/blog/compose.yml",
    );
    assert_refused(&lab, "blog_data");
    push(
        host,
        &format!("git reset -q --hard {first}; git mv stacks/blog stacks/journal"),
    );
    assert_refused(&lab, "its folder is gone");
    assert_eq!(commit_of(host, "journal"), "");

    skep(&lab, "stack rollback blog").ok();
    push(
        host,
        &format!("git reset -q --hard {first}; echo three >stacks/page"),
    );
    assert_refused(&lab, "rolled back");
    skep(&lab, &format!("stack deploy --yes {OVER_HTTP}/blog")).ok();

    // The leader also finds a commit by itself.
    let last = push(host, "echo four >stacks/page");
    lab.wait_for("it is deployed", 4 * WAIT_LIMIT, || {
        commit_of(host, "blog") == last
    });
    lab.wait_for("no file is left", WAIT_LIMIT, || {
        host.shell("ls /var/lib/skep /run/skep | grep -c git-")
            .stdout
            .trim()
            == "0"
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn neither_an_election_nor_an_unrelated_commit_repeats_a_migration() {
    let lab = boot("git-ssh", 3);
    form(&lab, 3);
    let host = lab.host(1);
    let migrations = || host.shell("cat /srv/runs/log").stdout.lines().count();

    create_repository(host);
    start_sftp_server(&lab, host, host);
    let source = format!("ssh://nas@{}:2222/srv/home.git#main:shop", host.address());

    host.shell("mkdir /root/apps/shop /srv/runs").ok();
    host.write_file("/root/apps/shop/compose.yml", SHOP.as_bytes());
    host.write_file("/root/apps/shop/Dockerfile", DOCKERFILE.as_bytes());
    let first = push(host, "cp /bin/busybox shop; echo one >shop/page");

    let add_key = format!("{source} --known-hosts /root/hosts >>/srv/nas/.ssh/authorized_keys");
    assert!(look(&lab, &add_key).refused().contains("deploy key"));

    host.shell(&format!("skep stack follow {source} >follow.log 2>&1 &"))
        .ok();
    lab.wait_for("the leader builds", 2 * WAIT_LIMIT, || {
        let is_building = |it: &Host| it.shell("pgrep -f '^busybox sleep 5'").is_ok();
        lab.hosts().any(is_building) || migrations() > 0
    });
    cause_election(&lab);

    lab.wait_for("the migration runs", 6 * WAIT_LIMIT, || migrations() > 0);
    cause_election(&lab);
    host.shell("touch /srv/runs/go").ok();
    wait_running(&lab, host, "shop_web", 1);
    look(&lab, &source).ok();
    assert_eq!((commit_of(host, "shop"), migrations()), (first.clone(), 1));

    // Only the code changes, and its migration fails.
    let running = containers(host, "shop_web");
    push(host, "touch /srv/runs/fail; echo two >shop/page");
    look(&lab, &source).ok();
    skep(&lab, "stack watch shop").refused();

    push(host, "echo notes >README");
    look(&lab, &source).ok();
    skep(&lab, "stack watch shop").refused();
    assert_eq!((commit_of(host, "shop"), migrations()), (first, 2));
    assert_eq!(containers(host, "shop_web"), running);
    assert!(
        skep(&lab, "status --format json")
            .stdout
            .contains("not-deployed")
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_keys_are_erased_after_a_crash_during_a_look() {
    let lab = boot("gitcrash", 1);
    form(&lab, 1);
    let host = lab.host(1);
    let files_with_keys = || host.shell("grep -rl AGE-SECRET-KEY /run/skep").stdout;

    // The server never answers, so the look does not end.
    serve_over_http(&lab, host);
    host.write_file("/srv/www/cgi-bin/git", b"#!/bin/sh\nsleep 9999\n");

    host.shell("age-keygen -o keys").ok();
    let follow = format!("skep stack follow {OVER_HTTP} --age-key keys");
    host.shell(&format!("{follow} >follow.log 2>&1 &")).ok();
    lab.wait_for("the leader looks", WAIT_LIMIT, || {
        !files_with_keys().is_empty()
    });

    host.kill_daemon(Signal::SIGKILL);
    host.skep(&["purge", "--yes"]).ok();

    assert_eq!(files_with_keys(), "");
    assert_eq!(host.shell("find /var/lib/skep /run/skep").stdout, "");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_image_is_built_from_a_repository() {
    let lab = boot("gitbuild", 1);
    form(&lab, 1);
    let host = lab.host(1);
    create_repository(host);
    serve_over_http(&lab, host);

    let file =
        format!("services: {{web: {{build: '{OVER_HTTP}', command: cat /page, restart: 'no'}}}}");
    host.write_file("/root/compose.yml", file.as_bytes());

    push(host, "mkdir stacks; ln -s /etc/hostname stacks/Dockerfile");
    let refusal = host.shell("skep stack deploy app").refused();
    assert!(refusal.contains("leads out of the repository"), "{refusal}");

    push(
        host,
        r"cd stacks; rm Dockerfile; echo hello >page; printf 'FROM box:1\nCOPY page /' >Dockerfile",
    );
    host.shell("skep stack deploy app").ok();
    assert_eq!(
        host.shell("docker run --rm app-web cat /page").ok(),
        "hello"
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_commit_gives_up_no_anonymous_volume() {
    let lab = Lab::with_image("gitprune", 1, &testbox("box:1").volume("/rows").archive());
    form(&lab, 1);
    let host = lab.host(1);
    create_repository(host);
    serve_over_http(&lab, host);

    let file = "services: {db: {image: box:1, command: sleep}}";
    push(
        host,
        &format!("mkdir -p stacks/shop; echo '{file}' >stacks/shop/compose.yml"),
    );
    look(&lab, OVER_HTTP).ok();

    push(
        host,
        "sed -i 's|sleep|&, volumes: [/srv/rows:/rows]|' stacks/shop/compose.yml",
    );
    assert_refused(&lab, "would start with bind mount /srv/rows at /rows");

    lab.load_image(&testbox("box:2").volume("/rows/2").archive());
    let moved = "services: {db: {image: box:2, command: sleep}}";
    push(host, &format!("echo '{moved}' >stacks/shop/compose.yml"));
    assert_refused(&lab, "would start with a new volume at /rows/2");
    let update = skep(&lab, "service update --image box:2 shop_db").refused();
    assert!(update.contains("new volume at /rows/2"), "{update}");

    push(host, "sed -i s/db/postgres/ stacks/shop/compose.yml");
    assert_refused(&lab, "would start with an empty volume at /rows");
}
