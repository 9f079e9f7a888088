//! Names and field layouts of record types (IANA, DNS parameters).
//!
//! Types that are not listed here are still supported, in the generic form (RFC 3597).

use super::field::Field::{
    self, Address4, Address6, Algorithm, Base32, Base64, Certificate, Eui, Groups, Hex, Hip, Location,
    Mailbox, Name, Nsap, Parameters, Prefixes, Relay, Salt, Seconds, Services, Tag, Text, Texts, Time, Type,
    Types, U8, U16, U32, Value,
};

/// Mnemonics by number. They are part of the keys in the metadata store, so none of them may ever change.
const NAMES: [(u16, &str); 88] = [
    (1, "A"),
    (2, "NS"),
    (3, "MD"),
    (4, "MF"),
    (5, "CNAME"),
    (6, "SOA"),
    (7, "MB"),
    (8, "MG"),
    (9, "MR"),
    (10, "NULL"),
    (11, "WKS"),
    (12, "PTR"),
    (13, "HINFO"),
    (14, "MINFO"),
    (15, "MX"),
    (16, "TXT"),
    (17, "RP"),
    (18, "AFSDB"),
    (19, "X25"),
    (20, "ISDN"),
    (21, "RT"),
    (22, "NSAP"),
    (23, "NSAPPTR"),
    (24, "SIG"),
    (25, "KEY"),
    (26, "PX"),
    (27, "GPOS"),
    (28, "AAAA"),
    (29, "LOC"),
    (30, "NXT"),
    (31, "EID"),
    (32, "NIMLOC"),
    (33, "SRV"),
    (34, "ATMA"),
    (35, "NAPTR"),
    (36, "KX"),
    (37, "CERT"),
    (38, "A6"),
    (39, "DNAME"),
    (40, "SINK"),
    (41, "OPT"),
    (42, "APL"),
    (43, "DS"),
    (44, "SSHFP"),
    (45, "IPSECKEY"),
    (46, "RRSIG"),
    (47, "NSEC"),
    (48, "DNSKEY"),
    (49, "DHCID"),
    (50, "NSEC3"),
    (51, "NSEC3PARAM"),
    (52, "TLSA"),
    (53, "SMIMEA"),
    (55, "HIP"),
    (56, "NINFO"),
    (57, "RKEY"),
    (58, "TALINK"),
    (59, "CDS"),
    (60, "CDNSKEY"),
    (61, "OPENPGPKEY"),
    (62, "CSYNC"),
    (63, "ZONEMD"),
    (64, "SVCB"),
    (65, "HTTPS"),
    (66, "DSYNC"),
    (67, "HHIT"),
    (68, "BRID"),
    (99, "SPF"),
    (100, "UINFO"),
    (101, "UID"),
    (102, "GID"),
    (103, "UNSPEC"),
    (104, "NID"),
    (105, "L32"),
    (106, "L64"),
    (107, "LP"),
    (108, "EUI48"),
    (109, "EUI64"),
    (128, "NXNAME"),
    (249, "TKEY"),
    (250, "TSIG"),
    (251, "IXFR"),
    (252, "AXFR"),
    (253, "MAILB"),
    (254, "MAILA"),
    (255, "ANY"),
    (256, "URI"),
    (257, "CAA"),
];

/// Mnemonics of the rarely used types above 257.
const RARE_NAMES: [(u16, &str); 9] = [
    (258, "AVC"),
    (259, "DOA"),
    (260, "AMTRELAY"),
    (261, "RESINFO"),
    (262, "WALLET"),
    (263, "CLA"),
    (264, "IPN"),
    (32_768, "TA"),
    (32_769, "DLV"),
];

/// IANA's spelling of the type that is stored as `NSAPPTR`.
const NSAP_PTR_ALIAS: (u16, &str) = (23, "NSAP-PTR");

/// The mnemonic of a type.
pub(super) fn mnemonic(rtype: u16) -> Option<&'static str> {
    let table: &[(u16, &str)] = if rtype > 257 { &RARE_NAMES } else { &NAMES };
    table.binary_search_by_key(&rtype, |(number, _)| *number).ok().map(|index| table[index].1)
}

