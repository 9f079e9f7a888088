//! Measures the waits of rollovers on the monotonic clock, so that no jump of the wall clock shortens them.
//!
//! A wait starts when this node first serves it. Downtime does not count, and a lost file only restarts it.

use std::{collections::HashMap, fs, path::Path, time::Duration};

use super::rollover::Wait;
use crate::metadata::settings::Dnssec;

const SAVE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Waits {
    remaining: HashMap<Wait, Duration>,
    unsaved: Duration,
}

impl Waits {
    pub(super) fn load(file: &Path) -> Waits {
        let json = fs::read(file).unwrap_or_default();
        let saved: Vec<(Wait, Duration)> = serde_json::from_slice(&json).unwrap_or_default();
        Waits { remaining: saved.into_iter().collect(), unsaved: Duration::ZERO }
    }

    pub(super) async fn save_if_due(&mut self, file: &Path) {
        if self.unsaved < SAVE_INTERVAL || self.remaining.is_empty() {
            return;
        }
        self.unsaved = Duration::ZERO;
        let json = serde_json::to_vec(&Vec::from_iter(&self.remaining)).unwrap_or_default();
        if let Err(error) = tokio::fs::write(file, json).await {
            tracing::warn!(%error, "could not save the progress of key rollovers");
        }
    }

    /// Counts down the known waits and starts new ones. Each zone comes with a function for its longest TTL.
    pub(super) fn update<'a>(
        &mut self,
        elapsed: Duration,
        zones: impl IntoIterator<Item = (&'a Dnssec, impl Fn() -> u32)>,
    ) {
        self.unsaved += elapsed;
        let previous = std::mem::take(&mut self.remaining);
        for (dnssec, max_ttl_s) in zones {
            for wait in dnssec.waits() {
                let remaining = match previous.get(&wait) {
                    Some(remaining) => remaining.saturating_sub(elapsed),
                    None => Duration::from_secs(dnssec.length_s(wait, &max_ttl_s)),
                };
                self.remaining.insert(wait, remaining);
            }
        }
    }

    pub(super) fn has_elapsed(&self, wait: Wait) -> bool {
        self.remaining.get(&wait).is_some_and(Duration::is_zero)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::records::Id;

    #[tokio::test]
    async fn progress_survives_a_restart() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(Waits::load(file.path()).remaining.is_empty());
        let remaining = HashMap::from([((Id::random(), 7), Duration::from_secs(5))]);
        let mut waits = Waits { remaining, unsaved: SAVE_INTERVAL };
        waits.save_if_due(file.path()).await;
        assert_eq!(Waits::load(file.path()).remaining, waits.remaining);
    }
}
