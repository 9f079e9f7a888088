//! Round trips of arbitrary RDATA of every type through text, zone files and the first release's parser,
//! which reads the same store during an upgrade.

use domain::{
    base::{
        Name as DomainName, ParsedName, Rtype,
        rdata::{ComposeRecordData as _, ParseRecordData as _},
        zonefile_fmt::{DisplayKind, ZonefileFmt as _},
    },
    dep::octseq::Parser,
    rdata::ZoneRecordData,
    zonefile::inplace::{Entry, Zonefile},
};
use flashdns_core::{Name, RrSet, present};
use proptest::prelude::*;

/// An RDATA field, defined independently of the crate's own table.
#[derive(Debug, Clone, Copy)]
enum Part {
    Octets(usize),
    Name,
    Text,
    Texts,
    Tag,
    /// The remaining octets, with this minimum length.
    Rest(usize),
    Types,
    Parameters,
    Choice(&'static [&'static [u8]]),
}

use Part::{Choice, Name as N, Octets as O, Parameters, Rest, Tag, Text, Texts, Types};

const FORMS: &[(&str, &[Part])] = &[
    ("A", &[O(4)]),
    ("NS", &[N]),
    ("CNAME", &[N]),
    ("SOA", &[N, N, O(20)]),
    ("HINFO", &[Text, Text]),
    ("MINFO", &[N, N]),
    ("MX", &[O(2), N]),
    ("TXT", &[Texts]),
    ("RP", &[N, N]),
    ("AFSDB", &[O(2), N]),
    ("X25", &[Text]),
    ("ISDN", &[Texts]),
    ("RT", &[O(2), N]),
    ("NSAP", &[Rest(1)]),
    ("KEY", &[O(4), Rest(1)]),
    ("PX", &[O(2), N, N]),
    ("GPOS", &[Text, Text, Text]),
    ("AAAA", &[O(16)]),
    (
        "LOC",
        &[Choice(&[
            b"\0\x12\x16\x13\x80\x00\x00\x01\x7f\xff\xff\xff\x00\x98\x96\x81",
            b"\0\0\x10\x99\x8b\x0d\x30\x8b\x88\xbc\xe6\x0b\0\0\0\0",
        ])],
    ),
    ("SRV", &[O(6), N]),
    ("NAPTR", &[O(4), Text, Text, Text, N]),
    ("KX", &[O(2), N]),
    ("CERT", &[O(5), Rest(1)]),
    ("DNAME", &[N]),
    ("APL", &[Choice(&[b"", b"\0\x01\x15\x03\xc0\xa8\x20\0\x01\x1c\x84\xc0\xa8\x26\x01\0\x02\x08\x01\xff"])]),
    ("DS", &[O(4), Rest(1)]),
    ("SSHFP", &[O(2), Rest(1)]),
    ("IPSECKEY", &[O(1), Choice(&[b"\0\x02", b"\x01\x02\xc0\0\x02\x01", b"\x03\x01\x01a\0"]), Rest(1)]),
    ("RRSIG", &[O(18), N, Rest(1)]),
    ("NSEC", &[N, Types]),
    ("DNSKEY", &[O(4), Rest(1)]),
    ("DHCID", &[Rest(1)]),
    ("NSEC3", &[O(4), Text, Choice(&[b"\x05abcde"]), Types]),
    ("NSEC3PARAM", &[O(4), Text]),
    ("TLSA", &[O(3), Rest(1)]),
    ("SMIMEA", &[O(3), Rest(1)]),
    ("HIP", &[Choice(&[b"\x02\x01\0\x03abkey", b"\x02\x02\0\x03abkey\x01a\0"])]),
    ("NINFO", &[Texts]),
    ("TALINK", &[N, N]),
    ("CDS", &[O(4), Rest(1)]),
    ("CDNSKEY", &[O(4), Rest(1)]),
    ("OPENPGPKEY", &[Rest(1)]),
    ("CSYNC", &[O(6), Types]),
    ("ZONEMD", &[O(6), Rest(12)]),
    ("SVCB", &[O(2), N, Parameters]),
    ("HTTPS", &[O(2), N, Parameters]),
    ("SPF", &[Texts]),
    ("NID", &[O(10)]),
    ("L32", &[O(6)]),
    ("L64", &[O(10)]),
    ("LP", &[O(2), N]),
    ("EUI48", &[O(6)]),
    ("EUI64", &[O(8)]),
    ("URI", &[O(4), Rest(0)]),
    ("CAA", &[O(1), Tag, Rest(0)]),
    ("AVC", &[Texts]),
    ("AMTRELAY", &[O(1), Choice(&[b"\0", b"\x81\xc0\0\x02\x01", b"\x03\x01a\0"])]),
    ("RESINFO", &[Texts]),
    ("WALLET", &[Texts]),
    ("DLV", &[O(4), Rest(1)]),
];

