//! The files of one instance or detached volume in a backup. The field names are stored.

use anyhow::{Context as _, Result};
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, LocalBoxStream},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::inventory::Kind;
use crate::backup::repository::{Entry, Reader};

pub(super) const MANIFEST_FILE: &str = "manifest.json";

/// Lists the disks. It is written after them, and only if all are complete.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) project: String,
    pub(crate) name: String,
    pub(crate) disks: Vec<SavedDisk>,
    /// PlasmaVMC's records and the ports' addresses.
    pub(crate) description: Value,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct SavedDisk {
    pub(crate) volume: String,
    pub(crate) name: String,
    /// The directory of its chunks, from the root of the backup.
    pub(crate) dir: String,
    /// 0 if the volume has never been used.
    pub(crate) size_bytes: u64,
    pub(crate) version: String,
    /// The number of files. It tells a missing file from a chunk of zeros.
    pub(crate) chunk_count: u64,
    /// Base64-encoded.
    pub(crate) tpm_state: String,
}

impl Manifest {
    pub(crate) async fn read(reader: &Reader, dir: &str) -> Result<Option<Self>> {
        let path = format!("{dir}/{MANIFEST_FILE}");
        if reader.entry(&path).await?.is_none() {
            return Ok(None);
        }
        serde_json::from_slice(&reader.bytes(&path).await?).with_context(|| format!("cannot parse {path}"))
    }

    /// Returns the kind and ID of each directory that may have a manifest.
    pub(crate) async fn list(reader: &Reader) -> Result<Vec<(Kind, String)>> {
        let mut resources = Vec::new();
        for (kind, dir) in [(Kind::Instance, "instances"), (Kind::Volume, "instances/volumes")] {
            let names = reader.list(dir).await?.into_iter().map(|entry| entry.name);
            resources.extend(names.filter(|name| name != "volumes").map(|id| (kind, id)));
        }
        Ok(resources)
    }
}

impl SavedDisk {
    pub(crate) fn chunk_path(&self, offset: u64) -> String {
        format!("{}/{:05}/{:08}", self.dir, offset >> 30, offset >> 20)
    }

    /// Lists the chunks with their offsets, in ascending order.
    pub(crate) fn chunks<'a>(&'a self, reader: &'a Reader) -> LocalBoxStream<'a, Result<(u64, Entry)>> {
        let list = move |dir: String| async move {
            let entries = reader.list(&dir).await?;
            anyhow::Ok(stream::iter(entries).map(anyhow::Ok))
        };
        let dirs = stream::once(list(self.dir.clone())).try_flatten();
        let files = dirs.and_then(move |dir| list(format!("{}/{}", self.dir, dir.name))).try_flatten();
        let with_offset = |file: Result<Entry>| {
            let file = file?;
            let mib: u32 = file.name.parse().with_context(|| format!("{} is not a chunk", file.name))?;
            Ok((u64::from(mib) << 20, file))
        };
        files.map(with_offset).boxed_local()
    }
}

/// Splits a path into the kind and ID of its resource, and the ID of the disk's volume.
pub(super) fn parse_path(path: &str) -> Option<(Kind, &str, Option<&str>)> {
    let path = path.strip_prefix("instances/")?;
    let (kind, path) =
        path.strip_prefix("volumes/").map_or((Kind::Instance, path), |path| (Kind::Volume, path));
    let mut components = path.split('/');
    Some((kind, components.next()?, components.nth(1)))
}
