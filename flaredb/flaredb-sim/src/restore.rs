//! A backup is restored into a new cluster, while somebody follows the records who knows more of the old one than the backup
//! does.
//!
//! The new cluster has a world of its own, where nothing goes wrong: what can be wrong is what its clients know.

use std::{collections::BTreeMap, path::Path};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use flaredb_engine::{Renewal, RevisionEvents};
use flaredb_proto::v1::{CasCommit, CasPut, RestoreRecords, Write, flare_request::Command, write::Op};

use crate::{
    frontend::{Answer, Ask, Change, STRONG},
    planted,
    rng::SeededRng,
    run::{achieve, start, write},
    world::World,
};

const NODES: u64 = 3;
/// A restore is a few commands.
const CHUNK_BYTES: usize = 8 << 10;
const ANSWER_MS: u64 = 2_500;
/// The time at which a backup is restored, in milliseconds since 1970, unless the clock is wrong.
const NOW_MS: u64 = 1_800_000_000_000;
/// Versions from the lost time that are tried.
const LOST_VERSIONS_MAX: usize = 24;

/// What a cluster held at some time.
pub(crate) struct Backup {
    chunks: Vec<Bytes>,
    revision: u64,
    /// Of the state.
    format: u32,
}

impl Backup {
    /// Saves what the leader holds; nothing if nobody leads.
    pub(crate) fn save(world: &World) -> Result<Option<Self>> {
        let Some((_, leader)) = world.leader() else { return Ok(None) };
        let (snapshot, (_, revision)) = (leader.state.snapshot()?, leader.state.get(STRONG, b"")?);
        let (mut chunks, mut cursor) = (Vec::new(), Some(Vec::new()));
        while let Some(at) = cursor {
            let chunk = snapshot.read(&at, CHUNK_BYTES)?;
            chunks.push(chunk.data);
            cursor = chunk.next;
        }
        world.trace.note(format_args!("saved at revision {revision}"));
        Ok(Some(Self { chunks, revision, format: leader.state.format() }))
    }

    /// Restores it into a new cluster. Whoever followed the old one, all of whose revisions are `held`, must come to hold what
    /// the new one has, and no version from the time after the backup may be one of a record.
    pub(crate) fn check(&self, old: &World, held: &[RevisionEvents], mut dice: SeededRng) -> Result<()> {
        let mut world = World::new(NODES, NODES, Path::new("restored"), &mut dice, old.trace.clone())?;
        let checked = self.check_in(&mut world, held, &mut dice);
        world.judge.findings().iter().for_each(|finding| old.judge.find(format_args!("{finding}")));
        checked
    }

    fn check_in(&self, world: &mut World, held: &[RevisionEvents], dice: &mut SeededRng) -> Result<()> {
        start(world)?;
        if self.format > 1 {
            // The new cluster knows all that the old one did.
            achieve(world, &Ask::Change(Change::Upgrade))?;
        }
        self.restore(world, if dice.permille(500) { NOW_MS } else { 0 })?;
        let lost = held.partition_point(|revision| revision.revision <= self.revision);
        // They count up from somewhere; if from the backup's revision, then beyond what was known.
        let written = dice.within(0, 2 * (held.len() - lost) as u64 + 2);
        let known = dice.within(lost as u64, held.len() as u64);
        let mut follower = Follower::of(&held[..usize::try_from(known)?]);
        for number in 0..written {
            let (key, value) =
                (Bytes::from(format!("k{}", dice.below(8))), Bytes::from(format!("new {number}")));
            let writes = vec![Write { key, op: Some(Op::Put(value)) }];
            let commit = CasCommit { namespace_id: STRONG.0, writes, ..CasCommit::default() };
            write(world, &Command::CasCommit(commit))?;
            if dice.permille(50) {
                follower.catch_up(world)?;
            }
        }
        follower.catch_up(world)?;
        let mut present = Follower::of(&[]);
        present.list(world)?;
        ensure!(
            follower.records == present.records,
            "after a restore at revision {}, who followed up to {known} holds other records than there are",
            self.revision
        );
        for revision in held[lost..].iter().rev().take(LOST_VERSIONS_MAX) {
            refuses(world, revision)?;
        }
        Ok(())
    }

    fn restore(&self, world: &mut World, now_ms: u64) -> Result<()> {
        let mut renewal = Renewal::new(0, self.format, now_ms);
        // What a later format has beside the records is refused as it is.
        let as_saved = planted::restores_as_saved() && self.format == 1;
        for (at, chunk) in self.chunks.iter().enumerate() {
            let rows = if as_saved { chunk.clone() } else { renewal.rows(chunk)? };
            let (first, last) = (at == 0, at + 1 == self.chunks.len());
            let restore_id = Bytes::from_static(b"restore");
            write(world, &Command::RestoreRecords(RestoreRecords { rows, last, first, restore_id }))?;
        }
        Ok(())
    }
}

fn leader(world: &World) -> Result<u64> {
    Ok(world.leader().context("nobody leads the new cluster")?.0)
}

/// A write over a version that the old cluster gave out after the backup changes nothing.
fn refuses(world: &mut World, lost: &RevisionEvents) -> Result<()> {
    for event in &lost.events {
        let put = CasPut {
            namespace_id: STRONG.0,
            key: event.key.clone(),
            expected_version: lost.revision,
            ..CasPut::default()
        };
        let asked = Ask::Write(Command::CasPut(put));
        match world.ask(leader(world)?, asked, ANSWER_MS) {
            Some(Answer::Conflicts(_)) => {}
            other => {
                let (key, version) = (&event.key, lost.revision);
                bail!("{key:?} is written over version {version}, which only the old cluster had: {other:?}")
            }
        }
    }
    Ok(())
}

/// Somebody who lists the records once and then follows their changes.
struct Follower {
    records: BTreeMap<Bytes, (u64, Bytes)>,
    next: u64,
}

impl Follower {
    fn of(revisions: &[RevisionEvents]) -> Self {
        let mut follower = Self { records: BTreeMap::new(), next: 1 };
        follower.take(revisions);
        follower
    }

    fn take(&mut self, revisions: &[RevisionEvents]) {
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
            match world.ask(leader(world)?, Ask::Events(self.next), ANSWER_MS) {
                Some(Answer::Events(batch)) if batch.revisions.is_empty() => return Ok(()),
                Some(Answer::Events(batch)) => {
                    self.take(&batch.revisions);
                    self.next = batch.next;
                }
                Some(Answer::TooOld) => self.list(world)?,
                other => bail!("a watch from {} on gets {other:?}", self.next),
            }
        }
    }

    fn list(&mut self, world: &mut World) -> Result<()> {
        match world.ask(leader(world)?, Ask::Scan(None), ANSWER_MS) {
            Some(Answer::Page(page)) => {
                let records = page.records.into_iter();
                self.records = records.map(|record| (record.key, (record.version, record.value))).collect();
                self.next = page.revision + 1;
                Ok(())
            }
            other => bail!("the records cannot be listed: {other:?}"),
        }
    }
}
