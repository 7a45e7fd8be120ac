//! Rules for the repository that no lint checks, such as the modules that may use a crate, and
//! retired words.
//!
//! Each test lists all violations at once.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const LINE_COLUMNS_MAX: usize = 100;

/// Code that may only be used in some folders and files: (code, allowed paths, reason).
const NAMES: &[(&str, &[&str], &str)] = &[
    (
        "openraft::",
        &["manager/src/raft/"],
        "other modules use `RaftNode`",
    ),
    (
        "sled::",
        &["manager/src/store/"],
        "other modules use `Store`",
    ),
    (
        "domain::",
        &["agent/dns/"],
        "other modules do not parse DNS messages",
    ),
    (
        "bollard::",
        &["agent/src/engine/docker/"],
        "other modules use the trait `Engine`",
    ),
    (
        "boringtun::",
        &["agent/overlay/"],
        "other modules do not configure the kernel",
    ),
    (
        "netlink::",
        &["agent/overlay/", "agent/proxy/src/host_routes.rs"],
        "other modules do not configure the kernel",
    ),
    (
        "tokio::spawn",
        SUPERVISOR,
        "every task needs an owner: use `Scope::spawn`",
    ),
    (
        "task::spawn(",
        SUPERVISOR,
        "every task needs an owner: use `Scope::spawn`",
    ),
    (
        "JoinSet",
        SUPERVISOR,
        "every task needs an owner: use `Scope::spawn`",
    ),
    (
        "SystemTime",
        CLOCK,
        "wall clocks of small boards are often wrong: use `runtime::clock`",
    ),
    ("unbounded_channel", &[], "every queue needs a limit"),
    ("OsRng", CLOCK, "use `runtime::clock` for random numbers"),
    (
        "for v1::",
        CONVERSIONS,
        "protobuf conversions belong to `proto::convert`",
    ),
    (
        "From<v1::",
        CONVERSIONS,
        "protobuf conversions belong to `proto::convert`",
    ),
    (
        "From<&v1::",
        CONVERSIONS,
        "protobuf conversions belong to `proto::convert`",
    ),
];
const CLOCK: &[&str] = &["common/runtime/src/clock.rs"];
const CONVERSIONS: &[&str] = &[
    "proto/src/convert/",
    "manager/src/grpc/",
    "manager/frontends/client/src/views.rs",
];
const SUPERVISOR: &[&str] = &["common/runtime/src/supervisor.rs"];

/// The layers of a crate, from the bottom to the top. A module may use only its own layer and those
/// below it. Each top-level module of these crates must be listed.
const LAYERS: &[(&str, &[&[&str]])] = &[
    (
        "manager/src/",
        &[
            &["store"],
            &["raft"],
            &["cluster"],
            &["features"],
            &["grpc"],
            &["manager"],
        ],
    ),
    (
        "manager/frontends/cli/src/",
        &[
            &["error"],
            &["args"],
            &["render"],
            &["terminal"],
            &["commands"],
        ],
    ),
    (
        "manager/core/src/",
        &[
            &["state"],
            &["planner"],
            &["requests"],
            &["status"],
            &["commands"],
            &["leader"],
            &["features"],
            &["background"],
        ],
    ),
    (
        "agent/src/",
        &[
            &["waiting", "membership"],
            &["engine"],
            &["network", "watchdog", "usage", "docker_sockets"],
            &["transfer", "doctor"],
            &["images", "replication"],
            &["agent"],
            &["node"],
        ],
    ),
];

/// The folders with tests on simulated hosts.
const HOST_TESTS: [&str; 2] = ["tests/tests/hosts/", "tests/cluster/hosts/"];

