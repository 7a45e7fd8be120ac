//! Follows `docs/start/getting-started.md` as the user pi, whose sudo needs a password.
//!
//! All commands come from the guide's code blocks, in their order. This file only says where each
//! one runs, and what must come of it. It fails if the guide has a command that it does not expect.

use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;

use crate::command::assert_contains;
use crate::disk::Engine;
use crate::lab::{Lab, Layout, wait_for};
use crate::machine::Machine;
use crate::{release, repository};

pub(super) const LAYOUT: Layout = Layout {
    name: "guide",
    machines: 3,
    engine: Engine::Missing,
    is_shared: false,
    needs_same_processor: false,
};

/// The machines cannot reach a registry, so this makes images that stand in for the guide's.
const STAND_IN: &str = r#"mkdir -p image/bin image/www
cp /bin/busybox image/bin
for program in sh httpd; do ln -s busybox image/bin/$program; done
echo 'echo "Name: $WHOAMI_NAME" >/www/index.html; exec httpd -f -p 80 -h /www' >image/start
tar -C image -c . | docker import --change 'CMD ["sh", "/start"]' - traefik/whoami
printf '#!/bin/sh\necho row >/data/rows; exec busybox sleep 1000000' >image/bin/redis-server
chmod +x image/bin/redis-server
tar -C image -c . | docker import - redis:7"#;

struct Guide {
    /// The commands and files that have not been used yet.
    steps: VecDeque<String>,
    used_steps: usize,
}

pub(super) fn follow(lab: &Lab<'_>) {
    let text = std::fs::read_to_string(repository().join("docs/start/getting-started.md"));
    let mut guide = Guide::parse(&text.expect("the guide exists"));
    let first = &lab.machines[0];
    assert_contains(&first.type_command("sudo -n true").refused(), "password");

    prepare_boards(lab, &mut guide);

    let started = Instant::now();
    let steps_before = guide.used_steps;
    create_cluster(first, &mut guide);

    let pause = Instant::now();
    first.shell(STAND_IN).ok();
    let paused = pause.elapsed();

    first.write_file("~pi/compose.yml", &guide.take("services:"));
    assert_contains(&guide.run(first, "skep stack deploy"), "is running");
    let steps = guide.used_steps - steps_before;
    let seconds = (started.elapsed() - paused).as_secs();
    println!("  from the installation to a running stack: {steps} steps, {seconds} s");

    let requests = guide.take("for i in");
    wait_for("three replicas answer", || {
        replicas(&first.type_command(&requests).stdout).len() == 3
    });

    unplug_board(lab, &mut guide);
    add_database(first, &mut guide);
    add_domain(lab, &mut guide);
    unplug_holder(lab, &mut guide);
    assert!(guide.steps.is_empty(), "not tested: {:?}", guide.steps);
}

fn prepare_boards(lab: &Lab<'_>, guide: &mut Guide) {
    let edit = guide.take("cmdline.txt");
    let reboot = guide.take("reboot");

    let mut boot_ids = Vec::new();
    for machine in &lab.machines {
        machine.type_command(&edit).ok();
        let options = machine.shell("head -n 1 /boot/firmware/cmdline.txt").ok();
        assert_contains(&options, "rootwait cgroup_enable=memory");

        // The reboot may end the connection, and so the command may seem to fail.
        boot_ids.push(machine.boot_id().ok());
        machine.type_command(&reboot);
    }

    for (machine, boot_id) in lab.machines.iter().zip(boot_ids) {
        machine.wait_rebooted(&boot_id);
    }
}

fn create_cluster(first: &Machine, guide: &mut Guide) {
    assert_contains(&guide.run(first, "install.sh"), "skep init");
    guide.run(first, "usermod");
    assert_contains(&guide.run(first, "skep init"), "192.168.1.11:7373");
    guide.run(first, "skep add");
    assert_contains(&guide.run(first, "skep address add"), "holds 192.168.1.50");

    let list = guide.take("skep node ls");
    wait_for("three managers are ready", || {
        let nodes = first.type_command(&list).stdout;
        nodes.matches("Ready").count() == 3 && nodes.matches("Reachable").count() == 2
    });
}

fn unplug_board(lab: &Lab<'_>, guide: &mut Guide) {
    let first = &lab.machines[0];
    let client = &lab.machines[1];
    client.write_file("/run/requests", &guide.take("while sleep"));
    client
        .shell("systemd-run -p StandardOutput=append:/run/answers bash /run/requests")
        .ok();

    lab.machines[2].cut_power();
    wait_for("three replicas answer from the other boards", || {
        let answers = client.shell("tail -n 9 /run/answers").stdout;
        replicas(&answers).len() == 3 && !answers.contains("rasp3")
    });

    let list_nodes = guide.take("skep node ls");
    wait_for("rasp3 is down", || {
        let nodes = first.type_command(&list_nodes).stdout;
        let mut lines = nodes.lines();
        lines.any(|it| it.contains("rasp3") && it.contains("Down"))
    });

    let list_services = guide.take("skep service ls");
    wait_for("the service is complete", || {
        first.type_command(&list_services).stdout.contains("3/3")
    });

    lab.power_on();
    wait_for("rasp3 is ready again", || {
        let nodes = first.type_command(&list_nodes).stdout;
        nodes.matches("Ready").count() == 3
    });
}

