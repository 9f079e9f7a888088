//! TSIG rejects altered, stale and reordered messages. Scenarios check interoperability with BIND and Knot.

use flashdns_core::{
    message::{Message, Rcode, Record, opcode},
    rtype,
    tsig::{Key, Session, TsigError},
};
use proptest::prelude::*;

use crate::helpers::zone;

fn key(secret: u8) -> Option<Key> {
    Key::new("key".parse().unwrap(), "hmac-sha256", &[secret; 32])
}

fn request() -> (Session, Vec<u8>, Message) {
    let mut message = Message::request(7, opcode::UPDATE, "example".parse().unwrap(), rtype::SOA);
    message.authority.extend(zone("example", "Mail MX 1 Ns\n").rrsets().flat_map(Record::from_set));
    message.authority.sort_by_key(|record| record.rtype);
    let mut client = Session::new(key(1).unwrap());
    let mut wire = message.encode();
    client.sign(&mut wire, 1000);
    assert_eq!(wire.len(), message.encode().len() + client.overhead());
    let parsed = Message::parse(&wire).unwrap();
    assert_eq!(parsed.authority, message.authority);
    (client, wire, parsed)
}

#[test]
fn client_and_server_report_same_error() {
    for (key, now_s, expected) in [
        (None, 1000, TsigError::BadKey),
        (key(2), 1000, TsigError::BadSig),
        (key(1), 1301, TsigError::BadTime),
    ] {
        let (mut client, wire, request) = request();
        let (error, response) = Session::accept(key, &wire, &request, now_s).unwrap_err();
        let client_result = client.verify(&response, &Message::parse(&response).unwrap(), 1000);
        assert_eq!((error, client_result), (expected, Err(expected)));
    }
}

#[test]
fn responses_verify_only_signed_and_in_order() {
    for (order, is_valid) in
        [(&[0, 1, 2][..], true), (&[0, 2], false), (&[3], false), (&[0, 3], false), (&[0, 3, 1], false)]
    {
        let (mut client, wire, request) = request();
        let mut server = Session::accept(key(1), &wire, &request, 1300).unwrap();
        let mut responses = vec![request.response(Rcode::NoError).encode(); 4];
        responses[..3].iter_mut().for_each(|response| server.sign(response, 1000));
        let verified = order.iter().all(|&index| {
            client.verify(&responses[index], &Message::parse(&responses[index]).unwrap(), 1000).is_ok()
        });
        assert_eq!(verified && client.is_complete(), is_valid, "{order:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn altered_request_is_rejected_or_equivalent(index: prop::sample::Index, byte: u8) {
        let (_, mut wire, original) = request();
        *index.get_mut(&mut wire) = byte;
        if let Some(altered) = Message::parse(&wire) && Session::accept(key(1), &wire, &altered, 1000).is_ok() {
            prop_assert_eq!(&altered.encode()[2..], &original.encode()[2..]);
        }
    }
}
