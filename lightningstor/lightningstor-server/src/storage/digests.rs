//! Streaming digests of uploads: the MD5 for the ETag, and the checksum that the client selects.

use crc_fast::CrcAlgorithm;
use lightningstor_crc64::Crc64;
use lightningstor_md5::{Md5, Piece, update};
use lightningstor_sigv4::{Algorithm, Checksum};
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};

use crate::metadata::head::ChecksumKind;

/// The running digests of one upload.
pub(crate) struct Digests {
    /// Updated separately by the caller, because MD5 is fastest on many streams at once.
    pub(crate) md5: Md5,
    stored: ChecksumHasher,
    /// Computes the checksum that the client sent, if its algorithm differs from the stored one.
    client: Option<ChecksumHasher>,
}

/// The final digests of an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ComputedDigests {
    pub(crate) md5: [u8; 16],
    /// The checksum stored with the object.
    pub(crate) stored: ChecksumValue,
    /// The checksum to compare with the client's.
    pub(crate) client: ChecksumValue,
}

/// A checksum and its algorithm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ChecksumValue {
    pub(crate) kind: ChecksumKind,
    pub(crate) value: Vec<u8>,
}

enum ChecksumHasher {
    Crc32(ChecksumKind, Box<crc_fast::Digest>),
    Crc64(ChecksumKind, Crc64),
    Sha(ChecksumKind, Box<Context>),
}

impl ChecksumHasher {
    fn new(kind: ChecksumKind) -> Self {
        let sha = if kind == ChecksumKind::Sha1 { &SHA1_FOR_LEGACY_USE_ONLY } else { &SHA256 };
        match crc_algorithm(kind) {
            Some(CrcAlgorithm::Crc64Nvme) => Self::Crc64(kind, Crc64::default()),
            Some(crc) => Self::Crc32(kind, Box::new(crc_fast::Digest::new(crc))),
            None => Self::Sha(kind, Box::new(Context::new(sha))),
        }
    }

    fn update(&mut self, data: &[u8]) {
        match self {
            Self::Crc32(_, digest) => digest.update(data),
            Self::Crc64(_, crc) => crc.update(data),
            Self::Sha(_, context) => context.update(data),
        }
    }

    fn finish(self) -> ChecksumValue {
        match self {
            Self::Crc32(kind, digest) => ChecksumValue { kind, value: crc_bytes(kind, digest.finalize()) },
            Self::Crc64(kind, crc) => ChecksumValue { kind, value: crc_bytes(kind, crc.finish()) },
            Self::Sha(kind, context) => ChecksumValue { kind, value: context.finish().as_ref().to_vec() },
        }
    }
}

impl Digests {
    /// `stored` selects the checksum to store. It defaults to the client's algorithm, and then to CRC64NVME
    /// as in AWS.
    pub(crate) fn new(stored: Option<ChecksumKind>, client: Option<ChecksumKind>) -> Self {
        let stored = stored.or(client).unwrap_or(ChecksumKind::Crc64Nvme);
        let client = client.filter(|client| *client != stored).map(ChecksumHasher::new);
        Self { md5: Md5::default(), stored: ChecksumHasher::new(stored), client }
    }

    /// Updates the checksums.
    pub(crate) fn update(&mut self, data: &[u8]) {
        self.stored.update(data);
        if let Some(client) = &mut self.client {
            client.update(data);
        }
    }

    /// Updates the MD5 on this thread.
    pub(crate) fn update_md5(&mut self, data: &[u8]) {
        update(&mut [Piece { of: &mut self.md5, data }]);
    }

    pub(crate) fn finish(self) -> ComputedDigests {
        let stored = self.stored.finish();
        let client = self.client.map_or_else(|| stored.clone(), ChecksumHasher::finish);
        ComputedDigests { md5: self.md5.finish(), stored, client }
    }
}

/// Computes the checksum of a byte slice. Returns `None` for an unsupported algorithm.
pub(crate) fn compute(algorithm: Algorithm, data: &[u8]) -> Option<Vec<u8>> {
    if algorithm == Algorithm::Md5 {
        let mut md5 = Md5::default();
        update(&mut [Piece { of: &mut md5, data }]);
        return Some(md5.finish().to_vec());
    }
    let mut hasher = ChecksumHasher::new(checksum_kind(algorithm)?);
    hasher.update(data);
    Some(hasher.finish().value)
}

