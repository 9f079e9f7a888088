//! Downloads images from object storage. A file gets its name only after its digest matches the image's
//! record.

use std::{
    fs,
    io::{self, ErrorKind},
    path::Path,
};

use futures::TryStreamExt as _;
use lightningstor_client::S3Error;
use photon_runtime::WholeFile;
use tokio::sync::watch;
use uuid::Uuid;

use super::{
    ImageError,
    cache::{Parts, seal},
    files::run_blocking,
    storage::Storage,
    writer::{Writer, WrittenFile},
};
use crate::metadata::records::PartRecord;

/// Downloads parts of an image into `dir`, reporting the percentage done.
pub(super) async fn fetch(
    id: Uuid,
    dir: &Path,
    parts: &Parts,
    storage: Option<&Storage>,
    progress_sender: &watch::Sender<u8>,
) -> Result<(), ImageError> {
    let storage = storage.ok_or(ImageError::NoStorage)?;
    fs::create_dir_all(dir)?;
    let total: u64 = parts.values().map(|part| part.bytes).sum();
    let mut completed_bytes = 0;
    for (name, part) in parts {
        let progress = |bytes: u64| report_progress(progress_sender, completed_bytes + bytes, total);
        let pending_file = WholeFile::create(&dir.join(name))?;
        let writer = Writer::start(pending_file.file()?)?;
        let written = download_part(storage, (id, name), part, writer, progress).await?;
        if written.sha256 != part.sha256 {
            return Err(S3Error::Changed.into());
        }
        run_blocking(move || {
            seal(&written.file)?;
            pending_file.finish()
        })
        .await?;
        completed_bytes += part.bytes;
    }
    Ok(())
}

/// Downloads one object, resuming after interruptions as long as each attempt makes progress.
async fn download_part(
    storage: &Storage,
    (id, name): (Uuid, &str),
    part: &PartRecord,
    mut writer: Writer,
    progress: impl Fn(u64),
) -> Result<WrittenFile, ImageError> {
    let mut offset = 0;
    while offset < part.bytes {
        let start_offset = offset;
        let mut data = storage.open(id, name, offset..part.bytes).await?;
        let stream_error: io::Error = loop {
            match data.try_next().await {
                Ok(Some(chunk)) => {
                    offset += chunk.len() as u64;
                    progress(offset);
                    writer.write(chunk).await?;
                }
                Ok(None) => break ErrorKind::UnexpectedEof.into(),
                Err(error) => break error,
            }
        };
        if offset == start_offset {
            return Err(S3Error::Broken(stream_error).into());
        }
    }
    Ok(writer.finish().await?)
}

fn report_progress(progress_sender: &watch::Sender<u8>, bytes: u64, total: u64) {
    let percent = u8::try_from(bytes * 100 / total.max(1)).unwrap_or(100).min(100);
    progress_sender.send_if_modified(|current| {
        let has_changed = *current != percent;
        *current = percent;
        has_changed
    });
}
