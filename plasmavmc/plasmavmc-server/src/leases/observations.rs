//! This node's observations of other nodes' leases.

use std::{collections::BTreeMap, time::Duration};

use metadata_store::Version;

/// How long before a possible takeover this node starts polling the store for the lease. If the store does
/// not respond, the owner could not renew either, so the takeover timer restarts.
const POLL_LEAD_TIME: Duration = Duration::from_secs(5);
/// Polls must return the same version for this long before a takeover.
const CONFIRMATION_PERIOD: Duration = Duration::from_secs(4);

/// Observed leases by node name. All times come from the same clock.
#[derive(Debug, Default)]
pub(crate) struct Observations(BTreeMap<String, Observation>);

#[derive(Debug)]
struct Observation {
    version: Version,
    /// The duration recorded in this version.
    duration: Duration,
    /// When this version was first observed.
    since: Duration,
    /// Start of the unbroken series of polls that returned this version.
    confirmed_since: Option<Duration>,
}

impl Observation {
    fn new(version: Version, duration: Duration, since: Duration) -> Self {
        Self { version, duration, since, confirmed_since: None }
    }

    fn restart(&mut self, now: Duration) {
        *self = Self::new(self.version, self.duration, now);
    }

    /// Adds a quarter to the duration. That covers the time that a guard needs to kill its guest, and two
    /// clocks that are slewed apart: chrony changes a clock's rate by up to a twelfth.
    fn takeover_at(&self) -> Duration {
        self.since + self.duration + self.duration / 4
    }
}

impl Observations {
    /// Records a lease write. A newer version restarts the takeover timer.
    pub(crate) fn observe(&mut self, node: &str, version: Version, duration: Duration, now: Duration) {
        if self.0.get(node).is_none_or(|previous| previous.version < version) {
            self.0.insert(node.to_owned(), Observation::new(version, duration, now));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Stops tracking a node's lease.
    pub(crate) fn forget(&mut self, node: &str) {
        self.0.remove(node);
    }

    /// Restarts all takeover timers after a store outage, during which this node may have missed renewals.
    pub(crate) fn reset_timers(&mut self, now: Duration) {
        self.0.values_mut().for_each(|observation| observation.restart(now));
    }

    /// Returns the nodes whose leases are close enough to takeover that they must be polled.
    pub(crate) fn suspect_nodes(&self, now: Duration) -> Vec<String> {
        self.0
            .iter()
            .filter(|(_, observation)| now + POLL_LEAD_TIME >= observation.takeover_at())
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Records the version and duration that a poll returned, or `None` if it returned no lease. Returns
    /// whether the lease may be taken over with a write conditional on that version.
    pub(crate) fn confirm(&mut self, node: &str, polled: Option<(Version, Duration)>, now: Duration) -> bool {
        let Some(observation) = self.0.get_mut(node) else { return false };
        let Some((version, duration)) = polled else {
            observation.restart(now);
            return false;
        };
        if version != observation.version {
            *observation = Observation::new(version, duration, now);
            return false;
        }
        let confirmed_since = *observation.confirmed_since.get_or_insert(now);
        now >= observation.takeover_at() && now >= confirmed_since + CONFIRMATION_PERIOD
    }
}