/// Unclear words, and what to write instead.
const RETIRED: &[(&str, &str)] = &[
    ("again and again", "repeatedly"),
    ("anew", "again"),
    ("anybody", "a user, any node"),
    ("ballot", "pre-vote"),
    ("beat", "heartbeat"),
    ("beats", "heartbeats"),
    ("cartographer", "network map builder"),
    ("elders", "bootstrap managers"),
    ("endowment", "service endpoint"),
    ("everybody", "all nodes, all users"),
    ("fell silent", "stopped responding"),
    ("hears", "receives"),
    ("holdings", "actual state"),
    ("in vain", "timed out"),
    ("lapsed", "expired"),
    ("nobody", "no node, no user"),
    ("passage", "tunnel"),
    ("predecessor", "previous task"),
    ("pulse", "heartbeat"),
    ("soft state", "reported state"),
    ("somebody", "a user, a client"),
    ("successor", "replacement task"),
    ("told", "reported to, sent to, according to"),
    ("unity", "atomicity"),
    ("unwell", "unhealthy"),
    ("vigil", "process watch"),
    ("whoever", "the user that, the node that"),
    ("wish", "desired state, spec, request"),
    ("wishes", "desired state, specs, requests"),
];

/// Markers of unfinished work, and paths outside the repository. Split, because this file is
/// checked too.
const MARKERS: [(&str, &str); 5] = [
    ("TO", "DO"),
    ("FIX", "ME"),
    ("dbg", "!("),
    ("/wo", "rk/"),
    ("/ho", "me/"),
];

struct File {
    /// Relative to the repository's root.
    path: String,
    text: String,
}

impl File {
    fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }

    /// Tests are exempt from [`NAMES`].
    fn is_test(&self) -> bool {
        let parts = || self.path.split('/');
        parts().any(|part| matches!(part, "tests" | "benches" | "tests.rs"))
    }

    fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text
            .lines()
            .enumerate()
            .map(|(index, line)| (index + 1, line))
    }

    /// All lines except comments.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        self.lines()
            .filter(|(_, line)| !line.trim_start().starts_with("//"))
    }

    fn code_without_comments(&self) -> String {
        let lines: Vec<&str> = self.code().map(|(_, line)| line).collect();
        lines.join("\n") + "\n"
    }

    /// The text without comments, and without the module of tests at its end.
    fn code_without_tests(&self) -> String {
        let code = self.code_without_comments();
        match code.split_once("\nmod tests {") {
            Some((before_tests, _)) => format!("{before_tests}\n"),
            None => code,
        }
    }
}

#[test]
fn every_rust_file_starts_with_a_description() {
    check(
        files()
            .into_iter()
            .filter(File::is_rust)
            .filter_map(|file| {
                let has_description = file.text.starts_with("//! ");
                (!has_description)
                    .then(|| format!("{}: add a description (//!) at the start", file.path))
            }),
    );
}

#[test]
fn crates_are_only_used_in_their_modules() {
    let mut violations = Vec::new();
    for file in files()
        .iter()
        .filter(|file| file.is_rust() && !file.is_test())
    {
        for (name, places, reason) in NAMES {
            if !places.iter().any(|place| file.path.starts_with(place)) {
                for (number, _) in file.code().filter(|(_, line)| line.contains(name)) {
                    violations.push(format!("{}:{number}: {name} ({reason})", file.path));
                }
            }
        }
    }
    check(violations.into_iter());
}

#[test]
fn modules_use_only_the_layers_below_them() {
    let mut violations = Vec::new();
    for file in files()
        .iter()
        .filter(|file| file.is_rust() && !file.is_test())
    {
        for (folder, layers) in LAYERS {
            if let Some(path) = file.path.strip_prefix(folder) {
                violations.extend(layer_violations(file, path, layers));
            }
        }
    }
    check(violations.into_iter());
}

/// `path` is that of the file within its crate's `src/`.
fn layer_violations(file: &File, path: &str, layers: &[&[&str]]) -> Vec<String> {
    let layer_of = |module: &str| layers.iter().position(|layer| layer.contains(&module));

    let module_path = path.trim_end_matches(".rs").trim_end_matches("/mod");
    let module = module_path
        .split('/')
        .next()
        .expect("a path has a first part");
    if matches!(module, "lib" | "main") {
        return Vec::new();
    }
    let Some(own_layer) = layer_of(module) else {
        return vec![format!("{}: add the module {module} to LAYERS", file.path)];
    };

    // So many steps up lead from this file to the root of the crate.
    let way_to_root = "super::".repeat(module_path.split('/').count());
    let code = file.code_without_tests();

    let mut violations = Vec::new();
    for root in ["crate::", &way_to_root] {
        for (start, _) in code.match_indices(root) {
            for used in first_segments(&code[start + root.len()..]) {
                // Whatever is not a layer is defined at the root, which is above all layers.
                if layer_of(used).is_none_or(|layer| layer > own_layer) {
                    violations.push(format!("{}: {module} must not use {used}", file.path));
                }
            }
        }
    }
    violations
}

