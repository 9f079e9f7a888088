//! Packets that the program has dropped, by why, for Prometheus.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use prismnet_fabric::REASONS;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter},
};

/// Clones are of the same numbers.
#[derive(Debug, Clone, Default)]
pub(super) struct Drops(Arc<[AtomicU64; REASONS.len()]>);

impl Drops {
    pub(super) fn set(&self, counts: [u64; REASONS.len()]) {
        self.0.iter().zip(counts).for_each(|(place, count)| place.store(count, Relaxed));
    }
}

impl Collector for Drops {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let (name, help) = ("prismnet_dropped_packets", "Dropped packets, by reason");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for ((_, reason), count) in REASONS.iter().zip(&*self.0) {
            let count = ConstCounter::new(count.load(Relaxed));
            count.encode(family.encode_family(&[("reason", *reason)])?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::{encoding::text::encode, registry::Registry};

    use super::*;

    #[test]
    fn manual_says_what_to_do_about_each_reason() {
        let manual = include_str!("../../../../docs/guides/prismnet.md");
        for (_, reason) in REASONS {
            let is_told = |line: &str| line.starts_with("| `") && line.contains(&format!("`{reason}`"));
            assert!(manual.lines().any(is_told), "{reason}");
        }
    }

    #[test]
    fn dashboard_shows_them() {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(Drops::default()));
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        let named =
            text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split('{').next());
        let dashboard = include_str!("../../../../nix/monitoring/prismnet-dashboard.json");
        assert_eq!(named.filter(|name| dashboard.contains(name)).count(), REASONS.len());
    }
}
