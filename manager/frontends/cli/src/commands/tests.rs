//! Tests of the parser and of the help texts.

use super::*;

/// clap checks its own rules, such as unique flags.
#[test]
fn the_definitions_are_consistent() {
    command().debug_assert();
}

#[test]
fn networks() {
    for line in [
        "network create -d overlay --subnet 10.1.0.0/16 --opt encrypted back",
        "network ls -q --filter driver=overlay --format json",
        "network inspect back other",
        "network rm back other",
        "network prune -f",
        "stack rm --timeout 5m shop",
    ] {
        let parsed = Arguments::try_parse_from(["skep"].into_iter().chain(line.split(' ')));
        assert!(parsed.is_ok(), "{line}: {parsed:?}");
    }
}

#[test]
fn swarm_scripts_are_accepted() {
    for (line, is_good) in [
        (
            "stack deploy -c a.yml --with-registry-auth --resolve-image never shop",
            true,
        ),
        (
            "stack deploy -c a.yml --with-registry-auth=false --detach=true shop",
            true,
        ),
        (
            "stack deploy -c a.yml --resolve-image=always -d=0 --timeout 5m shop",
            true,
        ),
        ("stack deploy -c a.yml --resolve-image later shop", false),
        ("stack deploy --pull", true),
        ("stack deploy --pull always shop", true),
        ("stack deploy --pull --resolve-image never", false),
        ("service create --detach=false -dq nginx", true),
        ("service update --detach=false web", true),
        ("service scale --detach web=1", true),
        ("service scale --detach=maybe web=1", false),
        ("service rollback --detach=f web", true),
    ] {
        let parsed = Arguments::try_parse_from(["skep"].into_iter().chain(line.split(' ')));
        assert_eq!(parsed.is_ok(), is_good, "{line}: {parsed:?}");
    }
}

const GOOD: &[&str] = &[
    "init",
    "init --advertise-addr 10.0.0.1 --availability drain --name a",
    "join --token T 10.0.0.1",
    "leave --force",
    "rejoin",
    "rejoin --manager-token T 10.0.0.1",
    "init --force-new-cluster -y",
    "recover -y --before-entry 17 --advertise-addr 10.0.0.1",
    "join-token -q worker",
    "join-token --rotate manager",
    "swarm init --advertise-addr 10.0.0.1",
    "swarm join --token T 10.0.0.1",
    "swarm leave --force",
    "swarm update --autolock=false",
    "swarm unlock-key -q --rotate",
    "swarm ca --rotate -d",
    "init --autolock",
    "autolock",
    "autolock -q on",
    "autolock -q --rotate",
    "ca --rotate -dy",
    "ca --rotate --stolen",
    "node rm --stolen -y a b",
    "swarm join-token -q worker",
    "node ls -q --filter role=worker --format json",
    "node inspect --pretty self",
    "node ps --no-trunc a b",
    "node update --label-add a=b --label-rm c --down-after 10s a",
    "node promote a b",
    "node rm --force a",
    "service create -d -q --name web nginx sh -c x -d",
    "--host /tmp/s service ls",
    "-H /tmp/s service create --host db:10.0.0.7 nginx",
    "service ps --filter desired-state=running web",
    "service inspect --format json web",
    "service scale -d web=3 db=1",
    "service update -d --force --image web:2 web",
    "service rollback --to 3 web",
    "service history --format json web",
    "stack deploy -c a.yml -c - --prune --env-file .env --timeout 5m shop web",
    "stack deploy --compose-file a.yml --strict -d shop",
    "stack plan -c a.yml --format json shop",
    "stack config -c a.yml",
    "stack ls --format json",
    "stack ps shop",
    "stack services -q shop",
    "stack rm shop other",
    "service logs -f -n 10 --since 10m -t --no-task-ids web",
    "service create --secret a --config source=b,target=/b redis",
    "config create --label a=b app.conf /etc/app.conf",
    "config inspect --pretty app.conf",
    "secret create password -",
    "secret ls -q --filter name=p --format json",
    "secret rm a b",
    "volume ls -q --filter node=a --format json",
    "volume rm --node a --forget data other",
    "login -u pi --password-stdin ghcr.io",
    "login --no-verify -u pi -p raspberry",
    "login --ls --format json",
    "logout ghcr.io",
    "service create --with-registry-auth ghcr.io/me/app",
    "service update --with-registry-auth --image ghcr.io/me/app:2 web",
    "daemon --data-dir /d",
    "purge --yes --data-dir /d --log debug",
    "volume inspect data",
    "image ls -q --no-trunc --filter dangling=true --format json",
    "images --filter node=a",
    "image inspect web:1",
    "image rm -f web:1 5e0b9e41d6a3",
    "image prune -a -f",
    "node ps --format {{.ID}}",
    "service rm web",
    "version",
    "version --format json",
    "exec -it -e A=1 -u root web.2 ls -l",
    "exec web",
    "events -f --since 1h --filter type=node --filter user=pi --format json",
    "run --rm -it --network back --image alpine sh -c x",
    "run --rm --no-deps -T web ls -l",
    "-f a.yml -p shop --profile x --env-file e up -d --build --remove-orphans web",
    "up -d --wait --wait-timeout 1m -f a.yml -f b.yml --pull always --force-recreate",
    "down -v -y --remove-orphans",
    "logs -f -p shop --no-log-prefix --no-color web",
    "build --no-cache --pull web",
    "rollback --with-data",
    "cp -v data:/ -",
    "image build .",
    "image build -t a:1 -t b -f x/Dockerfile --build-arg A=1 --build-arg B --label a=b --target c .",
    "image build --platform linux/arm64,linux/amd64 --no-cache --pull --build-on a -m 512m -q .",
    "stack deploy -c a.yml --build shop",
    "stack deploy -c a.yml --no-build shop",
];

