//! One pass over the unsettled groups that this process repairs. Degraded blocks come first.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt as _, future::join_all, stream};
use photon_runtime::errors::chain;
use tokio::time::{Instant, timeout};

use super::{Repair, RepairError};
use crate::storage::{
    disks::{DiskError, Disks, Replaced},
    placement::{GROUPS, Piece, Release, Rewrite},
    shards::ShardId,
    survey::{Listing, Survey},
};

const CONCURRENCY: usize = 4;
/// The number of blocks that are written before their old pieces are released.
const BATCH_BLOCKS: usize = 16;
/// A longer pass starts again, so that a conversion does not delay the repair of newer blocks.
const DURATION_MAX: Duration = Duration::from_secs(1_800);
/// A hung disk must not stop the repair of other groups.
const DISK_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Settled,
    Progressed,
    /// The cluster has changed, so the pass must start again.
    Stale,
    /// Work is left, but none was possible.
    Waiting,
}

pub(super) struct Pass<'a> {
    repair: &'a Repair,
    survey: Survey,
    started_at: Instant,
    /// The disks that were unresponsive at the start.
    unresponsive: Vec<bool>,
    /// For each listed group, the assigned disks that still lack a piece.
    lagging: BTreeMap<usize, Vec<usize>>,
    /// The groups that had work.
    busy: BTreeSet<usize>,
    has_progressed: bool,
    first_error: Option<RepairError>,
}

/// A block with pieces to write or to release.
struct Job {
    id: ShardId,
    pieces: Vec<Piece>,
    rewrite: Rewrite,
}

/// The size or the error of each write of a job.
type WriteResults = Vec<Result<u64, DiskError>>;

async fn with_timeout<T>(request: impl Future<Output = Result<T, DiskError>>) -> Result<T, DiskError> {
    timeout(DISK_TIMEOUT, request)
        .await
        .map_err(|_elapsed| DiskError::Unreachable("the request timed out".to_owned()))?
}

impl<'a> Pass<'a> {
    pub(super) fn new(repair: &'a Repair, survey: Survey) -> Self {
        Self {
            repair,
            unresponsive: survey
                .view
                .ids
                .iter()
                .map(|disk| repair.blocks.disks().is_unresponsive(*disk))
                .collect(),
            survey,
            started_at: Instant::now(),
            lagging: BTreeMap::new(),
            busy: BTreeSet::new(),
            has_progressed: false,
            first_error: None,
        }
    }

