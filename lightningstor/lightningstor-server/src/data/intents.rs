//! Write intents, recorded before any data reaches a disk so that it can always be found.
//!
//! A note takes a commit, as the object does afterwards. So where uploads come in quick succession, one commit has the notes of the next ones as
//! well. A note that nobody takes is like that of an upload which has sent nothing.

use std::{
    collections::VecDeque,
    iter,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use lightningstor_extents::DataId;
use metadata_store::{Compare, Version, Write};
use tokio::time::Instant;
use uuid::Uuid;

use super::{bury_data, put_dead};
use crate::{
    clock,
    commits::{Change, Commits, Refused},
    metadata::{keys, records::DeadRecord},
};

/// Data that is not claimed in this time belongs to nobody: an upload that was given up, or whose process has ended.
const UNCLAIMED_S: u64 = 24 * 3_600;
/// While data is still arriving, the note of it is renewed after this time.
const RENEWED: Duration = Duration::from_secs(UNCLAIMED_S / 4);
/// How long a spare note is handed out. An upload fails whose note is gone, as after a restore of the records.
const FRESH: Duration = Duration::from_secs(1);
/// Spare notes are made when so many uploads have begun within [`FRESH`], and then as many. So no more go unused than are used.
const SPARES: usize = 32;

/// The record by which data would be deleted.
#[derive(Debug, Clone)]
pub(super) struct WriteIntent {
    pub(super) data: DataId,
    key: String,
    version: Version,
    made: Instant,
}

/// Makes notes. Clones share the spare ones.
#[derive(Debug, Clone)]
pub(super) struct WriteIntents {
    commits: Commits,
    stock: Arc<Mutex<Stock>>,
}

#[derive(Debug, Default)]
struct Stock {
    /// The oldest is first.
    spare: VecDeque<WriteIntent>,
    /// When the last uploads began for which no spare notes were made yet.
    begun: VecDeque<Instant>,
}

/// Releases the data of an interrupted upload, which would otherwise take space for a day, outside every quota.
pub(super) struct IntentGuard<'a> {
    pub(super) intent: WriteIntent,
    /// `None`: all data has arrived.
    commits: Option<&'a Commits>,
}

impl IntentGuard<'_> {
    pub(super) fn finish(mut self) -> WriteIntent {
        self.commits = None;
        self.intent.clone()
    }
}

impl Drop for IntentGuard<'_> {
    fn drop(&mut self) {
        if let Some(commits) = self.commits {
            let mut change = Change::default();
            self.intent.claim(&mut change);
            bury_data(&DeadRecord::of(&[self.intent.data], 0), &mut change);
            commits.commit_in_background(change);
        }
    }
}

impl WriteIntents {
    pub(super) fn new(commits: Commits) -> Self {
        Self { commits, stock: Arc::default() }
    }

    pub(super) fn guard(&self, intent: WriteIntent) -> IntentGuard<'_> {
        IntentGuard { intent, commits: Some(&self.commits) }
    }

    /// The note of new data.
    pub(super) async fn take(&self) -> Result<WriteIntent, Refused> {
        let spares = match self.stock().take() {
            Ok(note) => return Ok(note),
            Err(spares) => spares,
        };
        let new = || DataId(Uuid::now_v7().into_bytes());
        let (own, spares): (_, Vec<_>) = (new(), iter::repeat_with(new).take(spares).collect());
        let due_s = clock::unix_s() + UNCLAIMED_S;
        let put = |data: &DataId| put_dead(&keys::dead(due_s, *data), &pending(*data));
        let writes = iter::once(&own).chain(&spares).map(put).collect();
        let version = self.commits.commit(Change { writes, ..Change::default() }).await?;
        let note = |data| WriteIntent { data, key: keys::dead(due_s, data), version, made: Instant::now() };
        self.stock().spare.extend(spares.into_iter().map(note));
        Ok(note(own))
    }

    /// Replaces a note by one that is due later, if it is old.
    pub(super) async fn renew(&self, note: &mut WriteIntent) -> Result<(), Refused> {
        if note.made.elapsed() < RENEWED {
            return Ok(());
        }
        let (key, mut change) = (keys::dead(clock::unix_s() + UNCLAIMED_S, note.data), Change::default());
        note.claim(&mut change);
        // A commit may write a key only once.
        change.writes.retain(|_| key != note.key);
        change.writes.push(put_dead(&key, &pending(note.data)));
        let version = self.commits.commit(change).await?;
        *note = WriteIntent { data: note.data, key, version, made: Instant::now() };
        Ok(())
    }

    fn stock(&self) -> MutexGuard<'_, Stock> {
        self.stock.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn pending(data: DataId) -> DeadRecord {
    DeadRecord { is_pending: true, ..DeadRecord::of(&[data], 0) }
}