/// Combines the parts' `(checksum, length)` pairs into a full-object or composite checksum.
pub(crate) fn combine<'a>(
    kind: ChecksumKind,
    is_composite: bool,
    parts: impl Iterator<Item = (&'a [u8], u64)>,
) -> Vec<u8> {
    let Some(algorithm) = crc_algorithm(kind).filter(|_| !is_composite) else {
        let mut hasher = ChecksumHasher::new(kind);
        parts.for_each(|(checksum, _)| hasher.update(checksum));
        return hasher.finish().value;
    };
    let number = |checksum: &[u8]| checksum.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
    let append_part = |prefix_crc, (checksum, bytes)| {
        crc_fast::checksum_combine(algorithm, prefix_crc, number(checksum), bytes)
    };
    let mut parts = parts;
    let first = parts.next().map_or(0, |(checksum, _)| number(checksum));
    crc_bytes(kind, parts.fold(first, append_part))
}

fn crc_algorithm(kind: ChecksumKind) -> Option<CrcAlgorithm> {
    match kind {
        ChecksumKind::Crc32 => Some(CrcAlgorithm::Crc32IsoHdlc),
        ChecksumKind::Crc32c => Some(CrcAlgorithm::Crc32Iscsi),
        ChecksumKind::Crc64Nvme | ChecksumKind::None => Some(CrcAlgorithm::Crc64Nvme),
        ChecksumKind::Sha1 | ChecksumKind::Sha256 => None,
    }
}

/// Encodes a CRC as S3 does: big-endian, in the algorithm's width.
fn crc_bytes(kind: ChecksumKind, crc: u64) -> Vec<u8> {
    let bytes = crc.to_be_bytes();
    let length = if kind == ChecksumKind::Crc64Nvme { 8 } else { 4 };
    bytes[bytes.len() - length..].to_vec()
}

/// Returns `None` for an unsupported algorithm.
pub(crate) fn checksum_kind(algorithm: Algorithm) -> Option<ChecksumKind> {
    Some(match algorithm {
        Algorithm::Crc32 => ChecksumKind::Crc32,
        Algorithm::Crc32c => ChecksumKind::Crc32c,
        Algorithm::Crc64Nvme => ChecksumKind::Crc64Nvme,
        Algorithm::Sha1 => ChecksumKind::Sha1,
        Algorithm::Sha256 => ChecksumKind::Sha256,
        _ => return None,
    })
}

impl ComputedDigests {
    /// Whether the client's checksum matches the computed one.
    pub(crate) fn matches_checksum(&self, expected: &Checksum) -> bool {
        checksum_kind(expected.algorithm) == Some(self.client.kind) && expected.value == self.client.value
    }
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::STANDARD};

    use super::*;

    #[test]
    fn part_checksums_combine() {
        for kind in [ChecksumKind::Crc32, ChecksumKind::Crc32c, ChecksumKind::Crc64Nvme] {
            let checksum = |data: &[u8]| {
                let mut hasher = ChecksumHasher::new(kind);
                hasher.update(data);
                hasher.finish().value
            };
            let one = checksum(b"12");
            let two = checksum(b"34567");
            let three = checksum(b"89");
            let parts = [(&one[..], 2), (&two[..], 5), (&three[..], 2)];
            assert_eq!(combine(kind, false, parts.into_iter()), checksum(b"123456789"), "{kind:?}");
            assert_eq!(
                combine(kind, true, parts.into_iter()),
                checksum(&[one.clone(), two.clone(), three.clone()].concat())
            );
        }
    }

    /// The check values of the CRC catalogue and of the FIPS examples, for "123456789".
    #[test]
    fn checksums_match_reference_values() {
        for (kind, expected) in [
            (ChecksumKind::Crc32, "y/Q5Jg=="),
            (ChecksumKind::Crc32c, "4waSgw=="),
            (ChecksumKind::Crc64Nvme, "rosUhgp5mIg="),
            (ChecksumKind::Sha1, "98O8HYCOBHMq32eZZczDTKeuNEE="),
        ] {
            let mut digests = Digests::new(Some(ChecksumKind::Crc64Nvme), Some(kind));
            digests.update(b"1234");
            digests.update(b"56789");
            digests.update_md5(b"123456789");
            let computed = digests.finish();
            assert_eq!((computed.client.kind, &*STANDARD.encode(&computed.client.value)), (kind, expected));
            assert_eq!(STANDARD.encode(&computed.stored.value), "rosUhgp5mIg=");
            assert_eq!(computed.md5[..4], [0x25, 0xf9, 0xe7, 0x94]);
        }
    }
}