    fn disks(&self) -> &'a Disks {
        self.repair.blocks.disks()
    }

    /// Repairs the groups. `idle` has the fingerprints of those that need no further listing.
    pub(super) async fn run(mut self, idle: &mut BTreeMap<usize, u64>) -> Outcome {
        let Survey { view, model, .. } = self.survey.clone();
        let is_own = |group: &usize| {
            model.coordinator(*group).is_some_and(|disk| self.disks().is_local(view.ids[disk]))
        };
        let own: Vec<_> = (0..GROUPS).filter(is_own).collect();
        idle.retain(|group, fingerprint| *fingerprint == model.fingerprint(*group));
        let mut unsettled = own.clone();
        unsettled.retain(|group| !idle.contains_key(group) && model.is_unsettled(*group));
        match self.visit_all(&unsettled).await {
            Ok(true) => {}
            Ok(false) => return Outcome::Stale,
            Err(error) => {
                self.lagging.clear();
                self.first_error = Some(error);
            }
        }
        let mut filled = Vec::new();
        for &group in &own {
            let lagging = self.lagging.get(&group).map(Vec::as_slice);
            let disks = model.filled_disks(group, lagging);
            if lagging.is_some() && disks.is_empty() && !self.busy.contains(&group) {
                idle.insert(group, model.fingerprint(group));
            }
            filled.extend(disks.into_iter().map(|disk| (group, view.ids[disk])));
        }
        if !filled.is_empty()
            && let Err(error) = self.disks().cluster().finish_backfill(&filled).await
        {
            self.first_error = Some(error.into());
        }
        if let Some(error) = &self.first_error {
            tracing::info!(error = %chain(error), "repair is incomplete");
        }
        if self.has_progressed {
            return Outcome::Progressed;
        }
        if self.first_error.is_some() || own.iter().any(|group| model.is_filling(*group)) {
            Outcome::Waiting
        } else {
            Outcome::Settled
        }
    }

    /// Returns false if the survey became stale first.
    async fn visit_all(&mut self, groups: &[usize]) -> Result<bool, RepairError> {
        let Some(deferred) = self.visit(groups, true).await? else { return Ok(false) };
        Ok(self.visit(&deferred, false).await?.is_some())
    }

    /// Lists groups and repairs their blocks. Returns the groups with deferred blocks, unless the survey is stale.
    async fn visit(
        &mut self,
        groups: &[usize],
        only_degraded: bool,
    ) -> Result<Option<Vec<usize>>, RepairError> {
        self.lagging.extend(groups.iter().map(|group| (*group, Vec::new())));
        let mut deferred = BTreeSet::new();
        let mut listing = Listing::new(self.disks(), &self.survey, groups);
        while let Some(blocks) = listing.next().await.map_err(RepairError::Listing)? {
            let mut pending = Vec::new();
            for (id, pieces) in blocks {
                let model = &self.survey.model;
                if only_degraded && model.is_filling(id.group()) && model.is_fragment(&pieces) {
                    self.count_unrepairable(id.group());
                }
                if !model.is_pending(id.group(), &pieces, id.is_manifest()) {
                    self.note_lagging(id.group(), &pieces);
                } else if only_degraded && !model.is_degraded(&pieces) {
                    deferred.insert(id.group());
                } else {
                    pending.push((id, pieces));
                }
            }
            self.count_missing(&pending);
            for batch in pending.chunks(BATCH_BLOCKS) {
                if self.is_stale() {
                    self.count_missing(&[]);
                    return Ok(None);
                }
                self.repair_batch(batch).await;
            }
            self.count_missing(&[]);
        }
        Ok(Some(deferred.into_iter().collect()))
    }

    /// Sets each local disk's gauge to the number of these blocks that are repaired in its name.
    fn count_missing(&self, blocks: &[(ShardId, Vec<Piece>)]) {
        let Survey { view, model, .. } = &self.survey;
        let coordinators: Vec<_> =
            blocks.iter().filter_map(|(id, _)| model.coordinator(id.group())).collect();
        for local in self.disks().local() {
            let count = coordinators.iter().filter(|disk| view.ids[**disk] == local.id()).count();
            local.counts().missing.set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }

    fn count_unrepairable(&self, group: usize) {
        let coordinator = self.survey.model.coordinator(group).map(|disk| self.survey.view.ids[disk]);
        if let Some(local) = self.disks().local().iter().find(|local| Some(local.id()) == coordinator) {
            local.counts().unrepairable.inc();
        }
    }

    fn is_stale(&self) -> bool {
        let view = &self.survey.view;
        let latest = self.disks().cluster().view();
        let unresponsive = view.ids.iter().map(|disk| self.disks().is_unresponsive(*disk));
        // A rebuild is more urgent than the current work.
        let has_new_rebuild = || {
            let mut slots = latest.map.groups().iter().flatten().zip(view.map.groups().iter().flatten());
            slots.any(|(new, old)| {
                new != old && new.is_some_and(|slot| slot.is_filling && slot.former.is_none())
            })
        };
        latest.disks != view.disks
            || latest.scheme != view.scheme
            || !unresponsive.eq(self.unresponsive.iter().copied())
            || latest.placement_version != view.placement_version && has_new_rebuild()
            || self.has_progressed && self.started_at.elapsed() > DURATION_MAX
    }

    fn note_lagging(&mut self, group: usize, pieces: &[Piece]) {
        let lagging = self.lagging.entry(group).or_default();
        for disk in self.survey.model.lagging_disks(group, pieces) {
            if !lagging.contains(&disk) {
                lagging.push(disk);
            }
        }
    }

    async fn repair_batch(&mut self, blocks: &[(ShardId, Vec<Piece>)]) {
        let latest = self.disks().cluster().view();
        let mut jobs = Vec::new();
        for (id, pieces) in blocks {
            let group = id.group();
            self.busy.insert(group);
            if latest.map.groups()[group] == self.survey.view.map.groups()[group] {
                let rewrite = self.survey.model.rewrite(group, pieces, id.is_manifest());
                jobs.push(Job { id: *id, pieces: pieces.clone(), rewrite });
            } else {
                self.note_lagging(group, pieces);
            }
        }
        let writes: Vec<_> = jobs.iter().map(|job| self.write(job)).collect();
        let results: Vec<_> = stream::iter(writes).buffered(CONCURRENCY).collect().await;
        let mut releases = BTreeMap::<usize, Vec<Replaced>>::new();
        for (mut job, result) in jobs.into_iter().zip(results) {
            let group = job.id.group();
            match result {
                Ok(results) => self.record_writes(&mut job, results),
                Err(error) => {
                    self.first_error.get_or_insert(error);
                    // A block with only damaged pieces must not keep its group filling. Its pieces stay.
                    if self.repair.blocks.all_disks_respond() {
                        continue;
                    }
                }
            }
            let Survey { view, model, .. } = &self.survey;
            for Release { piece, witnesses } in model.releases(group, &job.pieces, job.rewrite.code) {
                let witnesses = witnesses.iter().map(|piece| (view.ids[piece.disk], job.id.of_piece(*piece)));
                let replaced = Replaced { block: job.id.of_piece(piece), witnesses: witnesses.collect() };
                releases.entry(piece.disk).or_default().push(replaced);
                job.pieces.retain(|other| *other != piece);
            }
            self.note_lagging(group, &job.pieces);
        }
        self.release(releases).await;
    }

    async fn write(&self, Job { id, pieces, rewrite }: &Job) -> Result<WriteResults, RepairError> {
        let view = &self.survey.view;
        let shards =
            timeout(DISK_TIMEOUT, self.repair.blocks.derive(view, *id, pieces, &rewrite.writes)).await;
        let shards = shards.map_err(|_elapsed| RepairError::ReadTimeout)??;
        let writes = rewrite.writes.iter().copied().zip(shards).map(|(piece, data)| async move {
            let bytes = data.len();
            self.repair.throttle(view, piece.disk, bytes).await;
            with_timeout(self.disks().write(view.ids[piece.disk], id.of_piece(piece), data, true)).await?;
            Ok(bytes as u64)
        });
        Ok(join_all(writes).await)
    }

    fn record_writes(&mut self, job: &mut Job, results: WriteResults) {
        for (piece, result) in job.rewrite.writes.iter().zip(results) {
            let space = &mut self.survey.model.disks[piece.disk];
            match result {
                Ok(bytes) => {
                    space.used_bytes += bytes;
                    space.free_bytes = space.free_bytes.saturating_sub(bytes);
                    job.pieces.push(*piece);
                    self.has_progressed = true;
                }
                // The sweeper removes the other pieces too.
                Err(DiskError::Deleted) => {}
                Err(error) => {
                    // The rest of the pass skips this disk.
                    space.free_bytes = 0;
                    self.first_error
                        .get_or_insert(RepairError::Disk(self.survey.view.ids[piece.disk], error));
                }
            }
        }
    }

    async fn release(&mut self, releases: BTreeMap<usize, Vec<Replaced>>) {
        let ids = &self.survey.view.ids;
        let disks = self.disks();
        let results =
            join_all(releases.iter().map(|(disk, blocks)| with_timeout(disks.release(ids[*disk], blocks))))
                .await;
        for (disk, result) in releases.into_keys().zip(results) {
            let error = match result {
                Ok(0) => {
                    self.has_progressed = true;
                    continue;
                }
                Ok(_) => RepairError::Unverified(ids[disk]),
                Err(error) => RepairError::Disk(ids[disk], error),
            };
            self.first_error.get_or_insert(error);
        }
    }
}