fn add_database(first: &Machine, guide: &mut Guide) {
    first.write_file("~pi/data.yml", &guide.take("x-standby"));
    guide.run(first, "skep stack deploy");

    let list = guide.take("skep volume ls");
    wait_for("the standby is complete", || {
        first.type_command(&list).stdout.contains(" old)")
    });
}

fn add_domain(lab: &Lab<'_>, guide: &mut Guide) {
    let first = &lab.machines[0];
    let compose = first.shell("cat ~pi/compose.yml").ok();
    first.write_file(
        "~pi/compose.yml",
        &format!("{compose}\n{}", guide.take("x-domain")),
    );
    guide.run(first, "skep stack deploy");

    let list = guide.take("skep domain ls");
    wait_for("the domain is ready", || {
        first.type_command(&list).stdout.contains("ready")
    });
    guide.run(first, "skep domain ca");

    // A node stands in for the reader's computer.
    first
        .shell("skep service update -q --domain-add demo.local,allow=cluster demo_web")
        .ok();

    // The machines have no client for multicast DNS.
    let authority = first.shell("cat ~pi/skep.crt").ok();
    for machine in &lab.machines {
        machine.write_file("/run/skep.crt", &authority);
        machine
            .shell("echo 192.168.1.50 demo.local >>/etc/hosts")
            .ok();
    }
}

fn unplug_holder(lab: &Lab<'_>, guide: &mut Guide) {
    let holds = |it: &&Machine| {
        it.shell("ip -br addr | grep '^ipskep.* 192.168.1.50/'")
            .is_ok()
    };
    let (holders, others): (Vec<&Machine>, Vec<&Machine>) = lab.machines.iter().partition(holds);
    let ([holder], [client, ..]) = (&holders[..], &others[..]) else {
        panic!("{} machines hold the address", holders.len());
    };

    client.write_file("/run/visits", &guide.take("while sleep"));
    let output = "-p StandardOutput=append:/run/pages -p WorkingDirectory=/run";
    client
        .shell(&format!("systemd-run {output} bash /run/visits"))
        .ok();
    let three_replicas_answer = || replicas(&client.shell("cat /run/pages").stdout).len() == 3;
    wait_for("three replicas answer with HTTPS", three_replicas_answer);

    holder.cut_power();
    client.shell("sleep 3; truncate -s 0 /run/pages").ok();
    wait_for("they answer without the holder", three_replicas_answer);

    // The client's own proxy has answered it, so the address must be checked by itself.
    wait_for("one of the others holds the address", || {
        others.iter().filter(|it| holds(it)).count() == 1
    });
    for machine in others {
        wait_for("the new holder is reachable", || {
            machine.shell("busybox ping -c 1 192.168.1.50").is_ok()
        });
    }
}

/// The names of the replicas in answers such as `Name: web.2 on rasp3`.
fn replicas(answers: &str) -> BTreeSet<&str> {
    let words = answers.split_whitespace();
    words.filter(|it| it.starts_with("web.")).collect()
}

impl Guide {
    fn parse(text: &str) -> Guide {
        let mut steps = VecDeque::new();
        for block in text.split("```").skip(1).step_by(2) {
            let (language, code) = block.split_once('\n').expect("a code block has lines");
            match language {
                "sh" => steps.extend(code.lines().map(str::to_owned)),
                "console" => {
                    let commands = code.lines().filter_map(|it| it.strip_prefix("$ "));
                    steps.extend(commands.map(str::to_owned));
                }
                "yaml" => steps.push_back(code.to_owned()),
                _ => panic!("the guide has a code block in `{language}`"),
            }
        }

        Guide {
            steps,
            used_steps: 0,
        }
    }

    /// Returns the next step, which must contain the keyword.
    #[track_caller]
    fn take(&mut self, keyword: &str) -> String {
        let step = self.steps.pop_front().unwrap_or_default();
        assert!(
            step.contains(keyword),
            "the guide has changed: expected `{keyword}`, but its next step is `{step}`"
        );

        self.used_steps += 1;
        step
    }

    /// Runs the next step, and returns its output.
    #[track_caller]
    fn run(&mut self, machine: &Machine, keyword: &str) -> String {
        let step = self.take(keyword);
        let command = format!("SKEP_RELEASE={}; {step}", release::address());
        machine.type_command(&command).ok()
    }
}
