//! The dashboard in Chromium. With `SKEP_SCREENSHOTS=FOLDER`, the test saves every page that it
//! checks in that folder. With `SKEP_AXE=FILE`, it also checks the accessibility of each page with
//! that copy of `axe.min.js`, from the npm package axe-core.

use crate::backups::in_volume;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use tests::browser::Browser;
use tests::cluster::{
    WAIT_LIMIT, boot, form, rows, running, skep, text, wait_for_snapshot, wait_running,
};
use tests::domains::visit;
use tests::hosts::{Daemon, Host, Lab, Signal, binary};
use tests::images::Image;

const STACK: &str = "services:
  web:
    image: box:1
    command: produce 80 3
    ports: ['8080:80']
    x-domain: shop.local:80
    x-scale: {min: 3, max: 6, cpu: 60%}
    deploy:
      replicas: 3
      resources: {limits: {cpus: '0.25', memory: 16M}}
  api:
    image: tools:1
    command: [sh, -c, 'echo ready; exec sleep 1000000']
    environment: {DB_PASSWORD: hunter2}
    stop_grace_period: 1s
    deploy:
      replicas: 2
      update_config: {monitor: 2s}
      rollback_config: {monitor: 200ms}
  mail: {image: box:1, command: [print, '<b>sent</b>', '3000']}
  report: {image: box:1, command: print done, x-schedule: '0 3 * * *'}
  db:
    image: tools:1
    command: [sh, -c, 'exec sleep 1000000']
    stop_grace_period: 1s
    volumes: ['rows:/rows']
volumes:
  rows: {x-standby: {every: 2s}}
";
const STACK_WITH_FILES: &str = "
services:
  web:
    image: box:1
    command: graceful
    environment: [PASSWORD=$PASSWORD]
    secrets: [key]
    volumes: [./data:/data, ./page:/page:ro]
secrets:
  key: {environment: KEY}
";
const STACK_WITH_DATA: &str = "
services:
  db: {image: box:1, command: graceful, volumes: ['rows:/rows']}
volumes:
  rows:
";
const WORKING_COMMAND: &str = "echo ready; exec sleep 1000000";
const FAILING_COMMAND: &str = "echo table orders does not exist >&2; exit 1";

/// Each page with its name, its path, and a text that it shows.
type Pages<'a> = &'a [(&'a str, &'a str, &'a str)];

const HEALTHY_PAGES: Pages<'_> = &[
    ("overview", "/", "shop_web.3"),
    ("service", "/services/shop_web", "GET / from"),
    ("node", "/nodes/rasp2", "Memory"),
    ("stack", "/stacks/shop", "report"),
    ("data", "/data", "shop_rows"),
    ("domains", "/domains", "shop.local"),
    ("images", "/images", "tools:1"),
    ("schedules", "/schedules", "shop_report"),
    ("alerts", "/alerts", "Alerts"),
    ("events", "/events", "deploy"),
    ("logs", "/logs/shop_mail?text=sent", "<b>sent</b>"),
];
/// Everything that a page must not have.
const FAULTS: &str = "({
    overflow: document.documentElement.scrollWidth > screen.width,
    inline: document.querySelectorAll('[style], style, script:not([src])').length,
    foreign: performance.getEntriesByType('resource').filter(it => !it.name.startsWith(origin)).length,
    heavy: performance.getEntries().reduce((sum, it) => sum + (it.decodedBodySize ?? 0), 0) > 100000,
})";
/// A full disk or a high load of the machine that runs the tests is a problem of the nodes.
const PROBLEMS_BESIDE_NODES: &str =
    "document.querySelectorAll('#problems h2:not(:has([href^=nodes]))').length";

/// A browser that has logged in at the floating address.
struct Visit<'a> {
    lab: &'a Lab,
    browser: Browser<'a>,
    /// All paths of the dashboard follow this URL.
    base: String,
    /// What axe has found on all pages so far.
    violations: RefCell<BTreeSet<String>>,
}

fn screenshot_folder() -> Option<PathBuf> {
    std::env::var_os("SKEP_SCREENSHOTS").map(PathBuf::from)
}