fn octets(size: impl Into<prop::collection::SizeRange>) -> BoxedStrategy<Vec<u8>> {
    prop::collection::vec(any::<u8>(), size).boxed()
}

/// Prefixes a string with its length.
fn string(octets: Vec<u8>) -> Vec<u8> {
    [vec![u8::try_from(octets.len()).unwrap()], octets].concat()
}

fn part(part: Part) -> BoxedStrategy<Vec<u8>> {
    let name = prop::collection::vec(octets(1..12), 0..4).prop_map(|labels| {
        let mut wire: Vec<u8> = labels.into_iter().flat_map(string).collect();
        wire.push(0);
        wire
    });
    let text = octets(0..30).prop_map(string);
    match part {
        O(size) => octets(size),
        N => name.boxed(),
        Text => text.boxed(),
        Texts => prop::collection::vec(text, 1..4).prop_map(|texts| texts.concat()).boxed(),
        Tag => "[a-z0-9]{1,9}".prop_map(|tag| string(tag.into_bytes())).boxed(),
        Rest(length_min) => octets(length_min..40),
        Types => prop::sample::select(vec![&b""[..], b"\0\x01\x40", b"\0\x06\x40\x01\0\0\0\x03\x01\x01\x40"])
            .prop_map(<[u8]>::to_vec)
            .boxed(),
        Parameters => prop::collection::btree_map(0..14_u16, octets(0..9), 0..4)
            .prop_map(|parameters| {
                let encode_parameter = |(key, value): (u16, Vec<u8>)| {
                    let length = u16::try_from(value.len()).unwrap();
                    [&key.to_be_bytes()[..], &length.to_be_bytes(), &value].concat()
                };
                parameters.into_iter().flat_map(encode_parameter).collect()
            })
            .boxed(),
        Choice(choices) => prop::sample::select(choices.to_vec()).prop_map(<[u8]>::to_vec).boxed(),
    }
}

/// Well-formed data of one of the types.
fn data() -> impl Strategy<Value = (&'static str, Vec<u8>)> {
    prop::sample::select(FORMS).prop_flat_map(|(rtype, parts)| {
        let parts: Vec<_> = parts.iter().map(|field| part(*field)).collect();
        (Just(rtype), parts.prop_map(|parts| parts.concat()))
    })
}

/// Parses stored text as the first release does.
fn parse_as_first_release(rtype: &str, text: &str) -> Option<Vec<u8>> {
    let mut file = Zonefile::from(format!(". 0 IN {rtype} {text}\n").as_str());
    file.set_origin(DomainName::root());
    let Ok(Some(Entry::Record(record))) = file.next_entry() else { return None };
    let mut data = Vec::new();
    record.data().compose_rdata(&mut data).unwrap();
    Some(data)
}

