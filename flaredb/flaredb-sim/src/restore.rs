//! Restores a backup into a new cluster, with a watcher that has seen revisions newer than the backup.
//!
//! The new cluster runs in its own world without faults. The only hazard is the state that clients carry over
//! from the old cluster.

use std::{collections::BTreeMap, path::Path};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use flaredb_engine::{Renewal, RevisionEvents};
use flaredb_proto::v1::{CasCommit, CasPut, RestoreRecords, Write, flare_request::Command, write::Op};

use crate::{
    frontend::{AdminOp, ClientRequest, ClientResponse, STRONG},
    planted,
    rng::SeededRng,
    run::{retry_until_done, start, write},
    world::World,
};

const NODES: u64 = 3;
/// Small enough that a restore takes several commands.
const CHUNK_BYTES: usize = 8 << 10;
const RESPONSE_TIMEOUT_MS: u64 = 2_500;
/// The Unix time of a restore in milliseconds. Half of the runs use 0 instead, to simulate a wrong clock.
const NOW_MS: u64 = 1_800_000_000_000;
/// How many versions issued after the backup are tried as compare-and-swap preconditions.
const LOST_VERSIONS_MAX: usize = 24;

/// A snapshot of a cluster at one revision.
pub(crate) struct Backup {
    chunks: Vec<Bytes>,
    revision: u64,
    /// The storage format version.
    format: u32,
}

impl Backup {
    /// Saves the leader's state. Returns `None` if there is no leader.
    pub(crate) fn save(world: &World) -> Result<Option<Self>> {
        let Some((_, leader)) = world.leader() else { return Ok(None) };
        let snapshot = leader.state.snapshot()?;
        let (_, revision) = leader.state.get(STRONG, b"")?;
        let mut chunks = Vec::new();
        let mut cursor = Some(Vec::new());
        while let Some(position) = cursor {
            let chunk = snapshot.read(&position, CHUNK_BYTES)?;
            chunks.push(chunk.data);
            cursor = chunk.next;
        }
        world.trace.record(format_args!("saved at revision {revision}"));
        Ok(Some(Self { chunks, revision, format: leader.state.format() }))
    }

    /// Restores the backup into a new cluster. `old_revisions` is the old cluster's full history.
    ///
    /// A watcher of the old cluster must converge to the new cluster's records, and no version issued after
    /// the backup may match a record.
    pub(crate) fn check(
        &self,
        old_world: &World,
        old_revisions: &[RevisionEvents],
        mut rng: SeededRng,
    ) -> Result<()> {
        let mut world = World::new(NODES, NODES, Path::new("restored"), &mut rng, old_world.trace.clone())?;
        let result = self.check_in(&mut world, old_revisions, &mut rng);
        world
            .checker
            .findings()
            .iter()
            .for_each(|finding| old_world.checker.report(format_args!("{finding}")));
        result
    }

    fn check_in(
        &self,
        world: &mut World,
        old_revisions: &[RevisionEvents],
        rng: &mut SeededRng,
    ) -> Result<()> {
        start(world)?;
        if self.format > 1 {
            // The new cluster must support the backup's storage format.
            retry_until_done(world, &ClientRequest::Change(AdminOp::Upgrade))?;
        }
        self.restore(world, if rng.permille(500) { NOW_MS } else { 0 })?;
        let first_lost = old_revisions.partition_point(|revision| revision.revision <= self.revision);
        // Write enough that, if revisions simply continued from the backup's, they could overtake those that
        // the watcher has seen.
        let write_count = rng.between(0, 2 * (old_revisions.len() - first_lost) as u64 + 2);
        let seen_count = rng.between(first_lost as u64, old_revisions.len() as u64);
        let mut cache = WatchCache::from_revisions(&old_revisions[..usize::try_from(seen_count)?]);
        for number in 0..write_count {
            let key = Bytes::from(format!("k{}", rng.below(8)));
            let value = Bytes::from(format!("new {number}"));
            let writes = vec![Write { key, op: Some(Op::Put(value)) }];
            let commit = CasCommit { namespace_id: STRONG.0, writes, ..CasCommit::default() };
            write(world, &Command::CasCommit(commit))?;
            if rng.permille(50) {
                cache.catch_up(world)?;
            }
        }
        cache.catch_up(world)?;
        let mut fresh_cache = WatchCache::from_revisions(&[]);
        fresh_cache.list(world)?;
        ensure!(
            cache.records == fresh_cache.records,
            "after a restore at revision {}, a watcher that had seen revision {seen_count} has the wrong records",
            self.revision
        );
        for revision in old_revisions[first_lost..].iter().rev().take(LOST_VERSIONS_MAX) {
            check_lost_version_conflicts(world, revision)?;
        }
        Ok(())
    }

