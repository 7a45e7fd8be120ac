//! A private registry: nodes pull from it with the login that a user has given to the cluster.

use tests::cluster::{
    WAIT_LIMIT, assert_no_errors, boot, form, image, inspect, read_in_containers, rows, running,
    skep, text, wait_error, wait_running,
};
use tests::hosts::{Engine, Lab, binary};
use tests::images::{Image, large, testbox};
use tests::registry::{ADDRESS, Registry, USER, login};

const IMAGE: &str = "rasp1:5000/app:latest";
const CREATE: &str =
    "service create -q --name web --mode global --update-monitor 1ms --rollback-monitor 1ms";

fn version(number: &str) -> Image {
    testbox(IMAGE).layer("version", number)
}

/// All tasks run this version, and have the digest that `service inspect` shows.
#[track_caller]
fn assert_runs(lab: &Lab, number: &str) {
    assert_eq!(
        read_in_containers(lab, "web", "/version"),
        vec![number; lab.hosts().count()]
    );
    let service = inspect(lab.host(1), "web");
    let pinned = text(&service["Spec"]["TaskTemplate"]["ContainerSpec"], "Image");
    for task in running(lab.host(1), "web") {
        assert_eq!(text(&task, "Image"), pinned);
        assert_ne!(image(&task), pinned, "it has no digest");
    }
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn three_nodes_run_a_private_image_after_a_login_and_one_download() {
    let lab = boot("registry", 3);
    form(&lab, 1);
    let mut registry = Registry::new(&lab);
    let first = lab.host(1);
    registry.push(&version("1"));
    let refused = login(first, &binary("skep").display().to_string(), "wrong").refused();
    assert!(refused.contains("wrong user name or password"), "{refused}");
    registry.skep_login(first).ok();
    let logins = rows(first, &["login", "--ls"]);
    assert_eq!(
        (text(&logins[0], "Registry"), text(&logins[0], "User")),
        (ADDRESS, USER)
    );
    skep(
        &lab,
        &format!("service create -d --name typo {ADDRESS}/app:typo"),
    )
    .ok();
    wait_error(&lab, "typo", "does not have it: check its name, tag");

    registry.change_password();
    skep(&lab, &format!("{CREATE} -d {IMAGE}")).ok();
    wait_error(&lab, "web", &format!("skep login {ADDRESS}"));
    registry.skep_login(first).ok();
    wait_running(&lab, first, "web", 3);
    // Docker on this node still has the previous password.
    let stale = skep(
        &lab,
        "service update -d --with-registry-auth --label-add a=b web",
    );
    assert!(
        stale.stderr.contains("the cluster keeps its login"),
        "{stale:?}"
    );
    let downloads = registry.downloads();
    let is_once = |blob| downloads.iter().filter(|it| *it == blob).count() == 1;
    assert!(
        downloads.len() >= 2 && downloads.iter().all(is_once),
        "{downloads:?}"
    );

    first.skep(&["logout", ADDRESS]).ok();
    assert!(rows(first, &["login", "--ls"]).is_empty());
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn all_replicas_run_the_pinned_version_while_the_tag_moves() {
    let lab = Lab::with_engines("moving-tag", &[Engine::Installed, Engine::Newest]);
    form(&lab, 1);
    let registry = Registry::new(&lab);
    registry.push(&version("1"));
    skep(
        &lab,
        &format!("{CREATE} --with-registry-auth --pull always {IMAGE}"),
    )
    .ok();
    assert_runs(&lab, "1");

    registry.push(&version("2"));
    skep(
        &lab,
        &format!("service update -d --update-delay 3s --image {IMAGE} web"),
    )
    .ok();
    registry.push(&version("3"));
    lab.wait_for("the update is complete", WAIT_LIMIT, || {
        inspect(lab.host(1), "web")["UpdateStatus"]["State"] == "completed"
    });
    assert_runs(&lab, "2");

    registry.kill();
    skep(&lab, "service rollback -q web").ok();
    assert_runs(&lab, "1");
    let offline = skep(
        &lab,
        &format!("service update -q --force --image {IMAGE} web"),
    );
    assert!(
        offline.is_ok() && offline.stderr.contains("that's on the nodes"),
        "{offline:?}"
    );
    assert_runs(&lab, "1");
    assert_no_errors(lab.host(1), "web");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn up_refuses_a_mistyped_tag_and_rolls_out_what_pull_has_fetched() {
    let lab = boot("pull-up", 2);
    form(&lab, 1);
    let registry = Registry::new(&lab);
    let host = lab.host(1);
    registry.push(&version("1"));
    registry.skep_login(host).ok();

    let service = format!(
        "image: '{ADDRESS}/app:${{TAG:-latest}}', deploy: {{mode: global, update_config: {{monitor: 1ms}}}}"
    );
    let compose = format!("{{name: shop, services: {{web: {{{service}}}}}}}");
    host.write_file("/root/compose.yml", compose.as_bytes());
    let versions = || read_in_containers(&lab, "shop_web", "/version");

    let refusal = host.shell("TAG=typo skep up").refused();
    assert!(
        refusal.contains("is on no node, and can't be pulled"),
        "{refusal}"
    );
    assert_eq!(host.shell("skep service ls -q").ok(), "");

    host.shell("skep up").ok();
    registry.push(&version("2"));
    host.shell("skep up; skep pull").ok();
    assert_eq!(versions(), ["1", "1"]);

    host.shell("skep up").ok();
    assert_eq!(versions(), ["2", "2"]);

    // A registry that doesn't answer leaves the tag to no worker.
    registry.kill();
    lab.host(2).load_image(&version("forged").archive());
    host.shell("skep up; skep up --pull").ok();

    let next = testbox(&format!("{ADDRESS}/app:next")).layer("version", "forged");
    lab.host(2).load_image(&next.archive());
    let refusal = host.shell("TAG=next skep up").refused();
    assert!(refusal.contains("without its registry"), "{refusal}");
    assert_eq!(versions(), ["2", "2"]);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_worker_cannot_replace_a_registry_s_image_and_still_sends_the_real_one() {
    let lab = boot("forged-image", 2);
    form(&lab, 1);
    let registry = Registry::new(&lab);
    let [manager, worker] = [1, 2].map(|it| lab.host(it));
    registry.skep_login(manager).ok();

    let create = |name: &str, role: &str, rest: &str| {
        let constraint = format!("--constraint node.role=={role}");
        skep(
            &lab,
            &format!("service create -q --name {name} {constraint} {rest}"),
        )
    };
    // Returns the registry's digest, which is not known to any node afterwards.
    let publish = |number: &str| {
        let image = testbox(IMAGE).file("version", number);
        manager.load_image(&image.archive());
        let pushed = manager.run(&["docker", "push", IMAGE]).ok();
        manager.docker(&["image", "rm", IMAGE]).ok();

        let digest = pushed.split(' ').find(|it| it.starts_with("sha256:"));
        digest.expect("docker prints it").to_owned()
    };

    worker.load_image(&testbox(IMAGE).file("version", "forged").archive());
    for (name, options) in [("tagged", ""), ("always", "--pull always"), ("pinned", "")] {
        let digest = publish(name);
        let digest_tag = IMAGE.replace("latest", &digest.replace(':', "-"));
        worker.docker(&["tag", IMAGE, &digest_tag]).ok();

        let pin = if name == "pinned" {
            format!("@{digest}")
        } else {
            String::new()
        };
        create(name, "manager", &format!("{options} {IMAGE}{pin}")).ok();
        assert_eq!(read_in_containers(&lab, name, "/version"), [name]);
    }

    let honest = format!("{IMAGE}@{}", publish("honest"));
    create(
        "db",
        "worker",
        &format!("--mount src=rows,dst=/data {honest}"),
    )
    .ok();
    let downloads = registry.downloads().len();

    // The target of a move gets the image before it has a task, and so needs the login early.
    skep(
        &lab,
        "service update -q --constraint-rm node.role==worker db",
    )
    .ok();
    skep(&lab, "volume mv --yes rows rasp1").ok();
    wait_running(&lab, manager, "db", 1);
    assert_eq!(read_in_containers(&lab, "db", "/version"), ["honest"]);
    assert!(
        !manager
            .program_log("skep")
            .contains("cannot copy the image")
    );
    assert_eq!(registry.downloads().len(), downloads);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_rejected_copy_never_counts_as_the_manager_s_own_image() {
    let lab = boot("rejected-copy", 2);
    form(&lab, 1);
    let registry = Registry::new(&lab);
    let [manager, worker] = [1, 2].map(|it| lab.host(it));
    registry.push(&version("1"));
    registry.skep_login(manager).ok();

    let image_of =
        |name| inspect(manager, name)["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"].take();
    skep(
        &lab,
        &format!("service create -q --name web --replicas 0 {IMAGE}"),
    )
    .ok();
    let real = image_of("web");
    let pinned = real.as_str().expect("it is a name");
    registry.kill();

    let (_, digest) = pinned.split_once('@').expect("it has a digest");
    let digest_tag = IMAGE.replace("latest", &digest.replace(':', "-"));
    worker.load_image(&version("forged").archive());
    worker.docker(&["tag", IMAGE, &digest_tag]).ok();

    let on_manager = "service create --constraint node.role==manager --name";
    skep(&lab, &format!("{on_manager} pinned -d {pinned}")).ok();
    wait_error(&lab, "pinned", "the registry must confirm");

    // A new service may get the worker's image, but that changes nothing for the others.
    skep(&lab, &format!("{on_manager} newcomer -q {IMAGE}")).ok();
    for name in ["web", "pinned"] {
        skep(&lab, &format!("service update -d --image {IMAGE} {name}")).ok();
        assert_eq!(image_of(name), real, "{name}");
    }
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_registry_confirms_a_spare_copy_of_a_tag() {
    let lab = boot("spare-tag", 2);
    form(&lab, 1);
    let registry = Registry::new(&lab);
    let [manager, worker] = [1, 2].map(|it| lab.host(it));
    registry.push(&version("1"));
    registry.skep_login(manager).ok();
    worker.load_image(&version("forged").archive());

    let create = "service create -q --name web --no-resolve-image --constraint node.role==worker";
    skep(&lab, &format!("{create} {IMAGE}")).ok();
    lab.wait_for("the manager has a spare copy", 2 * WAIT_LIMIT, || {
        manager.docker(&["image", "inspect", IMAGE]).is_ok()
    });

    let constraints = "--constraint-rm node.role==worker --constraint-add node.role==manager";
    skep(&lab, &format!("service update -q {constraints} web")).ok();
    assert_eq!(read_in_containers(&lab, "web", "/version"), ["1"]);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_pull_succeeds_after_a_restart_of_the_registry() {
    let lab = boot("registry-restart", 2);
    form(&lab, 1);
    let registry = Registry::new(&lab);
    let first = lab.host(1);
    registry.push(&large(IMAGE, 1, 8 << 20));
    first.limit_speed("20mbit");
    skep(
        &lab,
        &format!("{CREATE} -d --with-registry-auth --constraint node.role==worker {IMAGE}"),
    )
    .ok();
    lab.wait_for("the pull has begun", WAIT_LIMIT, || {
        first.sent_bytes() > 1 << 20
    });
    registry.kill();
    assert!(running(first, "web").is_empty());
    registry.start();
    lab.wait_for("the task runs", 3 * WAIT_LIMIT, || {
        running(first, "web").len() == 1
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn builds_get_their_base_images_from_the_registry_and_from_other_nodes() {
    let lab = Lab::with_engines("base-images", &[Engine::Installed, Engine::Newest]);
    form(&lab, 1);
    let registry = Registry::new(&lab);
    let first = lab.host(1);
    registry.skep_login(first).ok();
    first.write_file(
        "/root/base/Dockerfile",
        format!("FROM {IMAGE}\nENV A=1").as_bytes(),
    );
    first.write_file("/root/top/Dockerfile", b"FROM base\nENV B=1");
    for (number, base, top) in [("1", 1, 2), ("2", 2, 1)] {
        registry.push(&testbox(IMAGE).file("version", number));
        skep(
            &lab,
            &format!("image build -t base --pull --build-on rasp{base} /root/base"),
        )
        .ok();
        skep(
            &lab,
            &format!("image build -t top --build-on rasp{top} /root/top"),
        )
        .ok();
        assert_eq!(
            lab.host(top)
                .docker(&["run", "--rm", "top", "cat", "/version"])
                .ok(),
            number
        );
    }
}

/// Both nodes have the first layer already, and the registry has it with another compression.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_image_runs_although_the_containerd_store_lacks_its_layer_files() {
    let lab = Lab::with_engines("no-files", &[Engine::Installed, Engine::Newest]);
    form(&lab, 1);
    let registry = Registry::new(&lab);
    let worker = "node.role==worker";
    registry.push(&version("1"));
    skep(
        &lab,
        &format!("{CREATE} --with-registry-auth --constraint {worker} {IMAGE}"),
    )
    .ok();
    skep(
        &lab,
        &format!("service update -q --constraint-rm {worker} web"),
    )
    .ok();
    assert_runs(&lab, "1");
    assert_no_errors(lab.host(1), "web");
}
