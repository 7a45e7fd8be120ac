//! `skep exec`, `run` and `cp`. The client runs on a manager that is not the leader, and
//! the task on a worker.

use nix::sys::signal::Signal;
use tests::cluster::{WAIT_LIMIT, boot, form_with, leader, skep, wait_running};
use tests::hosts::{Daemon, Host, Lab, binary};
use tests::images::Image;
use tests::terminal::Terminal;

const PROGRAMS: [&str; 6] = ["sh", "cat", "sleep", "stty", "httpd", "id"];

struct Cluster(Lab);

impl Cluster {
    /// Runs the service `web`, which serves its volume on its own loopback address.
    fn new(name: &str) -> Cluster {
        let lab = boot(name, 3);
        form_with(&lab, 2, Daemon::Worker);
        let busybox = std::fs::read("/bin/busybox").expect("busybox-static is installed");
        let image = Image::new("shell:1").file("/bin/busybox", busybox);
        let image = PROGRAMS
            .iter()
            .fold(image, |it, name| it.link(&format!("bin/{name}"), "busybox"));
        lab.load_image(&image.env("PATH=/bin").archive());
        lab.host(1)
            .run(&[
                "sh",
                "-c",
                &script("echo swordfish | skep secret create key -"),
            ])
            .ok();
        let create = "service create --name web --constraint node.role==worker --secret key \
            -e COLOR=blue --mount source=data,target=/data --stop-grace-period 1s \
            shell:1 httpd -f -p 127.0.0.1:80 -h /data";
        skep(&lab, create).ok();
        wait_running(&lab, lab.host(1), "web", 1);
        Cluster(lab)
    }

    fn client(&self) -> &Host {
        self.0.host(if leader(self.0.host(1)) == Some(1) {
            2
        } else {
            1
        })
    }

    fn shell(&self, line: &str) -> tests::hosts::Output {
        self.client().run(&["sh", "-c", &script(line)])
    }

    fn wait_until_worker(&self, what: &str, line: &str) {
        self.0.wait_for(what, WAIT_LIMIT, || {
            self.0.host(3).run(&["sh", "-c", line]).is_ok()
        });
    }
}

fn script(line: &str) -> String {
    let skep = binary("skep");
    format!(
        "PATH={}:$PATH; cd /root; {line}",
        skep.parent().expect("it is a file").display()
    )
}