/// Returns `a` for the text `a::b`, and `a` and `c` for `{a::b, c}`.
fn first_segments(path: &str) -> Vec<&str> {
    fn first_word(text: &str) -> &str {
        let mut words = text
            .trim_start()
            .split(|it: char| !it.is_alphanumeric() && it != '_');
        words.next().unwrap_or_default()
    }

    if !path.starts_with('{') {
        return vec![first_word(path)];
    }
    let (items, _) = bracketed_items(path);
    items.into_iter().map(first_word).collect()
}

#[test]
fn only_the_grpc_layer_of_the_manager_has_status_codes() {
    let mut violations = Vec::new();
    for file in files()
        .iter()
        .filter(|file| file.is_rust() && !file.is_test())
    {
        if !file.path.starts_with("manager/src/") || file.path.starts_with("manager/src/grpc/") {
            continue;
        }

        let code = file.code_without_tests();
        for (start, root) in code.match_indices("tonic::") {
            let used = first_segments(&code[start + root.len()..]);
            if used.contains(&"Status") || used.contains(&"Code") {
                violations.push(format!("{}: return an error type of its layer", file.path));
            }
        }
    }
    check(violations.into_iter());
}

/// Without these dependencies, a front end can neither make a call by itself nor read a message.
#[test]
fn front_ends_leave_grpc_to_the_client() {
    let manifests = [
        "manager/frontends/cli/Cargo.toml",
        "manager/frontends/dashboard/Cargo.toml",
    ];

    let mut violations = Vec::new();
    for path in manifests {
        let manifest = fs::read_to_string(root().join(path)).expect("the manifest exists");
        for name in ["tonic", "prost", "proto"] {
            if manifest.contains(name) {
                violations.push(format!(
                    "{path}: add a typed method to `client` instead of using {name}"
                ));
            }
        }
    }
    check(violations.into_iter());
}

#[test]
fn unrelated_values_are_assigned_one_by_one() {
    let mut violations = Vec::new();
    for file in files().iter().filter(|file| file.is_rust()) {
        let code = file.code_without_comments();

        let mut rest = code.as_str();
        while let Some((line, next_lines)) = rest.split_once('\n') {
            if is_packed_assignment(rest) {
                violations.push(format!("{}: {}", file.path, line.trim()));
            }
            rest = next_lines;
        }
    }
    check(violations.into_iter());
}

#[test]
fn packed_assignments_are_recognized() {
    for (code, is_packed) in [
        ("let (a, b) = (x, y);", true),
        ("    (self.a, self.b) =\n        (f(x, y), z);", true),
        ("let [a, b] = [x, y];", true),
        ("let (a, b): (u8, _) = (x, y);", true),
        ("let (a, b) = split(x, y);", false),
        ("let (a, b) = (x + y).split();", false),
        ("let [a, b] = [x, y].map(f);", false),
        ("(a, b) => (x, y),", false),
    ] {
        assert_eq!(is_packed_assignment(code), is_packed, "{code}");
    }
}

/// Whether the code begins with an assignment that has a list of values on both sides.
fn is_packed_assignment(code: &str) -> bool {
    let pattern = code.trim_start_matches(' ').trim_start_matches("let ");
    if !pattern.starts_with(['(', '[']) {
        return false;
    }

    let (_, after_pattern) = bracketed_items(pattern);
    let after_type = match after_pattern.strip_prefix(": ") {
        Some(annotation) if annotation.starts_with(['(', '[']) => bracketed_items(annotation).1,
        _ => after_pattern,
    };
    let Some(value) = after_type.strip_prefix(" =").map(str::trim_start) else {
        return false;
    };
    if !value.starts_with(['(', '[']) {
        return false;
    }

    let (values, after_value) = bracketed_items(value);
    values.len() > 1 && after_value.starts_with([';', ','])
}

