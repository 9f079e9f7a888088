//! Importing, storing and caching images.
//!
//! [`Images::import`] validates an upload before any tool opens it, and writes it to object storage.
//! [`Images::ensure_cached`] downloads it from there to each node that needs it.
//!
//! # Invariants
//! - An image is complete in object storage before its record is created, and complete on a node's disk
//!   before it is used.
//! - Formats that can reference other files are opened only by QEMU's tools, as an unprivileged user, and
//!   only after their header has been checked.

mod account;
mod archive;
mod cache;
mod conversion;
mod fetch;
pub(crate) mod files;
pub(crate) mod headers;
mod invalid;
mod storage;
pub(crate) mod tools;
mod truncation;
mod upload;
mod volumes;
mod writer;

use std::{
    collections::BTreeSet,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::Stream;
use lightningstor_client::S3Error;
use photon_runtime::ConfigError;
use plasmavmc_proto::v1::{ImageFormat, ImageSpec};
use tokio::time::timeout;
use tonic::{Code, Status};
use uuid::Uuid;

pub(crate) use self::{account::ImagesAccount, invalid::InvalidImage, volumes::DiskUpload};
use self::{
    cache::ImageCache,
    conversion::{ConvertedImage, convert_upload},
    headers::Kind,
    storage::Storage,
    tools::ToolError,
    upload::{DeclaredImage, Uploaded, receive},
};
use crate::{
    metadata::records::{Format, ImageRecord, PartRecord, Stamp},
    volumes::backing_image_ids,
};

/// The time allowed for cleaning up after a failed import.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Access to image storage and the node's image cache. Clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Images {
    /// The directory for the unnamed temporary files of imports.
    data_dir: PathBuf,
    storage: Option<Arc<Storage>>,
    cache: Arc<ImageCache>,
}

/// One item of an image upload.
#[derive(Debug)]
pub(crate) enum UploadChunk {
    Data(Bytes),
    /// Marks the end of the kernel and the start of its initrd.
    Initrd,
}

/// The paths of an image in the node's cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CachedImage {
    pub(crate) format: Format,
    pub(crate) disk: Option<PathBuf>,
    pub(crate) kernel: Option<PathBuf>,
    pub(crate) initrd: Option<PathBuf>,
}