/// Parses a mnemonic or `TYPE123` (RFC 3597 §5), ignoring case.
pub(super) fn number(text: &[u8]) -> Option<u16> {
    let entries = NAMES.iter().chain(&RARE_NAMES).chain([&NSAP_PTR_ALIAS]);
    let entry = entries.into_iter().find(|(_, name)| name.as_bytes().eq_ignore_ascii_case(text));
    entry.map(|(number, _)| *number).or_else(|| {
        let (prefix, digits) = text.split_at_checked(4)?;
        let digits = std::str::from_utf8(digits).ok().filter(|_| prefix.eq_ignore_ascii_case(b"TYPE"))?;
        digits.bytes().all(|octet| octet.is_ascii_digit()).then(|| digits.parse().ok())?
    })
}

/// Returns the RDATA fields of a type. Empty if the type has only the generic form.
pub(super) const fn fields(rtype: u16) -> &'static [Field] {
    match rtype {
        1 => &[Address4],
        2..=5 | 7..=9 | 12 | 23 | 39 => &[Name],
        6 => &[Name, Mailbox, U32, Seconds, Seconds, Seconds, Seconds],
        11 => &[Address4, Services],
        13 => &[Text, Text],
        14 => &[Mailbox, Mailbox],
        15 | 18 | 21 | 36 | 107 => &[U16, Name],
        16 | 20 | 56 | 99 | 258 | 261..=263 => &[Texts],
        17 => &[Mailbox, Name],
        19 | 100 => &[Text],
        22 => &[Nsap],
        24 | 46 => &[Type, Algorithm, U8, Seconds, Time, Time, U16, Name, Base64],
        25 | 48 | 57 | 60 => &[U16, U8, Algorithm, Base64],
        26 => &[U16, Name, Name],
        27 => &[Text, Text, Text],
        28 => &[Address6],
        29 => &[Location],
        31 | 32 => &[Hex],
        33 => &[U16, U16, U16, Name],
        35 => &[U16, U16, Text, Text, Text, Name],
        37 => &[Certificate, U16, Algorithm, Base64],
        40 => &[U8, U8, U8, Base64],
        42 => &[Prefixes],
        43 | 59 | 32_768 | 32_769 => &[U16, Algorithm, U8, Hex],
        44 => &[U8, U8, Hex],
        45 => &[U8, Relay { key: true }],
        47 => &[Name, Types],
        49 | 61 | 67 | 68 => &[Base64],
        50 => &[U8, U8, U16, Salt, Base32, Types],
        51 => &[U8, U8, U16, Salt],
        52 | 53 => &[U8, U8, U8, Hex],
        55 => &[Hip],
        58 => &[Name, Name],
        62 => &[U32, U16, Types],
        63 => &[U32, U8, U8, Hex],
        64 | 65 => &[U16, Name, Parameters],
        66 => &[Type, U8, U16, Name],
        101 | 102 => &[U32],
        104 | 106 => &[U16, Groups],
        105 => &[U16, Address4],
        108 => &[Eui(6)],
        109 => &[Eui(8)],
        256 => &[U16, U16, Value],
        257 => &[U8, Tag, Value],
        260 => &[U8, Relay { key: false }],
        _ => &[],
    }
}

/// Whether the first release (commit 4d2782a) knows the type's presentation format. For all other types, it
/// reads and stores only the generic form, without validating the octets.
pub(super) const fn is_known_to_first_release(rtype: u16) -> bool {
    matches!(
        rtype,
        1..=9 | 12..=17 | 28 | 33 | 35 | 39 | 43..=48 | 50..=52 | 59..=61 | 63..=65 | 257
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_sorted_and_mnemonics_round_trip() {
        for table in [&NAMES[..], &RARE_NAMES] {
            assert!(table.is_sorted_by_key(|(number, _)| *number));
        }
        for (rtype, name) in NAMES.iter().chain(&RARE_NAMES) {
            assert_eq!((mnemonic(*rtype), number(name.as_bytes())), (Some(*name), Some(*rtype)));
        }
        assert_eq!(
            (number(b"nsap-ptr"), number(b"type65535"), mnemonic(65_535)),
            (Some(23), Some(65_535), None)
        );
        for invalid in ["", "TYPE", "TYPE65536", "TYPE+1", "B"] {
            assert_eq!(number(invalid.as_bytes()), None, "{invalid}");
        }
    }
}
