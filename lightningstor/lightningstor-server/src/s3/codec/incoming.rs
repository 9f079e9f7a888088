//! Data that a request brings: taken in, and compared with what the request says of it.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lightningstor_sigv4::{Algorithm, Checksum};
use s3s::{
    S3Error, S3ErrorCode, S3Result,
    dto::{CompleteMultipartUploadInput, CompletedPart, PutObjectInput, StreamingBlob, UploadPartInput},
};

use crate::{
    data::Arrived,
    digests::{Digests, Sum, kind_of},
    encryption::Sealer,
    metadata::head::ChecksumKind,
    objects::Objects,
    s3::payload::Outcome,
};

/// Largest data of one request.
const BYTES_MAX: i64 = 5 << 30;

/// What a request announces of its data.
pub(super) struct Incoming {
    body: Option<StreamingBlob>,
    bytes: Option<i64>,
    md5: Option<Vec<u8>>,
    stated: Option<Checksum>,
}

/// A payload broke off; its checker knows why.
#[derive(Debug, thiserror::Error)]
#[error("the request body was interrupted")]
struct Interrupted(#[source] s3s::StdError);

macro_rules! stated {
    ($input:expr) => {
        stated([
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
                let (md5, stated) = (md5(input.content_md5.as_deref())?, stated!(input)?);
                Ok(Self { body: input.body.take(), bytes: input.content_length, md5, stated })
            }
        }
    };
}

incoming!(PutObjectInput);
incoming!(UploadPartInput);

/// The checksum by which the completion of an upload names a part.
pub(super) fn checksum_of(part: &CompletedPart) -> S3Result<Option<Sum>> {
    let stated = stated!(part)?;
    Ok(stated.and_then(|stated| Some(Sum { kind: kind_of(stated.algorithm)?, value: stated.value })))
}

/// The checksum that an object should have once its upload is completed. That of the parts' checksums has their number behind it.
pub(super) fn checksum_of_all(input: &CompleteMultipartUploadInput) -> S3Result<Option<Sum>> {
    let value = |text: &Option<String>| Some(text.as_deref()?.split('-').next()?.to_owned());
    checksum_of(&CompletedPart {
        checksum_crc32: value(&input.checksum_crc32),
        checksum_crc32c: value(&input.checksum_crc32c),
        checksum_crc64nvme: value(&input.checksum_crc64nvme),
        checksum_sha1: value(&input.checksum_sha1),
        checksum_sha256: value(&input.checksum_sha256),
        ..CompletedPart::default()
    })
}

fn stated(given: [(Algorithm, &Option<String>); 5]) -> S3Result<Option<Checksum>> {
    let mut found = given.into_iter().filter_map(|(algorithm, value)| Some((algorithm, value.as_deref()?)));
    let Some((algorithm, value)) = found.next() else { return Ok(None) };
    if found.next().is_some() {
        let words = "more than one checksum was given";
        return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, words));
    }
    checksum(algorithm, value).map(Some)
}

/// The checksum that a header states.
pub(super) fn checksum(algorithm: Algorithm, value: &str) -> S3Result<Checksum> {
    algorithm.parse(value).ok_or_else(|| {
        let words = format!("Value for {} header is invalid.", algorithm.header());
        S3Error::with_message(S3ErrorCode::InvalidRequest, words)
    })
}

fn md5(text: Option<&str>) -> S3Result<Option<Vec<u8>>> {
    let Some(text) = text else { return Ok(None) };
    let md5 = STANDARD.decode(text).ok().filter(|md5| md5.len() == 16);
    md5.map(Some).ok_or_else(|| S3Error::new(S3ErrorCode::InvalidDigest))
}

impl Incoming {
    /// Takes the data in. `kept` is the checksum that is kept with it, if not the one by which the client checks; that one must be
    /// `wanted`, if anything is.
    pub(super) async fn receive(
        self,
        objects: &Objects,
        outcome: &Outcome,
        kept: Option<ChecksumKind>,
        wanted: Option<ChecksumKind>,
        sealer: Option<Sealer>,
    ) -> S3Result<Arrived> {
        if self.bytes.is_some_and(|bytes| bytes > BYTES_MAX) {
            return Err(S3Error::new(S3ErrorCode::EntityTooLarge));
        }
        let chosen = self.stated.as_ref().map(|stated| stated.algorithm).or_else(|| outcome.trailer());
        let chosen = chosen.map(|algorithm| {
            let words = format!("{} is not implemented", algorithm.header());
            kind_of(algorithm).ok_or_else(|| S3Error::with_message(S3ErrorCode::NotImplemented, words))
        });
        let chosen = chosen.transpose()?;
        if let (Some(wanted), Some(chosen)) = (wanted, chosen)
            && wanted != chosen
        {
            let words = format!(
                "the upload's checksum algorithm is {}, but this part uses {}",
                wanted.name(),
                chosen.name()
            );
            return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, words));
        }
        let sent = stream::iter(self.body).flatten().map_err(Interrupted).boxed();
        let announced = self.bytes.and_then(|bytes| u64::try_from(bytes).ok());
        let arrived = objects.receive(sent, announced, Digests::new(kept, chosen), sealer).await?;
        let trailers = outcome.received().into_iter().flat_map(|received| &received.checksums);
        let stated = self.stated.iter().chain(trailers);
        match check(&arrived, self.md5.as_deref(), stated) {
            Ok(()) => Ok(arrived),
            Err(error) => {
                objects.give_up(&arrived).await;
                Err(error)
            }
        }
    }
}

/// Compares the data that has arrived with what the client announced.
fn check<'a>(
    arrived: &Arrived,
    md5: Option<&[u8]>,
    mut stated: impl Iterator<Item = &'a Checksum>,
) -> S3Result {
    let wrong = |header: &str| {
        let words = format!("the data does not match {header}");
        Err(S3Error::with_message(S3ErrorCode::BadDigest, words))
    };
    if md5.is_some_and(|md5| md5 != arrived.computed.md5) {
        return wrong("content-md5");
    }
    match stated.find(|stated| !arrived.computed.agrees_with(stated)) {
        None => Ok(()),
        Some(stated) => wrong(stated.algorithm.header()),
    }
}
