//! Cross-record invariants.
//!
//! What must hold of two records at once, where clients write several in one batch: what is one's is no other's. Whoever takes a thing writes it into
//! both records, over what it has just read of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{MissedTickBehavior, interval};

use crate::faults::{
    check::{Revision, Violations},
    history::{Did, Outcome, Swap},
    load::{
        Shared,
        strong::{Requests, noted},
    },
};

/// One change of hands for each client in so long.
const PACE: Duration = Duration::from_millis(150);
/// Numbers of its clients begin here.
const FIRST_CLIENT: u32 = 40;
const HOLDERS: u32 = 4;
/// Fewer than there are holders, so that they are fought for.
const THINGS: u32 = 5;

/// A client that takes things and gives them back until it is told to stop.
struct Client<R> {
    shared: Arc<Shared>,
    requests: R,
    number: u32,
    random: StdRng,
    sequence: u64,
}

/// Asks until it is told to stop.
pub(super) async fn run(shared: Arc<Shared>, requests: impl Requests, number: u32, seed: u64) {
    let mut pace = interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let number = FIRST_CLIENT + number;
    let random = StdRng::seed_from_u64(seed ^ (u64::from(number) << 32));
    let mut client = Client { shared, requests, number, random, sequence: 0 };
    while client.shared.runs() {
        pace.tick().await;
        // What could not be read is read again the next time.
        let _unread = client.trade().await;
    }
}

impl<R: Requests> Client<R> {
    /// A holder gives back what it has, or takes something that is free.
    async fn trade(&mut self) -> Option<()> {
        let holder = format!("holders/{}-{}", self.number, self.random.random_range(0..HOLDERS));
        let (version, held) = self.read(&holder).await?;
        let gives = !held.is_empty();
        let thing = if gives { held } else { format!("things/{}", self.random.random_range(0..THINGS)) };
        let (thing_version, owner) = self.read(&thing).await?;
        if !gives && !owner.is_empty() {
            return None;
        }
        let swaps = [(&holder, version, &thing), (&thing, thing_version, &holder)];
        let swaps = swaps.map(|(key, expected, to)| {
            self.sequence += 1;
            let to = if gives { "" } else { to.as_str() };
            Swap { key: key.clone(), expected, value: format!("{}-{}>{to}", self.number, self.sequence) }
        });
        self.one(&holder, Did::SwapAll(swaps.to_vec())).await;
        Some(())
    }

    /// A record's version, and what it is bound to.
    async fn read(&mut self, key: &str) -> Option<(u64, String)> {
        let Outcome::Saw(version, value) = self.one(key, Did::Get).await else { return None };
        Some((version, value.split_once('>').map_or_else(String::new, |(_, to)| to.to_owned())))
    }

    async fn one(&mut self, key: &str, did: Did) -> Outcome {
        noted(&self.shared, &mut self.requests, (self.number, key, did), &mut self.random).await
    }
}

/// Every revision after which a record is bound to one that is not bound to it; with how many bonds there were.
pub(super) fn check(log: &[Revision]) -> (usize, Violations) {
    let (mut bound, mut bonds, mut found) = (BTreeMap::<&str, &str>::new(), 0, Violations::new());
    for entry in log {
        let mut touched = BTreeSet::new();
        for event in &entry.events {
            let to = event.value.as_deref().and_then(|value| value.split_once('>')).map(|(_, to)| to);
            let Some(to) = to else { continue };
            bonds += usize::from(!to.is_empty());
            touched.extend([event.key.as_str(), to]);
            touched.extend(bound.insert(&event.key, to));
        }
        let to = |key: &str| bound.get(key).copied().unwrap_or_default();
        let broken = touched.iter().filter(|key| !to(key).is_empty() && to(to(key)) != **key);
        found.extend(broken.map(|key| {
            format!("at revision {}, {key} has {}, which has {:?}", entry.revision, to(key), to(to(key)))
        }));
    }
    (bonds, found)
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
    fn a_thing_has_the_holder_that_has_it() {
        let taken = revision(1, &[("h1", "t"), ("t", "h1")]);
        let given = revision(2, &[("h1", ""), ("t", "")]);
        assert_eq!(check(&[taken.clone(), given, revision(3, &[("h2", "t"), ("t", "h2")])]), (4, vec![]));
        for half in [&[("h2", "t"), ("t", "h2")][..], &[("t", "")], &[("h1", "")]] {
            let (_, found) = check(&[taken.clone(), revision(2, half)]);
            assert_eq!(found.len(), 1, "{half:?}: {found:?}");
        }
    }
}
