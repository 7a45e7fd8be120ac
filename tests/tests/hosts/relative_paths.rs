//! A project with relative paths is deployed from a laptop, and from a node.

use tests::cluster::{WAIT_LIMIT, boot, form, read_in_containers, skep, wait_error};
use tests::hosts::{Host, Lab, binary};

const COMPOSE: &str = r#"
services:
  web:
    image: box:1
    command: [graceful]
    deploy: {mode: global, update_config: {parallelism: 0, monitor: 1ms}}
    volumes: ["./site:/site:ro", "./key:/key:ro"]
  db:
    image: box:1
    command: [graceful]
    deploy: {update_config: {monitor: 1ms}, placement: {constraints: [node.role == worker]}}
    volumes:
      - {type: bind, source: ./data, target: /data, bind: {create_host_path: false}}
      - "./data/settings:/settings"
      - "./log:/log"
"#;

const CREATE_FILES: &str = "mkdir -p /root/shop/site/news /root/shop/data && cd /root/shop &&
    echo first >site/news/page && ln -s news/page site/latest && echo private >key &&
    chown 70:71 key data && chmod 640 key && echo initial >data/settings";

fn create_project(host: &Host) {
    host.shell(CREATE_FILES).ok();
    host.write_file("/root/shop/compose.yml", COMPOSE.as_bytes());
}

/// The last host leaves the cluster, and reaches it over SSH.
fn laptop(lab: &Lab) -> &Host {
    let manager = lab.host(1);
    let laptop = lab.host(3);
    laptop.skep(&["leave"]).ok();
    skep(lab, "node rm --force --yes rasp3").ok();

    let create_key = "rm -rf .ssh; mkdir .ssh; echo StrictHostKeyChecking no >.ssh/config
        ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/id_ed25519.pub";
    let key = laptop.shell(create_key).ok();
    let allow_login = format!(
        "mkdir -p /etc/dropbear .ssh; chmod 700 . .ssh; echo '{key}' >.ssh/authorized_keys
        echo 'PATH=/usr/local/bin:$PATH' >.bashrc; ln -sf {} /usr/local/bin/skep",
        binary("skep").display()
    );
    manager.shell(&allow_login).ok();
    manager.start_program("sshd", &["dropbear", "-FER"].map(str::to_owned));

    let create_context = format!("skep context create home ssh://root@{}", manager.address());
    laptop.shell(&create_context).ok();
    laptop.shell("skep context use home").ok();

    lab.wait_for("the laptop has access", WAIT_LIMIT, || {
        laptop.shell("skep node ls").is_ok()
    });
    laptop
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn files_are_sent_along_and_data_is_never_overwritten() {
    let lab = boot("relative-paths", 3);
    form(&lab, 1);
    let manager = lab.host(1);
    let worker = lab.host(2);
    let laptop = laptop(&lab);
    let deploy = |host: &Host| host.shell("cd shop && skep stack deploy");
    let pages = || read_in_containers(&lab, "shop_web", "/site/latest");
    let settings = || read_in_containers(&lab, "shop_db", "/settings");
    create_project(laptop);

    let plan = deploy(laptop).ok();
    assert!(
        plan.contains("./site: uploaded with the deployment"),
        "{plan}"
    );
    assert!(
        plan.contains("./data: data in /srv/skep/shop/data"),
        "{plan}"
    );
    assert_eq!(pages(), ["first", "first"]);
    assert_eq!(settings(), ["initial"]);
    let modes = "skep exec shop_web.rasp2 /testbox stat /key";
    assert_eq!(manager.shell(modes).ok(), "640 70:71");
    assert_eq!(worker.shell("stat -c %u /srv/skep/shop/data").ok(), "70");

    let name = laptop.shell("cd shop && skep volume inspect -f '{{.Name}}' ./data");
    assert_eq!(name.ok(), "/srv/skep/shop/data");

    // Another machine with the same files changes nothing, and finds the same data.
    create_project(manager);
    let plan = deploy(manager).ok();
    assert!(plan.contains("2 unchanged"), "{plan}");
    assert!(!plan.contains("uploaded with the deployment"), "{plan}");

    // An edit of read-only files rolls out, but the application's data stays as it is.
    worker
        .shell("echo changed >/srv/skep/shop/data/settings")
        .ok();
    let edit = "echo second >shop/site/news/page; echo edited >shop/data/settings";
    laptop.shell(edit).ok();
    let plan = deploy(laptop).ok();
    assert!(plan.contains("sent only with `:ro`"), "{plan}");
    assert_eq!(pages(), ["second", "second"]);

    skep(&lab, "stack rollback -q shop").ok();
    assert_eq!(pages(), ["first", "first"]);
    skep(&lab, "service update -q --force shop_db").ok();
    assert_eq!(settings(), ["changed"]);

    // Lost data is not replaced with the first content.
    worker.shell("mv /srv/skep/shop/data /srv/lost").ok();
    skep(&lab, "service update -d --force shop_db").ok();
    wait_error(&lab, "shop_db", "/srv/skep/shop/data");
    assert!(!worker.shell("test -e /srv/skep/shop/data").is_ok());
    worker.shell("mv /srv/lost /srv/skep/shop/data").ok();

    // Uploaded files replace data only after a confirmation.
    let read_only = "cd shop; sed -i 's|/log\"|/log:ro\"|' compose.yml; mkdir log; touch log/file";
    manager.shell(read_only).ok();
    let refusal = deploy(manager).refused();
    assert!(
        refusal.contains("would start with uploaded files"),
        "{refusal}"
    );

    manager.shell("head -c 3M /dev/zero >shop/site/video").ok();
    let refusal = deploy(manager).refused();
    assert!(refusal.contains("`./site` exceeds the 2 MiB"), "{refusal}");
}
