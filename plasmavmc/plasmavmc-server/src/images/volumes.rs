//! Writes uploaded disks to staged volumes. Image files get the same checks and sandbox as other images.
//!
//! These functions access a storage pool synchronously, so they must not run on a worker of the runtime.

use std::{fs::File, os::unix::fs::FileExt as _};

use photon_runtime::advice::invalid_field;
use plasmavmc_proto::v1::ImportDisk;
use tonic::Status;

use super::{
    ImageError, InvalidImage,
    conversion::convert_to_volume,
    declared_kind,
    files::{available_bytes, temp_file},
    headers::{HEAD_BYTES, check_upload_start},
    writer::WrittenFile,
};
use crate::volumes::{CHUNK_BYTES, StagedVolume};

/// A disk that is being uploaded. Dropping it leaves nothing behind.
#[derive(Debug)]
pub(crate) struct DiskUpload {
    spec: ImportDisk,
    staged: StagedVolume,
    /// The image received so far. For a disk that is sent as blocks, it only serves to measure free space.
    spool: File,
    spool_bytes: u64,
}

impl DiskUpload {
    pub(crate) fn new(spec: ImportDisk, staged: StagedVolume) -> Result<Self, Status> {
        let spool = temp_file(staged.dir()).map_err(to_status)?;
        Ok(Self { spec, staged, spool, spool_bytes: 0 })
    }

    /// Stores a piece of the disk, and deducts its length from `allowance`.
    pub(crate) async fn write(
        &mut self,
        offset: u64,
        data: &[u8],
        allowance: &mut u64,
    ) -> Result<(), Status> {
        let length = data.len() as u64;
        let end = offset.saturating_add(length);
        let is_in_place =
            if self.spec.is_image { offset == self.spool_bytes } else { end <= self.spec.size_bytes };
        if !is_in_place || data.len() > CHUNK_BYTES {
            return Err(invalid_field(
                "data",
                format!(
                    "{length} bytes at offset {offset} are not accepted; accepted: at most 1 MiB, inside the \
                 disk or continuing the image"
                ),
            ));
        }
        *allowance = allowance.checked_sub(length).ok_or_else(|| to_status(ImageError::OverQuota))?;
        available_bytes(&self.spool).map_err(to_status)?;
        if !self.spec.is_image {
            return self.staged.write(offset, data).await.map_err(to_status);
        }
        if offset == 0 && data.len() >= HEAD_BYTES {
            check_upload_start(data, declared_kind(self.spec.format())).map_err(to_status)?;
        }
        if data.iter().any(|byte| *byte != 0) {
            self.spool.write_all_at(data, offset).map_err(to_status)?;
        }
        self.spool_bytes = end;
        Ok(())
    }

    /// Completes and syncs the volume, deducts its size from `allowance`, and returns it with that size.
    pub(crate) async fn finish(mut self, allowance: &mut u64) -> Result<(StagedVolume, u64), Status> {
        let output = self.staged.file().await.map_err(to_status)?;
        let mut size_bytes = self.spec.size_bytes;
        if self.spec.is_image {
            if self.spool_bytes == 0 {
                return Err(to_status(InvalidImage::Empty));
            }
            self.spool.set_len(self.spool_bytes).map_err(to_status)?;
            // Volumes have no digest.
            let image = WrittenFile { file: self.spool, bytes: self.spool_bytes, sha256: String::new() };
            let kind = declared_kind(self.spec.format());
            let conversion = convert_to_volume(image, kind, self.staged.dir(), &output, *allowance);
            size_bytes = size_bytes.max(Box::pin(conversion).await.map_err(to_status)?);
        }
        *allowance = allowance.checked_sub(size_bytes).ok_or_else(|| to_status(ImageError::OverQuota))?;
        output.sync_all().map_err(to_status)?;
        Ok((self.staged, size_bytes))
    }
}

fn to_status(error: impl Into<ImageError>) -> Status {
    match error.into() {
        ImageError::OverQuota => Status::resource_exhausted(
            "the disks exceed the project's volume quota; delete volumes, or ask an operator for more",
        ),
        error => error.into(),
    }
}
