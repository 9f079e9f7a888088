//! Invariants that must hold for any input packet. The fuzz target includes this file too.

use std::{
    fmt::Write as _,
    sync::{Arc, LazyLock},
};

use domain::{
    base::{Message, ParsedName},
    rdata::AllRecordData,
};
use flashdns_core::{Catalog, Lookahead, Name, Transport, Zone, answer, present};

/// A zone that exercises every kind of lookup.
const ZONE: &str = "$TTL 300\n@ 3600 SOA ns host 1 2 3 4 60\n@ NS ns\n@ NS ns.sub\n@ MX 10 m\nns A 192.0.2.53\nm A \
                    192.0.2.9\nm AAAA 2001:db8::9\nwww A 192.0.2.1\nwww TXT x\na CNAME b\nb CNAME c.d\nc.e A 192.0.2.2\n\
                    d DNAME e\nloop CNAME loop2\nloop2 CNAME loop\ngrow DNAME x.grow\n*.w A 192.0.2.3\n*.v CNAME w.w\n\
                    sub NS ns.sub\nsub NS ns.other.\nsub DS 1 13 2 00\nns.sub A 192.0.2.4\nx.y.z TXT deep\n\
                    _s._tcp SRV 1 2 3 m\nout CNAME b.org.\nbig TXT large\n";

static CATALOG: LazyLock<Catalog> = LazyLock::new(|| {
    let large: String = (0..60).map(|i| format!("big TXT \"{i} {}\"\n", "x".repeat(100))).collect();
    let zones =
        [("example", format!("{ZONE}{large}")), ("org", ZONE.to_owned()), ("sub.example", ZONE.to_owned())];
    zones.iter().map(|(name, text)| Arc::new(compile(name, text))).collect()
});

#[expect(clippy::expect_used, reason = "the zones are constants")]
fn compile(name: &str, text: &str) -> Zone {
    let name: Name = name.parse().expect("a name");
    let file = present::parse_file(text, &name).expect("a zone file");
    Zone::compile(name, file.sets).expect("a zone")
}

/// A guard that prints the packet if a check panics.
struct PrintOnPanic<'a>(&'a [u8]);

impl Drop for PrintOnPanic<'_> {
    #[expect(clippy::print_stderr, reason = "only seen when a test fails")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let hex = self.0.iter().fold(String::new(), |mut hex, octet| {
                let _infallible = write!(hex, "{octet:02x}");
                hex
            });
            eprintln!("the packet was {hex}");
        }
    }
}

/// Reusable buffers, so that [`check_packet`] does not allocate.
pub(crate) struct Harness {
    lookahead: Lookahead,
    reply_buffers: [Box<[u8]>; 2],
}

impl Harness {
    pub(crate) fn new() -> Harness {
        let new_buffer = || vec![0; 65_535].into_boxed_slice();
        Harness { lookahead: Lookahead::new(1), reply_buffers: [new_buffer(), new_buffer()] }
    }
}

/// Checks that `packet` gets either no reply or a valid one. A valid reply parses, echoes the query's ID,
/// opcode and question, respects the UDP size limit, and is identical on the batch path.
pub(crate) fn check_packet(harness: &mut Harness, packet: &[u8]) {
    let _guard = PrintOnPanic(packet);
    let Harness { lookahead, reply_buffers: [single, batched] } = harness;
    for transport in [Transport::Udp { limit: 1232 }, Transport::Tcp] {
        let length = answer(&CATALOG, packet, transport, single);
        lookahead.read(&CATALOG, [packet]);
        assert_eq!(
            length,
            lookahead.answer(&CATALOG, 0, packet, transport, batched),
            "batched and single replies have the same length"
        );
        let Some(length) = length else {
            assert!(packet.len() < 12 || packet[2] & 0x80 != 0, "every query gets a reply");
            continue;
        };
        assert_eq!(single[..length], batched[..length], "batched and single replies are identical");
        assert!(transport == Transport::Tcp || length <= 1232);
        assert_valid_reply(packet, &single[..length]);
    }
}

#[expect(clippy::expect_used, reason = "an unparsable reply must fail the test")]
fn assert_valid_reply(packet: &[u8], reply: &[u8]) {
    assert!(reply[..2] == packet[..2], "the ID is echoed");
    assert!(reply[2] & 0x80 != 0, "the QR bit is set");
    assert_eq!(reply[2] & 0x78, packet[2] & 0x78, "the opcode is echoed");
    let message = Message::from_octets(reply).expect("a whole header");
    let mut question = message.question();
    assert!(question.all(|question| question.is_ok()), "the question parses");
    if message.header_counts().qdcount() == 1 {
        let end = 12 + question_length(&reply[12..]);
        assert_eq!(reply[12..end], packet[12..end], "the question is echoed");
    }
    let (_, answers, authority, additional) = message.sections().expect("all sections");
    for record in answers.chain(authority).chain(additional) {
        let record = record.expect("a record");
        record.to_any_record::<AllRecordData<_, ParsedName<_>>>().expect("valid RDATA");
    }
}

/// Returns the length of an uncompressed question.
fn question_length(bytes: &[u8]) -> usize {
    let mut offset = 0;
    while bytes[offset] != 0 {
        offset += 1 + usize::from(bytes[offset]);
    }
    offset + 5
}