/// Splits the list with which the code begins, such as `(a, f(b, c))`, at its own commas. Also
/// returns the code after the list.
fn bracketed_items(code: &str) -> (Vec<&str>, &str) {
    let mut items = Vec::new();
    let mut item_start = 1;
    let mut depth = 0;

    for (position, character) in code.char_indices() {
        match character {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            _ => {}
        }

        if depth == 0 || depth == 1 && character == ',' {
            let item = code[item_start..position].trim();
            if !item.is_empty() {
                items.push(item);
            }
            item_start = position + 1;
        }
        if depth == 0 {
            return (items, &code[item_start..]);
        }
    }
    (items, "")
}

/// A plain `cargo test` must pass without root.
#[test]
fn tests_on_simulated_hosts_are_ignored_by_default() {
    let mut violations = Vec::new();
    for file in files()
        .iter()
        .filter(|file| HOST_TESTS.iter().any(|it| file.path.starts_with(it)))
    {
        if file.text.matches("#[test]").count() != file.text.matches("#[ignore = ").count() {
            violations.push(format!("{}: add #[ignore = \"…\"] to each test", file.path));
        }
    }
    check(violations.into_iter());
}

#[test]
fn every_promise_about_security_names_a_test() {
    let page = fs::read_to_string(root().join("SECURITY.md")).expect("the file exists");
    let files = files();
    let rows = page.lines().filter(|it| it.starts_with("| ")).skip(1);

    check(rows.filter_map(|row| {
        let name = row.rsplit('`').nth(1).unwrap_or_default();
        let function = format!("fn {name}()");

        let exists = files.iter().any(|it| it.text.contains(&function));
        (!exists).then(|| format!("SECURITY.md: there is no test `{name}`"))
    }));
}

/// Otherwise a renamed test would silently leave its area out of `deploy/test`.
#[test]
fn the_listed_tests_exist() {
    let read = |file| fs::read_to_string(root().join(file)).expect("the file exists");
    let list = read("tests/representative.txt") + &read("tests/oldest-engine.txt");
    let names = list
        .lines()
        .filter(|it| !it.is_empty() && !it.starts_with('#'));

    let mut violations = Vec::new();
    for name in names {
        let (module, function) = name.rsplit_once("::").expect("a test is in a module");
        let path = match module.strip_prefix("hosts::") {
            Some(module) => format!("tests/cluster/hosts/{module}.rs"),
            None => format!("tests/tests/hosts/{module}.rs"),
        };

        let code = fs::read_to_string(root().join(path)).unwrap_or_default();
        if !code.contains(&format!("fn {function}()")) {
            violations.push(format!("tests/*.txt: there is no test {name}"));
        }
    }
    check(violations.into_iter());
}

#[test]
fn there_are_no_retired_words() {
    let mut violations = Vec::new();
    for file in files()
        .iter()
        .filter(|file| file.path != "tests/tidy/tidy.rs")
    {
        for (number, line) in file.lines() {
            let line = line.to_lowercase();
            for (word, replacement) in RETIRED.iter().filter(|(word, _)| has_word(&line, word)) {
                violations.push(format!(
                    "{}:{number}: {word} (write: {replacement})",
                    file.path
                ));
            }
        }
    }
    check(violations.into_iter());
}

fn has_word(line: &str, word: &str) -> bool {
    let is_part = |it: char| it.is_alphanumeric() || it == '_';
    line.match_indices(word).any(|(start, _)| {
        !line[..start].ends_with(is_part) && !line[start + word.len()..].starts_with(is_part)
    })
}

#[test]
fn there_is_no_unfinished_work_and_no_local_path() {
    let mut violations = Vec::new();
    for file in files() {
        for marker in MARKERS.map(|(one, two)| format!("{one}{two}")) {
            for (number, _) in file.lines().filter(|(_, line)| line.contains(&marker)) {
                violations.push(format!("{}:{number}: {marker}", file.path));
            }
        }
    }
    check(violations.into_iter());
}