const BAD: &[&str] = &[
    "",
    "join 10.0.0.1",
    "join --token T http://a",
    "join-token boss",
    "rejoin --manager-token T",
    "swarm join-token",
    "ca --stolen",
    "autolock off --rotate",
    "node inspect",
    "node inspect --format table self",
    "node update --availability busy a",
    "service create",
    "service ls --format {{.ID",
    "service ls --filter x=y",
    "exec --all web",
    "run --rm",
    "down -v web",
    "rollback --with-data web",
    "stack deploy -p shop other",
    "image build",
    "image build -t A .",
    "image build --platform arm .",
    "service create --secret source=a,mode=9 redis",
    "config create app.conf",
    "secret create a/b -",
    "secret ls --filter mode=x",
    "login --password-stdin ghcr.io",
    "login me",
    "service scale web",
    "service logs --tail some web",
    "--host tcp://10.0.0.1:7373 version",
];

#[test]
fn valid_and_invalid_lines() {
    for line in GOOD {
        let parsed = Arguments::try_parse_from(["skep"].into_iter().chain(line.split(' ')));
        assert!(parsed.is_ok(), "{line}: {parsed:?}");
    }
    for line in BAD {
        let words = ["skep"].into_iter().chain(line.split_whitespace());
        let error = Arguments::try_parse_from(words).expect_err(line);
        assert_eq!(error.exit_code(), 2, "{line}");
    }
}

#[test]
fn the_socket_is_in_the_run_dir() {
    for (line, socket) in [
        ("skep daemon", "/run/skep/skep.sock"),
        ("skep daemon --run-dir /r", "/r/skep.sock"),
        ("skep daemon --run-dir /r --socket /s", "/s"),
    ] {
        let arguments = Arguments::try_parse_from(line.split(' ')).expect(line);
        let Command::Daemon(daemon) = arguments.command else {
            panic!("{line}")
        };
        assert_eq!(daemon.socket().to_str(), Some(socket), "{line}");
    }
}

#[test]
fn usage_errors_are_one_line() {
    let cases = [
        (
            "join 10.0.0.1",
            "error: the following required arguments were not provided: --token <TOKEN> \
                 (see `skep join --help`)",
        ),
        (
            "service scale web",
            "error: invalid value 'web' for '<SERVICE=REPLICAS>...': expected \
                 SERVICE=REPLICAS, such as web=3 (see `--help`)",
        ),
        (
            "service create --nam web nginx",
            "error: unexpected argument '--nam' found (a similar argument exists: '--name') \
                 (see `skep service create --help`)",
        ),
        (
            "leav",
            "error: unrecognized subcommand 'leav' (see `skep --help`)",
        ),
    ];
    for (line, expected) in cases {
        let words = ["skep"].into_iter().chain(line.split_whitespace());
        let mut error = command().try_get_matches_from(words).expect_err(line);
        assert_eq!(command_line::in_one_line(&mut error).expect(line), expected);
    }
    let help = command().try_get_matches_from(["skep", "--help"]);
    let mut help = help.expect_err("clap returns the help text as an error");
    assert_eq!(command_line::in_one_line(&mut help), None);
}
