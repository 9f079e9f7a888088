//! Receives an image upload, and rejects a bad one as early as possible.

use std::{
    mem,
    path::Path,
    pin::{Pin, pin},
    time::Duration,
};

use futures::{Stream, StreamExt as _};
use tokio::time::timeout;
use tonic::Status;

use super::{
    ImageError, UploadChunk,
    files::temp_file,
    headers::{HEAD_BYTES, Kind, check_upload_start},
    invalid::InvalidImage,
    writer::{Writer, WrittenFile},
};

/// An upload is aborted if the client sends nothing for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The files of a completed upload.
#[derive(Debug)]
pub(super) struct Uploaded {
    /// The disk image or kernel.
    pub(super) image: WrittenFile,
    pub(super) initrd: Option<WrittenFile>,
}

/// The image kind and digest that the client declared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DeclaredImage {
    pub(super) kind: Option<Kind>,
    /// Lowercase hex.
    sha256: Option<String>,
}

impl DeclaredImage {
    pub(super) fn new(kind: Option<Kind>, sha256: &str) -> Result<Self, InvalidImage> {
        let is_digest = sha256.len() == 64 && sha256.bytes().all(|byte| byte.is_ascii_hexdigit());
        match is_digest || sha256.is_empty() {
            true => Ok(Self { kind, sha256: is_digest.then(|| sha256.to_ascii_lowercase()) }),
            false => Err(InvalidImage::InvalidDigest(sha256.to_owned())),
        }
    }
}

/// Writes the uploaded stream to unnamed files. Fails if the image is invalid, the stream is interrupted or
/// the disk is full.
pub(super) async fn receive(
    dir: &Path,
    declared: &DeclaredImage,
    pieces: impl Stream<Item = Result<UploadChunk, Status>> + Send,
) -> Result<Uploaded, ImageError> {
    let mut pieces = pin!(pieces);
    let mut head = Vec::<u8>::new();
    let mut image = None;
    let mut writer = Writer::start(temp_file(dir)?)?;
    while let Some(piece) = next_piece(pieces.as_mut()).await? {
        match piece {
            UploadChunk::Data(data) => {
                if image.is_none() && head.len() < HEAD_BYTES {
                    head.extend_from_slice(&data);
                    if head.len() >= HEAD_BYTES {
                        check_upload_start(&head, declared.kind)?;
                    }
                }
                writer.write(data).await?;
            }
            UploadChunk::Initrd if image.is_some() => return Err(InvalidImage::MultipleInitrds.into()),
            UploadChunk::Initrd => {
                let initrd = Writer::start(temp_file(dir)?)?;
                image = Some(mem::replace(&mut writer, initrd).finish().await?);
            }
        }
    }
    let last = writer.finish().await?;
    let uploaded = match image {
        Some(image) => Uploaded { image, initrd: Some(last) },
        None => Uploaded { image: last, initrd: None },
    };
    uploaded.verify(declared)?;
    Ok(uploaded)
}

async fn next_piece(
    mut pieces: Pin<&mut (impl Stream<Item = Result<UploadChunk, Status>> + Send)>,
) -> Result<Option<UploadChunk>, ImageError> {
    match timeout(IDLE_TIMEOUT, pieces.next()).await {
        Ok(piece) => piece.transpose().map_err(ImageError::UploadInterrupted),
        Err(_elapsed) => {
            let message = format!("no data received for {} s", IDLE_TIMEOUT.as_secs());
            Err(ImageError::UploadInterrupted(Status::deadline_exceeded(message)))
        }
    }
}

impl Uploaded {
    /// Checks that no file is empty and that the image matches the declared digest.
    fn verify(&self, declared: &DeclaredImage) -> Result<(), InvalidImage> {
        if self.image.bytes == 0 || self.initrd.as_ref().is_some_and(|initrd| initrd.bytes == 0) {
            return Err(InvalidImage::Empty);
        }
        let found = &self.image.sha256;
        match &declared.sha256 {
            Some(declared) if declared != found => {
                Err(InvalidImage::DigestMismatch { found: found.clone(), declared: declared.clone() })
            }
            _ => Ok(()),
        }
    }
}
