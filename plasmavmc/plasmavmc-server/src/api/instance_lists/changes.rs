//! The recent changes of instances, which bring a cached page up to date without reading it again.
//!
//! The watch covers all of PlasmaVMC's keys, because only then does it learn of every revision at once. It runs
//! only while lists are requested.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::StreamExt as _;
use metadata_store::{Event, MetadataStore as _, Record, Revision, Version};
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::timeout};

use crate::metadata::{ServiceStore, keys};

/// The limit on the size of the remembered changes.
const BYTES_MAX: usize = 1 << 20;
/// The watch ends after this long without a list, or without an answer from the store.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct RecentChanges(Mutex<Option<Watcher>>);

struct Watcher {
    log: Arc<Mutex<Log>>,
    task: JoinSet<()>,
}

/// All changes of instances after the revision `start`, up to `end`.
struct Log {
    start: Version,
    end: Version,
    changes: VecDeque<(Version, Event)>,
    bytes: usize,
    used_at: Instant,
}

impl RecentChanges {
    /// Returns the updates under `prefix` after the revision `from`, up to `to`, oldest first. Returns `None` if
    /// they are not known, or if a record was created or deleted.
    pub(super) fn updates(
        &self,
        store: &ServiceStore,
        prefix: &str,
        from: Version,
        to: Version,
    ) -> Option<Vec<Record>> {
        let mut watcher = self.0.lock();
        if let Some(watcher) = watcher.as_mut()
            && watcher.task.try_join_next().is_none()
        {
            let mut log = watcher.log.lock();
            log.used_at = Instant::now();
            return log.updates(prefix, from, to);
        }
        let log = Arc::new(Mutex::new(Log::new(to)));
        let mut task = JoinSet::new();
        task.spawn(watch(store.clone(), Arc::clone(&log), to));
        *watcher = Some(Watcher { log, task });
        None
    }
}

/// After an error, lists read the store, and the next one starts another watch.
async fn watch(store: ServiceStore, log: Arc<Mutex<Log>>, start: Version) {
    let Ok(mut revisions) = store.watch(keys::PREFIX, Version(start.0 + 1)).await else { return };
    while let Ok(Some(Ok(revision))) = timeout(IDLE_TIMEOUT, revisions.next()).await {
        let mut log = log.lock();
        if log.used_at.elapsed() >= IDLE_TIMEOUT {
            return;
        }
        log.append(revision);
    }
}

fn size_bytes(event: &Event) -> usize {
    event.key.len() + event.value.as_ref().map_or(0, |value| value.len())
}

impl Log {
    fn new(start: Version) -> Self {
        Self { start, end: start, changes: VecDeque::new(), bytes: 0, used_at: Instant::now() }
    }

    fn append(&mut self, Revision { version, events }: Revision) {
        self.end = self.end.max(version);
        for event in events.into_iter().filter(|event| event.key.starts_with(keys::INSTANCES)) {
            self.bytes += size_bytes(&event);
            self.changes.push_back((version, event));
        }
        while self.bytes > BYTES_MAX
            && let Some((version, event)) = self.changes.pop_front()
        {
            self.bytes -= size_bytes(&event);
            self.start = version;
        }
    }

    fn updates(&self, prefix: &str, from: Version, to: Version) -> Option<Vec<Record>> {
        if from < self.start || to < from || self.end < to {
            return None;
        }
        let first = self.changes.partition_point(|(version, _)| *version <= from);
        let in_range = self.changes.range(first..).take_while(|(version, _)| *version <= to);
        let to_record = |(version, event): &(Version, Event)| {
            let value = event.value.clone().filter(|_| event.previous != Version::ABSENT)?;
            Some(Record { key: event.key.clone(), value, version: *version })
        };
        in_range.filter(|(_, event)| event.key.starts_with(prefix)).map(to_record).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revision(version: u64, project: &str, previous: u64, value_bytes: Option<usize>) -> Revision {
        let value = value_bytes.map(|bytes| vec![0; bytes].into());
        let event =
            Event { key: format!("{}{project}/id", keys::INSTANCES), value, previous: Version(previous) };
        Revision { version: Version(version), events: vec![event] }
    }

    fn versions(log: &Log, from: u64, to: u64) -> Option<Vec<u64>> {
        let updates = log.updates(&format!("{}shop/", keys::INSTANCES), Version(from), Version(to))?;
        Some(updates.iter().map(|record| record.version.0).collect())
    }

    #[test]
    fn answers_only_for_a_covered_range_without_creations_or_deletions() {
        let mut log = Log::new(Version(10));
        log.append(revision(11, "shop", 0, Some(1)));
        log.append(revision(12, "shop", 11, Some(1)));
        log.append(revision(13, "other", 0, Some(1)));
        log.append(revision(14, "shop", 12, Some(1)));
        log.append(revision(15, "shop", 14, None));

        assert_eq!(versions(&log, 11, 14), Some(vec![12, 14]));
        assert_eq!(versions(&log, 12, 13), Some(vec![]));
        for (from, to) in [(9, 10), (10, 12), (14, 15), (15, 16), (13, 12)] {
            assert_eq!(versions(&log, from, to), None, "{from} to {to}");
        }
    }

    #[test]
    fn forgotten_changes_are_not_covered() {
        let mut log = Log::new(Version(1));
        log.append(revision(2, "shop", 1, Some(BYTES_MAX / 2)));
        log.append(revision(3, "shop", 2, Some(BYTES_MAX / 2)));

        assert_eq!(versions(&log, 1, 3), None);
        assert_eq!(versions(&log, 2, 3), Some(vec![3]));
    }
}