fn exec(terminal: &Terminal<'_>) {
    terminal.enter("skep exec -e 'PS1=task> ' web");
    terminal.expect("\ntask>");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn exec_behaves_like_a_local_shell_and_leaves_no_process() {
    let cluster = Cluster::new("exec");
    let terminal = Terminal::open(&cluster.0, cluster.client(), (100, 30));
    let sleeps = "pgrep -fx 'sleep 4242'";
    let start_sleep = || {
        terminal.enter("sleep 4242");
        cluster.wait_until_worker("the process", sleeps);
    };
    let wait_no_sleep = || cluster.wait_until_worker("its end", &format!("! {sleeps}"));

    exec(&terminal);
    for (columns, rows) in [("100", "30"), ("70", "20")] {
        terminal.tmux(&["resize-window", "-x", columns, "-y", rows]);
        terminal.enter(&format!(
            "until [ \"$(stty size)\" = '{rows} {columns}' ]; do :; done; stty size"
        ));
        terminal.expect(&format!("\n{rows} {columns}\ntask>"));
    }
    start_sleep();
    terminal.tmux(&["send-keys", "C-c"]);
    wait_no_sleep();
    terminal.enter("(exit 7)");
    terminal.expect("(exit 7)\ntask>");
    terminal.tmux(&["send-keys", "C-d"]);
    terminal.expect("client>");
    terminal.enter("echo $?");
    terminal.expect("\n7\nclient>");

    exec(&terminal);
    start_sleep();
    cluster.0.host(3).kill_daemon(Signal::SIGKILL);
    terminal.expect("client>");
    assert!(
        terminal.screen().contains("error: rasp3: "),
        "{}",
        terminal.screen()
    );
    cluster.0.host(3).start_daemon(Daemon::Worker);
    wait_no_sleep();

    wait_running(&cluster.0, cluster.client(), "web", 1);
    exec(&terminal);
    terminal.enter("trap '' HUP");
    start_sleep();
    terminal.tmux(&["kill-server"]);
    wait_no_sleep();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn exec_and_run_work_in_scripts() {
    let cluster = Cluster::new("run");
    let done = cluster.shell("echo in | skep exec -i web.1 sh -c 'cat; echo err >&2; exit 3'");
    assert_eq!(
        (done.code, done.stdout.as_str(), done.stderr.as_str()),
        (3, "in\n", "err\n")
    );
    assert_eq!(
        cluster.shell("skep exec -u 123 web.rasp3 id -u").ok(),
        "123"
    );
    assert!(
        cluster
            .shell("skep exec wep id")
            .refused()
            .contains("no such service")
    );
    assert!(cluster.shell("skep exec web nothing").code >= 126);

    // The process reads none of its input, and has a child in the background.
    let client = cluster.client();
    let blocked = "exec skep exec -i web sh -c 'sleep 4242 & wait' </dev/zero";
    client.start_program("exec", &["sh", "-c", &script(blocked)].map(str::to_owned));
    cluster.wait_until_worker("the process", "pgrep -fx 'sleep 4242'");
    client.kill_program("exec");
    cluster.wait_until_worker("the end of the process", "! pgrep -fx 'sleep 4242'");
    let zeros = "skep run --rm -t --image shell:1 sh -c 'printf \"\\1\\0\\0\\0ab\"; printf cdefgh'";
    assert_eq!(cluster.shell(zeros).ok(), "\x01\0\0\0abcdefgh");

    let migrate = "'echo $COLOR $(cat /run/secrets/key -) >/data/done; echo migrated; exit 4'";
    let done = cluster.shell(&format!("echo in | skep run --rm web sh -c {migrate}"));
    assert_eq!(
        (done.code, done.stdout.as_str()),
        (4, "migrated\n"),
        "{done:?}"
    );
    assert_eq!(
        cluster.shell("skep exec web cat /data/done").ok(),
        "blue swordfish in"
    );
    assert_eq!(
        cluster
            .shell("skep run --rm --image shell:1 sh -c 'echo first'")
            .ok(),
        "first"
    );
    assert!(
        cluster
            .shell("skep run --rm --image shell:1 nothing")
            .refused()
            .contains("nothing")
    );
    assert_eq!(cluster.shell("skep service ls -q").lines().len(), 1);

    cluster
        .shell("skep service create --name all --mode global shell:1 sleep 1000")
        .ok();
    let lines = cluster
        .shell("skep exec --all all sh -c 'echo -n one'")
        .lines();
    let has = |host: &Host| {
        lines
            .iter()
            .any(|it| it.ends_with(&format!("@{} | one", host.name())))
    };
    assert!(lines.len() == 3 && cluster.0.hosts().all(has), "{lines:?}");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn files_reach_a_task() {
    let cluster = Cluster::new("cp");
    cluster
        .shell(
            "mkdir -p site/sub; head -c 3000000 /dev/urandom >site/sub/large; \
        echo hello >site/page; chmod 750 site/page; ln -s page site/link",
        )
        .ok();
    let round_trip = "skep cp site web:/data && skep cp web:/data/site renamed && \
        skep cp data:/site/. contents && diff -r site renamed && diff -r site contents";
    cluster.shell(round_trip).ok();
    assert_eq!(
        cluster
            .shell("stat -c %a renamed/page; readlink renamed/link")
            .ok(),
        "750\npage"
    );
    cluster
        .shell("skep cp site/page data:/other && skep cp data:/ all && cmp all/other site/page")
        .ok();
    assert_eq!(
        cluster.shell("skep cp web:/data/other - | tar -xO").ok(),
        "hello"
    );
    assert!(
        cluster
            .shell("skep cp web:/missing .")
            .refused()
            .contains("no such file")
    );
    assert!(
        cluster
            .shell("skep cp site/page web:/missing/")
            .refused()
            .contains("no such dir")
    );
    cluster.wait_until_worker("one container", "[ $(docker ps -aq | wc -l) = 1 ]");
}
