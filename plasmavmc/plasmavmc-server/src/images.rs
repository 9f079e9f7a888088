//! Images: what instances are made of.
//!
//! Their data is in object storage. It gets there by [`Images::import`], which looks at what is sent before any tool opens it, and from there
//! to the disk of each machine that needs it, by [`Images::ready`].
//!
//! # Invariants
//! - An image is in object storage as a whole before its record is made, and so is a copy on a machine's disk before it is used.
//! - What may name other files is opened by no program but QEMU's, which runs as a user that owns nothing, and only after its header was read.

mod archive;
mod conversion;
mod copies;
mod fetch;
pub(crate) mod files;
pub(crate) mod headers;
mod refusal;
mod storage;
pub(crate) mod tools;
mod truncation;
mod upload;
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

pub(crate) use self::refusal::Refusal;
use self::{
    conversion::{ConvertedImage, keep},
    copies::Copies,
    headers::Kind,
    storage::Storage,
    tools::ToolError,
    upload::{Named, Uploaded, receive},
};
use crate::{
    ImagesConfig,
    metadata::records::{Format, ImageRecord, PartRecord, Stamp},
    volumes::bases,
};

/// After an import that has failed.
const CLEARED_WITHIN: Duration = Duration::from_secs(10);

/// What a machine's processes know of images. Clones are of the same.
#[derive(Debug, Clone)]
pub(crate) struct Images {
    /// Where images are on their way, without names.
    data_dir: PathBuf,
    storage: Option<Arc<Storage>>,
    copies: Arc<Copies>,
}

/// Some of what is sent of an image.
#[derive(Debug)]
pub(crate) enum Piece {
    Data(Bytes),
    /// What comes now is what the kernel starts with.
    Initrd,
}

/// An image on this machine's disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cached {
    pub(crate) format: Format,
    pub(crate) disk: Option<PathBuf>,
    pub(crate) kernel: Option<PathBuf>,
    pub(crate) initrd: Option<PathBuf>,
}