#[test]
fn lines_are_clean() {
    check(files().into_iter().flat_map(|file| {
        let found = file.lines().filter_map(|(number, line)| {
            // rustfmt removes trailing spaces in Rust code. In strings they may be necessary.
            let fault = if !file.is_rust() && line.ends_with([' ', '\t', '\r']) {
                "has a trailing space"
            } else if file.is_rust() && line.starts_with('\t') {
                "is indented with a tab"
            } else if is_too_long(&file, line) {
                "is too long"
            } else {
                return None;
            };
            Some(format!("{}:{number}: {fault}", file.path))
        });
        let mut found: Vec<String> = found.collect();
        if !file.text.is_empty() && !file.text.ends_with('\n') {
            found.push(format!("{}: add a newline at the end", file.path));
        }
        found
    }));
}

#[test]
fn all_dependencies_are_from_crates_io() {
    let lock = fs::read_to_string(root().join("Cargo.lock")).expect("Cargo.lock exists");
    let sources: Vec<&str> = lock
        .lines()
        .filter(|line| line.starts_with("source = "))
        .collect();
    assert!(!sources.is_empty(), "Cargo.lock has no sources");
    check(sources.into_iter().filter_map(|line| {
        let known = line.contains("registry+https://github.com/rust-lang/crates.io-index");
        (!known).then(|| line.to_owned())
    }));
}

#[test]
fn architecture_lists_the_dependencies_between_crates() {
    let read = |path: &str| fs::read_to_string(root().join(path)).expect("the file exists");
    let text = read("ARCHITECTURE.md");
    let cells = |line: &str| {
        line.split('|')
            .map(|it| it.trim().replace('`', ""))
            .collect()
    };
    let rows: Vec<Vec<String>> = text.lines().map(cells).collect();
    // Between the outer bars: crate, folder, dependencies, contents.
    let crates: Vec<&[String]> = rows
        .iter()
        .filter(|row| row.len() == 6 && row[2].ends_with('/') && !row[2].starts_with('/'))
        .map(|row| &row[1..4])
        .collect();
    assert!(crates.len() > 10, "the table of crates is missing");
    let dependencies = |folder: &str| {
        let manifest = read(&format!("{folder}Cargo.toml"));
        let section = manifest
            .split("\n[")
            .find_map(|it| it.strip_prefix("dependencies]"));
        let names = section
            .unwrap_or_default()
            .lines()
            .filter_map(|it| it.split_once(['.', ' ']));
        let is_ours = |name: &&str| crates.iter().any(|it| it[0] == **name);
        let mut ours: Vec<&str> = names.map(|(name, _)| name).filter(is_ours).collect();
        ours.sort_unstable();
        ours.join(", ")
    };
    check(crates.iter().filter_map(|row| {
        let expected = dependencies(&row[1]);
        (row[2] != expected).then(|| format!("ARCHITECTURE.md: {} depends on {expected}", row[0]))
    }));
}

#[test]
fn links_lead_to_files_and_headings() {
    let pages = files().into_iter().filter(|it| it.path.ends_with(".md"));

    check(pages.flat_map(|page| {
        let broken = links(&page.text).filter(|link| !link_works(&page.path, link));
        Vec::from_iter(broken.map(|link| format!("{}: broken link to {link}", page.path)))
    }));
}

/// A page that the book's table of contents lacks is not published, and links to it break.
#[test]
fn the_book_has_every_page_of_the_documentation() {
    let summary = fs::read_to_string(root().join("docs/SUMMARY.md")).expect("the file exists");
    let chapters: Vec<String> = links(&summary).map(|it| format!("docs/{it}")).collect();

    let pages = files().into_iter().map(|it| it.path).filter(|path| {
        path.starts_with("docs/") && path.ends_with(".md") && path != "docs/SUMMARY.md"
    });

    // `deploy/book` adds the pages of the commands.
    let written = pages.filter(|it| !it.starts_with("docs/reference/commands/"));
    let missing = written.filter(|it| !chapters.contains(it));
    check(missing.map(|it| format!("{it}: is not in docs/SUMMARY.md")));
}

/// The lines of a Markdown page, except for its blocks of code.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let outside_of_code = page.split("```").step_by(2);
    outside_of_code.flat_map(str::lines)
}

