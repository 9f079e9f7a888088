//! CRC checksums in S3 headers. An object's CRC can be computed from the CRCs of its parts.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use crc_fast::{CrcAlgorithm, checksum_combine};
use http::HeaderMap;

use crate::objects::text;

/// The checksum header sent with uploads. CRC64NVME is also AWS's default.
pub(crate) const CRC64: &str = "x-amz-checksum-crc64nvme";

const CRC_HEADERS: [(&str, CrcAlgorithm); 3] = [
    (CRC64, CrcAlgorithm::Crc64Nvme),
    ("x-amz-checksum-crc32c", CrcAlgorithm::Crc32Iscsi),
    ("x-amz-checksum-crc32", CrcAlgorithm::Crc32IsoHdlc),
];

/// A CRC value and its algorithm.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Crc {
    /// The CRC algorithm.
    pub algorithm: CrcAlgorithm,
    /// The checksum.
    pub value: u64,
}

impl Crc {
    /// Reads the full-object CRC from response headers. Composite checksums are ignored.
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let from_header = |(name, algorithm)| Some(Self { algorithm, value: parse(text(headers, name)?)? });
        CRC_HEADERS.into_iter().find_map(from_header)
    }

    /// Returns true if the parts, given as `(crc, length)`, combine to this checksum.
    pub fn matches_parts(self, parts: impl IntoIterator<Item = (u64, u64)>) -> bool {
        let combine = |prefix_crc, (crc, bytes)| checksum_combine(self.algorithm, prefix_crc, crc, bytes);
        let mut parts = parts.into_iter();
        let first = parts.next().map_or(0, |(crc, _)| crc);
        parts.fold(first, combine) == self.value
    }
}

/// Decodes a big-endian Base64 CRC. Returns `None` for a composite checksum, which ends in a part count.
pub(crate) fn parse(text: &str) -> Option<u64> {
    let bytes = STANDARD.decode(text).ok().filter(|bytes| matches!(bytes.len(), 4 | 8))?;
    Some(bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

/// Encodes a CRC64 as a header value.
pub(crate) fn encode(crc: u64) -> String {
    STANDARD.encode(crc.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};

    use super::*;

    fn crc_from_header(name: &'static str, value: &'static str) -> Option<Crc> {
        let header = (HeaderName::from_static(name), HeaderValue::from_static(value));
        Crc::from_headers(&HeaderMap::from_iter([header]))
    }

    /// The check values of the CRC catalogue, for "123456789".
    #[test]
    fn part_crcs_combine_to_object_crc() {
        for (name, value) in [
            ("x-amz-checksum-crc32", "y/Q5Jg=="),
            ("x-amz-checksum-crc32c", "4waSgw=="),
            ("x-amz-checksum-crc64nvme", "rosUhgp5mIg="),
        ] {
            let expected = crc_from_header(name, value).unwrap();
            let part = |data: &[u8]| {
                let mut crc = crc_fast::Digest::new(expected.algorithm);
                crc.update(data);
                (crc.finalize(), data.len() as u64)
            };
            assert!(expected.matches_parts([part(b"123456789")]), "{name}");
            assert!(expected.matches_parts([part(b"12"), part(b"34567"), part(b"89")]), "{name}");
            assert!(!expected.matches_parts([part(b"34567"), part(b"12"), part(b"89")]), "{name}");
        }
    }

    #[test]
    fn composite_and_sha_checksums_are_ignored() {
        assert_eq!(crc_from_header("x-amz-checksum-crc32", "y/Q5Jg==-3"), None);
        assert_eq!(crc_from_header("x-amz-checksum-sha1", "98O8HYCOBHMq32eZZczDTKeuNEE="), None);
    }
}
