//! Randomly damaged queries.

use super::*;
use common::IdGen;

/// A query for `db.example`, with EDNS.
const QUERY: &[u8] = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\x01\x02db\x07example\0\0\x01\0\x01\
    \0\0\x29\x04\xd0\0\0\0\0\0\0";

#[test]
fn damaged_queries_are_handled() {
    let index = NameIndex::default();
    let mut random = IdGen::from_seed(5);
    let mut below = |bound: usize| random.below(bound as u64) as usize;
    let mut answered = 0;
    let mut ignored = 0;
    for round in 0..20_000 {
        let mut query = QUERY.to_vec();
        for _ in 0..=below(4) {
            let place = below(query.len());
            query[place] = below(256) as u8;
        }
        query.truncate(if round % 4 == 0 {
            below(query.len())
        } else {
            query.len()
        });
        let client = IpAddr::from([127, 0, 0, 1]);
        match reply(&index, client, &query, Transport::Udp, 0) {
            Reply::Send(reply) => {
                let is_response = query[2] & 0x80 != 0;
                assert!(!is_response && reply[..2] == query[..2], "{query:?}");
                assert!(
                    Message::from_slice(&reply).is_ok_and(|it| it.header().qr()),
                    "{query:?}"
                );
                answered += 1;
            }
            Reply::Forward => panic!("queries of the host are never forwarded: {query:?}"),
            Reply::Ignore => ignored += 1,
        }
    }
    assert!(answered > 10_000 && ignored > 1_000, "{answered} {ignored}");
}

/// With a forged source address, a container could flood another one with such answers.
#[test]
fn many_questions_get_a_short_answer() {
    let mut query = b"\x12\x34\x01\0\0\xc8\0\0\0\0\0\0\x3f".to_vec();
    query.extend([b'a'; 63]);
    query.extend(b"\0\0\x01\0\x01");
    // Each of the other questions points to the name of the first one.
    query.extend(b"\xc0\x0c\0\x01\0\x01".repeat(199));

    let client = IpAddr::from([127, 0, 0, 1]);
    let reply = reply(&NameIndex::default(), client, &query, Transport::Udp, 0);

    let Reply::Send(answer) = reply else {
        panic!("{reply:?}")
    };
    assert!(
        answer.len() <= usize::from(DATAGRAM_BYTES),
        "{} bytes",
        answer.len()
    );
    assert_eq!(
        Message::from_slice(&answer).unwrap().header().rcode(),
        Rcode::FORMERR
    );
}
