//! Checks that objects are readable: probes their blocks in batches, and rechecks apparent damage.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use lightningstor_extents::{DataId, DiskId};
use metadata_store::{MetadataStore as _, StoreError, Version};
use tokio::{sync::watch, time::sleep};
use uuid::Uuid;

use super::{
    CheckProgress,
    names::LostObject,
    probe::{BlockHealth, Probe},
    records::ScannedRecord,
};
use crate::{
    clock,
    metadata::{
        ServiceStore,
        head::{Head, StoredData, VersionId},
    },
    storage::shards::ShardId,
};

/// The number of blocks probed per batch.
const BLOCKS_MAX: usize = 4_000;
/// The maximum number of objects queued for a recheck. Once this many problems are confirmed, further ones
/// are reported without a recheck.
const RECHECKS_MAX: usize = 10_000;
/// The maximum number of lost objects reported by name.
const NAMED_MAX: usize = 1_000;
/// Older multipart uploads are reported as possibly abandoned.
const STALE_UPLOAD_AGE_S: u64 = 24 * 3_600;

/// Checks objects and accumulates the findings.
#[derive(Debug)]
pub(super) struct Inspection {
    store: ServiceStore,
    pub(super) probe: Probe,
    recheck_delay: Duration,
    progress_sender: watch::Sender<CheckProgress>,
    progress: CheckProgress,
    /// The objects in the current batch. The last one may have more blocks to come.
    objects: Vec<ObjectHealth>,
    /// The blocks in the current batch, each with its object's index in `objects`.
    blocks: Vec<(usize, ShardId)>,
    /// The record keys of objects to recheck.
    rechecks: Vec<String>,
    is_rechecking: bool,
    confirmed: usize,
    /// Uploads that were completed or aborted.
    ended_uploads: HashSet<Uuid>,
    /// For each disk, the number of objects whose shards it lacks.
    pub(super) missing_by_disk: BTreeMap<DiskId, u64>,
    pub(super) unreadable: u64,
    pub(super) unreadable_bytes: u64,
    /// The first unreadable objects, up to `NAMED_MAX`.
    pub(super) lost: Vec<LostObject>,
    /// Objects that can be read, but tolerate fewer losses than they should.
    pub(super) degraded: u64,
    pub(super) uploads: OldUploads,
}

/// Totals of stale multipart uploads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct OldUploads {
    pub(super) count: u64,
    pub(super) bytes: u64,
}

/// The findings for one object.
#[derive(Debug)]
struct ObjectHealth {
    path: String,
    version: VersionId,
    bytes: u64,
    is_lost: bool,
    lacks_disks: bool,
    /// The disks that lack a shard of the object, and whether the cause is known.
    missing_shards: BTreeMap<DiskId, bool>,
}

impl ObjectHealth {
    fn add(&mut self, health: BlockHealth) {
        self.is_lost |= health.is_lost;
        self.lacks_disks |= health.lacks_disks;
        for missing in health.missing_shards {
            *self.missing_shards.entry(missing.disk).or_insert(true) &= missing.is_explained;
        }
    }

    /// Whether the finding may be transient: the object may have changed since its record was read, or its
    /// last writes may be in flight.
    fn needs_recheck(&self) -> bool {
        self.is_lost || self.missing_shards.values().any(|is_explained| !is_explained)
    }
}

impl Inspection {
    pub(super) fn new(
        store: ServiceStore,
        probe: Probe,
        recheck_delay: Duration,
        progress_sender: watch::Sender<CheckProgress>,
    ) -> Self {
        Self {
            store,
            probe,
            recheck_delay,
            progress_sender,
            progress: CheckProgress::default(),
            objects: Vec::new(),
            blocks: Vec::new(),
            rechecks: Vec::new(),
            is_rechecking: false,
            confirmed: 0,
            ended_uploads: HashSet::new(),
            missing_by_disk: BTreeMap::new(),
            unreadable: 0,
            unreadable_bytes: 0,
            lost: Vec::new(),
            degraded: 0,
            uploads: OldUploads::default(),
        }
    }

    /// Adds to the number of data IDs found on disks.
    pub(super) fn count_data(&mut self, count: usize) {
        self.progress.data += count as u64;
        self.report_progress();
    }

    pub(super) fn report_progress(&self) {
        self.progress_sender.send_modify(|current| *current = self.progress);
    }

