//! The OPEN message and its capabilities (RFC 4271 §4.2, RFC 5492).

use std::{collections::BTreeSet, net::Ipv4Addr};

use crate::{family::Family, notification::Notification};

const VERSION: u8 = 4;
/// The placeholder for an AS number that does not fit into two bytes (RFC 6793 §9).
pub(crate) const AS_TRANS: u16 = 23_456;
/// The only optional parameter type that is still in use.
const CAPABILITIES: u8 = 2;
/// Marks parameters with two-byte lengths (RFC 9072 §2).
const EXTENDED: u8 = 255;
const MULTIPROTOCOL: u8 = 1;
const ROUTE_REFRESH: u8 = 2;
const FOUR_BYTE_AS: u8 = 65;
const UNICAST: u8 = 1;

/// An OPEN message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Open {
    pub(crate) asn: u32,
    pub(crate) hold_time_s: u16,
    pub(crate) id: Ipv4Addr,
    /// The address families that the sender accepts.
    pub(crate) families: BTreeSet<Family>,
    /// Whether the sender supports four-byte AS numbers.
    pub(crate) has_four_byte_as: bool,
}

impl Open {
    /// An OPEN message with all the capabilities that this crate supports.
    pub(crate) fn new(asn: u32, hold_time_s: u16, id: Ipv4Addr) -> Self {
        Self { asn, hold_time_s, id, families: Family::ALL.into(), has_four_byte_as: true }
    }

    pub(crate) fn body(&self) -> Vec<u8> {
        let mut capabilities = vec![ROUTE_REFRESH, 0];
        for family in &self.families {
            let [high, low] = family.afi().to_be_bytes();
            capabilities.extend([MULTIPROTOCOL, 4, high, low, 0, UNICAST]);
        }
        capabilities.extend([FOUR_BYTE_AS, 4]);
        capabilities.extend(self.asn.to_be_bytes());
        let length = u8::try_from(capabilities.len()).unwrap_or_default();
        let mut body = vec![VERSION];
        body.extend(u16::try_from(self.asn).unwrap_or(AS_TRANS).to_be_bytes());
        body.extend(self.hold_time_s.to_be_bytes());
        body.extend(self.id.octets());
        body.extend([length + 2, CAPABILITIES, length]);
        body.extend(capabilities);
        body
    }

    /// Reads the body of a message.
    pub(crate) fn read(body: &[u8]) -> Result<Self, Notification> {
        let malformed = || Notification::new(2, 0, &[]);
        let ([version, as_0, as_1, hold_0, hold_1, id_0, id_1, id_2, id_3, length], parameters) =
            body.split_first_chunk::<10>().ok_or_else(malformed)?;
        if *version != VERSION {
            return Err(Notification::new(2, 1, &[0, VERSION]));
        }
        let (length, width, parameters) = match parameters {
            [EXTENDED, high, low, rest @ ..] if *length > 0 => (u16::from_be_bytes([*high, *low]), 2, rest),
            _ => (u16::from(*length), 1, parameters),
        };
        if parameters.len() != usize::from(length) {
            return Err(malformed());
        }
        let mut open = Self {
            asn: u16::from_be_bytes([*as_0, *as_1]).into(),
            hold_time_s: u16::from_be_bytes([*hold_0, *hold_1]),
            id: Ipv4Addr::new(*id_0, *id_1, *id_2, *id_3),
            families: BTreeSet::new(),
            has_four_byte_as: false,
        };
        for (kind, capabilities) in parse_tlvs(parameters, width).ok_or_else(malformed)? {
            if kind != CAPABILITIES {
                return Err(Notification::new(2, 4, &[]));
            }
            for (kind, value) in parse_tlvs(capabilities, 1).ok_or_else(malformed)? {
                open.apply_capability(kind, value);
            }
        }
        if open.families.is_empty() {
            // Without multiprotocol capabilities, the peer supports only IPv4 (RFC 4760 §8).
            open.families.insert(Family::V4);
        }
        Ok(open)
    }

    /// Unknown capabilities are ignored.
    fn apply_capability(&mut self, capability: u8, value: &[u8]) {
        match (capability, value) {
            (MULTIPROTOCOL, [high, low, _, UNICAST]) => {
                self.families.extend(Family::from_afi(u16::from_be_bytes([*high, *low])));
            }
            (FOUR_BYTE_AS, [a, b, c, d]) => {
                self.asn = u32::from_be_bytes([*a, *b, *c, *d]);
                self.has_four_byte_as = true;
            }
            _ => {}
        }
    }
}

/// Parses type-length-value items whose length field has `width` bytes. Returns `None` if the last item is
/// truncated.
fn parse_tlvs(mut data: &[u8], width: usize) -> Option<Vec<(u8, &[u8])>> {
    let mut items = Vec::new();
    while let Some((kind, rest)) = data.split_first() {
        let (length, rest) = rest.split_at_checked(width)?;
        let length = length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
        let (value, tail) = rest.split_at_checked(length)?;
        items.push((*kind, value));
        data = tail;
    }
    Some(items)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The OPEN body that BIRD 2.0.12 sends.
    const BIRD: [u8; 40] = [
        4, 0xfc, 0x01, 0, 240, 10, 0, 0, 1, 30, 2, 28, 1, 4, 0, 1, 0, 1, 1, 4, 0, 2, 0, 1, 2, 0, 64, 2, 0,
        120, 65, 4, 0, 0, 0xfc, 0x01, 70, 0, 71, 0,
    ];

    #[test]
    fn extended_parameters_are_read() {
        let open = Open::new(4_200_000_000, 9, Ipv4Addr::LOCALHOST);
        let body = open.body();
        let extended = [&body[..9], &[255, EXTENDED, 0, body[11] + 3, CAPABILITIES, 0], &body[11..]].concat();
        assert_eq!(Open::read(&extended), Ok(open));
        assert!(Open::read(&extended[..extended.len() - 1]).is_err());
    }

    #[test]
    fn parses_bird_open() {
        let open = Open::read(&BIRD).unwrap();
        assert_eq!(open, Open::new(64_513, 240, Ipv4Addr::new(10, 0, 0, 1)));
    }

    #[test]
    fn open_round_trips() {
        for asn in [64_512, 4_200_000_001] {
            let open = Open::new(asn, 9, Ipv4Addr::new(10, 0, 0, 11));
            assert_eq!(Open::read(&open.body()), Ok(open));
        }
    }

    #[test]
    fn open_without_capabilities_defaults_to_ipv4() {
        let open = Open::read(&[4, 0xfc, 0x01, 0, 90, 10, 0, 0, 1, 0]).unwrap();
        assert_eq!((open.asn, open.has_four_byte_as), (64_513, false));
        assert_eq!(open.families, BTreeSet::from([Family::V4]));
    }

    #[test]
    fn malformed_open_is_rejected() {
        let error_code = |change: fn(&mut Vec<u8>)| {
            let mut body = BIRD.to_vec();
            change(&mut body);
            Open::read(&body).map_err(|error| (error.code, error.subcode)).unwrap_err()
        };
        assert_eq!(error_code(|body| body[0] = 3), (2, 1));
        assert_eq!(error_code(|body| body[10] = 1), (2, 4));
        let malformed: [fn(&mut Vec<u8>); 3] =
            [|body| body[11] = 27, |body| body[13] = 99, |body| body.truncate(39)];
        for corrupt in malformed {
            assert_eq!(error_code(corrupt), (2, 0));
        }
    }
}
