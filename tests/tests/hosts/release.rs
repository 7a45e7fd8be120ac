//! Signed releases on a web server: `deploy/release`, `install.sh`, and the downloads of `skep add`
//! and `skep upgrade`. Each test creates its own key.

use crate::install::{create_ssh_key, prepare};
use tests::cluster::WAIT_LIMIT;
use tests::hosts::{Host, Lab, binary};
use tests::terminal::Terminal;

const RELEASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/release");
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The first host serves `/srv/release` here.
const ADDRESS: &str = "http://rasp1:8080/release";
const PASSWORD: &str = "pa$$ 'word\\";

/// Starts the web server, and creates the key `/root/key`.
fn start_server(lab: &Lab) {
    let server = lab.host(1);
    let command = ["busybox", "httpd", "-f", "-p", "8080", "-h", "/srv"];
    server.write_file("/srv/index.html", b"");
    server.start_program("httpd", &command.map(str::to_owned));
    server.shell(&format!("{RELEASE} --new-key key")).ok();

    lab.wait_for("the web server", WAIT_LIMIT, || {
        server.shell("curl -fs http://rasp1:8080").is_ok()
    });
}

/// Returns the command that makes a release, with a key and programs from `arguments`.
fn release(arguments: &str) -> String {
    format!("{RELEASE} --fast --address {ADDRESS} --output /srv/release {arguments}")
}

fn install(options: &str) -> String {
    format!("curl -fsSL {ADDRESS}/install.sh | sh -s -- {options}")
}