    /// Examines a record. Records of ended uploads come before those of parts.
    pub(super) async fn inspect(&mut self, path: String, reference: ScannedRecord) {
        match reference {
            ScannedRecord::Object(head) if !head.summary.is_marker => {
                self.progress.objects += 1;
                self.progress.bytes += head.summary.bytes;
                self.enqueue_object(path, &head).await;
            }
            ScannedRecord::Part(upload, head) if !self.ended_uploads.contains(&upload) => {
                self.uploads.bytes += if is_old(upload) { head.summary.bytes } else { 0 };
                self.enqueue_object(path, &head).await;
            }
            ScannedRecord::Upload(upload) => self.uploads.count += u64::from(is_old(upload)),
            ScannedRecord::EndedUpload(upload) => {
                self.ended_uploads.insert(upload);
            }
            _ => {}
        }
    }

    async fn enqueue_object(&mut self, path: String, head: &Head) {
        let version = head.summary.version();
        let runs = block_runs(head);
        if runs.is_empty() {
            return;
        }
        let missing_shards = BTreeMap::new();
        let bytes = head.summary.bytes;
        self.objects.push(ObjectHealth {
            path,
            version,
            bytes,
            is_lost: false,
            lacks_disks: false,
            missing_shards,
        });
        for (first, blocks) in runs {
            for number in 0..blocks {
                if self.blocks.len() == BLOCKS_MAX {
                    self.probe_batch().await;
                }
                self.blocks.push((self.objects.len() - 1, ShardId { number, ..first }));
            }
        }
    }

    /// Probes the batched blocks, and evaluates every object except the last.
    async fn probe_batch(&mut self) {
        let blocks = std::mem::take(&mut self.blocks);
        let shards: Vec<_> = blocks.iter().map(|(_, shard)| *shard).collect();
        let results = self.probe.find(&shards).await;
        for ((object_index, _), health) in blocks.iter().zip(results) {
            self.objects[*object_index].add(health);
        }
        let last = self.objects.pop();
        for object in std::mem::take(&mut self.objects) {
            self.evaluate(object);
        }
        self.objects.extend(last);
    }

    async fn flush(&mut self) {
        self.probe_batch().await;
        if let Some(last) = self.objects.pop() {
            self.evaluate(last);
        }
    }

    fn evaluate(&mut self, object: ObjectHealth) {
        if object.needs_recheck() && !self.is_rechecking && self.confirmed < RECHECKS_MAX {
            return self.rechecks.push(object.path);
        }
        self.confirmed += usize::from(object.needs_recheck());
        for disk in object.missing_shards.keys() {
            *self.missing_by_disk.entry(*disk).or_default() += 1;
        }
        if !object.is_lost {
            self.degraded += u64::from(object.lacks_disks || !object.missing_shards.is_empty());
            return;
        }
        self.unreadable += 1;
        self.unreadable_bytes += object.bytes;
        if self.lost.len() < NAMED_MAX {
            self.lost.push(LostObject { path: object.path, version: object.version });
        }
    }

    pub(super) async fn recheck_if_queue_full(&mut self) -> Result<(), StoreError> {
        if self.rechecks.len() < RECHECKS_MAX { Ok(()) } else { self.finish().await }
    }

    /// Probes the remaining blocks, then rechecks the objects that appeared damaged.
    pub(super) async fn finish(&mut self) -> Result<(), StoreError> {
        self.flush().await;
        if self.rechecks.is_empty() {
            return Ok(());
        }
        sleep(self.recheck_delay).await;
        self.probe.load_known_damage().await;
        self.is_rechecking = true;
        for path in std::mem::take(&mut self.rechecks) {
            // Skip objects that have been deleted since.
            if let Some(record) = self.store.get(&path, Version::ABSENT).await? {
                let head = Head::decode(&record.value).map_err(StoreError::from)?;
                self.enqueue_object(path, &head).await;
            }
        }
        self.flush().await;
        self.is_rechecking = false;
        Ok(())
    }
}

/// Returns the first block and the block count for each data ID of an object.
pub(crate) fn block_runs(head: &Head) -> Vec<(ShardId, u32)> {
    let run = |(data, stored): (DataId, &StoredData)| {
        let blocks = stored.bytes.div_ceil(u64::from(stored.block_bytes.max(1)));
        let first = ShardId { data, number: 0, code: stored.code().into(), shard: 0 };
        (first, u32::try_from(blocks).unwrap_or(u32::MAX))
    };
    head.stored().map(run).collect()
}

fn is_old(upload: Uuid) -> bool {
    let created_unix_s = upload.get_timestamp().map(|created_at| created_at.to_unix().0);
    created_unix_s.is_some_and(|created_at| created_at.saturating_add(STALE_UPLOAD_AGE_S) < clock::unix_s())
}
