//! Generated attacks on a ledger, beside connections that must survive them.

use super::*;
use crate::IdGen;

const LIMIT: usize = 1_000_000;

fn visitor(client: &str, site: u64) -> Owner {
    Owner {
        client: client.parse().unwrap(),
        is_local: false,
        site: Destination::Service(ServiceId(site)),
    }
}

fn hold(ledger: &mut Ledger, owner: Owner, bytes: usize, now: Timestamp) -> StreamId {
    let connection = ledger.open(owner, now);
    let stream = ledger.open_stream(connection, now);
    ledger.grow_stream(stream, bytes);
    stream
}

/// There are 50 IPv4 addresses and a whole IPv6 network, which attack the sites 0 and 1.
fn attacker(random: &mut IdGen, seed: u64) -> Owner {
    let client = if random.below(2) < seed % 3 {
        format!("198.51.100.{}", random.below(50))
    } else {
        format!("2001:db8:{:x}::1", random.below(1 << 16))
    };
    visitor(&client, random.below(2))
}

#[test]
fn no_attack_exceeds_the_limit_or_takes_a_reserve_or_a_fair_share() {
    for seed in 0..24 {
        let mut random = IdGen::from_seed(seed);
        let mut ledger = Ledger::new(LIMIT);
        let mut now = Timestamp(0);

        let neighbor = Owner {
            is_local: true,
            ..visitor("192.168.1.2", 0)
        };
        let in_local_reserve = hold(&mut ledger, neighbor, LIMIT / 4, now);
        let in_site_reserve = hold(&mut ledger, visitor("192.0.2.1", 2), LIMIT / 12, now);
        let idle = hold(&mut ledger, visitor("192.0.2.2", 0), LIMIT / 1_000, now);
        let moving = hold(&mut ledger, visitor("3fff::1", 0), LIMIT / 100, now);
        let honest = [in_local_reserve, in_site_reserve, idle, moving].map(|it| it.connection);

        let bytes_max = [3_000, 30_000, 1_500_000][random.below(3) as usize];
        let mut streams = vec![hold(&mut ledger, attacker(&mut random, seed), 0, now)];
        let mut evictions = 0;
        for _ in 0..2_000 {
            now.0 += random.below(seed);
            ledger.record_progress(moving, 1_000, now);

            let bytes = random.below(bytes_max) as usize;
            let stream = streams[random.below(streams.len() as u64) as usize];
            match random.below(12) {
                0 => ledger.close(stream.connection),
                1 => ledger.close_stream(stream),
                2 => ledger.grow(stream.connection, bytes),
                3 => ledger.grow_stream(stream, bytes),
                4 => ledger.shrink_stream(stream, bytes),
                5 => ledger.record_progress(stream, bytes, now),
                6 => streams.push(ledger.open_stream(stream.connection, now)),
                _ => streams.push(hold(&mut ledger, attacker(&mut random, seed), bytes, now)),
            }

            let held: usize = ledger.connections.values().map(Connection::bytes).sum();
            assert_eq!(ledger.used_bytes, held, "seed {seed}");

            let evicted = ledger.evict(now);
            assert_eq!(evicted.is_empty(), held <= LIMIT, "seed {seed}");
            assert!(ledger.used_bytes <= LIMIT, "seed {seed}");
            assert!(!evicted.iter().any(|it| honest.contains(it)), "seed {seed}");
            evictions += evicted.len();
        }
        assert!(evictions > 0, "seed {seed}");
    }
}

#[test]
fn empty_requests_do_not_hide_a_stalled_connection() {
    let mut ledger = Ledger::new(LIMIT);
    let stalled = ledger.open(visitor("192.0.2.2", 0), Timestamp(0));
    ledger.grow(stalled, 300_000);

    let now = Timestamp(60_000);
    hold(&mut ledger, visitor("192.0.2.1", 0), 800_000, now);
    ledger.open_stream(stalled, now);
    assert_eq!(ledger.evict(now), [stalled]);
}

#[test]
fn neither_single_bytes_nor_another_stream_hide_a_stall() {
    let mut ledger = Ledger::new(LIMIT);
    let start = Timestamp(0);
    let download = hold(&mut ledger, visitor("192.0.2.1", 0), 800_000, start);
    let stalled = hold(&mut ledger, visitor("192.0.2.2", 0), 300_000, start);
    let beside_it = ledger.open_stream(stalled.connection, start);

    let now = Timestamp(60_000);
    ledger.record_progress(download, 16_000, now);
    ledger.record_progress(beside_it, 16_000, now);
    ledger.record_progress(stalled, 10, now);
    assert_eq!(ledger.evict(now), [stalled.connection]);
}

/// Each of 50 addresses holds a 49th of the limit, and none stalls.
fn fill_without_stalls(ledger: &mut Ledger, now: Timestamp) {
    for number in 0..50 {
        let attacker = visitor(&format!("198.51.100.{number}"), 0);
        hold(ledger, attacker, LIMIT / 49, now);
    }
}

#[test]
fn attackers_that_never_stall_go_before_a_share_and_before_the_local_network() {
    let neighbor = Owner {
        is_local: true,
        ..visitor("192.168.1.2", 0)
    };

    for (owner, bytes) in [
        (visitor("192.0.2.1", 0), LIMIT / SHARE_DIVISOR),
        (neighbor, LIMIT / 2),
    ] {
        let mut ledger = Ledger::new(LIMIT);
        let stalled = hold(&mut ledger, owner, bytes, Timestamp(0));

        let now = Timestamp(60_000);
        fill_without_stalls(&mut ledger, now);
        let evicted = ledger.evict(now);
        assert!(!evicted.is_empty(), "{owner:?}");
        assert!(!evicted.contains(&stalled.connection), "{owner:?}");
    }
}

#[test]
fn a_page_that_began_to_load_before_an_attack_gets_some_time() {
    for (attack_at, is_evicted) in [(EARLY_STREAM_MS - 1, false), (EARLY_STREAM_MS, true)] {
        let mut ledger = Ledger::new(LIMIT);
        let page = hold(
            &mut ledger,
            visitor("192.0.2.1", 0),
            LIMIT / 8,
            Timestamp(0),
        );

        let now = Timestamp(attack_at);
        fill_without_stalls(&mut ledger, now);
        assert_eq!(ledger.evict(now).contains(&page.connection), is_evicted);
    }
}

#[test]
fn the_pressure_outlasts_a_wave_of_an_attack() {
    let mut ledger = Ledger::new(LIMIT);
    let start = Timestamp(0);
    assert!(!ledger.is_under_pressure(start));

    hold(&mut ledger, visitor("192.0.2.1", 0), 2 * LIMIT, start);
    ledger.evict(start);
    assert!(ledger.is_under_pressure(Timestamp(PRESSURE_MS - 1)));
    assert!(!ledger.is_under_pressure(Timestamp(PRESSURE_MS)));
}
