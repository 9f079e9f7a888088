//! Checksums of objects, as S3's answers have them.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use s3s::dto::{
    Checksum, ChecksumAlgorithm, ChecksumType, CompleteMultipartUploadOutput, CopyObjectResult,
    CopyPartResult, GetObjectOutput, HeadObjectOutput, ObjectPart, Part, PutObjectOutput, UploadPartOutput,
};

use crate::metadata::head::{ChecksumKind, Head, Listed};

/// A checksum as S3's answers have it.
pub(super) struct Checksums {
    kind: ChecksumKind,
    value: String,
    /// `FULL_OBJECT` or `COMPOSITE`.
    covers: &'static str,
}

macro_rules! tell {
    ($name:ident, $output:ty $(, $checksum_type:ident)?) => {
        pub(super) fn $name(self, output: &mut $output) {
            let field = match self.kind {
                ChecksumKind::None => return,
                ChecksumKind::Crc32 => &mut output.checksum_crc32,
                ChecksumKind::Crc32c => &mut output.checksum_crc32c,
                ChecksumKind::Crc64Nvme => &mut output.checksum_crc64nvme,
                ChecksumKind::Sha1 => &mut output.checksum_sha1,
                ChecksumKind::Sha256 => &mut output.checksum_sha256,
            };
            *field = Some(self.value);
            $(output.$checksum_type = Some(ChecksumType::from_static(self.covers));)?
        }
    };
}

impl Checksums {
    /// Of data that has come in one piece.
    pub(super) fn of(kind: ChecksumKind, value: &[u8]) -> Self {
        Self { kind, value: STANDARD.encode(value), covers: ChecksumType::FULL_OBJECT }
    }

    /// Of one part of a completed upload.
    pub(super) fn of_part(head: &Head, number: i32) -> Option<Self> {
        Some(Self { value: STANDARD.encode(head.part_checksum(number)?), ..Self::of_head(head) })
    }

    /// Of what a request reads: a part or the whole object. Other ranges have none.
    pub(super) fn of_read(head: &Head, part: Option<i32>, is_whole: bool) -> Option<Self> {
        part.and_then(|number| Self::of_part(head, number)).or_else(|| is_whole.then(|| Self::of_head(head)))
    }

    pub(super) fn of_head(head: &Head) -> Self {
        let whole = Self::of(head.listed.checksum(), &head.details.checksum);
        if !head.listed.is_composite {
            return whole;
        }
        let value = format!("{}-{}", whole.value, head.listed.parts);
        Self { value, covers: ChecksumType::COMPOSITE, ..whole }
    }

    tell!(tell_put, PutObjectOutput, checksum_type);
    tell!(tell_get, GetObjectOutput, checksum_type);
    tell!(tell_head, HeadObjectOutput, checksum_type);
    tell!(tell_completed, CompleteMultipartUploadOutput, checksum_type);
    tell!(tell_uploaded, UploadPartOutput);
    tell!(tell_part, Part);
    tell!(tell_object_part, ObjectPart);
    tell!(tell_copied, CopyObjectResult, checksum_type);
    tell!(tell_copied_part, CopyPartResult);
    tell!(tell_attributes, Checksum, checksum_type);
}

/// Which checksum an object has, as lists tell it.
pub(super) fn checksum_told(listed: &Listed) -> (Option<Vec<ChecksumAlgorithm>>, Option<ChecksumType>) {
    let kind = Some(listed.checksum()).filter(|kind| *kind != ChecksumKind::None);
    let covers = if listed.is_composite { ChecksumType::COMPOSITE } else { ChecksumType::FULL_OBJECT };
    let algorithms = kind.map(|kind| vec![ChecksumAlgorithm::from_static(kind.name())]);
    (algorithms, kind.map(|_| ChecksumType::from_static(covers)))
}
