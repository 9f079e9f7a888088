//! Tests of sessions with a simulated router.

use proptest::{
    collection::{btree_set, vec},
    prelude::*,
};

use super::*;

const NOW: Duration = Duration::from_secs(1_000);

fn speaker() -> Speaker {
    let address = Ipv4Addr::new(10, 0, 0, 11);
    Speaker {
        asn: 64_512,
        id: address,
        hold_time_s: 9,
        next_hop_v4: Some(address),
        next_hop_v6: Some(Ipv6Addr::LOCALHOST),
    }
}

fn router_open() -> Open {
    Open::new(64_513, 240, Ipv4Addr::new(10, 0, 0, 1))
}

/// A session that has completed the handshake.
fn established() -> Session {
    let mut session = Session::new(speaker(), 64_513, NOW);
    session.receive(&[message::open(&router_open()), message::keepalive()].concat(), NOW);
    session
}

fn addresses(texts: &[&str]) -> BTreeSet<IpAddr> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

/// The simulated router's routing table.
#[derive(Debug, Default)]
struct Table {
    /// A partially received message.
    input: Vec<u8>,
    routes: BTreeSet<IpAddr>,
    last_message_type: Option<u8>,
}

impl Table {
    /// Consumes up to `bytes` of the session's output.
    fn read(&mut self, session: &mut Session, bytes: usize) {
        let bytes = bytes.min(session.output().len());
        self.input.extend(&session.output()[..bytes]);
        session.sent(bytes);
        while let Some((header, _)) = self.input.split_first_chunk::<19>() {
            let bytes = usize::from(u16::from_be_bytes([header[16], header[17]]));
            assert!((19..=4_096).contains(&bytes));
            if self.input.len() < bytes {
                return;
            }
            let message: Vec<u8> = self.input.drain(..bytes).collect();
            self.last_message_type = Some(message[18]);
            if message[18] == 2 {
                self.update(&message[19..]);
            }
        }
    }

    fn read_all(&mut self, session: &mut Session) {
        while !session.output().is_empty() {
            self.read(session, usize::MAX);
        }
    }

    fn update(&mut self, body: &[u8]) {
        let part = |body: &[u8]| {
            let end = 2 + usize::from(u16::from_be_bytes([body[0], body[1]]));
            (body[2..end].to_vec(), body[end..].to_vec())
        };
        let (withdrawn, rest) = part(body);
        let (mut attributes, announced) = part(&rest);
        self.forget(&withdrawn);
        self.learn(&announced);
        while !attributes.is_empty() {
            let is_long = attributes[0] & 0x10 != 0;
            let (head, bytes) = match is_long {
                true => (4, usize::from(u16::from_be_bytes([attributes[2], attributes[3]]))),
                false => (3, usize::from(attributes[2])),
            };
            match attributes[1] {
                14 => self.learn(&attributes[head + 21..head + bytes]),
                15 => self.forget(&attributes[head + 3..head + bytes]),
                _ => {}
            }
            attributes.drain(..head + bytes);
        }
    }

    fn learn(&mut self, list: &[u8]) {
        self.routes.extend(parse_nlri(list));
    }

    fn forget(&mut self, list: &[u8]) {
        let withdrawn = parse_nlri(list);
        self.routes.retain(|address| !withdrawn.contains(address));
    }
}

fn parse_nlri(mut list: &[u8]) -> Vec<IpAddr> {
    let mut parsed = Vec::new();
    while let Some((bits, rest)) = list.split_first() {
        let (octets, tail) = rest.split_at(usize::from(*bits) / 8);
        let ipv4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
        parsed.push(ipv4.unwrap_or_else(|_| IpAddr::from(<[u8; 16]>::try_from(octets).unwrap())));
        list = tail;
    }
    parsed
}

#[test]
fn only_changes_are_advertised() {
    let mut session = established();
    let mut table = Table::default();
    session.announce(&addresses(&["192.0.2.1", "2001:db8::1"]));
    table.read_all(&mut session);
    assert_eq!(table.routes, addresses(&["192.0.2.1", "2001:db8::1"]));
    session.announce(&addresses(&["192.0.2.2", "2001:db8::1"]));
    table.read_all(&mut session);
    assert_eq!(table.routes, addresses(&["192.0.2.2", "2001:db8::1"]));
    session.announce(&addresses(&["192.0.2.2", "2001:db8::1"]));
    assert!(session.output().is_empty() && session.missing_capability().is_none());
}

