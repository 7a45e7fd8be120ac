//! States of a cluster, for the tests of what the status, the dashboard and the alerts say.

use super::world::one_volume::{self, MOVED, THREE_MANAGERS, WITH_FEW_MANAGERS, WITH_STANDBY};

/// In each state, the service `db` has begun with the volume `data` on `a`, beside the node `b`.
pub(super) const STATES: &[(&str, &str)] = &[
    ("all is well", "STANDBY"),
    ("a move copies", "mv data b; plan"),
    (
        "a move has stopped its task",
        "mv data b; b synced; plan; db.1 shutdown; plan; monitor 3m",
    ),
    ("a move gets no further", "mv data b; plan; advance 11m"),
    ("a move has ended", "MOVED"),
    ("the primary is down", "STANDBY; down a; plan; monitor 3m"),
    (
        "the primary of two volumes is down",
        "TWO_STANDBYS; down a; plan",
    ),
    (
        "the primary is down, and the standby incomplete",
        "standby data manual; plan; down a; plan",
    ),
    (
        "the primary and the standby are down",
        "STANDBY; down a; down b; plan",
    ),
    (
        "the standby returns after the alert",
        "STANDBY; down a; down b; plan; monitor 20s; up b",
    ),
    (
        "a failover waits",
        "STANDBY; down a; plan; failover data; plan",
    ),
    (
        "a failover fails",
        "STANDBY; down a; remove-node a; plan; monitor 40s; failover data; plan; b cut-off",
    ),
    ("a standby has taken over by itself", "FAILED_OVER"),
    (
        "a user has accepted the loss",
        "FAILED_OVER; monitor 2s; accept-loss data; monitor 70s",
    ),
    (
        "a user has asked for the failover",
        "STANDBY; down a; plan; failover data; INSTALLED",
    ),
    (
        "a standby has replaced a new card after a move",
        "MOVED; standby data manual; work; b old-image; volumes b; plan; failover data; work",
    ),
    (
        "the first copy gets no further",
        "standby data manual; plan; advance 11m",
    ),
    (
        "the second standby is incomplete",
        "STANDBY; node c; standby data two; plan",
    ),
    (
        "the replacement of a standby is incomplete",
        "STANDBY; node c; down b; advance 11m; plan",
    ),
    (
        "data without a service is lost",
        "remove db; settle; volumes a; plan",
    ),
    (
        "a standby without a service has lost its primary",
        "STANDBY; remove db; settle; down a; remove-node a; plan",
    ),
    (
        "a job finds no node",
        "job sweep completions=1 at-a-time=1 reserve=9g; plan; advance 11m",
    ),
    ("an address works", "address a"),
    (
        "an address is not delivered",
        "address a; advance 20s; undelivered",
    ),
    ("an address is not probed", "address a; monitor 3m"),
    (
        "a proxy keeps crashing",
        "domain db; settle; advance 1m; settle; a proxy-fails",
    ),
    ("a site works", "SITE"),
    (
        "a path is blocked",
        "SITE; b cannot-reach a; a cannot-reach b",
    ),
    (
        "a node is behind NAT",
        "node c; a cannot-reach b; c cannot-reach b; monitor 2m",
    ),
    (
        "a cut keeps two standbys from their primaries",
        "TWO_STANDBYS; advance 10m; b cannot-reach a",
    ),
    (
        "an unreachable node is down",
        "a cannot-reach b; down b; plan",
    ),
    (
        "the port of a site has changed",
        "SITE; site-port db 81; settle",
    ),
    (
        "a wrong port was corrected",
        "SITE; a closed db 80; site-port db 81; settle; a open db 81",
    ),
    ("a task does not listen yet", "SITE; a closed db 80"),
    (
        "a task never listens",
        "SITE; a closed db 80; advance 5m; loads",
    ),
    (
        "one of two domains has a wrong port",
        "SITE; second-site db 81; settle; a closed db 81; advance 5m; loads",
    ),
    (
        "the proxy of a working site keeps crashing",
        "SITE; a proxy-fails",
    ),
    ("a user has paused a task", "SITE; a paused db"),
    (
        "the login service of a site is down",
        "service web replicas=2; SITE; login web db; settle; advance 2m; loads; down a; settle",
    ),
    (
        "the program of a site has exited for good",
        "service web replicas=1 restart=on-failure; site web; settle; advance 2m; web.1 complete; \
         settle; loads",
    ),
    (
        "a new constraint excludes the standby",
        "STANDBY; update db constraint=node.hostname==a; settle; advance 20s; settle",
    ),
    (
        "the only node for a standby is down",
        "down b; standby data manual; plan",
    ),
    (
        "a first start is slow",
        "service slow replicas=1; plan; slow.1 starting; service web replicas=1 needs=slow:healthy; \
         plan; advance 3m; plan",
    ),
    (
        "a first start never ends",
        "service slow replicas=1; plan; slow.1 starting; advance 11m; plan",
    ),
    (
        "another device has the address too",
        "address a; advance 20s; a address-conflict",
    ),
    (
        "a backup finds the volume empty",
        "backup setup; BACK_UP; volumes a; advance 1m; BACK_UP; volumes a data",
    ),
    (
        "other data has arrived since an empty backup",
        "backup setup; BACK_UP; volumes a; advance 1m; BACK_UP; volumes a data; advance 1m; MOVED",
    ),
    (
        "lost data has a snapshot and a backup",
        "MOVED; work; backup setup; BACK_UP; volumes b; plan",
    ),
    (
        "Docker has created the lost volume again",
        "volumes a data#1; plan; remove db; settle; volumes a data#2:empty; plan",
    ),
    ("a proxy is full", "SITE; a proxy-full"),
    (
        "strangers provoke errors",
        "SITE; strangers-provoke-errors db",
    ),
    ("all requests fail", "SITE; answers db 502"),
    (
        "the visitors have given up",
        "SITE; answers db 502; advance 10m; loads",
    ),
    (
        "requests succeed again",
        "SITE; answers db 502; answers db 200",
    ),
    (
        "both boards have taken over",
        "STANDBY; down b; plan; b has-quorum",
    ),
    (
        "alerts do not arrive",
        "down b; monitor 20s; up b; delivery-fails; advance 1m",
    ),
    (
        "a volume with a driver should have a standby",
        "PLUGIN; x-standby nas plugin; settle; advance 1m; settle",
    ),
    (
        "the data of each node should have a standby",
        "service web replicas=2 volume=files; x-standby web files; settle; advance 1m; settle",
    ),
    (
        "the backups leave a volume out",
        "PLUGIN; backup setup; BACK_UP",
    ),
    ("a backup has succeeded", "backup setup; BACK_UP"),
    (
        "its snapshots are gone",
        "backup setup; BACK_UP; snapshots-lost",
    ),
    (
        "its repository is damaged",
        "backup setup; repository lacks-file; BACK_UP",
    ),
    (
        "a global service matches no node",
        "service probe global constraint=node.labels.zone==typo; settle",
    ),
    (
        "a node is up, but starts no task",
        "service web replicas=1; plan; advance 1m",
    ),
    (
        "each sync of a standby is too busy",
        "standby data manual; plan; b too-busy",
    ),
    ("the disk of Docker is read-only", "a read-only"),
    ("a USB disk is full", "a fills /srv/usb/db"),
    ("one manager cannot fail over", "node c; AUTOMATIC"),
    (
        "a container is in the way of the failover",
        "AUTOMATIC; MANAGERS; a confirms; plan; b docker-run data",
    ),
    ("another container writes to the data", "a docker-run data"),
    (
        "the primary has started from an old image",
        "STANDBY; a saves-image; write data; work; a old-image; work",
    ),
    (
        "the disk of a standby is full",
        "STANDBY; work; write data; b full; plan",
    ),
];

