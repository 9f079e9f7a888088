//! Numbers of the record types that the data plane handles specially (IANA, DNS parameters).
//!
//! Every other type is carried as opaque bytes and needs no constant.

/// IPv4 address (RFC 1035).
pub const A: u16 = 1;
/// Name server: the zone's own servers at the apex, or a delegation below it (RFC 1035).
pub const NS: u16 = 2;
/// Alias (RFC 1035).
pub const CNAME: u16 = 5;
/// Start of authority (RFC 1035).
pub const SOA: u16 = 6;
/// Pointer (RFC 1035).
pub const PTR: u16 = 12;
/// Mail exchange (RFC 1035).
pub const MX: u16 = 15;
/// Text (RFC 1035).
pub const TXT: u16 = 16;
/// IPv6 address (RFC 3596).
pub const AAAA: u16 = 28;
/// Service (RFC 2782).
pub const SRV: u16 = 33;
/// Redirection of a subtree (RFC 6672).
pub const DNAME: u16 = 39;
/// EDNS pseudo-record (RFC 6891); never in a zone.
pub const OPT: u16 = 41;
/// Delegation signer: the one type that the parent side of a cut answers (RFC 4035 §3.1.4.1).
pub const DS: u16 = 43;
/// Signature (RFC 4034).
pub const RRSIG: u16 = 46;
/// Authenticated denial (RFC 4034).
pub const NSEC: u16 = 47;
/// Key (RFC 4034).
pub const DNSKEY: u16 = 48;
/// Hashed authenticated denial (RFC 5155).
pub const NSEC3: u16 = 50;
/// Parameters of an NSEC3 chain (RFC 5155).
pub const NSEC3PARAM: u16 = 51;
/// The DS that a child asks its parent to publish (RFC 7344).
pub const CDS: u16 = 59;
/// The DNSKEY for which a child asks its parent to publish a DS (RFC 7344).
pub const CDNSKEY: u16 = 60;
/// Zone digest (RFC 8976).
pub const ZONEMD: u16 = 63;
/// Transaction signature (RFC 8945); never in a zone.
pub const TSIG: u16 = 250;
/// Rewriting rule (RFC 3403).
pub const NAPTR: u16 = 35;
/// Service binding (RFC 9460).
pub const SVCB: u16 = 64;
/// Service binding of a web site (RFC 9460).
pub const HTTPS: u16 = 65;
/// Sender policy; obsolete in favour of TXT (RFC 7208 §3.1).
pub const SPF: u16 = 99;
/// Start of the range of query types and meta types (RFC 6895 §3.1).
pub const META_FIRST: u16 = 128;
/// Incremental transfer (RFC 1995); a query type.
pub const IXFR: u16 = 251;
/// Full transfer (RFC 5936); a query type.
pub const AXFR: u16 = 252;
/// Any type (RFC 8482); a query type, and the end of the meta range.
pub const ANY: u16 = 255;
/// Certification authority authorization (RFC 8659).
pub const CAA: u16 = 257;

/// Class IN.
pub const CLASS_IN: u16 = 1;
/// Class CH (CHAOS), used to query a server's identity (RFC 4892).
pub const CLASS_CH: u16 = 3;
/// Class NONE, only in dynamic updates (RFC 2136).
pub const CLASS_NONE: u16 = 254;
/// Class ANY, only in questions.
pub const CLASS_ANY: u16 = 255;

/// Whether a record of this type can be in a zone: not a question type, not a pseudo-record, not 0 or 65535.
pub const fn is_data(rtype: u16) -> bool {
    !matches!(rtype, 0 | OPT | META_FIRST..=ANY | u16::MAX)
}
