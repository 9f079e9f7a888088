//! Sessions with a router that the tests play.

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

fn greeting() -> Open {
    Open::new(64_513, 240, Ipv4Addr::new(10, 0, 0, 1))
}

/// A session in which both sides have greeted each other.
fn established() -> Session {
    let mut session = Session::new(speaker(), 64_513, NOW);
    session.receive(&[message::open(&greeting()), message::keepalive()].concat(), NOW);
    session
}

fn addresses(texts: &[&str]) -> BTreeSet<IpAddr> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

/// What a router makes of all that it is told.
#[derive(Debug, Default)]
struct Table {
    /// The beginning of the next message.
    input: Vec<u8>,
    known: BTreeSet<IpAddr>,
    last: Option<u8>,
}

impl Table {
    /// Reads so much of what a session has to say.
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
            self.last = Some(message[18]);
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
        self.known.extend(listed(list));
    }

    fn forget(&mut self, list: &[u8]) {
        let lost = listed(list);
        self.known.retain(|address| !lost.contains(address));
    }
}

fn listed(mut list: &[u8]) -> Vec<IpAddr> {
    let mut found = Vec::new();
    while let Some((bits, rest)) = list.split_first() {
        let (octets, behind) = rest.split_at(usize::from(*bits) / 8);
        let ipv4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
        found.push(ipv4.unwrap_or_else(|_| IpAddr::from(<[u8; 16]>::try_from(octets).unwrap())));
        list = behind;
    }
    found
}

#[test]
fn router_is_told_what_changes_and_nothing_twice() {
    let (mut session, mut table) = (established(), Table::default());
    session.announce(&addresses(&["192.0.2.1", "2001:db8::1"]));
    table.read_all(&mut session);
    assert_eq!(table.known, addresses(&["192.0.2.1", "2001:db8::1"]));
    session.announce(&addresses(&["192.0.2.2", "2001:db8::1"]));
    table.read_all(&mut session);
    assert_eq!(table.known, addresses(&["192.0.2.2", "2001:db8::1"]));
    session.announce(&addresses(&["192.0.2.2", "2001:db8::1"]));
    assert!(session.output().is_empty() && session.gap().is_none());
}

#[test]
fn router_that_asks_is_told_again() {
    let mut session = established();
    session.announce(&addresses(&["192.0.2.1", "2001:db8::1"]));
    Table::default().read_all(&mut session);
    let mut refresh = message::keepalive();
    (refresh[17], refresh[18]) = (23, 5);
    session.receive(&[&refresh[..], &[0, 2, 0, 1]].concat(), NOW);
    let mut table = Table::default();
    table.read_all(&mut session);
    assert_eq!(table.known, addresses(&["2001:db8::1"]));
}

#[test]
fn addresses_that_a_router_does_not_take_are_a_gap() {
    let mut session = Session::new(speaker(), 64_513, NOW);
    let ipv4 = Open { families: [Family::V4].into(), ..greeting() };
    session.receive(&[message::open(&ipv4), message::keepalive()].concat(), NOW);
    session.announce(&addresses(&["192.0.2.1", "2001:db8::1"]));
    let mut table = Table::default();
    table.read_all(&mut session);
    assert_eq!(
        (table.known, session.gap()),
        (addresses(&["192.0.2.1"]), Some(MissingCapability::Untaken(Family::V6)))
    );
    session.speaker.next_hop_v4 = None;
    assert_eq!(session.gap(), Some(MissingCapability::NoNextHop(Family::V4)));
}

#[test]
fn wrong_router_is_refused_with_the_reason() {
    let refused = |change: fn(&mut Open)| {
        let mut greeting = greeting();
        change(&mut greeting);
        let mut session = Session::new(speaker(), 64_513, NOW);
        session.receive(&message::open(&greeting), NOW);
        let mut table = Table::default();
        table.read_all(&mut session);
        assert_eq!(table.last, Some(3), "it is told");
        session.end().unwrap().to_string()
    };
    assert_eq!(refused(|greeting| greeting.asn = 64_999), "the peer is in AS 64999, expected 64513");
    assert!(refused(|greeting| greeting.hold_time_s = 0).contains("hold time"));
    assert!(refused(|greeting| greeting.id = Ipv4Addr::UNSPECIFIED).contains("router ID"));
}

#[test]
fn silent_router_is_given_up_after_the_hold_time() {
    let (mut session, mut now) = (established(), NOW);
    let mut table = Table::default();
    while session.end().is_none() {
        table.read_all(&mut session);
        now = session.due();
        session.tick(now);
    }
    assert_eq!((now - NOW, session.end()), (Duration::from_secs(9), Some(&SessionEnd::Silence(9))));
    assert_eq!(table.last, Some(4), "this side has shown that it lives");

    let mut session = established();
    session.receive(&message::keepalive(), NOW + Duration::from_secs(8));
    session.tick(NOW + Duration::from_secs(9));
    assert!(session.is_established());
}

