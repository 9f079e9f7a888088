//! A node's directory of histories, with the samples that wait to be written.
//!
//! `<id>.v1` is a subject's history. `<id>.missing` exists while the subject has no record, and its length
//! counts the sweeps since then, so that the grace period depends on no clock and survives restarts.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, ErrorKind},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use photon_runtime::{Condition, next_tick};
use tokio::{task::spawn_blocking, time::timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{
    History, Range, Sample, Window,
    file::{self, Pending},
    slot::{Slot, Summary},
    unix_s,
};

/// How often a service calls [`Archive::sweep`].
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(600);
/// A history is removed after its subject was missing in this many consecutive sweeps, which take a day.
const MISSING_SWEEPS_MAX: u64 = 144;
/// Bounds the space that a project can take by creating and deleting resources.
const MISSING_SUBJECTS_MAX: usize = 10_000;
/// One history is written at this interval, so that a failing disk is noticed soon.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// All histories are written at every fourth check. A killed process loses the samples of at most that time.
const CHECKS_PER_FLUSH: u64 = 4;
/// A disk counts as hung after this time.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
/// Bounds the delay that a hung disk adds to a shutdown or takeover.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// While the disk fails, each subject keeps this many slots in memory: more than an hour.
const PENDING_SLOTS_MAX: usize = 512;
const HISTORY_EXTENSION: &str = "v1";
const MISSING_EXTENSION: &str = "missing";

/// The histories on this node. Clones share the state. The nil ID is reserved for the node itself.
#[derive(Debug, Clone)]
pub struct Archive {
    state: Arc<State>,
    /// Held during I/O, so that a slot is either pending or in its file, and a hung disk blocks one thread.
    disk: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug)]
struct State {
    dir: PathBuf,
    /// Never locked during I/O.
    pending: Mutex<BTreeMap<Uuid, Pending>>,
}

impl Archive {
    /// The subject under which a service records the node itself. It is never listed or swept.
    pub const NODE: Uuid = Uuid::nil();

    /// Uses the directory `dir`, which is created at the first write.
    pub fn new(dir: PathBuf) -> Self {
        Self { state: Arc::new(State { dir, pending: Mutex::default() }), disk: Arc::default() }
    }

    /// Records a sample in memory. It can be read at once.
    pub fn record(&self, subject: Uuid, sample: &Sample) {
        self.state.add_pending(subject, Range::ALL.map(|range| Slot::new(range, sample)));
    }

    /// Writes the samples to disk periodically, and once more when `stop` is cancelled. Reports failures
    /// through `notice`.
    pub async fn run_flusher(&self, notice: &Condition, stop: &CancellationToken) {
        let periodic = async {
            let mut is_failing = false;
            for check in 1..u64::MAX {
                next_tick(CHECK_INTERVAL).await;
                let subjects_max = if is_failing || check % CHECKS_PER_FLUSH == 0 { usize::MAX } else { 1 };
                let flushed = timeout(FLUSH_TIMEOUT, self.flush_first(subjects_max)).await;
                let result = flushed.unwrap_or_else(|_elapsed| Err(ErrorKind::TimedOut.into()));
                is_failing = result.is_err();
                match result {
                    Ok(()) => notice.ok(),
                    Err(error) => notice.warn(
                        format!("usage history cannot be saved in {}: {error}", self.state.dir.display()),
                        "free space on that file system, or repair it",
                    ),
                }
            }
        };
        stop.run_until_cancelled(periodic).await;
        if !matches!(timeout(FINAL_FLUSH_TIMEOUT, self.flush()).await, Ok(Ok(()))) {
            tracing::warn!("could not save the latest usage samples");
        }
    }

    /// Writes all samples to their files, without syncing. Those that cannot be written stay in memory.
    pub async fn flush(&self) -> io::Result<()> {
        self.flush_first(usize::MAX).await
    }

    async fn flush_first(&self, subjects_max: usize) -> io::Result<()> {
        self.with_disk(move |state| {
            let subjects: Vec<Uuid> = state.pending.lock().keys().copied().take(subjects_max).collect();
            let mut result = Ok(());
            for subject in subjects {
                // One failing file must not keep the others from being written.
                if let Err(error) = state.flush(subject) {
                    result = Err(error);
                }
            }
            result
        })
        .await
    }

    /// Reads a subject's history. An unknown subject has an empty one.
    pub async fn read(&self, subject: Uuid, window: Window) -> io::Result<History> {
        self.with_disk(move |state| {
            let mut history = History::new(window);
            history.absorb(state.load(subject, window.range())?, Summary::merge);
            Ok(history)
        })
        .await
    }

    /// Encodes a subject's slots that end after `since_unix_s`, for [`Self::import`] on another node.
    pub async fn export(&self, subject: Uuid, since_unix_s: u64) -> io::Result<Vec<u8>> {
        self.with_disk(move |state| {
            // Samples that are still pending when the copy returns would count twice. The flusher reports errors.
            drop(state.flush(subject));
            let mut encoded = Vec::new();
            for range in Range::ALL {
                let slots = state.load(subject, range)?;
                let recent = slots.iter().filter(|slot| slot.start_unix_s >= range.align(since_unix_s));
                encoded.extend(recent.flat_map(Slot::encode));
            }
            Ok(encoded)
        })
        .await
    }

