//! A process's connection count and limit, so that a service can warn before it refuses connections.

use std::sync::{Arc, OnceLock};

use prometheus_client::metrics::gauge::Gauge;

/// The connections at all ports of a process. Clones are of the same.
#[derive(Debug, Clone, Default)]
pub struct Connections {
    pub(crate) open: Gauge,
    limit: Arc<OnceLock<u32>>,
}

impl Connections {
    /// How many are open.
    pub fn open(&self) -> u32 {
        u32::try_from(self.open.get()).unwrap_or_default()
    }

    /// How many may be. 0: the process does not serve yet.
    pub fn limit(&self) -> u32 {
        self.limit.get().copied().unwrap_or_default()
    }

    /// Notes how many each of `ports` may have.
    pub(crate) fn bound(&self, each: u32, ports: u32) {
        // A process serves once.
        self.limit.get_or_init(|| each.saturating_mul(ports));
    }
}
