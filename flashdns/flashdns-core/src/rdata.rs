//! Locates domain names in RDATA, for compression, additional records and validation.
//!
//! Only RFC 1035 types may have compressed names in their RDATA (RFC 3597 §4). Other types are listed only if
//! the data plane follows their names.

use crate::{name::wire_length, rtype};

/// Size of the serial and the four timers at the end of an SOA record.
pub(crate) const SOA_NUMBERS: usize = 20;

/// The RDATA layout of a type: a fixed-size head, then names, then a fixed-size tail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RdataLayout {
    pub(crate) head: usize,
    pub(crate) names: usize,
    pub(crate) tail: usize,
    /// Whether the names may be compressed.
    pub(crate) compress: bool,
}

impl RdataLayout {
    const fn compressed(head: usize, names: usize, tail: usize) -> Option<RdataLayout> {
        Some(RdataLayout { head, names, tail, compress: true })
    }

    /// Returns the layout of a type, or `None` if its RDATA is opaque.
    pub(crate) const fn for_type(rtype: u16) -> Option<RdataLayout> {
        match rtype {
            // NS, MD, MF, CNAME, MB, MG, MR, PTR.
            rtype::NS | 3 | 4 | rtype::CNAME | 7 | 8 | 9 | rtype::PTR => RdataLayout::compressed(0, 1, 0),
            rtype::SOA => RdataLayout::compressed(0, 2, SOA_NUMBERS),
            // MINFO.
            14 => RdataLayout::compressed(0, 2, 0),
            rtype::MX => RdataLayout::compressed(2, 1, 0),
            rtype::SRV => Some(RdataLayout { head: 6, names: 1, tail: 0, compress: false }),
            rtype::DNAME => Some(RdataLayout { head: 0, names: 1, tail: 0, compress: false }),
            _ => None,
        }
    }
}

/// Whether the data names a host whose addresses belong into the additional section (RFC 1034 §4.3.2 step 6,
/// RFC 2782, RFC 9460 §4.1).
pub(crate) const fn has_target(rtype: u16) -> bool {
    // 18, 21, 35 and 36 are AFSDB, RT, NAPTR and KX.
    matches!(rtype, rtype::NS | rtype::MX | rtype::SRV | rtype::SVCB | rtype::HTTPS | 18 | 21 | 35 | 36)
}

/// Returns the offset of the target host name in the RDATA.
pub(crate) fn target_offset(rtype: u16, data: &[u8]) -> Option<usize> {
    match rtype {
        rtype::NS => Some(0),
        rtype::SRV => Some(6),
        // NAPTR: skip two numbers and three strings.
        35 => (0..3).try_fold(4, |offset, _| Some(offset + 1 + usize::from(*data.get(offset)?))),
        _ => has_target(rtype).then_some(2),
    }
}

/// Whether the parts of `data` that the data plane interprets are valid for `rtype`.
pub(crate) fn is_well_formed(rtype: u16, data: &[u8]) -> bool {
    match rtype {
        rtype::A => data.len() == 4,
        rtype::AAAA => data.len() == 16,
        _ => RdataLayout::for_type(rtype).is_none_or(|layout| matches_layout(layout, data)),
    }
}

fn matches_layout(layout: RdataLayout, data: &[u8]) -> bool {
    let Some(mut rest) = data.get(layout.head..) else { return false };
    for _ in 0..layout.names {
        match wire_length(rest).and_then(|length| rest.get(length..)) {
            Some(after) => rest = after,
            None => return false,
        }
    }
    rest.len() == layout.tail
}

/// Offset and number of the names in types that predate RFC 3597. These names may arrive compressed, and are
/// lower case in canonical form (RFC 4034 §6.2, RFC 6840 §5.1).
pub(crate) fn legacy_names(rtype: u16, data: &[u8]) -> Option<(usize, usize)> {
    match rtype {
        17 => Some((0, 2)),           // RP
        18 | 21 | 36 => Some((2, 1)), // AFSDB, RT, KX
        24 => Some((18, 1)),          // SIG
        26 => Some((2, 2)),           // PX
        30 => Some((0, 1)),           // NXT
        rtype::NAPTR => Some((target_offset(rtype, data)?, 1)),
        _ => RdataLayout::for_type(rtype).map(|layout| (layout.head, layout.names)),
    }
}

/// The canonical form, in which records are compared and signed.
pub(crate) fn canonical(rtype: u16, data: &[u8]) -> Box<[u8]> {
    let (mut offset, names) = legacy_names(rtype, data).unwrap_or_default();
    let mut data: Box<[u8]> = data.into();
    for _ in 0..names {
        let Some(length) = data.get(offset..).and_then(wire_length) else { break };
        // Length octets are at most 63, below 'A'.
        data[offset..offset + length].make_ascii_lowercase();
        offset += length;
    }
    data
}
