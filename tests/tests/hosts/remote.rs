//! The command line on a laptop that has only SSH.

use tests::cluster::WAIT_LIMIT;
use tests::hosts::{Daemon, Lab, binary};
use tests::images::testbox;

const STACK: &str = "services: {web: {image: 'box:1', command: [graceful]}}";

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_laptop_manages_a_cluster_over_ssh() {
    let lab = Lab::new("remote", 2);
    let manager = lab.host(1);
    let laptop = lab.host(2);
    let shell = |line: &str| laptop.run(&["sh", "-ec", &format!("export HOME=/root; {line}")]);
    for (host, program) in [(manager, "skep"), (laptop, "skep-client")] {
        host.write_file(
            "/usr/local/bin/skep",
            &std::fs::read(binary(program)).expect("it is built"),
        );
        host.run(&["chmod", "755", "/usr/local/bin/skep"]).ok();
    }
    for (command, advice) in [
        ("daemon", "on a node"),
        ("status", "skep context create"),
        ("doctor", "skep context create"),
    ] {
        let refusal = shell(&format!("skep {command}")).refused();
        assert!(refusal.contains(advice), "{refusal}");
    }

    let key = shell(
        "rm -rf ~/.ssh ~/.config/skep; mkdir ~/.ssh; echo StrictHostKeyChecking no >~/.ssh/config
        ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519; cat ~/.ssh/id_ed25519.pub",
    );
    // The login scripts print something, as many do.
    let users = format!(
        "groupadd -f skep; mkdir -p /etc/dropbear
        for user in member guest; do
            useradd -m -d /srv/$user -p x -s /bin/bash $user; cd /srv/$user; mkdir .ssh
            echo '{}' >.ssh/authorized_keys; echo 'PATH=/usr/local/bin:$PATH; echo Hi' >.bashrc
        done; usermod -aG skep member",
        key.ok()
    );
    manager.run(&["sh", "-ec", &users]).ok();
    manager.load_image(&testbox("box:1").archive());
    manager.start_daemon(Daemon::Full);
    let [member, guest] =
        ["member", "guest"].map(|it| format!("ssh://{it}@{}:2222", manager.address()));
    assert!(
        shell(&format!("skep -H {member} node ls"))
            .refused()
            .contains("log in there with ssh")
    );
    manager.start_program(
        "sshd",
        &["dropbear", "-FER", "-p", "2222"].map(str::to_owned),
    );
    lab.wait_for("SSH", WAIT_LIMIT, || {
        shell(&format!("ssh {member} true")).is_ok()
    });

    shell(&format!(
        "skep context create home {member}; skep context use home; skep init"
    ))
    .ok();
    laptop.write_file("/root/compose.yml", STACK.as_bytes());
    let logins = || {
        manager
            .program_log("sshd")
            .matches("auth succeeded")
            .count()
    };
    let before = logins();
    shell("mkdir ~/Shop; cp ~/compose.yml ~/Shop; cd ~/Shop; skep stack deploy").ok();
    assert_eq!(logins(), before + 1);
    assert!(
        shell("skep status")
            .ok()
            .starts_with("Nothing needs attention")
    );
    let copy = "skep cp /root/compose.yml shop_web:/; skep exec shop_web /testbox cat /compose.yml";
    assert_eq!(shell(copy).ok(), STACK);
    lab.wait_for("no process is left", WAIT_LIMIT, || {
        !manager.run(&["pgrep", "-f", "dial-stdi[o]"]).is_ok()
            && !laptop.run(&["pgrep", "-x", "ssh"]).is_ok()
    });

    // A busy board needs this long for its first answer.
    let slow = "Host slow\nProxyCommand sh -c 'sleep 12; exec busybox nc rasp1 2222'";
    shell(&format!(
        "echo \"{slow}\" >>~/.ssh/config; skep -H ssh://member@slow node ls"
    ))
    .ok();

    let refusal = shell(&format!("SKEP_HOST={guest} skep node ls")).refused();
    assert!(refusal.contains("group `skep`"), "{refusal}");
    assert!(
        shell("skep -c default node ls")
            .refused()
            .contains("nothing answers at")
    );
    assert_eq!(
        shell("SKEP_HOST=ssh://other skep context show").ok(),
        "default"
    );
    assert!(shell("skep context rm home").refused().contains("--force"));
    let list = "skep context ls --format '{{.Name}} {{.Current}}'";
    assert_eq!(shell(list).ok(), "default false\nhome true");
    assert_eq!(
        shell("skep context rm -f home; skep context show").ok(),
        "home\ndefault"
    );
}
