//! Detects providers whose exports deviate from standard zone file semantics, from the comments at the start
//! of the file.

/// The provider-specific conventions of a zone file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Dialect {
    /// Standard semantics.
    #[default]
    Standard,
    /// A TTL of 1 means "automatic".
    Cloudflare,
    /// Host names in RDATA are absolute, although older exports omit the trailing dot.
    GoDaddy,
}

/// Number of leading bytes that are searched for a marker.
const HEAD_BYTES: usize = 16 << 10;

const MARKERS: [(&[u8], Dialect); 3] = [
    (b";; Domain:", Dialect::Cloudflare),
    (b"cf_tags=cf-proxied:", Dialect::Cloudflare),
    (b"; Exported (y-m-d hh:mm:ss):", Dialect::GoDaddy),
];

impl Dialect {
    pub(super) fn detect(text: &[u8]) -> Dialect {
        let head = text.get(..HEAD_BYTES).unwrap_or(text);
        let contains = |marker: &[u8]| head.windows(marker.len()).any(|part| part == marker);
        MARKERS.iter().find(|(marker, _)| contains(marker)).map(|(_, dialect)| *dialect).unwrap_or_default()
    }
}