    fn restore(&self, world: &mut World, now_ms: u64) -> Result<()> {
        let mut renewal = Renewal::new(0, self.format, now_ms);
        // In later formats, the additional rows are rejected unless renewed, so the planted bug applies only
        // to format 1.
        let as_saved = planted::restores_as_saved() && self.format == 1;
        for (index, chunk) in self.chunks.iter().enumerate() {
            let rows = if as_saved { chunk.clone() } else { renewal.rows(chunk)? };
            let first = index == 0;
            let last = index + 1 == self.chunks.len();
            let restore_id = Bytes::from_static(b"restore");
            write(world, &Command::RestoreRecords(RestoreRecords { rows, last, first, restore_id }))?;
        }
        Ok(())
    }
}

fn leader(world: &World) -> Result<u64> {
    Ok(world.leader().context("the new cluster has no leader")?.0)
}

/// Checks that a compare-and-swap conflicts if it expects a version that the old cluster issued after the
/// backup.
fn check_lost_version_conflicts(world: &mut World, lost_revision: &RevisionEvents) -> Result<()> {
    for event in &lost_revision.events {
        let put = CasPut {
            namespace_id: STRONG.0,
            key: event.key.clone(),
            expected_version: lost_revision.revision,
            ..CasPut::default()
        };
        let request = ClientRequest::Write(Command::CasPut(put));
        match world.call(leader(world)?, request, RESPONSE_TIMEOUT_MS) {
            Some(ClientResponse::Conflicts(_)) => {}
            other => {
                let key = &event.key;
                let version = lost_revision.revision;
                bail!(
                    "a write to {key:?} did not conflict on version {version}, which only the old cluster had: {other:?}"
                )
            }
        }
    }
    Ok(())
}

/// A list-and-watch client's copy of the records.
struct WatchCache {
    records: BTreeMap<Bytes, (u64, Bytes)>,
    next: u64,
}

impl WatchCache {
    fn from_revisions(revisions: &[RevisionEvents]) -> Self {
        let mut cache = Self { records: BTreeMap::new(), next: 1 };
        cache.apply(revisions);
        cache
    }

    fn apply(&mut self, revisions: &[RevisionEvents]) {
        for RevisionEvents { revision, events } in revisions {
            for event in events {
                match &event.value {
                    Some(value) => drop(self.records.insert(event.key.clone(), (*revision, value.clone()))),
                    None => drop(self.records.remove(&event.key)),
                }
            }
            self.next = revision + 1;
        }
    }

    fn catch_up(&mut self, world: &mut World) -> Result<()> {
        loop {
            match world.call(leader(world)?, ClientRequest::Events(self.next), RESPONSE_TIMEOUT_MS) {
                Some(ClientResponse::Events(batch)) if batch.revisions.is_empty() => return Ok(()),
                Some(ClientResponse::Events(batch)) => {
                    self.apply(&batch.revisions);
                    self.next = batch.next;
                }
                Some(ClientResponse::TooOld) => self.list(world)?,
                other => bail!("a watch from revision {} returned {other:?}", self.next),
            }
        }
    }

    fn list(&mut self, world: &mut World) -> Result<()> {
        match world.call(leader(world)?, ClientRequest::Scan(None), RESPONSE_TIMEOUT_MS) {
            Some(ClientResponse::Page(page)) => {
                let records = page.records.into_iter();
                self.records = records.map(|record| (record.key, (record.version, record.value))).collect();
                self.next = page.revision + 1;
                Ok(())
            }
            other => bail!("the records cannot be listed: {other:?}"),
        }
    }
}
