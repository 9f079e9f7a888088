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
    Examined,
    names::Lost,
    probe::{Found, Probe},
    records::Said,
};
use crate::{
    clock,
    metadata::{
        ServiceStore,
        head::{Head, Stored, VersionId},
    },
    shards::ShardId,
};

/// Blocks that are looked for together.
const BLOCKS_MAX: usize = 4_000;
/// Objects that wait for a second look. Once it has confirmed so many, all others are believed at the first one.
const AGAIN_MAX: usize = 10_000;
/// Lost objects that are told by name.
const NAMED_MAX: usize = 1_000;
/// Uploads in parts that are older may have been forgotten.
const OLD_S: u64 = 24 * 3_600;

/// Looks at objects, and keeps what it has found.
#[derive(Debug)]
pub(super) struct Inspection {
    store: ServiceStore,
    pub(super) probe: Probe,
    pause: Duration,
    told: watch::Sender<Examined>,
    examined: Examined,
    /// Objects whose blocks are being looked for. The last one may have more.
    subjects: Vec<Subject>,
    /// Blocks, each with the place of its object among these.
    blocks: Vec<(usize, ShardId)>,
    /// Records of objects that are to be looked at again.
    again: Vec<String>,
    is_again: bool,
    confirmed: usize,
    /// Uploads that were completed or aborted.
    ended: HashSet<Uuid>,
    /// For each disk, the objects whose shards it lacks.
    pub(super) lacking: BTreeMap<DiskId, u64>,
    pub(super) unreadable: u64,
    /// The first of them.
    pub(super) lost: Vec<Lost>,
    /// Objects that can be read, but tolerate fewer losses than they should.
    pub(super) weakened: u64,
    pub(super) uploads: OldUploads,
}

/// Uploads in parts that were begun long ago.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct OldUploads {
    pub(super) count: u64,
    pub(super) bytes: u64,
}

/// An object, and what is wrong with it.
#[derive(Debug)]
struct Subject {
    path: String,
    version: VersionId,
    is_lost: bool,
    lacks_disks: bool,
    /// Disks that lack something of it, and whether that is explained.
    lacking: BTreeMap<DiskId, bool>,
}

impl Subject {
    fn add(&mut self, found: Found) {
        self.is_lost |= found.is_lost;
        self.lacks_disks |= found.lacks_disks;
        for lack in found.lacking {
            *self.lacking.entry(lack.disk).or_insert(true) &= lack.is_explained;
        }
    }

    /// It may have changed since its record was read, or its last shards are on their way.
    fn is_doubtful(&self) -> bool {
        self.is_lost || self.lacking.values().any(|is_explained| !is_explained)
    }
}

impl Inspection {
    pub(super) fn new(
        store: ServiceStore,
        probe: Probe,
        pause: Duration,
        told: watch::Sender<Examined>,
    ) -> Self {
        Self {
            store,
            probe,
            pause,
            told,
            examined: Examined::default(),
            subjects: Vec::new(),
            blocks: Vec::new(),
            again: Vec::new(),
            is_again: false,
            confirmed: 0,
            ended: HashSet::new(),
            lacking: BTreeMap::new(),
            unreadable: 0,
            lost: Vec::new(),
            weakened: 0,
            uploads: OldUploads::default(),
        }
    }

    /// Counts further pieces of data on disks.
    pub(super) fn count_data(&mut self, pieces: usize) {
        self.examined.data += pieces as u64;
        self.tell();
    }

    /// Reports progress.
    pub(super) fn tell(&self) {
        self.told.send_modify(|told| *told = self.examined);
    }

    /// Examines a record. Records of ended uploads come before those of parts.
    pub(super) async fn take(&mut self, path: String, said: Said) {
        match said {
            Said::Object(head) if !head.listed.is_marker => {
                self.examined.objects += 1;
                self.examined.bytes += head.listed.bytes;
                self.look_for(path, &head).await;
            }
            Said::Part(upload, head) if !self.ended.contains(&upload) => {
                self.uploads.bytes += if is_old(upload) { head.listed.bytes } else { 0 };
                self.look_for(path, &head).await;
            }
            Said::Upload(upload) => self.uploads.count += u64::from(is_old(upload)),
            Said::EndedUpload(upload) => {
                self.ended.insert(upload);
            }
            _ => {}
        }
    }

