//! A process's connection count and limit, so that a service can warn before it refuses connections.

use std::sync::{Arc, OnceLock};

use prometheus_client::metrics::gauge::Gauge;

/// Counts the connections on all ports of a process. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct Connections {
    pub(crate) open: Gauge,
    limit: Arc<OnceLock<u32>>,
}

impl Connections {
    /// The number of open connections.
    pub fn open(&self) -> u32 {
        u32::try_from(self.open.get()).unwrap_or_default()
    }

    /// The maximum number of connections, or 0 if the process is not serving yet.
    pub fn limit(&self) -> u32 {
        self.limit.get().copied().unwrap_or_default()
    }

    pub(crate) fn set_limit(&self, per_port: u32, ports: u32) {
        // A process starts its servers only once, so the limit never changes.
        self.limit.get_or_init(|| per_port.saturating_mul(ports));
    }
}
