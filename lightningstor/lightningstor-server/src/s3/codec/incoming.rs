//! Receives a request body and verifies it against the declared digests.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_sigv4::{Algorithm, Checksum};
use s3s::{
    S3Error, S3ErrorCode, S3Result,
    dto::{CompleteMultipartUploadInput, CompletedPart, PutObjectInput, StreamingBlob, UploadPartInput},
};

use crate::{
    metadata::head::ChecksumKind,
    objects::Objects,
    s3::payload::Outcome,
    storage::{
        data::ReceivedData,
        digests::{ChecksumValue, Digests, checksum_kind},
        encryption::Sealer,
    },
};

/// The maximum body size of one request.
const BYTES_MAX: i64 = 5 << 30;

/// A request body with its declared length and digests.
pub(super) struct Incoming {
    body: Option<StreamingBlob>,
    bytes: Option<i64>,
    md5: Option<Vec<u8>>,
    declared_checksum: Option<Checksum>,
}

/// The body stream failed. The payload verifier has the cause.
#[derive(Debug, thiserror::Error)]
#[error("the request body was interrupted")]
struct Interrupted(#[source] s3s::StdError);

macro_rules! declared_checksum {
    ($input:expr) => {
        single_checksum([
            (Algorithm::Crc32, &$input.checksum_crc32),
            (Algorithm::Crc32c, &$input.checksum_crc32c),
            (Algorithm::Crc64Nvme, &$input.checksum_crc64nvme),
            (Algorithm::Sha1, &$input.checksum_sha1),
            (Algorithm::Sha256, &$input.checksum_sha256),
        ])
    };
}

macro_rules! incoming {
    ($input:ty) => {
        impl TryFrom<&mut $input> for Incoming {
            type Error = S3Error;

            fn try_from(input: &mut $input) -> S3Result<Self> {
                let md5 = md5(input.content_md5.as_deref())?;
                let declared_checksum = declared_checksum!(input)?;
                Ok(Self { body: input.body.take(), bytes: input.content_length, md5, declared_checksum })
            }
        }
    };
}

incoming!(PutObjectInput);
incoming!(UploadPartInput);

/// The checksum that `CompleteMultipartUpload` declares for a part.
pub(super) fn declared_part_checksum(part: &CompletedPart) -> S3Result<Option<ChecksumValue>> {
    let declared = declared_checksum!(part)?;
    Ok(declared.and_then(|declared| {
        Some(ChecksumValue { kind: checksum_kind(declared.algorithm)?, value: declared.value })
    }))
}

/// The checksum that `CompleteMultipartUpload` declares for the whole object. The `-N` part count of a
/// composite checksum is ignored.
pub(super) fn declared_object_checksum(
    input: &CompleteMultipartUploadInput,
) -> S3Result<Option<ChecksumValue>> {
    let strip_count = |text: &Option<String>| Some(text.as_deref()?.split('-').next()?.to_owned());
    declared_part_checksum(&CompletedPart {
        checksum_crc32: strip_count(&input.checksum_crc32),
        checksum_crc32c: strip_count(&input.checksum_crc32c),
        checksum_crc64nvme: strip_count(&input.checksum_crc64nvme),
        checksum_sha1: strip_count(&input.checksum_sha1),
        checksum_sha256: strip_count(&input.checksum_sha256),
        ..CompletedPart::default()
    })
}

fn single_checksum(fields: [(Algorithm, &Option<String>); 5]) -> S3Result<Option<Checksum>> {
    let mut present =
        fields.into_iter().filter_map(|(algorithm, value)| Some((algorithm, value.as_deref()?)));
    let Some((algorithm, value)) = present.next() else { return Ok(None) };
    if present.next().is_some() {
        let message = "more than one checksum was given";
        return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, message));
    }
    parse_checksum(algorithm, value).map(Some)
}

/// Parses the value of a checksum header.
pub(super) fn parse_checksum(algorithm: Algorithm, value: &str) -> S3Result<Checksum> {
    algorithm.parse(value).ok_or_else(|| {
        let message = format!("Value for {} header is invalid.", algorithm.header());
        S3Error::with_message(S3ErrorCode::InvalidRequest, message)
    })
}

fn md5(text: Option<&str>) -> S3Result<Option<Vec<u8>>> {
    let Some(text) = text else { return Ok(None) };
    let md5 = STANDARD.decode(text).ok().filter(|md5| md5.len() == 16);
    md5.map(Some).ok_or_else(|| S3Error::new(S3ErrorCode::InvalidDigest))
}

impl Incoming {
    /// Stores and verifies the body. `stored_kind` is the checksum algorithm to store, by default the
    /// client's. If `required_kind` is set, the client may not use another algorithm.
    pub(super) async fn receive(
        self,
        objects: &Objects,
        outcome: &Outcome,
        stored_kind: Option<ChecksumKind>,
        required_kind: Option<ChecksumKind>,
        sealer: Option<Sealer>,
    ) -> S3Result<ReceivedData> {
        if self.bytes.is_some_and(|bytes| bytes > BYTES_MAX) {
            return Err(S3Error::new(S3ErrorCode::EntityTooLarge));
        }
        let client_kind =
            self.declared_checksum.as_ref().map(|declared| declared.algorithm).or_else(|| outcome.trailer());
        let client_kind = client_kind.map(|algorithm| {
            let message = format!("{} is not implemented", algorithm.header());
            checksum_kind(algorithm)
                .ok_or_else(|| S3Error::with_message(S3ErrorCode::NotImplemented, message))
        });
        let client_kind = client_kind.transpose()?;
        if let (Some(required_kind), Some(client_kind)) = (required_kind, client_kind)
            && required_kind != client_kind
        {
            let message = format!(
                "the upload's checksum algorithm is {}, but this part uses {}",
                required_kind.name(),
                client_kind.name()
            );
            return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, message));
        }
        let body = stream::iter(self.body).flatten().map_err(Interrupted).boxed();
        let declared_bytes = self.bytes.and_then(|bytes| u64::try_from(bytes).ok());
        let data =
            objects.receive(body, declared_bytes, Digests::new(stored_kind, client_kind), sealer).await?;
        let trailers = outcome.received().into_iter().flat_map(|received| &received.checksums);
        let declared = self.declared_checksum.iter().chain(trailers);
        match verify_digests(&data, self.md5.as_deref(), declared) {
            Ok(()) => Ok(data),
            Err(error) => {
                objects.discard(&data).await;
                Err(error)
            }
        }
    }
}

/// Verifies the received data against the digests that the client declared.
fn verify_digests<'a>(
    data: &ReceivedData,
    md5: Option<&[u8]>,
    mut declared: impl Iterator<Item = &'a Checksum>,
) -> S3Result {
    let mismatch = |header: &str| {
        let message = format!("the data does not match {header}");
        Err(S3Error::with_message(S3ErrorCode::BadDigest, message))
    };
    if md5.is_some_and(|md5| md5 != data.digests.md5) {
        return mismatch("content-md5");
    }
    match declared.find(|declared| !data.digests.matches_checksum(declared)) {
        None => Ok(()),
        Some(declared) => mismatch(declared.algorithm.header()),
    }
}