/// Returns the text that the first release stored for `data`: `None` if it rejected the data, and
/// `Some(None)` if it had no type-specific text for it.
fn format_as_first_release(rtype: u16, data: &[u8]) -> Option<Option<String>> {
    let mut parser = Parser::from_ref(data);
    let parsed = ZoneRecordData::<&[u8], ParsedName<&[u8]>>::parse_rdata(Rtype::from_int(rtype), &mut parser)
        .ok()??;
    let mut reencoded = Vec::new();
    parsed.compose_rdata(&mut reencoded).unwrap();
    let is_accepted = parser.remaining() == 0 && reencoded == data;
    let text = || parsed.display_zonefile(DisplayKind::Simple).to_string();
    let has_text = !matches!(parsed, ZoneRecordData::Unknown(_));
    is_accepted.then(|| {
        has_text
            .then(text)
            .filter(|text| parse_as_first_release(&present::type_name(rtype), text).as_deref() == Some(data))
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn rdata_of_every_type_round_trips((name, data) in data()) {
        let rtype = present::parse_type(name).unwrap();
        prop_assert!(present::data_is_valid(rtype, &data), "{} {:?}", name, data);
        let text = present::data_text(rtype, &data);
        let read = present::parse_data(rtype, &text, &Name::root());
        prop_assert_eq!(read.as_deref(), Ok(&data[..]), "{} {}", name, text);
        let owner: Name = "a.example".parse().unwrap();
        let set = RrSet { owner, rtype, ttl: 1, data: vec![data.into()] };
        let lines = present::set_lines(&set);
        let file = present::parse_file(&lines, &"example".parse().unwrap());
        prop_assert_eq!(file.map(|file| file.sets), Ok(vec![set]), "{}", lines);
    }

    #[test]
    fn stored_data_is_read_by_the_first_release((name, data) in data()) {
        let rtype = present::parse_type(name).unwrap();
        let text = present::stored_text(rtype, &data);
        let released = parse_as_first_release(name, &text);
        prop_assert_eq!(released.as_deref(), Some(&data[..]), "{} {}", name, text);
        let read = present::parse_stored(rtype, &text);
        prop_assert_eq!(read.as_deref(), Ok(&data[..]), "{} {}", name, text);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn data_stored_by_first_release_is_parsed(
        (name, data) in data(),
        cut in 0..40_usize,
        more in octets(0..4),
    ) {
        let rtype = present::parse_type(name).unwrap();
        let length = if cut < 30 { data.len() } else { data.len().saturating_sub(cut - 30) };
        let data = [&data[..length], &more].concat();
        if let Some(text) = format_as_first_release(rtype, &data) {
            prop_assert!(present::data_is_valid(rtype, &data), "{} {:?}", name, data);
            if let Some(text) = text {
                let read = present::parse_stored(rtype, &text);
                prop_assert_eq!(read.as_deref(), Ok(&data[..]), "{} {}", name, text);
            }
        }
    }
}

#[test]
fn rare_types_have_specific_presentation_format() {
    for (rtype, text) in [
        ("WKS", "192.0.2.1 6 25 53"),
        ("NSAP", "0x47000580"),
        ("LOC", "52 22 23.000 N 4 53 32.000 E -2.00m 0.00m 10000m 10m"),
        ("CERT", "1 0 0 AwEAAQ=="),
        ("SINK", "1 2 3 AwEAAQ=="),
        ("APL", "1:192.168.32.0/21 !2:ff00::/8"),
        ("IPSECKEY", "10 1 2 192.0.2.38 AwEAAQ=="),
        ("IPSECKEY", "10 0 2 . AwEAAQ=="),
        ("HIP", "2 200100107B1A74DF AwEAAQ== a.example."),
        ("CSYNC", "66 3 A NS AAAA"),
        ("DSYNC", "CDS 1 5359 a.example."),
        ("NID", "10 0014:4fff:ff20:ee64"),
        ("L32", "10 10.1.2.0"),
        ("EUI48", "00-00-5e-00-53-2a"),
        ("AMTRELAY", "10 1 3 a.example."),
        (
            "SVCB",
            r#"1 . mandatory=alpn,port alpn="f\\\\,oo,h2" port=53 ipv4hint=192.0.2.1,192.0.2.2 ech=AwEAAQ== ipv6hint=::1 dohpath="/q{?dns}" ohttp tls-supported-groups=29,23"#,
        ),
        ("ZONEMD", "1 1 1 00112233445566778899AABB"),
        ("RRSIG", "A 13 2 3600 2082758400 1797562675 37460 a.example. AwEAAQ=="),
    ] {
        let number = present::parse_type(rtype).unwrap();
        let data = present::parse_data(number, text, &Name::root()).unwrap();
        assert_eq!(present::data_text(number, &data), text, "{rtype}");
    }
}

#[test]
fn mnemonics_are_accepted_for_numbers() {
    for (rtype, input, text) in [
        ("WKS", "192.0.2.1 tcp smtp domain", "192.0.2.1 6 25 53"),
        ("CERT", "PGP 0 RSASHA256 AwEAAQ==", "3 0 8 AwEAAQ=="),
        ("DS", "1 ECDSAP256SHA256 2 00 ff", "1 13 2 00FF"),
        (
            "RRSIG",
            "A 13 2 1h 20360101000000 20261218015755 1 . AAAA",
            "A 13 2 3600 2082758400 1797559075 1 . AAAA",
        ),
        ("LOC", "52 N 4 30 E 10", "52 0 0.000 N 4 30 0.000 E 10.00m 1m 10000m 10m"),
    ] {
        let number = present::parse_type(rtype).unwrap();
        let data = present::parse_data(number, input, &Name::root()).unwrap();
        assert_eq!(present::data_text(number, &data), text, "{rtype}");
    }
}
