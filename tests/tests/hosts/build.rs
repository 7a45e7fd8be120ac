//! Images that are built in the cluster: one node builds them, and all nodes run them.

use tests::cluster::{
    WAIT_LIMIT, assert_no_errors, boot, containers, form, read_in_containers, skep,
};
use tests::hosts::{Engine, Lab, binary};
use tests::images::testbox;
use tests::registry::Registry;

const FOLDER: &str = "/root/shop";
const COMPOSE: &str = "
services:
  admin:
    build: {context: ., dockerfile_inline: FROM shop-web}
  web:
    build: {context: ., target: program}
    deploy: {replicas: 4}
";
const DOCKERFILE: &str = "
FROM scratch AS program
COPY files /
ENTRYPOINT [\"/testbox\"]
CMD [\"sleep\"]
FROM program AS broken
COPY ignored /
";

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_stack_is_built_on_one_node_and_runs_on_all() {
    let lab = boot("build", 2);
    form(&lab, 1);
    let host = lab.host(1);
    // The program and its shared libraries.
    let script = r#"mkdir -p "$2/files" && cp "$1" "$2/files/testbox" &&
        for library in $(ldd "$1" | grep -o '/[^ ]*'); do cp -L --parents "$library" "$2/files"; done"#;
    host.run(&[
        "sh",
        "-c",
        script,
        "sh",
        &binary("testbox").display().to_string(),
        FOLDER,
    ])
    .ok();
    let file = |name: &str| format!("{FOLDER}/{name}");
    host.write_file(&file("Dockerfile"), DOCKERFILE.as_bytes());
    host.write_file(&file("compose.yml"), COMPOSE.as_bytes());
    host.write_file(&file(".dockerignore"), b"ignored\n");
    host.write_file(&file("ignored"), b"not in the context");

    let compose = file("compose.yml");
    let output = host
        .skep(&["stack", "deploy", "--build", "-c", &compose, "shop"])
        .ok();
    assert!(output.contains("Built shop-web for linux/"), "{output}");
    for host in lab.hosts() {
        assert_eq!(containers(host, "shop_web").len(), 2, "{}", host.name());
    }

    let build = [
        "image",
        "build",
        "-t",
        "other:1",
        "--build-on",
        "rasp2",
        FOLDER,
    ];
    let id = host
        .skep(&[&build[..], &["-q", "--target", "program"]].concat())
        .ok();
    assert!(id.starts_with("sha256:"), "{id}");
    assert!(
        !lab.host(2)
            .docker(&["image", "ls", "-q", "other:1"])
            .ok()
            .is_empty()
    );

    let failed = host.skep(&build);
    assert!(
        !failed.is_ok() && failed.stderr.contains("ignored"),
        "{failed:?}"
    );
}

/// BuildKit asks the registry for these bases by itself, so it needs the cluster's login.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_base_can_have_a_digest_or_another_platform() {
    let lab = boot("build-bases", 2);
    form(&lab, 1);
    let host = lab.host(1);

    let registry = Registry::new(&lab);
    registry.push(&testbox("rasp1:5000/base:1"));
    let foreign = testbox("rasp1:5000/foreign:1").layer("bits", "32");
    registry.push(&foreign.architecture("arm"));
    registry.skep_login(host).ok();

    // The other node can copy the base from this one, and then lacks its digest.
    let format = "{{index .RepoDigests 0}}";
    let pull = format!("docker pull -q rasp1:5000/base:1 | xargs docker inspect -f '{format}'");
    let base = host.shell(&pull).ok();
    let dockerfile = format!(
        "FROM --platform=linux/arm rasp1:5000/foreign:1 AS foreign
         FROM {base}
         COPY --from=foreign /bits /
         RUN --mount=type=secret,id=token,required [\"/testbox\", \"exit\", \"0\", \"0\"]"
    );
    host.write_file("/root/app/Dockerfile", dockerfile.as_bytes());
    host.write_file("/root/token", b"for the build");

    let build = "image build -t app --build-on rasp2 /root/app";
    skep(&lab, build).refused();
    skep(&lab, &format!("{build} --secret id=token,src=/root/token")).ok();

    skep(&lab, "service create -q --name web app").ok();
    assert_eq!(read_in_containers(&lab, "web", "/bits"), ["32"]);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn each_node_runs_the_image_for_its_architecture() {
    let lab = Lab::with_engines(
        "platforms",
        &[Engine::Installed, Engine::Linux32, Engine::Linux32],
    );
    for host in lab.hosts() {
        host.install_docker_plugin("tools/docker-buildx");
    }
    form(&lab, 1);
    let host = lab.host(1);
    let dockerfile = "FROM scratch\nARG TARGETARCH\nCOPY testbox /\nCOPY $TARGETARCH /bits";
    host.write_file("/root/app/Dockerfile", dockerfile.as_bytes());
    host.run(&["cp", &binary("testbox").display().to_string(), "/root/app"])
        .ok();
    for (architecture, bits) in [
        ("amd64", "64"),
        ("arm64", "64"),
        ("386", "32"),
        ("arm", "32"),
    ] {
        host.write_file(&format!("/root/app/{architecture}"), bits.as_bytes());
    }
    let output = skep(&lab, "image build -t app /root/app").ok();
    assert_eq!(output.matches("Built app").count(), 2, "{output}");
    skep(
        &lab,
        "service create -q --name web --mode global app /testbox sleep",
    )
    .ok();
    assert_eq!(read_in_containers(&lab, "web", "/bits"), ["64", "32", "32"]);
    assert_no_errors(host, "web");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_plain_build_needs_no_docker_command() {
    let lab = boot("build-classic", 1);
    form(&lab, 1);
    let host = lab.host(1);
    host.write_file("/root/app/Dockerfile", b"FROM box:1\nCOPY page /");
    host.write_file("/root/app/page", b"built");
    host.shell("mount --bind /bin/false $(command -v docker)")
        .ok();

    let output = skep(&lab, "image build -t app -t app:2 /root/app").ok();
    assert!(output.contains("Using the classic builder"), "{output}");

    skep(&lab, "service create -q --name web app:2").ok();
    assert_eq!(read_in_containers(&lab, "web", "/page"), ["built"]);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_build_is_cancelled_before_its_node_runs_out_of_memory() {
    let lab = boot("build-memory", 1);
    form(&lab, 1);
    let host = lab.host(1);
    host.write_file(
        "/root/app/Dockerfile",
        b"FROM box:1\nRUN [\"/testbox\", \"sleep\"]",
    );
    host.write_file("/root/meminfo", b"MemAvailable:  50000 kB\n");
    let is_building = || host.run(&["pgrep", "-x", "testbox"]).is_ok();
    std::thread::scope(|scope| {
        let build = scope.spawn(|| skep(&lab, "image build /root/app").refused());
        lab.wait_for("the build step runs", WAIT_LIMIT, is_building);
        host.run(&["mount", "--bind", "/root/meminfo", "/proc/meminfo"])
            .ok();
        let refused = build.join().expect("the build fails");
        assert!(refused.contains("running out of memory"), "{refused}");
    });
    lab.wait_for("the build step has ended", WAIT_LIMIT, || !is_building());
}
