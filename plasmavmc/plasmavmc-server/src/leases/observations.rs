//! This node's observations of other nodes' leases.

use std::{collections::BTreeMap, time::Duration};

use metadata_store::Version;

use super::SILENCE;

/// So long before a lease may be taken, the store itself is asked for it, again and again. While that does not answer, its owner could not
/// write it either, and gets its time again.
const ASKED_BEFORE: Duration = Duration::from_secs(5);
/// The answers have to be the same for so long.
const SURE_AFTER: Duration = Duration::from_secs(4);

/// Leases by their machines. Times are those of one clock.
#[derive(Debug, Default)]
pub(crate) struct Observations(BTreeMap<String, Sighting>);

#[derive(Debug)]
struct Sighting {
    version: Version,
    /// When it was seen first.
    since: Duration,
    /// Since when the store has said each time that it is so.
    confirmed_since: Option<Duration>,
}

impl Sighting {
    fn new(version: Version, since: Duration) -> Self {
        Self { version, since, confirmed_since: None }
    }
}

impl Observations {
    /// A lease was written.
    pub(crate) fn see(&mut self, machine: &str, version: Version, now: Duration) {
        if self.0.get(machine).is_none_or(|before| before.version < version) {
            self.0.insert(machine.to_owned(), Sighting::new(version, now));
        }
    }

    /// There is no such lease any more.
    pub(crate) fn forget(&mut self, machine: &str) {
        self.0.remove(machine);
    }

    /// The store was away: what was written meanwhile, nobody here has seen.
    pub(crate) fn begin_anew(&mut self, now: Duration) {
        self.0.values_mut().for_each(|sighting| *sighting = Sighting::new(sighting.version, now));
    }

    /// The machines whose leases the store is to be asked for.
    pub(crate) fn doubtful(&self, now: Duration) -> Vec<String> {
        let is_doubtful = |sighting: &Sighting| now.saturating_sub(sighting.since) + ASKED_BEFORE >= SILENCE;
        self.0.iter().filter(|(_, sighting)| is_doubtful(sighting)).map(|(name, _)| name.clone()).collect()
    }

    /// The store was asked for a lease at this time, and has answered its version; `None`: it has not answered. Returns whether the lease may be
    /// taken, if it is at that version still.
    pub(crate) fn confirm(&mut self, machine: &str, found: Option<Version>, now: Duration) -> bool {
        let Some(sighting) = self.0.get_mut(machine) else { return false };
        if found != Some(sighting.version) {
            *sighting = Sighting::new(found.unwrap_or(sighting.version), now);
            return false;
        }
        let confirmed_since = *sighting.confirmed_since.get_or_insert(now);
        let passed = |since: Duration| now.saturating_sub(since);
        passed(sighting.since) >= SILENCE && passed(confirmed_since) >= SURE_AFTER
    }
}