/// Why an image was not taken, or is not to be had.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImageError {
    /// It is not what it should be.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Only its sender can unpack it.
    #[error("the image is compressed, and {0} is not installed here; unpack it first: {0} -dk FILE")]
    Packed(&'static str),
    #[error(
        "the unpacked image exceeds the project's image quota; delete images, or ask an operator for more"
    )]
    OverQuota,
    /// Its sender has stopped.
    #[error("the image upload is incomplete")]
    Ended(#[source] Status),
    /// The configuration names none.
    #[error("there is no object storage for images; name one in the configuration of plasmavmc: [images]")]
    NoStorage,
    #[error("object storage failed a request for an image")]
    Storage(#[from] S3Error),
    #[error("the image cannot be written to the disk of this node")]
    Disk(#[from] io::Error),
    #[error("the image cannot be checked")]
    Tool(#[from] ToolError),
    /// Several have waited for the same.
    #[error("the image is not here")]
    Absent(#[source] Arc<ImageError>),
}

impl ImageError {
    /// What a caller is told.
    pub(crate) fn code(&self) -> Code {
        match self {
            Self::Refused(_) | Self::Packed(_) => Code::InvalidArgument,
            Self::Ended(status) => status.code(),
            Self::NoStorage => Code::FailedPrecondition,
            Self::Storage(error) if error.status().is_none() || error.is_passing() => Code::Unavailable,
            Self::Disk(error) if error.kind() == ErrorKind::StorageFull => Code::ResourceExhausted,
            Self::OverQuota | Self::Tool(ToolError::NoRoom(_)) => Code::ResourceExhausted,
            Self::Tool(ToolError::Missing(_)) => Code::FailedPrecondition,
            Self::Storage(_) | Self::Disk(_) | Self::Tool(_) => Code::Internal,
            Self::Absent(why) => why.code(),
        }
    }

    /// Whether it does not help to try again.
    pub(crate) fn is_lasting(&self) -> bool {
        match self {
            Self::Refused(_) | Self::Packed(_) | Self::OverQuota | Self::NoStorage => true,
            // It has answered, and will not say anything else.
            Self::Storage(error) => error.status().is_some() && !error.is_passing(),
            Self::Ended(_) | Self::Disk(_) | Self::Tool(_) => false,
            Self::Absent(why) => why.is_lasting(),
        }
    }
}

impl Images {
    /// Gets ready; object storage is not asked yet.
    ///
    /// # Errors
    /// When there can be no object storage by that configuration, or no folder.
    pub(crate) fn new(config: Option<&ImagesConfig>, data_dir: &Path) -> Result<Self, ConfigError> {
        let folder = data_dir.join("images");
        let storage = match config {
            Some(config) => {
                files::private_folder(&folder).map_err(|error| {
                    let found = format!("{}: {error}", data_dir.display());
                    ConfigError::invalid("data_dir", found, "a folder to write to")
                })?;
                Some(Arc::new(Storage::new(config)?))
            }
            None => None,
        };
        Ok(Self { data_dir: data_dir.to_owned(), storage, copies: Arc::new(Copies::new(folder)) })
    }

    /// Takes an image, checks it, and stores it. Its record has no stamp yet. `bytes_max` limits its unpacked size.
    ///
    /// # Errors
    /// Nothing of it is left then, unless object storage is away: after that, [`Images::delete`] takes it away.
    pub(crate) async fn import(
        &self,
        id: Uuid,
        spec: &ImageSpec,
        pieces: impl Stream<Item = Result<Piece, Status>> + Send,
        bytes_max: u64,
    ) -> Result<ImageRecord, ImageError> {
        self.storage.as_ref().ok_or(ImageError::NoStorage)?;
        let named = Named::new(kind(spec.format()), &spec.sha256)?;
        self.store(id, spec, receive(&self.data_dir, &named, pieces).await?, bytes_max).await
    }

    /// The same for a file of this node.
    pub(crate) async fn import_file(
        &self,
        id: Uuid,
        spec: &ImageSpec,
        file: std::fs::File,
    ) -> Result<ImageRecord, ImageError> {
        self.store(id, spec, Uploaded { image: writer::Written::read(file).await?, initrd: None }, u64::MAX)
            .await
    }

    async fn store(
        &self,
        id: Uuid,
        spec: &ImageSpec,
        sent: Uploaded,
        bytes_max: u64,
    ) -> Result<ImageRecord, ImageError> {
        let storage = self.storage.as_ref().ok_or(ImageError::NoStorage)?;
        let sha256 = sent.image.sha256.clone();
        let kept = keep(sent, kind(spec.format()), &spec.member, &self.data_dir, bytes_max).await?;
        for (name, part) in &kept.parts {
            if let Err(error) = storage.put(id, name, part).await {
                // Whoever waits hears of the failure soon; where object storage is away, this is tried again by `delete`.
                drop(timeout(CLEARED_WITHIN, storage.delete(id)).await);
                return Err(error.into());
            }
        }
        Ok(record(spec, sha256, &kept))
    }

    /// Deletes an image from object storage, also one that was not imported to its end.
    ///
    /// # Errors
    /// Some of it may be there still.
    pub(crate) async fn delete(&self, id: Uuid) -> Result<(), ImageError> {
        let storage = self.storage.as_ref().ok_or(ImageError::NoStorage)?;
        Ok(storage.delete(id).await?)
    }

    /// An image on this machine's disk, which is fetched if it is not there. `progress` gets percents.
    ///
    /// # Errors
    /// When it is not there, and cannot be fetched.
    pub(crate) async fn ready(
        &self,
        id: Uuid,
        record: &ImageRecord,
        progress: &(dyn Fn(u8) + Send + Sync),
    ) -> Result<Cached, ImageError> {
        let fetched = self.copies.get(id, &record.parts, self.storage.clone(), progress).await;
        fetched.map_err(ImageError::Absent)?;
        let path = |name: &str| record.parts.contains_key(name).then(|| self.copies.path(id, name));
        let (disk, kernel, initrd) = (path("disk"), path("kernel"), path("initrd"));
        Ok(Cached { format: record.format, disk, kernel, initrd })
    }

    /// How many images are on this machine's disk, and how many bytes they have.
    pub(crate) fn taken(&self) -> (u64, u64) {
        self.copies.taken()
    }

    /// Deletes copies of images that nobody uses here. What a volume goes on from stays, also when the image is deleted.
    ///
    /// # Errors
    /// What the disk says.
    pub(crate) async fn keep_only(&self, used: &BTreeSet<Uuid>) -> io::Result<()> {
        let (copies, data_dir, mut used) = (Arc::clone(&self.copies), self.data_dir.clone(), used.clone());
        files::apart(move || {
            used.extend(bases(&data_dir)?);
            copies.keep_only(&used)
        })
        .await
    }
}

/// What its sender says that an image is.
fn kind(named: ImageFormat) -> Option<Kind> {
    match named {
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

fn record(spec: &ImageSpec, sha256: String, kept: &ConvertedImage) -> ImageRecord {
    let part = |(name, part): &(&str, writer::Written)| {
        ((*name).to_owned(), PartRecord { bytes: part.bytes, sha256: part.sha256.clone() })
    };
    ImageRecord {
        name: spec.name.clone(),
        description: spec.description.clone(),
        format: kept.format,
        stored_bytes: kept.parts.iter().map(|(_, part)| part.bytes).sum(),
        disk_bytes: kept.disk_bytes,
        sha256,
        parts: kept.parts.iter().map(part).collect(),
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
