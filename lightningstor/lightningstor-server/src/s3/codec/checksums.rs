//! Object checksums in S3 responses.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use s3s::{
    S3Error, S3ErrorCode, S3Result,
    dto::{
        Checksum, ChecksumAlgorithm, ChecksumType, CompleteMultipartUploadOutput, CopyObjectResult,
        CopyPartResult, GetObjectOutput, HeadObjectOutput, ObjectPart, Part, PutObjectOutput,
        UploadPartOutput,
    },
};

use crate::metadata::head::{ChecksumKind, Head, HeadSummary};

/// A checksum in the form that S3 responses use.
pub(super) struct Checksums {
    kind: ChecksumKind,
    value: String,
    /// `FULL_OBJECT` or `COMPOSITE`.
    checksum_type: &'static str,
}

/// Defines a method that writes the checksum into the matching field of an output type.
macro_rules! setter {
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
            $(output.$checksum_type = Some(ChecksumType::from_static(self.checksum_type));)?
        }
    };
}

impl Checksums {
    /// A full-object checksum.
    pub(super) fn new(kind: ChecksumKind, value: &[u8]) -> Self {
        Self { kind, value: STANDARD.encode(value), checksum_type: ChecksumType::FULL_OBJECT }
    }

    /// The checksum of one part of a completed multipart upload.
    pub(super) fn for_part(head: &Head, number: i32) -> Option<Self> {
        Some(Self { value: STANDARD.encode(head.part_checksum(number)?), ..Self::from_head(head) })
    }

    /// The checksum for a read of one part or of the whole object. Other ranges have no checksum.
    pub(super) fn for_read(head: &Head, part: Option<i32>, is_whole: bool) -> Option<Self> {
        part.and_then(|number| Self::for_part(head, number))
            .or_else(|| is_whole.then(|| Self::from_head(head)))
    }

    pub(super) fn from_head(head: &Head) -> Self {
        let whole = Self::new(head.summary.checksum(), &head.details.checksum);
        if !head.summary.is_composite {
            return whole;
        }
        let value = format!("{}-{}", whole.value, head.summary.parts);
        Self { value, checksum_type: ChecksumType::COMPOSITE, ..whole }
    }

    setter!(set_on_put, PutObjectOutput, checksum_type);
    setter!(set_on_get, GetObjectOutput, checksum_type);
    setter!(set_on_head, HeadObjectOutput, checksum_type);
    setter!(set_on_complete_upload, CompleteMultipartUploadOutput, checksum_type);
    setter!(set_on_upload_part, UploadPartOutput);
    setter!(set_on_part, Part);
    setter!(set_on_object_part, ObjectPart);
    setter!(set_on_copy, CopyObjectResult, checksum_type);
    setter!(set_on_copy_part, CopyPartResult);
    setter!(set_on_attributes, Checksum, checksum_type);
}

/// An object's checksum algorithm and type, as listings report them.
pub(super) fn checksum_algorithm_and_type(
    summary: &HeadSummary,
) -> (Option<Vec<ChecksumAlgorithm>>, Option<ChecksumType>) {
    let kind = Some(summary.checksum()).filter(|kind| *kind != ChecksumKind::None);
    let checksum_type =
        if summary.is_composite { ChecksumType::COMPOSITE } else { ChecksumType::FULL_OBJECT };
    let algorithms = kind.map(|kind| vec![ChecksumAlgorithm::from_static(kind.name())]);
    (algorithms, kind.map(|_| ChecksumType::from_static(checksum_type)))
}

/// Parses the checksum algorithm that a request selects for a new object.
pub(super) fn parse_algorithm(algorithm: Option<&ChecksumAlgorithm>) -> S3Result<Option<ChecksumKind>> {
    let Some(name) = algorithm.map(ChecksumAlgorithm::as_str) else { return Ok(None) };
    let message = || format!("{name} is not implemented");
    let kind = ChecksumKind::from_name(name);
    kind.map(Some).ok_or_else(|| S3Error::with_message(S3ErrorCode::NotImplemented, message()))
}