/// The targets of `[text](target)` and `[name]: target` that are in the repository.
fn links(page: &str) -> impl Iterator<Item = &str> {
    let targets = prose(page).flat_map(|line| {
        let inline = line.split("](").skip(1);
        let inline = inline.filter_map(|it| Some(it.split_once(')')?.0));
        let named = line.strip_prefix('[').and_then(|it| it.split_once("]: "));
        inline.chain(named.map(|(_, target)| target))
    });
    targets.filter(|it| !it.contains("://"))
}

fn link_works(page: &str, link: &str) -> bool {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let page = root().join(page);
    let target = if path.is_empty() {
        page
    } else {
        page.with_file_name(path)
    };

    if anchor.is_empty() {
        return target.exists();
    }
    let text = fs::read_to_string(target).unwrap_or_default();
    prose(&text).filter_map(anchor_of).any(|it| it == anchor)
}

/// Returns `the-hosts-network` for the line `## The host's network`.
fn anchor_of(line: &str) -> Option<String> {
    let heading = line.strip_prefix('#')?.trim_start_matches('#').trim();
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|it| it.is_alphanumeric() || matches!(it, '-' | '_'));
    Some(anchor)
}

/// `deploy/dev/planted-bugs` is rarely run, so this test checks that its patches still apply.
#[test]
fn the_patches_with_planted_bugs_apply() {
    let folders = ["manager/core/tests/planted", "tests/chaos/planted"].map(|it| root().join(it));
    let entries = folders
        .iter()
        .flat_map(|it| fs::read_dir(it).expect("the folder exists"));
    let patches = entries.map(|it| it.expect("the folder can be read").path());
    let patches = patches.filter(|it| it.extension().is_some_and(|it| it == "patch"));
    // The same options as in `deploy/dev/planted-bugs`.
    let fits = |patch: &Path| {
        let arguments = ["apply", "--recount", "-C1", "--check"];
        let mut git = Command::new("git");
        git.args(arguments).arg(patch).current_dir(root());
        git.status().expect("git runs").success()
    };
    check(
        patches
            .filter(|it| !fits(it))
            .map(|it| format!("{}: does not apply", it.display())),
    );
}

fn is_too_long(file: &File, line: &str) -> bool {
    // Strings may have to stay on one line, and tests contain long output and scripts. rustfmt
    // checks the code around them.
    let is_data = file.is_test() || line.contains('"');
    file.is_rust() && line.chars().count() > LINE_COLUMNS_MAX && !is_data
}

/// Fails if there are violations, and lists them.
#[track_caller]
fn check(violations: impl Iterator<Item = String>) {
    let violations: Vec<String> = violations.collect();
    assert!(
        violations.is_empty(),
        "{} violations:\n{}",
        violations.len(),
        violations.join("\n")
    );
}

/// All text files of the repository.
fn files() -> Vec<File> {
    let mut found = Vec::new();
    find_files(&root(), &mut found);
    assert!(found.len() > 50, "only {} files were found", found.len());
    found
}

fn find_files(folder: &Path, found: &mut Vec<File>) {
    for entry in fs::read_dir(folder).expect("the repository can be read") {
        let path = entry.expect("the repository can be read").path();
        let name = path
            .file_name()
            .and_then(|name| name.to_str())
            .expect("file names are UTF-8");
        if path.is_dir() {
            if !matches!(name, "target" | ".git") {
                find_files(&path, found);
            }
        } else if is_text(&path, name) {
            let text = fs::read_to_string(&path).expect("text files are UTF-8");
            let path = path
                .strip_prefix(root())
                .expect("the file is in the repository");
            found.push(File {
                path: path.display().to_string(),
                text,
            });
        }
    }
}

/// Decides by the file extension. Scripts have none, and are in `deploy/`.
fn is_text(path: &Path, name: &str) -> bool {
    let extension = path.extension().and_then(|extension| extension.to_str());
    match extension {
        Some("rs" | "toml" | "md" | "proto" | "service" | "yml" | "yaml") => true,
        Some(_) => false,
        None => name != "LICENSE" && path.starts_with(root().join("deploy")),
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("the crate is in tests/tidy")
        .to_path_buf()
}
