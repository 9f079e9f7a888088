//! S3's checksum algorithms, and their encoding in headers and trailers.

use std::fmt;

use base64::{Engine as _, engine::general_purpose::STANDARD};

/// An S3 checksum algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the variants are algorithm names")]
pub enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Md5,
    Sha1,
    Sha256,
    Sha512,
    XxHash3,
    XxHash64,
    XxHash128,
}

const ALL: [Algorithm; 10] = [
    Algorithm::Crc32,
    Algorithm::Crc32c,
    Algorithm::Crc64Nvme,
    Algorithm::Md5,
    Algorithm::Sha1,
    Algorithm::Sha256,
    Algorithm::Sha512,
    Algorithm::XxHash3,
    Algorithm::XxHash64,
    Algorithm::XxHash128,
];

impl Algorithm {
    /// The algorithm for a header or trailer name, ignoring case.
    pub fn of_header(name: &str) -> Option<Self> {
        ALL.into_iter().find(|algorithm| algorithm.header().eq_ignore_ascii_case(name))
    }

    /// The header name, such as `x-amz-checksum-crc32`.
    pub fn header(self) -> &'static str {
        self.header_and_len().0
    }

    /// Parses a Base64 checksum. Returns `None` if it is malformed or has the wrong length.
    pub fn parse(self, value: &str) -> Option<Checksum> {
        let value = STANDARD.decode(value).ok().filter(|value| value.len() == self.header_and_len().1)?;
        Some(Checksum { algorithm: self, value })
    }

    /// The header name and the checksum's length in bytes.
    fn header_and_len(self) -> (&'static str, usize) {
        match self {
            Self::Crc32 => ("x-amz-checksum-crc32", 4),
            Self::Crc32c => ("x-amz-checksum-crc32c", 4),
            Self::Crc64Nvme => ("x-amz-checksum-crc64nvme", 8),
            Self::Md5 => ("x-amz-checksum-md5", 16),
            Self::Sha1 => ("x-amz-checksum-sha1", 20),
            Self::Sha256 => ("x-amz-checksum-sha256", 32),
            Self::Sha512 => ("x-amz-checksum-sha512", 64),
            Self::XxHash3 => ("x-amz-checksum-xxhash3", 8),
            Self::XxHash64 => ("x-amz-checksum-xxhash64", 8),
            Self::XxHash128 => ("x-amz-checksum-xxhash128", 16),
        }
    }
}

/// A payload's expected checksum.
#[derive(Clone, PartialEq, Eq)]
pub struct Checksum {
    /// The checksum algorithm.
    pub algorithm: Algorithm,
    /// The checksum, in big-endian byte order.
    pub value: Vec<u8>,
}

impl fmt::Debug for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.algorithm.header(), STANDARD.encode(&self.value))
    }
}