#[test]
fn route_refresh_readvertises_one_family() {
    let mut session = established();
    session.announce(&addresses(&["192.0.2.1", "2001:db8::1"]));
    Table::default().read_all(&mut session);
    let mut refresh = message::keepalive();
    refresh[17] = 23;
    refresh[18] = 5;
    session.receive(&[&refresh[..], &[0, 2, 0, 1]].concat(), NOW);
    let mut table = Table::default();
    table.read_all(&mut session);
    assert_eq!(table.routes, addresses(&["2001:db8::1"]));
}

#[test]
fn unsupported_family_is_reported_as_missing_capability() {
    let mut session = Session::new(speaker(), 64_513, NOW);
    let ipv4 = Open { families: [Family::V4].into(), ..router_open() };
    session.receive(&[message::open(&ipv4), message::keepalive()].concat(), NOW);
    session.announce(&addresses(&["192.0.2.1", "2001:db8::1"]));
    let mut table = Table::default();
    table.read_all(&mut session);
    assert_eq!(
        (table.routes, session.missing_capability()),
        (addresses(&["192.0.2.1"]), Some(MissingCapability::Untaken(Family::V6)))
    );
    session.speaker.next_hop_v4 = None;
    assert_eq!(session.missing_capability(), Some(MissingCapability::NoNextHop(Family::V4)));
}

#[test]
fn unacceptable_open_ends_session_with_reason() {
    let end_reason = |change: fn(&mut Open)| {
        let mut open = router_open();
        change(&mut open);
        let mut session = Session::new(speaker(), 64_513, NOW);
        session.receive(&message::open(&open), NOW);
        let mut table = Table::default();
        table.read_all(&mut session);
        assert_eq!(table.last_message_type, Some(3), "the router should get a NOTIFICATION");
        session.end().unwrap().to_string()
    };
    assert_eq!(end_reason(|open| open.asn = 64_999), "the peer is in AS 64999, expected 64513");
    assert!(end_reason(|open| open.hold_time_s = 0).contains("hold time"));
    assert!(end_reason(|open| open.id = Ipv4Addr::UNSPECIFIED).contains("router ID"));
}

#[test]
fn hold_timer_expiry_ends_session() {
    let mut session = established();
    let mut now = NOW;
    let mut table = Table::default();
    while session.end().is_none() {
        table.read_all(&mut session);
        now = session.due();
        session.tick(now);
    }
    assert_eq!((now - NOW, session.end()), (Duration::from_secs(9), Some(&SessionEnd::Silence(9))));
    assert_eq!(table.last_message_type, Some(4), "a KEEPALIVE should have been sent");

    let mut session = established();
    session.receive(&message::keepalive(), NOW + Duration::from_secs(8));
    session.tick(NOW + Duration::from_secs(9));
    assert!(session.is_established());
}

#[test]
fn handover_resumes_session() {
    let mut old = established();
    let mut table = Table::default();
    old.announce(&addresses(&["192.0.2.1", "192.0.2.2"]));
    assert_eq!(old.hand_over(), None, "output is still pending");
    table.read_all(&mut old);
    let handover = serde_json::to_string(&old.hand_over().unwrap()).unwrap();
    let handover: Handover = serde_json::from_str(&handover).unwrap();
    let advertised = addresses(&["192.0.2.1", "192.0.2.2"]);
    let other = Speaker { hold_time_s: 3, ..speaker() };
    assert!(Session::resume(other, 64_513, handover.clone(), advertised.clone(), NOW).is_none());
    let mut new = Session::resume(speaker(), 64_513, handover, advertised, NOW).unwrap();
    table.read_all(&mut new);
    assert_eq!(table.routes.len(), 2);
    new.announce(&addresses(&["192.0.2.2"]));
    table.read_all(&mut new);
    assert_eq!(table.routes, addresses(&["192.0.2.2"]));
}

#[test]
fn resumed_session_does_not_withdraw_unsupported_family() {
    let mut old = Session::new(speaker(), 64_513, NOW);
    let ipv4 = Open { families: [Family::V4].into(), ..router_open() };
    old.receive(&[message::open(&ipv4), message::keepalive()].concat(), NOW);
    Table::default().read_all(&mut old);
    let advertised = addresses(&["192.0.2.1", "2001:db8::1"]);
    let mut new = Session::resume(speaker(), 64_513, old.hand_over().unwrap(), advertised, NOW).unwrap();
    Table::default().read_all(&mut new);
    new.announce(&addresses(&["192.0.2.1"]));
    assert!(new.output().is_empty());
}