impl Stock {
    /// A spare note for an upload that begins; else how many to make beside its own.
    fn take(&mut self) -> Result<WriteIntent, usize> {
        self.spare.retain(|note| note.made.elapsed() < FRESH);
        self.begun.retain(|begun| begun.elapsed() < FRESH);
        if self.begun.len() == SPARES {
            self.begun.pop_front();
        }
        self.begun.push_back(Instant::now());
        match self.spare.pop_front() {
            Some(note) => Ok(note),
            None if self.begun.len() == SPARES => Err(self.begun.drain(..).count()),
            None => Err(0),
        }
    }
}

impl WriteIntent {
    /// Adds to a change what takes the note away. The change is refused if the data was deleted meanwhile.
    pub(super) fn claim(&self, change: &mut Change) {
        change.compares.push(Compare { key: self.key.clone(), version: self.version });
        change.writes.push(Write::Delete { key: self.key.clone() });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use metadata_store::MetadataStore as _;
    use tokio::time::advance;

    use super::*;
    use crate::{placement::ErasureCode, test_cluster::TestCluster};

    async fn claimed(notes: &WriteIntents, note: &WriteIntent) -> bool {
        let mut change = Change::default();
        note.claim(&mut change);
        notes.commits.try_commit(change).await.unwrap().is_some()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn interrupted_upload_releases_its_data() {
        let site = TestCluster::new(1, ErasureCode::Copies).await;
        let intents = WriteIntents::new(site.commits.clone());
        let intent = intents.take().await.unwrap();

        drop(intents.guard(intent.clone()));

        assert!(!claimed(&intents, &intent).await);
        let garbage = site.store.scan(keys::DEAD, 0, None).await.unwrap().records;
        assert_eq!(garbage[0].decode::<DeadRecord>().unwrap(), DeadRecord::of(&[intent.data], 0));
    }

    #[tokio::test(start_paused = true)]
    async fn spare_notes_are_made_for_many_uploads_and_not_kept_long() {
        let mut stock = Stock::default();
        for _ in 0..SPARES * 2 {
            assert_eq!(stock.take().unwrap_err(), 0);
            advance(FRESH / 8).await;
        }
        advance(FRESH).await;
        let spares: Vec<_> = (0..SPARES * 2).map(|_| stock.take().unwrap_err()).collect();
        assert_eq!((spares[SPARES - 1], spares.iter().sum()), (SPARES, SPARES * 2));

        let note = || WriteIntent {
            data: DataId([0; 16]),
            key: String::new(),
            version: Version(1),
            made: Instant::now(),
        };
        stock.spare.extend([note(), note()]);
        stock.take().unwrap();
        advance(FRESH).await;
        assert_eq!(stock.take().unwrap_err(), 0);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn each_upload_has_a_stored_note_of_its_own() {
        let site = TestCluster::new(1, ErasureCode::Copies).await;
        let notes = WriteIntents::new(site.commits.clone());
        notes.stock().begun.extend([Instant::now() + RENEWED; SPARES]);
        let mut taken = Vec::new();
        for _ in 0..SPARES * 2 {
            taken.push(notes.take().await.unwrap());
        }
        assert_eq!(taken[0].version, taken[1].version, "they share no commit");
        assert_eq!(taken.iter().map(|note| note.data).collect::<BTreeSet<_>>().len(), taken.len());
        for note in &taken {
            assert!(claimed(&notes, note).await && !claimed(&notes, note).await);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn data_that_takes_long_to_arrive_has_one_note_and_that_is_the_last() {
        let site = TestCluster::new(1, ErasureCode::Copies).await;
        let notes = WriteIntents::new(site.commits.clone());
        let mut note = notes.take().await.unwrap();
        note.made = note.made.checked_sub(RENEWED).unwrap();
        let mut first = WriteIntent { key: note.key.clone(), ..note };
        notes.renew(&mut note).await.unwrap();
        let noted = site.store.scan(keys::DEAD, 0, None).await.unwrap().records;
        let noted: Vec<_> = noted.iter().map(|record| (&record.key, record.version)).collect();
        assert_eq!(noted, [(&note.key, note.version)]);
        // Who deletes the data has the note first.
        let late = notes.renew(&mut first).await;
        assert!(matches!(late, Err(Refused::Conflict(_))), "{late:?}");
    }
}
