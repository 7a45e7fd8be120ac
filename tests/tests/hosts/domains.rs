//! Each node serves each domain, with certificates from the local CA and from pebble.

use std::sync::atomic::{AtomicBool, Ordering};
use tests::cluster::{WAIT_LIMIT, boot, form, leader, ready, running, skep, text};
use tests::domains::{Pebble, curl, domain_status, visit};
use tests::hosts::{Daemon, Host, Lab, Signal, binary};

const WIKI: &str = r#"
services:
  web:
    image: box:1
    command: [http, "8080"]
    x-domain: wiki.local:8080
    deploy:
      replicas: 2
      placement: {constraints: [node.role == worker]}
      update_config: {monitor: 1ms}
"#;

fn proxies(host: &Host) -> String {
    host.shell("pgrep -u 65521 -f 'serve-domain[s]'").stdout
}

/// Sends one request after the other to the first node while the work runs. None may fail.
fn without_failed_request(lab: &Lab, options: &str, work: impl FnOnce() + Send) {
    let node = lab.host(1);
    let is_done = AtomicBool::new(false);
    let send = || {
        while !is_done.load(Ordering::Relaxed) {
            visit(lab, node, "https://wiki.local", options).ok();
        }
    };

    std::thread::scope(|scope| {
        scope.spawn(send);
        scope.spawn(send);

        let worked = scope.spawn(work).join();
        is_done.store(true, Ordering::Relaxed);
        worked.expect("the work succeeds");
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_local_name_is_served_by_all_nodes_without_a_failed_request() {
    let lab = boot("domains", 3);
    let testbox = binary("testbox").display().to_string();
    let squatter = |port: &str| [testbox.as_str(), "http", port].map(str::to_owned);
    lab.host(3).start_program("dns-squatter", &squatter("5399"));
    form(&lab, 1);
    let manager = lab.host(1);
    assert_eq!(proxies(manager), "", "there is no domain yet");

    // Another program has a port on one node.
    lab.host(3).start_program("squatter", &squatter("443"));
    manager.write_file("/root/compose.yml", WIKI.as_bytes());
    manager
        .shell("skep stack deploy -q wiki; skep domain ca >ca.pem")
        .ok();
    lab.wait_for("the port is reported", WAIT_LIMIT, || {
        domain_status(manager, "wiki.local")
            .contains("443/tcp is in use by another program on rasp3")
    });

    let lacks_dns = || skep(&lab, "status").stdout.contains("5399/tcp");
    lab.wait_for("the DNS port is reported", WAIT_LIMIT, lacks_dns);
    lab.host(3).kill_program("dns-squatter");
    lab.wait_for("the DNS server starts", WAIT_LIMIT, || !lacks_dns());

    lab.host(3).kill_program("squatter");
    lab.wait_for("it is ready", WAIT_LIMIT, || {
        domain_status(manager, "wiki.local") == "ready"
    });

    for node in lab.hosts() {
        visit(&lab, node, "http://wiki.local", "--location").ok();
    }
    let refusal = skep(&lab, "service create -d --name other -p 443:80 box:1").refused();
    assert!(
        refusal.contains("the proxy needs it for wiki.local"),
        "{refusal}"
    );

    // A new route replaces no task.
    let ids = || {
        running(manager, "wiki_web")
            .iter()
            .map(|it| it["ID"].clone())
            .collect::<Vec<_>>()
    };
    let before = ids();
    skep(
        &lab,
        "service update -q --domain-add docs.local:8080 wiki_web",
    )
    .ok();
    lab.wait_for("the new name works", WAIT_LIMIT, || {
        visit(&lab, manager, "https://docs.local", "").is_ok()
    });
    assert_eq!(ids(), before);

    // The tasks exit at once on SIGTERM, and the proxy does not repeat these requests.
    let slow_post = "-X POST -H 'sleep: 2500'";
    without_failed_request(&lab, slow_post, || {
        skep(&lab, "service update -q --force wiki_web").ok();
    });

    // The old tasks keep their port.
    without_failed_request(&lab, "-X POST", || {
        let routes = "--domain-add wiki.local:9090 --domain-rm docs.local";
        let update = format!("skep service update -q {routes} --args 'http 9090' wiki_web");
        manager.shell(&update).ok();
    });

    // The proxy outlives its agent, and passes its ports to that of a new program.
    let old_proxy = proxies(manager);
    without_failed_request(&lab, "-X POST", || {
        manager.kill_daemon(Signal::SIGKILL);
        manager.start_daemon(Daemon::Full);
        lab.wait_for("the nodes are back", WAIT_LIMIT, || ready(manager) == 3);
        assert_eq!(proxies(manager), old_proxy);

        manager.kill_daemon(Signal::SIGTERM);
        manager.shell("cp $(command -v skep) /root/newer").ok();
        let newer = ["sh", "-c", "shift; exec /root/newer \"$@\"", "-"];
        manager.start_daemon_through(&newer, Daemon::Full, &[]);
        lab.wait_for("only the new proxy runs", WAIT_LIMIT, || {
            let now = proxies(manager);
            now.lines().count() == 1 && now != old_proxy
        });
        lab.wait_for("the nodes are back", WAIT_LIMIT, || ready(manager) == 3);
    });

    without_failed_request(&lab, "-H 'sleep: 300'", || {
        lab.power_off(3);
        lab.wait_for("the task is replaced", WAIT_LIMIT, || {
            let tasks = running(manager, "wiki_web");
            tasks
                .iter()
                .filter(|it| text(it, "Node") == "rasp2")
                .count()
                == 2
        });
    });

    skep(
        &lab,
        "service create -d --name typo --domain typo.local box:1 http 81",
    )
    .ok();
    lab.wait_for("the wrong port is named", WAIT_LIMIT, || {
        domain_status(manager, "typo.local").contains("does not listen on port 80")
    });

    // A change of the port alone does not replace the task.
    skep(&lab, "service update -d --domain-add typo.local:81 typo").ok();
    lab.wait_for("the right port is ready", WAIT_LIMIT, || {
        domain_status(manager, "typo.local") == "ready"
    });
    skep(&lab, "service update -d --domain-add typo.local:82 typo").ok();
    assert_ne!(domain_status(manager, "typo.local"), "ready");
    lab.wait_for("the new wrong port is named", WAIT_LIMIT, || {
        domain_status(manager, "typo.local").contains("does not listen on port 82")
    });

    skep(&lab, "service rm wiki_web typo").ok();
    lab.wait_for("the proxies end", WAIT_LIMIT, || {
        proxies(manager).is_empty() && proxies(lab.host(2)).is_empty()
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_public_name_gets_one_certificate_for_all_nodes() {
    let lab = boot("acme", 4);
    form(&lab, 3);
    let manager = lab.host(1);
    let ca = lab.host(4);
    let pebble = Pebble::install(ca, manager);
    let wait_for_status = |name: &str, part: &str| {
        lab.wait_for(part, 3 * WAIT_LIMIT, || {
            domain_status(manager, name).contains(part)
        });
    };
    let point = |name: &str, node: usize| {
        ca.shell(&format!(
            "echo {} {name} >>/etc/hosts",
            lab.host(node).address()
        ))
        .ok();
    };

    skep(
        &lab,
        "domain config --acme-url https://rasp4:14000/dir --acme-root /root/pebble.pem",
    )
    .ok();
    point("blog.example.com", 2);
    point("shop.example.com", 3);
    point("late.example.com", 4);

    // The CA is down at first.
    let create =
        "service create -q --name blog --mode global --domain blog.example.com box:1 http 80";
    skep(&lab, create).ok();
    wait_for_status("blog.example.com", "the CA is unreachable");
    pebble.start(&lab, None, "");
    wait_for_status("blog.example.com", "ready");
    for node in lab.hosts() {
        lab.wait_for("the node serves it", WAIT_LIMIT, || {
            curl(ca, node, "https://blog.example.com", "").is_ok()
        });
    }

    // The name comes back with its certificate.
    skep(&lab, "service rm blog").ok();
    skep(&lab, create).ok();
    wait_for_status("blog.example.com", "ready");
    assert_eq!(pebble.issued(), 1);

    // The provider blocks port 80.
    let block = |port| format!("iptables -A OUTPUT -p tcp --dport {port} -j REJECT");
    ca.shell(&block(80)).ok();
    skep(&lab, "service update -q --domain-add shop.example.com blog").ok();
    wait_for_status("shop.example.com", "ready");
    assert_eq!(pebble.issued(), 2);

    ca.shell(&block(443)).ok();
    skep(&lab, "service update -q --domain-add late.example.com blog").ok();
    wait_for_status("late.example.com", "The next attempt is in 4 minutes");
    assert!(
        skep(&lab, "status")
            .stdout
            .contains("late.example.com has no valid certificate")
    );

    // The leader dies while the CA waits for the answer to its challenge.
    let orders_before = pebble.orders();
    ca.shell("iptables -F OUTPUT").ok();
    ca.shell(&format!("kill -STOP {}", proxies(ca))).ok();
    skep(&lab, "domain retry late.example.com").ok();
    lab.wait_for("the order is placed", WAIT_LIMIT, || {
        pebble.orders() > orders_before
    });
    lab.wait_for("it is stored", WAIT_LIMIT, || {
        ca.shell("ss -Htn state established '( sport = :80 )' | grep -q .")
            .is_ok()
    });

    let old_leader = lab.host(leader(manager).expect("there is a leader"));
    old_leader.kill_daemon(Signal::SIGKILL);
    ca.shell(&format!("kill -CONT {}", proxies(ca))).ok();
    lab.wait_for("the next leader finishes the order", 2 * WAIT_LIMIT, || {
        curl(ca, ca, "https://late.example.com", "").is_ok()
    });
    assert_eq!((pebble.orders(), pebble.issued()), (orders_before + 1, 3));
}

const PRIVATE: &str = r#"
services:
  web:
    image: box:1
    command: [http, "80"]
    x-domain:
      - {name: own.example.com, tls: {secret: certificate}, auth: {basic: users}}
      - {name: inner.local, auth: {forward: "login:80/check"}}
  login:
    image: box:1
    command: [http, "80"]
    environment: [STATUS]
    x-domain: login.local
    deploy: {update_config: {monitor: 1ms}}
secrets:
  certificate: {file: both.pem}
  users: {file: users}
"#;

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn secrets_give_a_site_its_certificate_and_its_logins() {
    let lab = boot("logins", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    manager.write_file("/root/compose.yml", PRIVATE.as_bytes());

    let deploy = |name: &str, days: u32, users: &str, status: u16| {
        let script = format!(
            "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out ca.pem -days {days} \
             -subj /CN=own -addext subjectAltName=DNS:{name} 2>/dev/null
             cat key.pem ca.pem >both.pem; echo '{users}' >users
             STATUS={status} skep stack deploy -q private"
        );
        manager.shell(&script).ok();
    };
    let wait_for_answer = |url: &str, options: &str, status: &str| {
        let options = format!("{options} -o /dev/null -w %{{http_code}}");
        lab.wait_for(&format!("{url} answers {status}"), WAIT_LIMIT, || {
            visit(&lab, lab.host(2), url, &options).stdout == status
        });
    };
    let wait_for_problem = |part: &str| {
        lab.wait_for(part, WAIT_LIMIT, || {
            skep(&lab, "status").stdout.contains(part)
        });
    };
    let own = "https://own.example.com";

    deploy("other.example.com", 90, "ann:first", 401);
    wait_for_problem("certificate is not for own.example.com");
    wait_for_answer("https://inner.local", "-k", "401");

    let tasks = running(manager, "private_web");
    deploy("*.example.com", 90, "ann:first", 204);
    wait_for_answer(own, "-u ann:first", "200");
    wait_for_answer(own, "", "401");
    wait_for_answer("https://inner.local", "-k", "200");
    let refusal = skep(&lab, "secret rm private_users").refused();
    assert!(refusal.contains("private_web"), "{refusal}");

    deploy("own.example.com", 5, "ann:second", 204);
    wait_for_answer(own, "-u ann:second", "200");
    wait_for_answer(own, "-u ann:first", "401");
    wait_for_problem("expires in 5 days");

    deploy("own.example.com", 90, "ann:$2y$05$hash", 204);
    wait_for_answer(own, "-u ann:second", "503");
    wait_for_problem("No visitor can log in to own.example.com");
    assert_eq!(running(manager, "private_web")[0]["ID"], tasks[0]["ID"]);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_proxy_that_hangs_is_replaced() {
    let lab = boot("hung-proxy", 1);
    form(&lab, 1);
    let host = lab.host(1);
    let answers = || visit(&lab, host, "https://web.local", "-m 2").is_ok();

    skep(
        &lab,
        "service create --name web --domain web.local box:1 http 80",
    )
    .ok();
    lab.wait_for("the site answers", WAIT_LIMIT, || {
        host.shell("skep domain ca >ca.pem").is_ok() && answers()
    });

    host.shell(&format!("kill -STOP {}", proxies(host).trim()))
        .ok();
    assert!(!answers());
    lab.wait_for("it answers again", 3 * WAIT_LIMIT, answers);
}