#[test]
fn close_sends_notification() {
    let mut session = established();
    let mut table = Table::default();
    session.close("FiberLB ends");
    session.close("again");
    table.read_all(&mut session);
    assert_eq!((table.last_message_type, session.end()), (Some(3), Some(&SessionEnd::Closed)));
    let mut other = established();
    other.receive(&message::notification(&Notification::shutdown("")), NOW);
    assert!(other.end().unwrap().to_string().starts_with("administrative shutdown by the peer"));
}

#[test]
fn address_removed_during_refresh_is_withdrawn() {
    let mut session = established();
    let mut table = Table::default();
    session.announce(&numbered(&(0..900).collect()));
    table.read_all(&mut session);
    // Fill the output buffer, so that the refresh stays pending.
    session.output = vec![0; OUTPUT_BYTES_MAX];
    let mut refresh = message::keepalive();
    refresh[17] = 23;
    refresh[18] = 5;
    session.receive(&[&refresh[..], &[0, 1, 0, 1]].concat(), NOW);
    session.announce(&numbered(&[2].into()));
    session.output.clear();
    session.queue_updates();
    table.read_all(&mut session);
    assert_eq!(table.routes, numbered(&[2].into()));
}

/// An input to a session.
#[derive(Debug, Clone)]
enum Event {
    /// The desired addresses change to this set.
    Announce(BTreeSet<u16>),
    /// The router reads this many bytes.
    Read(usize),
    /// The router sends a ROUTE-REFRESH and keeps its routes in the meantime.
    Refresh,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        btree_set(0..900_u16, 0..600).prop_map(Event::Announce),
        (0..9_000_usize).prop_map(Event::Read),
        Just(Event::Refresh),
    ]
}

/// Maps even numbers to IPv4 addresses and odd numbers to IPv6 addresses.
fn numbered(numbers: &BTreeSet<u16>) -> BTreeSet<IpAddr> {
    let address = |number: &u16| match number.is_multiple_of(2) {
        true => IpAddr::from(Ipv4Addr::from_bits(0xc000_0200 + u32::from(*number))),
        false => IpAddr::from(Ipv6Addr::from_bits((0xfd00 << 112) | u128::from(*number))),
    };
    numbers.iter().map(address).collect()
}

proptest! {
    #[test]
    fn router_converges_to_last_announced_set(events in vec(event(), 0..30)) {
        let mut session = established();
        let mut table = Table::default();
        let mut desired = BTreeSet::new();
        for event in events {
            match event {
                Event::Announce(numbers) => {
                    desired = numbered(&numbers);
                    session.announce(&desired);
                }
                Event::Read(bytes) => table.read(&mut session, bytes),
                Event::Refresh => {
                    let mut refresh = message::keepalive();
                    refresh[17] = 23;
                    refresh[18] = 5;
                    session.receive(&[&refresh[..], &[0, 1, 0, 1]].concat(), NOW);
                }
            }
            // The buffer may exceed its limit by one message.
            prop_assert!(session.output().len() < OUTPUT_BYTES_MAX + 4_096);
        }
        table.read_all(&mut session);
        prop_assert_eq!(table.routes, desired);
    }

    #[test]
    fn arbitrary_input_is_safe_and_independent_of_framing(
        pieces in vec(prop_oneof![
            vec(any::<u8>(), 0..60),
            Just(message::open(&router_open())),
            Just(message::keepalive()),
            (1..7_u8, vec(any::<u8>(), 0..60)).prop_map(|(kind, body)| {
                let mut sent = message::update(&body);
                sent[18] = kind;
                sent
            }),
        ], 0..8),
        cut in 1..80_usize,
    ) {
        let data = pieces.concat();
        let mut whole = Session::new(speaker(), 64_513, NOW);
        let mut cut_up = Session::new(speaker(), 64_513, NOW);
        whole.receive(&data, NOW);
        for piece in data.chunks(cut) {
            cut_up.receive(piece, NOW);
        }
        prop_assert!(whole.input.len() < 4_096);
        prop_assert_eq!(whole.end(), cut_up.end());
        prop_assert_eq!(whole.output(), cut_up.output());
        whole.tick(whole.due());
    }
}
