//! A cross-record invariant for services with atomic batches: each item has at most one holder.
//!
//! A client reads a holder and an item, and then links or unlinks both records in one compare-and-swap batch.
//! Links must be symmetric at every revision.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{MissedTickBehavior, interval};

use crate::faults::{
    check::{Revision, Violations},
    history::{Action, Outcome, Swap},
    load::{
        Shared,
        strong::{Requests, execute_and_record},
    },
};

/// The interval between a client's attempts.
const PACE: Duration = Duration::from_millis(150);
const FIRST_CLIENT_ID: u32 = 40;
const HOLDERS: u32 = 4;
/// Fewer than all clients' holders together, to cause contention.
const ITEMS: u32 = 5;

/// A client that acquires and releases items.
struct Client<R> {
    shared: Arc<Shared>,
    requests: R,
    number: u32,
    rng: StdRng,
    sequence: u64,
}

/// Acquires and releases items until the load is stopped.
pub(super) async fn run(shared: Arc<Shared>, requests: impl Requests, number: u32, seed: u64) {
    let mut ticker = interval(PACE);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let number = FIRST_CLIENT_ID + number;
    let rng = StdRng::seed_from_u64(seed ^ (u64::from(number) << 32));
    let mut client = Client { shared, requests, number, rng, sequence: 0 };
    while client.shared.is_running() {
        ticker.tick().await;
        // After a failed read, try again on the next tick.
        let _skipped = client.acquire_or_release().await;
    }
}

impl<R: Requests> Client<R> {
    /// Makes a random holder release its item, or acquire a free one if it has none.
    async fn acquire_or_release(&mut self) -> Option<()> {
        let holder = format!("holders/{}-{}", self.number, self.rng.random_range(0..HOLDERS));
        let (version, held_item) = self.read(&holder).await?;
        let is_release = !held_item.is_empty();
        let item = if is_release { held_item } else { format!("things/{}", self.rng.random_range(0..ITEMS)) };
        let (item_version, owner) = self.read(&item).await?;
        if !is_release && !owner.is_empty() {
            return None;
        }
        let swaps = [(&holder, version, &item), (&item, item_version, &holder)];
        let swaps = swaps.map(|(key, expected, target)| {
            self.sequence += 1;
            let target = if is_release { "" } else { target.as_str() };
            Swap { key: key.clone(), expected, value: format!("{}-{}>{target}", self.number, self.sequence) }
        });
        self.send(&holder, Action::SwapAll(swaps.to_vec())).await;
        Some(())
    }

    /// Returns a record's version and the key that it links to.
    async fn read(&mut self, key: &str) -> Option<(u64, String)> {
        let Outcome::Observed(version, value) = self.send(key, Action::Get).await else { return None };
        Some((version, value.split_once('>').map_or_else(String::new, |(_, target)| target.to_owned())))
    }

    async fn send(&mut self, key: &str, action: Action) -> Outcome {
        execute_and_record(&self.shared, &mut self.requests, (self.number, key, action), &mut self.rng).await
    }
}

/// Returns the number of links written, and a violation for each link that is asymmetric after a revision.
pub(super) fn check(log: &[Revision]) -> (usize, Violations) {
    let mut links = BTreeMap::<&str, &str>::new();
    let mut link_count = 0;
    let mut violations = Violations::new();
    for entry in log {
        let mut touched = BTreeSet::new();
        for event in &entry.events {
            let target =
                event.value.as_deref().and_then(|value| value.split_once('>')).map(|(_, target)| target);
            let Some(target) = target else { continue };
            link_count += usize::from(!target.is_empty());
            touched.extend([event.key.as_str(), target]);
            touched.extend(links.insert(&event.key, target));
        }
        let target = |key: &str| links.get(key).copied().unwrap_or_default();
        let asymmetric = touched.iter().filter(|key| !target(key).is_empty() && target(target(key)) != **key);
        violations.extend(asymmetric.map(|key| {
            format!(
                "at revision {}, {key} has {}, which has {:?}",
                entry.revision,
                target(key),
                target(target(key))
            )
        }));
    }
    (link_count, violations)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::check::Event;

    fn revision(revision: u64, writes: &[(&str, &str)]) -> Revision {
        let event = |(key, value): &(&str, &str)| Event {
            key: (*key).to_owned(),
            value: Some(format!("{revision}>{value}")),
            previous: 0,
            meta: None,
        };
        Revision { revision, events: writes.iter().map(event).collect() }
    }

    #[test]
    fn asymmetric_links_are_rejected() {
        let acquire = revision(1, &[("h1", "t"), ("t", "h1")]);
        let release = revision(2, &[("h1", ""), ("t", "")]);
        assert_eq!(check(&[acquire.clone(), release, revision(3, &[("h2", "t"), ("t", "h2")])]), (4, vec![]));
        for partial_update in [&[("h2", "t"), ("t", "h2")][..], &[("t", "")], &[("h1", "")]] {
            let (_, violations) = check(&[acquire.clone(), revision(2, partial_update)]);
            assert_eq!(violations.len(), 1, "{partial_update:?}: {violations:?}");
        }
    }
}