#[test]
fn another_process_goes_on_where_the_old_one_was() {
    let (mut old, mut table) = (established(), Table::default());
    old.announce(&addresses(&["192.0.2.1", "192.0.2.2"]));
    assert_eq!(old.hand_over(), None, "something is still to be sent");
    table.read_all(&mut old);
    let left = serde_json::to_string(&old.hand_over().unwrap()).unwrap();
    let left: Handover = serde_json::from_str(&left).unwrap();
    let told = addresses(&["192.0.2.1", "192.0.2.2"]);
    let other = Speaker { hold_time_s: 3, ..speaker() };
    assert!(Session::resume(other, 64_513, left.clone(), told.clone(), NOW).is_none());
    let mut new = Session::resume(speaker(), 64_513, left, told, NOW).unwrap();
    table.read_all(&mut new);
    assert_eq!(table.known.len(), 2);
    new.announce(&addresses(&["192.0.2.2"]));
    table.read_all(&mut new);
    assert_eq!(table.known, addresses(&["192.0.2.2"]));
}

#[test]
fn another_process_takes_nothing_back_that_the_router_was_never_told() {
    let mut old = Session::new(speaker(), 64_513, NOW);
    let ipv4 = Open { families: [Family::V4].into(), ..greeting() };
    old.receive(&[message::open(&ipv4), message::keepalive()].concat(), NOW);
    Table::default().read_all(&mut old);
    let told = addresses(&["192.0.2.1", "2001:db8::1"]);
    let mut new = Session::resume(speaker(), 64_513, old.hand_over().unwrap(), told, NOW).unwrap();
    Table::default().read_all(&mut new);
    new.announce(&addresses(&["192.0.2.1"]));
    assert!(new.output().is_empty());
}

#[test]
fn session_ends_with_a_last_word() {
    let (mut session, mut table) = (established(), Table::default());
    session.close("FiberLB ends");
    session.close("again");
    table.read_all(&mut session);
    assert_eq!((table.last, session.end()), (Some(3), Some(&SessionEnd::Closed)));
    let mut other = established();
    other.receive(&message::notification(&Notification::shutdown("")), NOW);
    assert!(other.end().unwrap().to_string().starts_with("administrative shutdown by the peer"));
}

#[test]
fn address_that_goes_before_it_is_told_again_is_withdrawn() {
    let (mut session, mut table) = (established(), Table::default());
    session.announce(&numbered(&(0..900).collect()));
    table.read_all(&mut session);
    // There is no room yet to tell all of them again.
    session.output = vec![0; OUTPUT_BYTES_MAX];
    let mut refresh = message::keepalive();
    (refresh[17], refresh[18]) = (23, 5);
    session.receive(&[&refresh[..], &[0, 1, 0, 1]].concat(), NOW);
    session.announce(&numbered(&[2].into()));
    session.output.clear();
    session.tell();
    table.read_all(&mut session);
    assert_eq!(table.known, numbered(&[2].into()));
}

/// One thing that happens to a session.
#[derive(Debug, Clone)]
enum Event {
    /// These addresses are here now.
    Announce(BTreeSet<u16>),
    /// The router reads so many bytes.
    Read(usize),
    /// It wants to be told again, and goes by what it knows until then.
    Refresh,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        btree_set(0..900_u16, 0..600).prop_map(Event::Announce),
        (0..9_000_usize).prop_map(Event::Read),
        Just(Event::Refresh),
    ]
}

/// Even numbers are addresses of IPv4.
fn numbered(numbers: &BTreeSet<u16>) -> BTreeSet<IpAddr> {
    let address = |number: &u16| match number.is_multiple_of(2) {
        true => IpAddr::from(Ipv4Addr::from_bits(0xc000_0200 + u32::from(*number))),
        false => IpAddr::from(Ipv6Addr::from_bits((0xfd00 << 112) | u128::from(*number))),
    };
    numbers.iter().map(address).collect()
}

proptest! {
    #[test]
    fn router_knows_in_the_end_what_was_wanted_last(events in vec(event(), 0..30)) {
        let (mut session, mut table, mut wanted) = (established(), Table::default(), BTreeSet::new());
        for event in events {
            match event {
                Event::Announce(numbers) => {
                    wanted = numbered(&numbers);
                    session.announce(&wanted);
                }
                Event::Read(bytes) => table.read(&mut session, bytes),
                Event::Refresh => {
                    let mut refresh = message::keepalive();
                    (refresh[17], refresh[18]) = (23, 5);
                    session.receive(&[&refresh[..], &[0, 1, 0, 1]].concat(), NOW);
                }
            }
            // One message more than there is room for.
            prop_assert!(session.output().len() < OUTPUT_BYTES_MAX + 4_096);
        }
        table.read_all(&mut session);
        prop_assert_eq!(table.known, wanted);
    }

    #[test]
    fn nothing_that_arrives_breaks_it(
        pieces in vec(prop_oneof![
            vec(any::<u8>(), 0..60),
            Just(message::open(&greeting())),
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
        let (mut whole, mut cut_up) = (Session::new(speaker(), 64_513, NOW), Session::new(speaker(), 64_513, NOW));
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
