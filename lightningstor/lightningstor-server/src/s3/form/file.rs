//! Reads a form from the request body and streams its file.

use std::{
    ops::RangeInclusive,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use s3s::dto::StreamingBlob;
use sync_wrapper::SyncStream;

use super::{
    error::FormError,
    splitter::{Piece, Splitter},
};

/// The maximum size of a form, the same as for other uploads.
const BYTES_MAX: u64 = 5 << 30;

/// Records why the file was rejected. The code that stores the file only sees a failed stream.
pub(super) type FormErrorSlot = Arc<OnceLock<FormError>>;

/// Parses a form incrementally from the request body.
pub(super) struct Reader {
    body: s3s::Body,
    splitter: Splitter,
    bytes: u64,
}

/// Reads a form's file, then drains the rest of the form.
struct File {
    form: Reader,
    size_range: RangeInclusive<u64>,
    bytes: u64,
    is_complete: bool,
}

impl Reader {
    pub(super) fn new(body: s3s::Body, boundary: &str) -> Self {
        Self { body, splitter: Splitter::new(boundary), bytes: 0 }
    }

    /// Returns the next piece, or `None` at the end of a complete form.
    pub(super) async fn next_piece(&mut self) -> Result<Option<Piece>, FormError> {
        loop {
            if let Some(piece) = self.splitter.next_piece()? {
                return Ok(Some(piece));
            }
            match self.body.next().await {
                Some(Ok(data)) => {
                    self.bytes += data.len() as u64;
                    if self.bytes > BYTES_MAX {
                        return Err(FormError::TooLarge { bytes_max: BYTES_MAX });
                    }
                    self.splitter.feed(data);
                }
                Some(Err(error)) => return Err(FormError::Transport(Arc::from(error))),
                None if self.splitter.is_complete() => return Ok(None),
                None => return Err(FormError::Truncated),
            }
        }
    }

    /// Streams the file, whose part headers have already been read. If the file is rejected, the stream fails
    /// and `error_slot` holds the reason.
    pub(super) fn into_file(self, size_range: RangeInclusive<u64>, error_slot: FormErrorSlot) -> s3s::Body {
        let file = File { form: self, size_range, bytes: 0, is_complete: false };
        let data = stream::try_unfold(file, File::next_chunk);
        let data = data.inspect_err(move |error: &FormError| drop(error_slot.set(error.clone())));
        StreamingBlob::wrap(SyncStream::new(data)).into()
    }
}

impl File {
    /// Returns the file's next chunk. Anything after the file is read and discarded, to verify that the form
    /// is complete.
    async fn next_chunk(mut self) -> Result<Option<(Bytes, Self)>, FormError> {
        while let Some(piece) = self.form.next_piece().await? {
            match piece {
                Piece::Data(data) if !self.is_complete => {
                    self.bytes += data.len() as u64;
                    let bytes_max = *self.size_range.end();
                    if self.bytes > bytes_max {
                        return Err(FormError::TooLarge { bytes_max });
                    }
                    return Ok(Some((data, self)));
                }
                Piece::End if !self.is_complete => {
                    let bytes = self.bytes;
                    let bytes_min = *self.size_range.start();
                    if bytes < bytes_min {
                        return Err(FormError::TooSmall { bytes, bytes_min });
                    }
                    self.is_complete = true;
                }
                _ => {}
            }
        }
        Ok(None)
    }
}
