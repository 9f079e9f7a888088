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
    ImageError, Piece,
    files::nameless,
    headers::{HEAD_BYTES, Kind, look_early},
    refusal::Refusal,
    writer::{Writer, Written},
};

/// Who sends nothing for so long is gone.
const SILENCE: Duration = Duration::from_secs(60);

/// What was sent.
#[derive(Debug)]
pub(super) struct Uploaded {
    /// A disk, or a kernel.
    pub(super) image: Written,
    pub(super) initrd: Option<Written>,
}

/// What its sender says of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Named {
    pub(super) kind: Option<Kind>,
    /// In lower case.
    sha256: Option<String>,
}

impl Named {
    pub(super) fn new(kind: Option<Kind>, sha256: &str) -> Result<Self, Refusal> {
        let is_digest = sha256.len() == 64 && sha256.bytes().all(|byte| byte.is_ascii_hexdigit());
        match is_digest || sha256.is_empty() {
            true => Ok(Self { kind, sha256: is_digest.then(|| sha256.to_ascii_lowercase()) }),
            false => Err(Refusal::NoDigest(sha256.to_owned())),
        }
    }
}

/// Takes an image, until its sender has no more.
///
/// # Errors
/// When it is refused, when it breaks off, and when there is no room for it.
pub(super) async fn receive(
    folder: &Path,
    named: &Named,
    pieces: impl Stream<Item = Result<Piece, Status>> + Send,
) -> Result<Uploaded, ImageError> {
    let mut pieces = pin!(pieces);
    let (mut head, mut image) = (Vec::<u8>::new(), None);
    let mut writer = Writer::begin(nameless(folder)?)?;
    while let Some(piece) = next(pieces.as_mut()).await? {
        match piece {
            Piece::Data(data) => {
                if image.is_none() && head.len() < HEAD_BYTES {
                    head.extend_from_slice(&data);
                    if head.len() >= HEAD_BYTES {
                        look_early(&head, named.kind)?;
                    }
                }
                writer.write(data).await?;
            }
            Piece::Initrd if image.is_some() => return Err(Refusal::Initrds.into()),
            Piece::Initrd => {
                let initrd = Writer::begin(nameless(folder)?)?;
                image = Some(mem::replace(&mut writer, initrd).end().await?);
            }
        }
    }
    let last = writer.end().await?;
    let sent = match image {
        Some(image) => Uploaded { image, initrd: Some(last) },
        None => Uploaded { image: last, initrd: None },
    };
    sent.compare(named)?;
    Ok(sent)
}

async fn next(
    mut pieces: Pin<&mut (impl Stream<Item = Result<Piece, Status>> + Send)>,
) -> Result<Option<Piece>, ImageError> {
    match timeout(SILENCE, pieces.next()).await {
        Ok(piece) => piece.transpose().map_err(ImageError::Ended),
        Err(_elapsed) => {
            let words = format!("nothing was sent for {} s", SILENCE.as_secs());
            Err(ImageError::Ended(Status::deadline_exceeded(words)))
        }
    }
}

impl Uploaded {
    /// Makes sure that it is what its sender says.
    fn compare(&self, named: &Named) -> Result<(), Refusal> {
        if self.image.bytes == 0 || self.initrd.as_ref().is_some_and(|initrd| initrd.bytes == 0) {
            return Err(Refusal::Empty);
        }
        let found = &self.image.sha256;
        match &named.sha256 {
            Some(named) if named != found => {
                Err(Refusal::Digest { found: found.clone(), named: named.clone() })
            }
            _ => Ok(()),
        }
    }
}