    /// Merges an export into a subject's history and syncs it. Idempotent. Returns whether anything changed.
    pub async fn import(&self, subject: Uuid, encoded: Vec<u8>) -> io::Result<bool> {
        self.with_disk(move |state| file::merge(&state.path(subject, HISTORY_EXTENSION), &encoded, unix_s()))
            .await
    }

    /// Lists the subjects that have a history.
    pub async fn subjects(&self) -> io::Result<BTreeSet<Uuid>> {
        self.with_disk(|state| {
            let mut subjects = state.list(HISTORY_EXTENSION)?;
            subjects.extend(state.pending.lock().keys());
            subjects.remove(&Self::NODE);
            Ok(subjects)
        })
        .await
    }

    /// Removes a history at once. Use it only if the subject is known to be deleted, or kept on another node.
    pub async fn remove(&self, subject: Uuid) -> io::Result<()> {
        self.with_disk(move |state| state.remove(subject)).await
    }

    /// Notes that the store has no record of the subjects in `missing`, and removes the histories of those
    /// that have been missing for a day. A restore may bring a record back before that.
    pub async fn sweep(&self, missing: BTreeSet<Uuid>) -> io::Result<()> {
        self.with_disk(move |state| state.sweep(&missing, MISSING_SUBJECTS_MAX)).await
    }

    async fn with_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&State) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let guard = Arc::clone(&self.disk).lock_owned().await;
        let state = Arc::clone(&self.state);
        spawn_blocking(move || {
            let _guard = guard;
            work(&state)
        })
        .await?
    }
}

impl State {
    fn path(&self, subject: Uuid, extension: &str) -> PathBuf {
        self.dir.join(format!("{subject}.{extension}"))
    }

    fn add_pending(&self, subject: Uuid, slots: impl IntoIterator<Item = Slot>) {
        let mut subjects = self.pending.lock();
        let pending = subjects.entry(subject).or_default();
        extend(pending, slots);
        while pending.len() > PENDING_SLOTS_MAX {
            // The oldest slot of the shortest range.
            pending.pop_first();
        }
    }

    fn flush(&self, subject: Uuid) -> io::Result<()> {
        let Some(mut pending) = self.pending.lock().remove(&subject) else { return Ok(()) };
        let result = file::append(&self.path(subject, HISTORY_EXTENSION), &mut pending);
        if !pending.is_empty() {
            self.add_pending(subject, pending.into_values());
        }
        result
    }

    /// Returns the stored and pending slots of a range.
    fn load(&self, subject: Uuid, range: Range) -> io::Result<Vec<Slot>> {
        let mut slots = Pending::new();
        extend(&mut slots, file::read(&self.path(subject, HISTORY_EXTENSION), range)?);
        if let Some(pending) = self.pending.lock().get(&subject) {
            extend(&mut slots, pending.values().filter(|slot| slot.range == range).copied());
        }
        Ok(slots.into_values().collect())
    }

    fn list(&self, extension: &str) -> io::Result<BTreeSet<Uuid>> {
        let entries = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeSet::new()),
            result => result?,
        };
        let mut subjects = BTreeSet::new();
        for entry in entries {
            let name = entry?.file_name();
            let stem = name.to_str().and_then(|name| name.strip_suffix(extension)?.strip_suffix('.'));
            subjects.extend(stem.and_then(|stem| stem.parse::<Uuid>().ok()));
        }
        Ok(subjects)
    }

    fn remove(&self, subject: Uuid) -> io::Result<()> {
        self.pending.lock().remove(&subject);
        file::remove(&self.path(subject, HISTORY_EXTENSION))?;
        file::remove(&self.path(subject, MISSING_EXTENSION))
    }

    fn sweep(&self, missing: &BTreeSet<Uuid>, subjects_max: usize) -> io::Result<()> {
        for subject in self.list(MISSING_EXTENSION)?.difference(missing) {
            file::remove(&self.path(*subject, MISSING_EXTENSION))?;
        }
        let mut counts = Vec::new();
        for subject in missing {
            let marker = file::open_for_writing(&self.path(*subject, MISSING_EXTENSION))?;
            let sweeps = marker.metadata()?.len() + 1;
            marker.set_len(sweeps)?;
            counts.push((sweeps, *subject));
        }
        counts.sort_unstable();
        for (rank, (sweeps, subject)) in counts.into_iter().enumerate() {
            if sweeps > MISSING_SWEEPS_MAX || rank >= subjects_max {
                self.remove(subject)?;
            }
        }
        Ok(())
    }
}

fn extend(target: &mut Pending, slots: impl IntoIterator<Item = Slot>) {
    for slot in slots {
        let entry = target.entry((slot.range, slot.start_unix_s));
        entry.and_modify(|existing| *existing = existing.combine(&slot, Summary::extend)).or_insert(slot);
    }
}

#[cfg(test)]
mod tests;
