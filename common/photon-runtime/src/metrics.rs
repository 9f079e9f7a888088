//! The process's Prometheus registry.
//!
//! Metrics are named `<service>_<thing>_<unit>[_total]`; [`Metrics::register`] adds the prefix. Only the
//! values are stored, and the text is rendered for each scrape.

use std::{
    fmt, fs,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{SystemTime, UNIX_EPOCH},
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _, text},
    metrics::{MetricType, gauge::ConstGauge},
    registry::Registry,
};

/// The metrics registry of the process. Clones share the state.
#[derive(Clone)]
pub struct Metrics {
    service: &'static str,
    registry: Arc<Mutex<Registry>>,
}

impl Metrics {
    /// Creates a registry with the standard `process_*` metrics.
    pub fn new(service: &'static str) -> Self {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(ProcessMetrics { started_at: SystemTime::now() }));
        Self { service, registry: Arc::new(Mutex::new(registry)) }
    }

    /// Registers metrics whose names get the prefix `<service>_`.
    pub fn register<T>(&self, register: impl FnOnce(&mut Registry) -> T) -> T {
        // Metric names cannot contain hyphens.
        register(self.registry().sub_registry_with_prefix(self.service.replace('-', "_")))
    }

    /// Registers metrics and collectors without the service prefix.
    pub fn register_unprefixed<T>(&self, register: impl FnOnce(&mut Registry) -> T) -> T {
        register(&mut self.registry())
    }

    /// All metrics as OpenMetrics text.
    ///
    /// # Errors
    /// When a collector fails to encode its metrics.
    pub fn encode(&self) -> Result<String, fmt::Error> {
        let mut out = String::new();
        text::encode(&mut out, &self.registry())?;
        Ok(out)
    }

    fn registry(&self) -> MutexGuard<'_, Registry> {
        // Registering appends to lists; a panic half-way leaves a shorter list, not a broken one.
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").field("service", &self.service).finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct ProcessMetrics {
    started_at: SystemTime,
}

impl Collector for ProcessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let start_time_s =
            self.started_at.duration_since(UNIX_EPOCH).map(|since| since.as_secs_f64()).unwrap_or_default();
        let mut gauge = |name: &str, help: &str, value: f64| {
            ConstGauge::new(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
        };
        gauge("process_start_time_seconds", "When the process started, in seconds since 1970", start_time_s)?;
        let entries = fs::read_dir("/proc/self/fd").ok();
        let open_fds = entries.and_then(|entries| u32::try_from(entries.count()).ok());
        for (name, help, value) in [
            ("process_resident_memory_bytes", "Resident memory size", resident_bytes()),
            ("process_open_fds", "Open files and connections", open_fds.map(f64::from)),
            ("process_max_fds", "Maximum number of open file descriptors", max_fds()),
        ] {
            value.map_or(Ok(()), |value| gauge(name, help, value))?;
        }
        Ok(())
    }
}

/// Returns the soft limit on open files (proc_pid_limits(5)).
fn max_fds() -> Option<f64> {
    let limits = fs::read_to_string("/proc/self/limits").ok()?;
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Reads the resident memory size from `/proc/self/status`, which reports KiB regardless of the page size.
fn resident_bytes() -> Option<f64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: f64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1_024.0)
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::counter::Counter;

    use super::*;

    #[test]
    fn encodes_process_and_prefixed_service_metrics() {
        let metrics = Metrics::new("flaredb");
        let writes = Counter::<u64>::default();
        metrics.register(|registry| registry.register("writes", "Writes", writes.clone()));
        writes.inc_by(3);
        let text = metrics.encode().unwrap();
        for line in [
            "flaredb_writes_total 3",
            "process_start_time_seconds 1",
            "process_resident_memory_bytes ",
            "process_open_fds ",
        ] {
            assert!(text.contains(line), "{line} not in\n{text}");
        }
    }
}