pub(crate) fn login_url(host: &Host, flags: &[&str]) -> String {
    text(&rows(host, &[&["dashboard"], flags].concat())[0], "URL").to_owned()
}

fn status_of(host: &Host, arguments: &str) -> String {
    let command = format!("curl -sk -m 5 -o /dev/null -w '%{{http_code}}' {arguments}");
    host.shell(&command).stdout
}

fn image_with_shell() -> Vec<u8> {
    let busybox = std::fs::read("/bin/busybox").expect("busybox-static is installed");

    Image::new("tools:1")
        .file("/bin/busybox", busybox)
        .link("/bin/sh", "busybox")
        .archive()
}

impl Visit<'_> {
    fn open(&self, path: &str) {
        self.browser.open(&format!("{}{path}", self.base));
    }

    /// Checks the current page on a desktop and on a phone, in both color schemes.
    fn check_page(&self, name: &str) {
        let none = json!({"overflow": false, "inline": 0, "foreign": 0, "heavy": false});

        for screen in [(390, 844), (1280, 860)] {
            for scheme in ["dark", "light"] {
                self.browser.set_screen(screen, scheme);
                assert_eq!(self.browser.evaluate(FAULTS), none, "{name} at {screen:?}");
                self.run_axe(name);

                if let Some(folder) = screenshot_folder() {
                    let file = format!("dashboard-{name}-{}-{scheme}.png", screen.0);
                    self.browser.save_screenshot(&folder.join(file));
                }
            }
        }
    }

    fn run_axe(&self, page: &str) {
        let Some(file) = std::env::var_os("SKEP_AXE") else {
            return;
        };
        let axe = std::fs::read_to_string(file).expect("SKEP_AXE is a file");

        let found = self.browser.evaluate(&format!(
            "(() => {{ {axe}\n}}).call(window) ?? axe.run().then(result => result.violations
                .flatMap(rule => rule.nodes.map(node => `${{rule.id}}: ${{node.target}}`)))"
        ));
        let found = found.as_array().expect("axe returns a list");
        let mut violations = self.violations.borrow_mut();
        violations.extend(found.iter().map(|it| format!("{page}: {it}")));
    }

    fn check_pages(&self, pages: Pages<'_>) {
        for (name, path, text) in pages {
            self.open(path);
            self.browser.wait_for_text("main", text);
            self.check_page(name);
        }
        assert_eq!(self.browser.take_messages(), json!([]));
    }

    /// Fills in the open editor, and asks for the plan.
    fn plan(&self, file: &str) {
        self.browser.paste_into("#editor textarea", file);
        self.browser.click("#plan");
    }

    fn deploy_a_pasted_file(&self, manager: &Host) {
        let browser = &self.browser;
        browser.click(".account a");
        browser.type_into("#editor [name=stack]", "shop");

        self.plan("services: {web: {image: box:1, build: .}}");
        browser.wait_for_text("#review", "web is not built");

        browser.paste_into("#env", "TAG=7");
        self.plan("services: {web: {image: 'box:${TAG}'}}");
        browser.wait_for_text("#review", "box:7");
        browser.paste_into("#env", "");

        self.plan(STACK);
        browser.wait_for_text("#review", "+ shop_db");
        assert!(rows(manager, &["service", "ls"]).is_empty());

        browser.click("#deploy");
        browser.wait_for_text("#services", "3 of 3");
        browser.wait_for_text("#services", "2 of 2");
        browser.wait_for_text("#data", " old)");
        assert_eq!(manager.shell("skep stack config shop").stdout, STACK);

        // The page of the stack has the logs of all its services.
        browser.wait_for_text("#logs", "shop_api");
        browser.wait_for_text("#logs", "shop_mail");
    }

    fn keep_the_focus_during_an_update(&self, manager: &Host) {
        const FOCUSED: &str = "document.activeElement.getAttribute('href')";
        let browser = &self.browser;
        self.open("/");
        browser.evaluate("document.querySelector('#services [href$=shop_mail]').focus()");

        manager
            .shell("skep service create -q --name newcomer --replicas 0 box:1")
            .ok();
        browser.wait_for_text("#services", "newcomer");
        assert_eq!(browser.evaluate(FOCUSED), "services/shop_mail");

        manager.shell("skep service rm newcomer").ok();
    }

    fn diagnose_and_roll_back_an_update(&self, manager: &Host) {
        let browser = &self.browser;
        self.open("/deploy/shop");

        // A busy engine may report the crash late.
        let patient = STACK.replace("monitor: 2s", "monitor: 1m");
        self.plan(&patient.replace(WORKING_COMMAND, FAILING_COMMAND));
        browser.wait_for_text("#review ins", "exit 1");
        self.check_page("plan");
        browser.click("#deploy");
        browser.wait_for_text("#versions", "failed");

        self.open("/");
        browser.wait_for_text("#problems .log", "table orders does not exist");
        browser.wait_for_text("#problems", "update of service shop_api has failed");
        browser.wait_for_text("h1", "attention");
        self.lab.wait_for("it is one problem", WAIT_LIMIT, || {
            let all = browser.evaluate("document.querySelectorAll('#problems h2').length");
            let heading = browser.evaluate("document.querySelector('h1').innerText");
            let says_one = heading.to_string().contains("One thing needs attention");

            browser.evaluate(PROBLEMS_BESIDE_NODES) == 1 && says_one == (all == 1)
        });
        self.check_page("failed-update");

        // A start would bring the failed version back.
        self.open("/stacks/shop");
        browser.click("[data-action=stop-stack] button");
        browser.confirm();
        browser.wait_for_text("#confirmation", "a start would use that version");
        browser.click("#confirmation a");
        browser.wait_for_text("#services", "3 of 3");

        self.open("/services/shop_api");
        browser.wait_for_text("#versions ins", "exit 1");
        self.check_page("failed-service");

        browser.click("#problems [data-action=rollback] button");
        browser.wait_for_text("#versions", "Version 3");
        browser.wait_for_text("h1", "2 of 2");

        let event = rows(manager, &["events", "--filter", "event=rollback"]).remove(0);
        assert!(text(&event, "User").contains("dashboard"), "{event}");

        // The stack's latest version is the one that has failed.
        let warning = manager.shell("skep stack config shop").stderr;
        assert!(warning.contains("rolled back"), "{warning}");
        manager.shell("skep stack rollback -q shop").ok();
        assert_eq!(manager.shell("skep stack config shop").stdout, STACK);
    }

    /// The editor lacks the files of the first deployment, and does not show its variables.
    fn edit_a_stack_of_the_command_line(&self, manager: &Host) {
        manager.write_file("/root/compose.yml", STACK_WITH_FILES.as_bytes());
        let deploy = "echo hi >page; KEY=swordfish PASSWORD=hunter2 skep stack deploy -q notes";
        manager.shell(deploy).ok();

        // Its data has neither a standby nor a backup, so the node has to measure it.
        self.open("/data");
        self.browser
            .wait_for_text("tr:has([href$=notes_web]) .size", "KiB");

        self.open("/deploy/notes");
        let file = self
            .browser
            .evaluate("document.querySelector('textarea').value");
        assert_eq!(file, STACK_WITH_FILES);

        self.plan(&STACK_WITH_FILES.replace("$PASSWORD", "$TYPO"));
        self.browser
            .wait_for_text("#review", "no value of the variable");

        let file = format!("# Edited\n{STACK_WITH_FILES}");
        self.plan(&file);
        self.browser.wait_for_text("#review", "1 service unchanged");
        self.browser.click("#deploy");
        self.browser.wait_for_text("#versions", "Version 1");

        let deployed = manager.shell("skep stack config --show-values notes").ok();
        assert!(deployed.starts_with("# Edited"), "{deployed}");
        assert!(deployed.contains("PASSWORD: hunter2"), "{deployed}");
        assert_eq!(rows(manager, &["stack", "history", "notes"]).len(), 1);
        manager.shell("skep stack rm --yes notes").ok();
    }

    /// Returns the new primary.
    fn move_the_volume(&self, manager: &Host) -> String {
        self.open("/data");
        let form = "[data-action=move]:has([value=shop_rows])";
        let choice = format!("document.querySelector('{form} select').value");
        let target = self.browser.evaluate(&choice);
        let target = target.as_str().expect("a node is chosen").to_owned();

        self.browser.click(&format!("{form} button"));
        self.browser.confirm();
        self.lab.wait_for("the task has followed", WAIT_LIMIT, || {
            let tasks = running(manager, "shop_db");
            tasks.iter().any(|it| text(it, "Node") == target)
        });
        target
    }

    /// Presses the button of a form, and accepts the risks, of which one has this text.
    fn accept(&self, form: &str, risk: &str) {
        self.browser.click(&format!("{form} button"));
        self.browser.wait_for_text("#confirmation", risk);
        self.browser.click("#confirmation button");
    }

    fn check_viewer(&self, manager: &Host) {
        let browser = &self.browser;
        browser.open(&login_url(manager, &["--read-only"]));

        self.open("/services/shop_api");
        browser.wait_for_text(".account", "read-only");
        let page = browser.evaluate("document.documentElement.outerHTML");
        let page = page.as_str().expect("a page");
        assert!(page.contains("DB_PASSWORD"));
        for hidden in ["hunter2", "data-action"] {
            assert!(!page.contains(hidden), "a viewer sees {hidden}");
        }

        let token = "document.querySelector('[name=token]').value";
        let fields = format!("{{token: {token}, action: 'scale', subject: 'shop_api', value: 0}}");
        let post = format!("{{method: 'POST', body: new URLSearchParams({fields})}}");
        for request in [
            format!("location, {post}"),
            format!("'deploy', {post}"),
            "'deploy/shop'".to_owned(),
        ] {
            let status = browser.evaluate(&format!("fetch({request}).then(it => it.status)"));
            assert_eq!(status, 403, "{request}");
        }
    }
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        let violations = self.violations.get_mut();
        assert!(
            violations.is_empty() || std::thread::panicking(),
            "{violations:#?}"
        );
    }
}