/// An error from importing or fetching an image.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImageError {
    /// The image failed validation.
    #[error(transparent)]
    Invalid(#[from] InvalidImage),
    /// Contains the name of the missing program.
    #[error("the image is compressed, and {0} is not installed here; unpack it first: {0} -dk FILE")]
    NoDecompressor(&'static str),
    #[error(
        "the unpacked image exceeds the project's image quota; delete images, or ask an operator for more"
    )]
    OverQuota,
    /// The client's upload stream failed.
    #[error("the image upload is incomplete")]
    UploadInterrupted(#[source] Status),
    #[error("there is no object storage for images; name one in the configuration of plasmavmc: [images]")]
    NoStorage,
    #[error("object storage failed a request for an image")]
    Storage(#[from] S3Error),
    #[error("the image cannot be written to the disk of this node")]
    Disk(#[from] io::Error),
    #[error("the image cannot be checked")]
    Tool(#[from] ToolError),
    /// A download failed. The error is shared by all callers that waited for it.
    #[error("the image could not be fetched")]
    Fetch(#[source] Arc<ImageError>),
}

impl ImageError {
    /// Returns the gRPC status code for this error.
    pub(crate) fn code(&self) -> Code {
        match self {
            Self::Invalid(_) | Self::NoDecompressor(_) => Code::InvalidArgument,
            Self::UploadInterrupted(status) => status.code(),
            Self::NoStorage => Code::FailedPrecondition,
            Self::Storage(error) if error.status().is_none() || error.is_retryable() => Code::Unavailable,
            Self::Disk(error) if error.kind() == ErrorKind::StorageFull => Code::ResourceExhausted,
            Self::OverQuota | Self::Tool(ToolError::NoSpace(_)) => Code::ResourceExhausted,
            Self::Tool(ToolError::Missing(_)) => Code::FailedPrecondition,
            Self::Storage(_) | Self::Disk(_) | Self::Tool(_) => Code::Internal,
            Self::Fetch(cause) => cause.code(),
        }
    }

    /// Whether object storage answers, but does not deliver the image's data.
    pub(crate) fn is_unreadable(&self) -> bool {
        match self {
            Self::Storage(S3Error::Broken(_) | S3Error::Changed) => true,
            Self::Storage(error) => error.status().is_some() && error.is_retryable(),
            Self::Fetch(cause) => cause.is_unreadable(),
            _ => false,
        }
    }

    /// Whether retrying cannot help.
    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            Self::Invalid(_) | Self::NoDecompressor(_) | Self::OverQuota | Self::NoStorage => true,
            // The server responded with a non-transient error.
            Self::Storage(error) => error.status().is_some() && !error.is_retryable(),
            Self::UploadInterrupted(_) | Self::Disk(_) | Self::Tool(_) => false,
            Self::Fetch(cause) => cause.is_permanent(),
        }
    }
}

impl Images {
    /// Validates the storage configuration and creates the cache directory, without contacting object
    /// storage.
    pub(crate) fn new(account: Option<ImagesAccount>, data_dir: &Path) -> Result<Self, ConfigError> {
        let cache_dir = data_dir.join("images");
        let storage = match account {
            Some(account) => {
                files::create_private_dir(&cache_dir).map_err(|error| {
                    let found = format!("{}: {error}", data_dir.display());
                    ConfigError::invalid("data_dir", found, "a writable directory")
                })?;
                Some(Arc::new(Storage::new(account)?))
            }
            None => None,
        };
        Ok(Self { data_dir: data_dir.to_owned(), storage, cache: Arc::new(ImageCache::new(cache_dir)) })
    }

    pub(crate) fn account(&self) -> Option<ImagesAccount> {
        self.storage.as_ref().map(|storage| storage.account.clone())
    }

    /// Receives, validates and stores an image, and returns its record without a stamp. `bytes_max` limits
    /// the unpacked size.
    ///
    /// A failed import leaves nothing behind, unless object storage is unavailable. In that case, call
    /// [`Images::delete`] later.
    pub(crate) async fn import(
        &self,
        id: Uuid,
        spec: &ImageSpec,
        chunks: impl Stream<Item = Result<UploadChunk, Status>> + Send,
        bytes_max: u64,
    ) -> Result<ImageRecord, ImageError> {
        self.storage.as_ref().ok_or(ImageError::NoStorage)?;
        let declared = DeclaredImage::new(declared_kind(spec.format()), &spec.sha256)?;
        self.store(id, spec, receive(&self.data_dir, &declared, chunks).await?, bytes_max).await
    }

    /// Imports an image from a local file.
    pub(crate) async fn import_file(
        &self,
        id: Uuid,
        spec: &ImageSpec,
        file: std::fs::File,
    ) -> Result<ImageRecord, ImageError> {
        let upload = Uploaded { image: writer::WrittenFile::from_file(file).await?, initrd: None };
        self.store(id, spec, upload, u64::MAX).await
    }

    async fn store(
        &self,
        id: Uuid,
        spec: &ImageSpec,
        upload: Uploaded,
        bytes_max: u64,
    ) -> Result<ImageRecord, ImageError> {
        let storage = self.storage.as_ref().ok_or(ImageError::NoStorage)?;
        let sha256 = upload.image.sha256.clone();
        let converted =
            convert_upload(upload, declared_kind(spec.format()), &spec.member, &self.data_dir, bytes_max)
                .await?;
        for (name, part) in &converted.parts {
            if let Err(error) = storage.put(id, name, part).await {
                // Bound the cleanup so that the error is reported promptly. The caller retries it with
                // `delete`.
                drop(timeout(CLEANUP_TIMEOUT, storage.delete(id)).await);
                return Err(error.into());
            }
        }
        Ok(build_record(spec, sha256, &converted))
    }

    /// Deletes a complete or partly imported image from object storage. After an error, some objects may
    /// remain.
    pub(crate) async fn delete(&self, id: Uuid) -> Result<(), ImageError> {
        let storage = self.storage.as_ref().ok_or(ImageError::NoStorage)?;
        Ok(storage.delete(id).await?)
    }

    /// Returns an image from the node's cache, downloading it first if necessary. `progress` receives
    /// percentages.
    pub(crate) async fn ensure_cached(
        &self,
        id: Uuid,
        record: &ImageRecord,
        progress: &(dyn Fn(u8) + Send + Sync),
    ) -> Result<CachedImage, ImageError> {
        let fetched = self.cache.get(id, &record.parts, self.storage.clone(), progress).await;
        fetched.map_err(ImageError::Fetch)?;
        let path = |name: &str| record.parts.contains_key(name).then(|| self.cache.path(id, name));
        let disk = path("disk");
        let kernel = path("kernel");
        let initrd = path("initrd");
        Ok(CachedImage { format: record.format, disk, kernel, initrd })
    }

    /// Returns the number of cached images and their total size in bytes.
    pub(crate) fn cache_usage(&self) -> (u64, u64) {
        self.cache.usage()
    }

    /// Evicts unused images from the cache. Backing images of local volumes are kept, even if the image has
    /// been deleted.
    pub(crate) async fn evict_unused(&self, used: &BTreeSet<Uuid>) -> io::Result<()> {
        let cache = Arc::clone(&self.cache);
        let data_dir = self.data_dir.clone();
        let mut used = used.clone();
        files::run_blocking(move || {
            used.extend(backing_image_ids(&data_dir)?);
            cache.evict_unused(&used)
        })
        .await
    }
}

/// Converts the format that the client declared.
fn declared_kind(declared: ImageFormat) -> Option<Kind> {
    match declared {
        ImageFormat::Unspecified => None,
        ImageFormat::Raw => Some(Kind::Raw),
        ImageFormat::Qcow2 => Some(Kind::Qcow2),
        ImageFormat::Vmdk => Some(Kind::Vmdk),
        ImageFormat::Vhd => Some(Kind::Vhd),
        ImageFormat::Vhdx => Some(Kind::Vhdx),
        ImageFormat::Vdi => Some(Kind::Vdi),
        ImageFormat::Iso => Some(Kind::Iso),
        ImageFormat::Kernel => Some(Kind::Kernel),
    }
}

fn build_record(spec: &ImageSpec, sha256: String, converted: &ConvertedImage) -> ImageRecord {
    let part = |(name, part): &(&str, writer::WrittenFile)| {
        ((*name).to_owned(), PartRecord { bytes: part.bytes, sha256: part.sha256.clone() })
    };
    ImageRecord {
        name: spec.name.clone(),
        description: spec.description.clone(),
        format: converted.format,
        stored_bytes: converted.parts.iter().map(|(_, part)| part.bytes).sum(),
        disk_bytes: converted.disk_bytes,
        sha256,
        parts: converted.parts.iter().map(part).collect(),
        is_public: spec.is_public,
        is_gone: false,
        memory_mib_min: spec.memory_mib_min,
        kernel_arguments: spec.kernel_arguments.clone(),
        tags: spec.tags.clone().into_iter().collect(),
        stamp: Stamp::default(),
    }
}

#[cfg(test)]
mod tests;