    async fn look_for(&mut self, path: String, head: &Head) {
        let version = head.listed.version();
        let pieces = pieces(head);
        if pieces.is_empty() {
            return;
        }
        let lacking = BTreeMap::new();
        self.subjects.push(Subject { path, version, is_lost: false, lacks_disks: false, lacking });
        for (first, blocks) in pieces {
            for number in 0..blocks {
                if self.blocks.len() == BLOCKS_MAX {
                    self.look().await;
                }
                self.blocks.push((self.subjects.len() - 1, ShardId { number, ..first }));
            }
        }
    }

    /// Looks for the blocks that were gathered. Afterwards all objects but the last one are examined.
    async fn look(&mut self) {
        let blocks = std::mem::take(&mut self.blocks);
        let shards: Vec<_> = blocks.iter().map(|(_, shard)| *shard).collect();
        let found = self.probe.find(&shards).await;
        for ((of, _), found) in blocks.iter().zip(found) {
            self.subjects[*of].add(found);
        }
        let last = self.subjects.pop();
        for subject in std::mem::take(&mut self.subjects) {
            self.judge(subject);
        }
        self.subjects.extend(last);
    }

    async fn look_at_rest(&mut self) {
        self.look().await;
        if let Some(last) = self.subjects.pop() {
            self.judge(last);
        }
    }

    fn judge(&mut self, subject: Subject) {
        if subject.is_doubtful() && !self.is_again && self.confirmed < AGAIN_MAX {
            return self.again.push(subject.path);
        }
        self.confirmed += usize::from(subject.is_doubtful());
        for disk in subject.lacking.keys() {
            *self.lacking.entry(*disk).or_default() += 1;
        }
        if !subject.is_lost {
            self.weakened += u64::from(subject.lacks_disks || !subject.lacking.is_empty());
            return;
        }
        self.unreadable += 1;
        if self.lost.len() < NAMED_MAX {
            self.lost.push(Lost { path: subject.path, version: subject.version });
        }
    }

    /// Looks again at the doubtful objects, once there are enough of them.
    pub(super) async fn look_again_if_due(&mut self) -> Result<(), StoreError> {
        if self.again.len() < AGAIN_MAX { Ok(()) } else { self.finish().await }
    }

    /// Reads what is left to read, and then reads again whatever seemed to be wrong.
    pub(super) async fn finish(&mut self) -> Result<(), StoreError> {
        self.look_at_rest().await;
        if self.again.is_empty() {
            return Ok(());
        }
        sleep(self.pause).await;
        self.is_again = true;
        for path in std::mem::take(&mut self.again) {
            // One that is gone was deleted meanwhile.
            if let Some(record) = self.store.get(&path, Version::ABSENT).await? {
                let head = Head::decode(&record.value).map_err(StoreError::from)?;
                self.look_for(path, &head).await;
            }
        }
        self.look_at_rest().await;
        self.is_again = false;
        Ok(())
    }
}

/// The data of an object on disks: the first block of each piece, and how many there are.
fn pieces(head: &Head) -> Vec<(ShardId, u32)> {
    let piece = |(data, stored): (DataId, &Stored)| {
        let blocks = stored.bytes.div_ceil(u64::from(stored.block_bytes.max(1)));
        let first = ShardId { data, number: 0, code: stored.code().into(), shard: 0 };
        (first, u32::try_from(blocks).unwrap_or(u32::MAX))
    };
    head.stored().map(piece).collect()
}

fn is_old(upload: Uuid) -> bool {
    let begun_unix_s = upload.get_timestamp().map(|begun| begun.to_unix().0);
    begun_unix_s.is_some_and(|begun| begun.saturating_add(OLD_S) < clock::unix_s())
}
