//! Finds the objects that an outage would make unreadable, by joining their records with the disks' listings.
//!
//! The records are read first, so the blocks of every object were written before the disks are listed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use lightningstor_extents::DataId;
use metadata_store::StoreError;
use photon_checks::{Impact, Kind, Outcome};
use photon_projects::{DEFAULT_PROJECT, SYSTEM_PROJECT};
use tokio::time::timeout;
use uuid::Uuid;

use crate::{
    background::{
        doctor::{self, BucketName, RecordScanner, ScannedRecord, block_runs, parse_object_path},
        system::image_id,
    },
    metadata::{ServiceStore, keys},
    storage::{
        disks::{DiskError, Disks},
        placement::{Effect, GROUPS, Model, Piece, Power},
        shards::ShardId,
        survey::{Listing, Survey},
    },
};

/// The maximum number of object versions, and of blocks.
pub(super) const ITEMS_MAX: usize = 50_000;
const TIMEOUT: Duration = Duration::from_secs(2);

/// Why the affected objects cannot be named.
#[derive(Debug, thiserror::Error)]
pub(super) enum ScanError {
    #[error("there is too much data to name the buckets")]
    TooLarge,
    #[error("the objects could not be listed in time")]
    Timeout,
    #[error("the objects could not be listed")]
    Store(#[from] StoreError),
    #[error("a disk could not be listed")]
    Disk(#[from] DiskError),
}

/// All object versions that have data on the disks, and where it is.
#[derive(Debug)]
pub(super) struct Buckets {
    names: BTreeMap<Uuid, BucketName>,
    objects: BTreeMap<Uuid, Vec<Object>>,
    /// The intact pieces of those objects' blocks, by data ID and block number.
    pieces: BTreeMap<(DataId, u32), Vec<Piece>>,
}

#[derive(Debug)]
struct Object {
    blocks: Vec<ShardId>,
    bytes: u64,
    /// The ID of the image that the object is a part of.
    image: Option<String>,
}

impl Buckets {
    pub(super) async fn scan(
        disks: &Disks,
        store: &ServiceStore,
        survey: &Survey,
        items_max: usize,
    ) -> Result<Self, ScanError> {
        timeout(TIMEOUT, Self::read(disks, store, survey, items_max)).await.unwrap_or(Err(ScanError::Timeout))
    }

    /// Like [`Self::scan`], without a deadline.
    pub(super) async fn read(
        disks: &Disks,
        store: &ServiceStore,
        survey: &Survey,
        items_max: usize,
    ) -> Result<Self, ScanError> {
        if survey.model.block_count() > items_max as u64 {
            return Err(ScanError::TooLarge);
        }
        let names = doctor::buckets(store).await?;
        let mut buckets = Self { names, objects: BTreeMap::new(), pieces: BTreeMap::new() };
        buckets.read_objects(store, items_max).await?;
        buckets.find_pieces(disks, survey).await?;
        Ok(buckets)
    }

    async fn read_objects(&mut self, store: &ServiceStore, items_max: usize) -> Result<(), ScanError> {
        // Images stay in the default project until their migration. A tenant's keys never stand for images.
        let is_migrated = self.names.values().any(|bucket| bucket.project == SYSTEM_PROJECT);
        let image_project = if is_migrated { SYSTEM_PROJECT } else { DEFAULT_PROJECT };
        let mut record_count = 0;
        let mut block_count = 0;
        for prefix in [keys::OBJECTS, keys::VERSIONS] {
            let mut records = RecordScanner::under(store, prefix);
            while let Some(page) = records.next().await? {
                record_count += page.len();
                for record in page {
                    let ScannedRecord::Object(head) = records.decode(&record).await? else { continue };
                    let runs = block_runs(&head);
                    block_count += runs.iter().map(|(_, count)| *count as usize).sum::<usize>();
                    if record_count.max(block_count) > items_max {
                        return Err(ScanError::TooLarge);
                    }
                    let Some((bucket, key)) = parse_object_path(&record.key) else { continue };
                    let has_images =
                        self.names.get(&bucket).is_some_and(|name| name.project == image_project);
                    let image = image_id(&key).filter(|_| has_images && prefix == keys::OBJECTS);
                    self.add_object(bucket, &runs, head.summary.bytes, image);
                }
            }
        }
        Ok(())
    }

    fn add_object(&mut self, bucket: Uuid, runs: &[(ShardId, u32)], bytes: u64, image: Option<&str>) {
        let mut blocks = Vec::new();
        for &(first, count) in runs {
            for number in 0..count {
                blocks.push(ShardId { number, ..first });
                self.pieces.insert((first.data, number), Vec::new());
            }
        }
        if !blocks.is_empty() {
            self.objects.entry(bucket).or_default().push(Object {
                blocks,
                bytes,
                image: image.map(str::to_owned),
            });
        }
    }

    async fn find_pieces(&mut self, disks: &Disks, survey: &Survey) -> Result<(), DiskError> {
        let mut listing = Listing::new(disks, survey, &Vec::from_iter(0..GROUPS));
        while let Some(page) = listing.next().await? {
            for (id, listed) in page {
                if let Some(pieces) = self.pieces.get_mut(&(id.data, id.number)) {
                    *pieces = survey.damage.intact(id, listed);
                }
            }
        }
        Ok(())
    }

    /// Returns one impact for each bucket with objects that the outage would make unreadable.
    pub(super) fn impacts(&self, model: &Model, outage: &[Power]) -> Vec<Impact> {
        self.objects.keys().filter_map(|bucket| self.impact(*bucket, model, outage)).collect()
    }

    /// Returns the buckets with objects that the outage would make unreadable, each with their total size and
    /// the worst effect.
    pub(super) fn unreadable(&self, model: &Model, outage: &[Power]) -> BTreeMap<&str, (u64, Effect)> {
        let mut unreadable = BTreeMap::new();
        for (bucket, objects) in &self.objects {
            for object in objects {
                if let Some(BucketName { name, .. }) = self.names.get(bucket)
                    && let Some(effect @ (Effect::Unavailable | Effect::Lost)) =
                        self.effect(object, model, outage)
                {
                    let (bytes, worst) = unreadable.entry(name.as_str()).or_insert((0, effect));
                    *bytes += object.bytes;
                    *worst = effect.max(*worst);
                }
            }
        }
        unreadable
    }

    fn effect(&self, object: &Object, model: &Model, outage: &[Power]) -> Option<Effect> {
        let effect = |id: &ShardId| model.effect(id.group(), &self.pieces[&(id.data, id.number)], outage);
        object.blocks.iter().map(effect).max()
    }

    fn impact(&self, bucket: Uuid, model: &Model, outage: &[Power]) -> Option<Impact> {
        let BucketName { name, project } = self.names.get(&bucket)?;
        let mut unreadable = 0_usize;
        let mut lost = 0;
        let mut references = BTreeSet::new();
        for object @ Object { image, .. } in &self.objects[&bucket] {
            let worst = self.effect(object, model, outage);
            if matches!(worst, Some(Effect::Unavailable | Effect::Lost)) {
                unreadable += 1;
                references.extend(image.iter().map(|id| format!("image/{id}")));
            }
            if worst == Some(Effect::Lost) {
                lost += 1;
                references.extend(image.iter().map(|id| format!("image-lost/{id}")));
            }
        }
        let mut reason = match unreadable {
            0 => return None,
            1 => "1 object would have too few shards or copies".to_owned(),
            _ => format!("{unreadable} objects would have too few shards or copies"),
        };
        if (1..unreadable).contains(&lost) {
            reason = format!("{reason}, {lost} of them even after the absent nodes return");
        }
        let outcome = if lost > 0 { Outcome::Lost } else { Outcome::Unavailable };
        let mut impact = Impact::new(Kind::Objects, outcome, name, reason);
        impact.references.extend(references);
        Some(impact.with_ids(project, bucket.simple().to_string()))
    }
}
