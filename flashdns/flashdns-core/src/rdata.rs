//! Locates domain names in record data, for compression, additional records and validation.
//!
//! Only the types of RFC 1035 may have compressed names in their data (RFC 3597 §4); of the others only those are
//! listed whose names the data plane follows.

use crate::{name::wire_length, rtype};

/// Octets of the four numbers and the serial that end a start of authority.
pub(crate) const SOA_NUMBERS: usize = 20;

/// The data of a type: a fixed head, then names, then a fixed tail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shape {
    pub(crate) head: usize,
    pub(crate) names: usize,
    pub(crate) tail: usize,
    /// Whether the names may be compressed.
    pub(crate) compress: bool,
}

impl Shape {
    const fn compressed(head: usize, names: usize, tail: usize) -> Option<Shape> {
        Some(Shape { head, names, tail, compress: true })
    }

    /// The shape of a type's data; `None`: opaque.
    pub(crate) const fn of(rtype: u16) -> Option<Shape> {
        match rtype {
            // NS, MD, MF, CNAME, MB, MG, MR, PTR.
            rtype::NS | 3 | 4 | rtype::CNAME | 7 | 8 | 9 | rtype::PTR => Shape::compressed(0, 1, 0),
            rtype::SOA => Shape::compressed(0, 2, SOA_NUMBERS),
            // MINFO.
            14 => Shape::compressed(0, 2, 0),
            rtype::MX => Shape::compressed(2, 1, 0),
            rtype::SRV => Some(Shape { head: 6, names: 1, tail: 0, compress: false }),
            rtype::DNAME => Some(Shape { head: 0, names: 1, tail: 0, compress: false }),
            _ => None,
        }
    }
}

/// Whether the data names a host whose addresses belong into the additional section (RFC 1034 §4.3.2 step 6, RFC 2782,
/// RFC 9460 §4.1).
pub(crate) const fn has_target(rtype: u16) -> bool {
    // AFSDB, RT, NAPTR, KX beside those that have a name here.
    matches!(rtype, rtype::NS | rtype::MX | rtype::SRV | rtype::SVCB | rtype::HTTPS | 18 | 21 | 35 | 36)
}

/// Where in the data that name begins.
pub(crate) fn target_offset(rtype: u16, data: &[u8]) -> Option<usize> {
    match rtype {
        rtype::NS => Some(0),
        rtype::SRV => Some(6),
        // Two numbers and three strings.
        35 => (0..3).try_fold(4, |at, _| Some(at + 1 + usize::from(*data.get(at)?))),
        _ => has_target(rtype).then_some(2),
    }
}

/// Whether `data` can be record data of `rtype` as far as the data plane looks into it.
pub(crate) fn is_well_formed(rtype: u16, data: &[u8]) -> bool {
    match rtype {
        rtype::A => data.len() == 4,
        rtype::AAAA => data.len() == 16,
        _ => Shape::of(rtype).is_none_or(|shape| fits(shape, data)),
    }
}

fn fits(shape: Shape, data: &[u8]) -> bool {
    let Some(mut rest) = data.get(shape.head..) else { return false };
    for _ in 0..shape.names {
        match wire_length(rest).and_then(|length| rest.get(length..)) {
            Some(after) => rest = after,
            None => return false,
        }
    }
    rest.len() == shape.tail
}

/// Offset and number of the names in types that predate RFC 3597. These names may arrive compressed, and are lower case
/// in canonical form (RFC 4034 §6.2, RFC 6840 §5.1).
pub(crate) fn legacy_names(rtype: u16, data: &[u8]) -> Option<(usize, usize)> {
    match rtype {
        17 => Some((0, 2)),           // RP
        18 | 21 | 36 => Some((2, 1)), // AFSDB, RT, KX
        24 => Some((18, 1)),          // SIG
        26 => Some((2, 2)),           // PX
        30 => Some((0, 1)),           // NXT
        rtype::NAPTR => Some((target_offset(rtype, data)?, 1)),
        _ => Shape::of(rtype).map(|shape| (shape.head, shape.names)),
    }
}

/// The canonical form, in which records are compared and signed.
pub(crate) fn canonical(rtype: u16, data: &[u8]) -> Box<[u8]> {
    let (mut at, names) = legacy_names(rtype, data).unwrap_or_default();
    let mut data: Box<[u8]> = data.into();
    for _ in 0..names {
        let Some(length) = data.get(at..).and_then(wire_length) else { break };
        // Length octets are at most 63, below 'A'.
        data[at..at + length].make_ascii_lowercase();
        at += length;
    }
    data
}