/// Publishes a release for all architectures. Its programs are only ELF headers, so it is small.
fn publish_headers(lab: &Lab) -> &Host {
    let host = lab.host(1);
    prepare(lab, host, "");
    start_server(lab);

    for (architecture, machine) in [("amd64", 62), ("arm64", 183), ("armhf", 40)] {
        let mut header = [0; 20];
        header[18] = machine;
        host.write_file(&format!("/root/programs/{architecture}/skep"), &header);
    }
    host.shell(&release("--key key --programs programs/*")).ok();
    host
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_tampered_release_is_refused() {
    let lab = Lab::new("tampered", 1);
    let host = publish_headers(&lab);
    let other_release = release("--key other-key --programs programs/*");
    host.shell(&format!(
        "cp -a /srv/release original; {RELEASE} --new-key other-key; {other_release}
        mv /srv/release other"
    ))
    .ok();

    let change = |files: &str| {
        format!("for it in {files}; do printf X | dd of=$it bs=1 seek=30 conv=notrunc; done")
    };
    let bad_index = "cannot download or verify the index";
    let bad_signature = "does not match its signature";
    for (tampering, options, expected) in [
        (change("*.deb").as_str(), "", "Hash Sum mismatch"),
        (&change("Packages"), "", bad_index),
        (
            "sed -i 's/^Origin: skep/Origin: evil/' InRelease",
            "",
            bad_index,
        ),
        (
            "sed -n '/^Origin/,/Packages/p' InRelease >Release; rm InRelease",
            "",
            bad_index,
        ),
        (
            "cp ~/other/InRelease ~/other/Packages ~/other/*.deb .",
            "",
            bad_index,
        ),
        (
            &change("*.tar.gz"),
            "--archive",
            "does not match its checksum",
        ),
        (&change("SHA256SUMS"), "--archive", bad_signature),
        (
            "cp ~/other/SHA256SUMS* ~/other/*.tar.gz .",
            "--archive",
            bad_signature,
        ),
        ("rm SHA256SUMS.asc", "--archive", "cannot download"),
        ("true", "--version 0.0.1-1", "not 0.0.1-1"),
    ] {
        host.shell(&format!(
            "rm -rf /srv/release; cp -a original /srv/release; cd /srv/release; {tampering}"
        ))
        .ok();

        let refusal = host.shell(&install(options)).refused();
        assert!(refusal.contains(expected), "{tampering}: {refusal}");
        let installed = "ls -d /usr/bin/skep /usr/local/bin/skep /etc/skep /etc/apt/*/skep*";
        assert_eq!(host.shell(installed).stdout, "", "{tampering}");
    }

    // If a part of the script did anything, it would print the help.
    let parts = "cd /srv/release; size=$(wc -c <install.sh)
        for cut in $(seq 2 50) $(seq 51 97 $size); do
            head -c -$cut install.sh | sh -s -- --help 2>/dev/null || true
        done";
    assert_eq!(host.shell(parts).ok(), "");
    assert!(host.shell(&install("--help")).ok().starts_with("usage"));
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_installer_chooses_the_architecture() {
    let lab = Lab::new("architecture", 1);
    let host = publish_headers(&lab);
    let pretend = |program: &str, option: &str, answer: &str| {
        let path = format!("/usr/local/bin/{program}");
        let script = format!(
            "#!/bin/sh\n[ \"$1\" != {option} ] || exec echo {answer}\nexec /usr/bin/{program} \"$@\"\n"
        );
        host.write_file(&path, script.as_bytes());
        host.run(&["chmod", "755", &path]).ok();
    };

    let file = |ending: &str| format!("skep_{VERSION}-1_{ending}");
    for (kernel, system, options, expected) in [
        ("x86_64", "amd64", "", file("amd64.deb").as_str()),
        ("aarch64", "arm64", "", &file("arm64.deb")),
        ("aarch64", "armhf", "", &file("armhf.deb")),
        ("armv7l", "armhf", "--archive", &file("armhf.tar.gz")),
        ("armv7l", "armhf", "--client", &file("armhf.tar.gz")),
        ("armv7l", "armhf", "--agent", "has no skep-agent for armhf"),
        ("armv6l", "armhf", "", "Pi 1, Zero and Zero W are too old"),
        ("riscv64", "riscv64", "", "this machine is riscv64"),
    ] {
        pretend("uname", "-m", kernel);
        pretend("dpkg", "--print-architecture", system);

        let output = host.shell(&install(&format!("--check {options} 2>&1")));
        assert!(output.stdout.contains(expected), "{kernel}: {output:?}");
        assert!(!output.stdout.contains("Downloading"), "{output:?}");
    }
}

/// Adds the user `pi`, who needs a password for sudo, and is not in the group `skep`.
fn add_user(host: &Host) {
    host.shell("useradd -m -d /srv/pi -G sudo pi; cp -r .ssh /srv/pi; chown -R pi /srv/pi")
        .ok();
    host.run_with_input(&["chpasswd"], format!("pi:{PASSWORD}\n").as_bytes())
        .ok();
}

/// Installs another package, which keeps dpkg locked until the file `output` says that it waits.
fn lock_dpkg(lab: &Lab, host: &Host) {
    let control = "Package: busy\nVersion: 1\nArchitecture: all\n";
    let script = "#!/bin/sh
        touch /run/locked
        timeout 300 sh -c 'until grep -qs ^Waiting /root/output; do sleep 0.1; done'";
    host.write_file("/root/busy/DEBIAN/control", control.as_bytes());
    host.write_file("/root/busy/DEBIAN/postinst", script.as_bytes());
    host.shell("chmod -R 755 busy; dpkg-deb --build busy").ok();

    host.start_program("dpkg", &["dpkg", "-i", "/root/busy.deb"].map(str::to_owned));
    lab.wait_for("dpkg is locked", WAIT_LIMIT, || {
        host.run(&["test", "-e", "/run/locked"]).is_ok()
    });
}

/// Searches the arguments of processes, the logs, and the users' files.
fn assert_password_is_nowhere(host: &Host) {
    // This copy shows that the search works.
    let planted = "/var/log/planted";
    host.write_file(planted, PASSWORD.as_bytes());

    let places = "/proc/[0-9]*/cmdline /var/log /srv/pi .config/skep";
    let found = host.shell(&format!("grep -rlsFf {planted} {places}"));
    assert_eq!(found.stdout.trim_end(), planted);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_cluster_is_installed_and_upgraded_from_a_release_with_a_password_for_sudo() {
    let lab = Lab::new("release", 3);
    let [manager, worker, laptop] = [1, 2, 3].map(|it| lab.host(it));
    let key = create_ssh_key(laptop);
    for host in [manager, worker] {
        prepare(&lab, host, &key);
        add_user(host);
    }
    start_server(&lab);
    let programs = binary("skep").with_file_name("").display().to_string();
    let publish = |revision: u8| {
        let arguments = format!("--key key --revision {revision} --programs {programs}");
        manager.shell(&release(&arguments)).ok();
    };
    publish(1);

    // The package replaces this copy of the command line, which would otherwise hide its upgrades.
    manager.shell(&install("--client")).ok();
    lock_dpkg(&lab, manager);
    let installed = manager.shell(&install("| tee output")).ok();
    assert!(installed.contains("Waiting until"), "{installed}");
    assert!(installed.ends_with("sudo skep init"), "{installed}");
    manager.shell("test ! -e /usr/local/bin/skep").ok();

    manager.shell("skep init").ok();
    let refusal = manager.shell(&install("--agent")).refused();
    assert!(refusal.contains("cannot run this manager"), "{refusal}");

    // `skep add` replaces this plain program with the package.
    let installed = worker.shell(&install("--archive --agent")).ok();
    assert!(installed.contains("sudo skep-agent join"), "{installed}");

    laptop.shell(&install("--client")).ok();
    laptop
        .shell("skep context create home ssh://pi@rasp1; skep context use home")
        .ok();
    let refusal = laptop.shell("skep node ls").refused();
    assert!(
        refusal.contains("run the command in a terminal"),
        "{refusal}"
    );

    let terminal = Terminal::open(&lab, laptop, (200, 100));
    let answer = |question: &str, text: &str| {
        terminal.expect(question);
        // A password prompt discards what was typed before it has turned the echo off.
        lab.wait_for("the echo is off", WAIT_LIMIT, || {
            let device = terminal.tmux(&["display-message", "-p", "#{pane_tty}"]);
            laptop
                .run(&["stty", "-aF", &device])
                .ok()
                .contains(" -echo ")
        });
        terminal.enter(text);
    };
    let expect_end = |text: &str| terminal.expect(&format!("{text}\nclient>"));
    let previous = "(Enter for the previous one):";

    terminal.enter("export HOME=/root PATH=/usr/local/bin:$PATH; skep add --agent pi@rasp2");
    answer("[sudo] password for pi@rasp1:", "wrong");
    answer("Sorry, try again.\n[sudo] password for pi@rasp1:", PASSWORD);
    answer(&format!("pi@rasp2 {previous}"), "");
    terminal.expect("Continue? [y/N]");
    for host in lab.hosts() {
        assert_password_is_nowhere(host);
    }
    terminal.enter("y");
    terminal.wait_for("the end", |it| {
        it.contains("rasp2: ready") && it.ends_with("client>")
    });
    assert!(!terminal.screen().contains(PASSWORD));

    // The upgrade of the manager closes the tunnel, which must reconnect without a question.
    let upgrade = || {
        terminal.enter("clear; skep upgrade --yes");
        answer("[sudo] password for pi@rasp1:", PASSWORD);
        for host in [worker, manager] {
            answer(&format!("pi@{} {previous}", host.address()), "");
        }
    };
    publish(2);
    upgrade();
    expect_end("rasp1: ready");
    for (host, package) in [(manager, "skep"), (worker, "skep-agent")] {
        let version = host.run(&["dpkg-query", "-Wf", "${Version}", package]);
        assert_eq!(version.ok(), format!("{VERSION}-2"));
    }

    upgrade();
    expect_end("All nodes are up to date.");

    publish(1);
    upgrade();
    expect_end("to go back, name the packages");
    let refusal = manager.shell(&install("")).refused();
    assert!(refusal.contains("the release has only"), "{refusal}");

    // The package has added its source to apt. The hosts cannot reach the other sources.
    let with_apt =
        "cd /etc/apt; rm -f sources.list; find sources.list.d -type f ! -name 'skep*' -delete
        apt-get update --error-on=any; cd; apt-get download --print-uris skep";
    let offered = worker.shell(with_apt).ok();
    assert!(offered.contains(&format!("skep_{VERSION}-1_")), "{offered}");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_client_for_macos_is_a_signed_archive_with_the_installer() {
    const MACH_O_FOR_ARM64: [u8; 8] = [0xcf, 0xfa, 0xed, 0xfe, 0x0c, 0, 0, 1];

    let lab = Lab::new("mac-client", 1);
    lab.host(1)
        .write_file("/root/programs/mac/skep-client", &MACH_O_FOR_ARM64);
    let host = publish_headers(&lab);

    let files = host.shell(
        "cd /srv/release; archive=$(grep -o 'skep-client_.*_macos-arm64.*' SHA256SUMS)
        tar -tf $archive | cut -d / -f 2 | xargs",
    );
    assert_eq!(files.ok(), "LICENSE install.sh skep");
}