/// Screenshots need some minutes of history.
fn send_requests(host: &Host) {
    let waves = [2, 3, 8, 14, 20, 16, 9, 5, 4, 7];
    let (waves, seconds) = match screenshot_folder() {
        Some(_) => (&waves[..], 12),
        None => (&waves[..1], 1),
    };

    let testbox = binary("testbox").display().to_string();
    let address = host.address();
    for clients in waves {
        host.shell(&format!(
            "{testbox} consume {address}:8080 {clients} {seconds}"
        ))
        .ok();
    }
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_stack_is_deployed_repaired_and_moved_in_the_browser() {
    let lab = boot("dashboard", 4);
    form(&lab, 3);
    lab.load_image(&image_with_shell());
    let manager = lab.host(1);

    // Chromium drops its connections when a network device appears, so it must not run on a node.
    let desktop = lab.host(4);
    desktop.skep(&["leave"]).ok();
    skep(&lab, "node rm --force --yes rasp4").ok();

    let address = manager.address_beside(50);
    skep(&lab, &format!("address add {address}")).ok();
    let origin = format!("https://{address}:7380");
    assert_eq!(status_of(desktop, &origin), "000");

    let browser = Browser::start(&lab, desktop);
    let login = login_url(manager, &[]);
    assert!(login.starts_with(&origin));
    lab.wait_for("the dashboard answers", WAIT_LIMIT, || {
        status_of(desktop, &origin) == "401"
    });
    browser.open(&login);
    assert_eq!(status_of(desktop, &login), "401");

    let base = browser.evaluate("location.href.slice(0, -1)");
    let base = base.as_str().expect("a URL").to_owned();
    assert_eq!(status_of(desktop, &format!("{base}/")), "401");
    let visit = Visit {
        lab: &lab,
        browser,
        base,
        violations: RefCell::default(),
    };
    let browser = &visit.browser;
    visit.check_page("empty");

    visit.deploy_a_pasted_file(manager);
    visit.keep_the_focus_during_an_update(manager);
    send_requests(manager);
    visit.check_pages(HEALTHY_PAGES);
    visit.diagnose_and_roll_back_an_update(manager);
    visit.edit_a_stack_of_the_command_line(manager);

    let without_token = "fetch(location, {method: 'POST', body: 'action=restart'})";
    let status = browser.evaluate(&format!("{without_token}.then(it => it.status)"));
    assert_eq!(status, 403);

    manager
        .shell("skep exec shop_db sh -c 'echo row 42 >/rows/first'")
        .ok();
    let primary = visit.move_the_volume(manager);

    // The open page loses its manager, and continues with another one.
    browser.open(&origin);
    browser.wait_for_text("#nodes", "leader");
    browser.evaluate("window.isSamePage = true");
    let holder = lab.hosts().find(|it| it.holds_address(&address));
    let victim = holder.expect("a node holds the address").index();
    let database = running(manager, "shop_db").remove(0);
    lab.power_off(victim);
    browser.wait_for_text("#problems", &format!("rasp{victim} has been down"));
    assert_eq!(browser.evaluate("window.isSamePage"), true);
    visit.check_page("node-down");

    lab.power_on(victim);
    let manager = lab.host(victim % 3 + 1);
    browser.wait_for_text("#head", "3 of 3 nodes");

    // A task that has lost its power counts as running until its node has reported otherwise.
    let has_survived = primary != lab.host(victim).name();
    lab.wait_for("the database runs at its primary", WAIT_LIMIT, || {
        let is_alive = |task: &Value| has_survived || text(task, "ID") != text(&database, "ID");
        let tasks = running(manager, "shop_db");
        tasks
            .iter()
            .any(|it| is_alive(it) && text(it, "Node") == primary)
    });
    let row = manager.shell("skep exec shop_db sh -c 'cat /rows/first'");
    assert_eq!(row.ok(), "row 42");

    visit.check_viewer(manager);
    browser.disable_scripts();
    wait_running(&lab, manager, "shop_mail", 1);
    visit.open("/services/shop_mail");
    browser.click("#log-filter button");
    browser.wait_for_text(".log", "<b>sent</b>");

    // The last manager still answers, and says that it may be wrong.
    for other in (1..=3).filter(|it| *it != manager.index()) {
        lab.power_off(other);
    }
    lab.wait_for("the page is marked", WAIT_LIMIT, || {
        status_of(desktop, &origin) == "401" && {
            visit.open("/stacks/shop");
            let state = browser.evaluate("document.querySelector('#state')?.innerText");
            state
                .as_str()
                .is_some_and(|it| it.starts_with("Not up to date"))
        }
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_worker_leads_to_the_dashboard_and_a_login_survives_a_restart() {
    let lab = boot("dashboard-domain", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    let worker = lab.host(2);

    let address = manager.address_beside(50);
    skep(&lab, "node update -d --availability drain rasp1").ok();
    skep(&lab, &format!("address add {address}")).ok();
    let login = login_url(manager, &["--domain", "skep.local"]);

    let origin = format!("https://{address}:7380");
    lab.wait_for("the worker relays its port", WAIT_LIMIT, || {
        let status = lab.run_outside(&["curl", "-sk", "-m", "2", &origin]);
        worker.holds_address(&address) && status.stdout.contains("Not logged in")
    });

    // This client trusts only the cluster's authority for local names.
    lab.wait_for("the certificate is trusted", WAIT_LIMIT, || {
        manager.shell("skep domain ca >ca.pem").is_ok()
            && visit(&lab, worker, "https://skep.local/icon.svg", "").is_ok()
    });
    let follow = "-L -c cookies -o /dev/null -w '%{url_effective}'";
    let overview = visit(&lab, worker, &login, follow).ok();

    manager.kill_daemon(Signal::SIGKILL);
    manager.start_daemon(Daemon::Full);
    lab.wait_for("the login still works", WAIT_LIMIT, || {
        let page = visit(&lab, worker, &overview, "-b cookies");
        page.stdout.contains("rasp2")
    });

    // The login of a lost phone ends, and the other one stays.
    let on_phone = "-L -c phone -A 'Mozilla/5.0 (Linux; Android 14) Chrome/130.0 Safari/537.36'";
    visit(&lab, worker, &login_url(manager, &[]), on_phone).ok();
    let page_with = |cookies| visit(&lab, worker, &overview, cookies).stdout;
    assert!(page_with("-b phone").contains("rasp2"));

    let logins = rows(manager, &["dashboard", "--logins"]);
    assert_eq!(text(&logins[1], "Browser"), "Chrome on Android");
    skep(
        &lab,
        &format!("dashboard --logout {}", text(&logins[1], "ID")),
    )
    .ok();
    assert!(!page_with("-b phone").contains("rasp2"));
    assert!(page_with("-b cookies").contains("rasp2"));

    let refusal = skep(&lab, "service create -d --name web -p 7380:80 box:1").refused();
    assert!(refusal.contains("the dashboard"), "{refusal}");

    skep(&lab, "dashboard --stop").ok();
    lab.wait_for("the port is closed", WAIT_LIMIT, || {
        status_of(manager, &origin) == "000"
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn data_gets_standbys_fails_over_and_is_restored_in_the_browser() {
    let lab = boot("dashboard-data", 3);
    form(&lab, 1);
    let manager = lab.host(1);
    let desktop = lab.host(3);
    desktop.skep(&["leave"]).ok();
    skep(&lab, "node rm --force --yes rasp3").ok();

    let stacks = ["blog", "shop"];
    manager.write_file("/root/compose.yml", STACK_WITH_DATA.as_bytes());
    skep(&lab, "node update -d --availability drain rasp1").ok();
    for stack in stacks {
        manager.shell(&format!("skep stack deploy -q {stack}")).ok();
        in_volume(lab.host(2), &format!("{stack}_rows"), "echo first >row");
    }
    skep(&lab, "node update --availability active rasp1").ok();

    let browser = Browser::start(&lab, desktop);
    let login = login_url(manager, &[]);
    lab.wait_for("the dashboard answers", WAIT_LIMIT, || {
        status_of(desktop, &format!("https://{}:7380", manager.address())) == "401"
    });
    browser.open(&login);
    let base = browser.evaluate("location.href.slice(0, -1)");
    let visit = Visit {
        lab: &lab,
        browser,
        base: base.as_str().expect("a URL").to_owned(),
        violations: RefCell::default(),
    };
    let browser = &visit.browser;

    visit.open("/data");
    for stack in stacks {
        let row = format!("#data tr:has([value={stack}_rows])");
        browser.click(&format!("{row} [data-action=add-standby] button"));
        browser.wait_for_text(&row, " old)");
    }

    lab.power_off(2);
    visit.open("/");
    browser.wait_for_text("#problems", "Use 2 standbys, and lose up to");
    visit.accept("[data-action=failover]", "primary of shop_rows");
    lab.wait_for("both run with their standbys", WAIT_LIMIT, || {
        let tasks = [running(manager, "blog_db"), running(manager, "shop_db")].concat();
        tasks
            .iter()
            .filter(|it| text(it, "Node") == "rasp1")
            .count()
            == 2
    });

    // Only a cluster of one node can keep its backups in a plain folder.
    skep(&lab, "node rm --force --yes rasp2").ok();
    let passphrase = runtime::clock::seed().to_string();
    manager.write_file("/root/passphrase", passphrase.as_bytes());
    skep(
        &lab,
        "backup setup --passphrase-file /root/passphrase /srv/backups",
    )
    .ok();
    in_volume(manager, "shop_rows", "echo second >row");

    let read = "cat $(docker volume inspect -f '{{.Mountpoint}}' shop_rows)/row";
    let wait_for_row = |row: &str| {
        lab.wait_for(row, WAIT_LIMIT, || manager.shell(read).stdout.trim() == row);
    };

    visit.open("/data");
    visit.accept(
        "[data-action=restore]:has([value=shop_rows])",
        "goes back to",
    );
    wait_for_row("first");
    let replaced = wait_for_snapshot(&lab, "rasp1", "former primary", "diverged");
    browser.wait_for_text("#snapshots", "former primary");
    visit.check_page("copies");

    let button = format!("[data-action=restore-snapshot]:has([value='{replaced}'])");
    visit.accept(&button, "is kept as a snapshot");
    wait_for_row("second");
}