/// Abbreviations in the commands. One may use those after it.
const PARTS: &[(&str, &str)] = &[
    (
        "FAILED_OVER",
        "AUTOMATIC; MANAGERS; a confirms; plan; down a; plan; advance 3m; INSTALLED",
    ),
    (
        "INSTALLED",
        "plan; b installed; plan; volumes b data; up a; advance 5s; work",
    ),
    (
        "SITE",
        "site db; settle; advance 1m; settle; advance 1m; loads; a open db 80",
    ),
    (
        "PLUGIN",
        "volumes b plugin; service nas replicas=1 volume=plugin:strict; settle",
    ),
    (
        "TWO_STANDBYS",
        "down b; service web replicas=1 volume=files; settle; volumes a data files; up b; \
         standby files manual; STANDBY; advance 20s",
    ),
    ("LOST", "volumes a; db.1 failed; plan; advance 1m"),
    ("BACK_UP", "backup start; backup"),
    ("AUTOMATIC", WITH_FEW_MANAGERS),
    ("MANAGERS", THREE_MANAGERS),
    ("STANDBY", WITH_STANDBY),
    ("MOVED", MOVED),
    ("; ", "\n"),
];

/// Returns the whole scenario for the commands of a state.
pub(super) fn scenario(commands: &str) -> String {
    let mut commands = format!("advance 90s; {commands}");
    for (name, part) in PARTS {
        commands = commands.replace(name, part);
    }
    one_volume::scenario("", &commands)
}
