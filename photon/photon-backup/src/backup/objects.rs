//! Saves object data: one file per version, with its bytes as they are stored.
//!
//! The versions are listed from the backup's own snapshot, so records and data always match. The backup's
//! hold keeps the data of versions that are deleted meanwhile.

pub(crate) mod client;
mod pages;
pub(crate) mod records;
pub(crate) mod tree;

use std::fs;

use anyhow::Result;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use flaredb_client::snapshot_file::SavedNamespace;
use metadata_store::MetadataStore;
use photon_projects::SYSTEM_PROJECT;
use photon_up::admin::{Admin, Workspace};
use ring::digest::{Context as Digest, SHA256};
use tokio::task::spawn_blocking;

pub(crate) use self::tree::describe;
use self::{
    client::Client,
    pages::RecordSource,
    records::{Bucket, Head, PREFIX},
    tree::{Sorter, shard_width},
};
use super::{
    archive::Archive,
    dump, pace,
    repository::{Writer, escape},
    scope::{Gap, Scope},
    stores::{Store, Stores, connect_chainfire, namespace_of},
};

/// The name of the sorter's temporary files in the workspace.
pub(crate) const SORT_FILE: &str = "objects.sort";
/// Bounds the failures that the writer holds.
const FLUSH_FILES: usize = 10_000;
/// The number of objects per bucket that a report names.
const NAMED_MAX: usize = 5;

/// The objects of a bucket that failed. All are counted, and the first are named.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    named: Vec<Gap>,
    others: u64,
}

impl Failures {
    pub(crate) fn add(&mut self, path: &str, reason: String) {
        if self.named.len() < NAMED_MAX {
            self.named.push(Gap::new(format!("object {}", describe(path).unwrap_or_default()), reason));
        } else {
            self.others += 1;
        }
    }

    pub(crate) fn into_gaps(mut self, bucket: &Bucket) -> Vec<Gap> {
        if self.others > 0 {
            self.named.push(bucket.gap(format!("and {} more", self.others)));
        }
        self.named
    }
}

impl Bucket {
    pub(crate) fn gap(&self, reason: String) -> Gap {
        let contents = if self.project == SYSTEM_PROJECT { " (images and instance backups)" } else { "" };
        Gap::new(format!("bucket {}{contents}", self.name), reason)
    }
}

/// Writes `objects/`, and returns the objects that could not be read.
pub(crate) async fn save(
    workspace: &Workspace,
    stores: &Stores<'_>,
    archive: &Archive,
    scope: &Scope,
    writer: &mut Writer,
) -> Result<Vec<Gap>> {
    let client = Client::new(&stores.admin.context()?)?;
    remove_scratch(workspace)?;
    let saved = Box::pin(SavedRecords::open(workspace, stores, archive)).await?;
    let mut buckets = records::buckets(saved.source()).await?;
    buckets.retain(|bucket| match bucket.project == SYSTEM_PROJECT {
        true => scope.includes_images(),
        false => scope.includes_bucket(&bucket.name),
    });
    buckets.sort_by_cached_key(|bucket| escape(&bucket.name));
    let mut gaps = Vec::new();
    for bucket in &buckets {
        let mut sorter = Sorter::new(bucket, workspace.path(SORT_FILE));
        let collect = async |items: Vec<records::Item>| {
            pace::record_progress();
            for item in items {
                if !item.head()?.summary.is_marker {
                    sorter.push(&item)?;
                }
            }
            Ok(())
        };
        bucket.scan(saved.source(), collect).await?;
        let width = sorter.width_after(shard_width(writer.parent(), bucket).await?);
        let mut files = sorter.sorted(width).peekable();
        let mut failures = Failures::default();
        while files.peek().is_some() {
            for file in files.by_ref().take(FLUSH_FILES) {
                let (path, item) = file?;
                pace::record_progress();
                let head = item.head()?;
                writer
                    .add(&path, records::stored_bytes(&head), Some(&fingerprint(&head)), client.read(&head))
                    .await?;
            }
            for unread in writer.flush().await? {
                failures.add(&unread.path, unread.reason);
            }
        }
        gaps.extend(failures.into_gaps(bucket));
    }
    drop(saved);
    remove_scratch(workspace)?;
    Ok(gaps)
}

/// LightningSTOR's records in the backup.
enum SavedRecords {
    Snapshot(SavedNamespace),
    Dump(dump::Index),
    /// An etcd snapshot is ordered by revision, so a temporary ChainFire serves it until this is dropped.
    Chainfire {
        store: Box<dyn MetadataStore>,
        _database: Box<Admin>,
    },
}

impl SavedRecords {
    async fn open(workspace: &Workspace, stores: &Stores<'_>, archive: &Archive) -> Result<Self> {
        let _wait = pace::BoundedWait::begin();
        let service = namespace_of(PREFIX)?;
        let origin = stores.store_for(service);
        if *origin == Store::Chainfire {
            let database = workspace.scratch_chainfire(&archive.chainfire)?;
            let store = connect_chainfire(&database, service).await?.store();
            return Ok(Self::Chainfire { store: Box::new(store), _database: Box::new(database) });
        }
        if origin.needs_dump() {
            let file = archive.dump(service);
            return Ok(Self::Dump(spawn_blocking(move || dump::Index::build(&file)).await??));
        }
        let file = archive.flaredb.clone();
        Ok(Self::Snapshot(spawn_blocking(move || SavedNamespace::open(&file, service.name)).await??))
    }

    fn source(&self) -> RecordSource<'_> {
        match self {
            Self::Snapshot(namespace) => RecordSource::Snapshot(namespace),
            Self::Dump(index) => RecordSource::Dump(index),
            Self::Chainfire { store, .. } => RecordSource::Store(&**store),
        }
    }
}

/// A scratch database must start empty, and one workspace can serve several backups.
pub(super) fn remove_scratch(workspace: &Workspace) -> Result<()> {
    let dirs = ["scratch", "scratch-chainfire"].map(|name| workspace.path(name));
    Ok(dirs.iter().filter(|dir| dir.exists()).try_for_each(fs::remove_dir_all)?)
}

/// Identifies a version's content without reading it: the data under a data ID never changes.
pub(crate) fn fingerprint(head: &Head) -> String {
    let mut digest = Digest::new(&SHA256);
    head.details.stored.iter().for_each(|stored| digest.update(&stored.data_id));
    digest.update(&head.inline);
    URL_SAFE_NO_PAD.encode(&digest.finish().as_ref()[..16])
}
