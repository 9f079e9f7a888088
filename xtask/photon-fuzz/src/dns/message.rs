//! Binary DNS input: queries, transfers, updates, TSIG and record data.

#[path = "../../../../flashdns/flashdns-core/tests/it/packet_invariants.rs"]
mod packet_invariants;

use std::{
    cell::RefCell,
    net::Ipv4Addr,
    sync::{Arc, LazyLock},
};

use domain::base::ToName as _;
use flashdns_core::{
    Catalog, Client, CookieSecret, Transport, Zone, answer_client,
    dnssec::{self, Signer},
    message::{Message, Record, opcode},
    present, rtype,
    tsig::{Key, Session},
    update::{self, Grant},
};

use self::packet_invariants::{Harness, check_packet};
use super::{ORIGIN, SETS, check_data};

const NOW_S: u32 = 1_000;
const UDP_BYTES_MAX: u16 = 1_232;

static KEY: LazyLock<Key> = LazyLock::new(|| Key::new(ORIGIN.clone(), "hmac-sha256", &[1; 32]).unwrap());

static SIGNED: LazyLock<Catalog> = LazyLock::new(|| {
    let ksk = dnssec::Key::new(&[1; 32], true).unwrap();
    let zsk = dnssec::Key::new(&[2; 32], false).unwrap();
    let signer = Signer {
        dnskeys: vec![ksk.dnskey().into(), zsk.dnskey().into()],
        ksks: vec![ksk],
        zsks: vec![zsk],
        cdnskey: None,
        dnskey_ttl: 60,
        inception: 1,
        expiration: 2,
    };
    let zone = Zone::compile(ORIGIN.clone(), SETS.clone()).unwrap();
    Catalog::from_iter([Arc::new(signer.sign(&zone, None).unwrap())])
});

thread_local! {
    static HARNESS: RefCell<Harness> = RefCell::new(Harness::new());
}

/// The input is a message, and also a type followed by its record data.
pub(crate) fn check(input: &[u8]) -> bool {
    HARNESS.with_borrow_mut(|harness| check_packet(harness, input));
    check_signed_answer(input);
    let is_data =
        input.split_first_chunk().is_some_and(|(rtype, data)| check_data(u16::from_be_bytes(*rtype), data));
    let Some(message) = Message::parse(input) else { return is_data };
    let encoded = message.encode();
    let decoded = Message::parse(&encoded).expect("an encoded message is valid");
    assert_eq!(decoded.question, message.question);
    assert!(records(&decoded).eq(records(&message)), "{decoded:?} differs from {message:?}");
    compare_with_domain(input, &message);
    check_tsig(input, &message);
    if message.opcode() == opcode::UPDATE {
        for set in update::evaluate(&ORIGIN, SETS.clone(), &message, &Grant::default()).unwrap_or_default() {
            assert!(set.owner.is_within(&ORIGIN), "{set:?}");
            assert!(set.data.iter().all(|data| present::data_is_valid(set.rtype, data)), "{set:?}");
        }
    }
    true
}

/// Covers cookies and DNSSEC proofs, which [`check_packet`] does not.
fn check_signed_answer(query: &[u8]) {
    let client = Client {
        address: Ipv4Addr::new(192, 0, 2, 7).into(),
        transport: Transport::Udp { limit: UDP_BYTES_MAX },
        now_s: NOW_S,
        cookies: &CookieSecret([1; 16]),
        limiter: None,
    };
    let mut reply = [0; 2 * UDP_BYTES_MAX as usize];
    if let Some(length) = answer_client(&SIGNED, query, &client, &mut reply).length() {
        assert!(length <= UDP_BYTES_MAX.into());
        let message = Message::parse(&reply[..length]).expect("a valid reply");
        compare_with_domain(&reply[..length], &message);
    }
}

fn records(message: &Message) -> impl Iterator<Item = &Record> {
    message.answers.iter().chain(&message.authority).chain(&message.additional)
}

/// The `domain` crate finds the same records in a message that we accept.
fn compare_with_domain(wire: &[u8], message: &Message) {
    let reference = domain::base::Message::from_octets(wire).expect("a header");
    let (_, answers, authority, additional) = reference.sections().expect("all sections");
    let mut expected_records = answers.chain(authority).chain(additional);
    for record in records(message) {
        let expected = expected_records.next().expect("as many records").expect("a valid record");
        assert_eq!(record.owner.as_wire(), expected.owner().to_vec().as_slice());
        assert_eq!(record.rtype, expected.rtype().to_int());
        assert_eq!(record.class, expected.class().to_int());
        assert_eq!(record.ttl, expected.ttl().as_secs());
    }
}

/// Only the signed seed verifies, and any other message gets a valid response.
fn check_tsig(wire: &[u8], message: &Message) {
    match Session::accept(Some(KEY.clone()), wire, message, NOW_S.into()) {
        // The signature covers the original ID, not the one in the header.
        Ok(_) => assert_eq!(message.encode()[2..], update().encode()[2..], "a forged message verifies"),
        Err((_, response)) => assert!(Message::parse(&response).is_some()),
    }
}

fn update() -> Message {
    let mut message = Message::request(7, opcode::UPDATE, ORIGIN.clone(), rtype::SOA);
    let is_chosen = |record: &Record| matches!(record.rtype, rtype::MX | rtype::CNAME | rtype::SOA);
    message.authority = SETS.iter().cloned().flat_map(Record::from_set).filter(is_chosen).collect();
    let deletion = Record { class: rtype::CLASS_NONE, ttl: 0, ..message.authority[0].clone() };
    message.answers.push(Record { class: rtype::CLASS_ANY, data: Box::default(), ..deletion.clone() });
    message.authority.push(deletion);
    message
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut signed = update().encode();
    Session::new(KEY.clone()).sign(&mut signed, NOW_S.into());
    let mut seeds = vec![signed];
    // EDNS with the DO bit, a client cookie, and a request for the server's ID.
    let opt = Record {
        owner: flashdns_core::Name::root(),
        rtype: rtype::OPT,
        class: UDP_BYTES_MAX,
        ttl: 0x8000,
        data: b"\0\x0a\0\x08abcdefgh\0\x03\0\0"[..].into(),
    };
    for name in ["www", "a", "loop", "x.grow", "x.w", "x.any", "x.old", "x.sub", "big", "missing"] {
        let mut query =
            Message::request(7, opcode::QUERY, format!("{name}.example").parse().unwrap(), rtype::TXT);
        query.additional.push(opt.clone());
        seeds.push(query.encode());
    }
    seeds.extend(SETS.iter().map(|set| [&set.rtype.to_be_bytes()[..], &set.data[0]].concat()));
    seeds
}
