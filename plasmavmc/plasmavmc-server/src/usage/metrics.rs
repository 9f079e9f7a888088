//! Exports the latest samples to Prometheus. An instance has series only while it runs on this node.

use std::fmt;

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _, MetricEncoder},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

use super::{NodeUsage, meter::Measurement};

/// A metric's name after `plasmavmc_instance_` or `plasmavmc_node_`, its help text, type and value.
type Family = (&'static str, &'static str, MetricType, fn(&Measurement) -> f64);

const FAMILIES: [Family; 7] = [
    ("cpu_seconds", "CPU time", MetricType::Counter, |sample| sample.totals.cpu_ms[0] / 1_000.0),
    ("memory_used_bytes", "Memory in use", MetricType::Gauge, |sample| sample.memory_bytes),
    ("disk_read_bytes", "Bytes read from disks", MetricType::Counter, |sample| sample.totals.disks[0]),
    ("disk_written_bytes", "Bytes written to disks", MetricType::Counter, |sample| sample.totals.disks[1]),
    ("disk_operations", "Disk reads and writes", MetricType::Counter, |sample| sample.totals.disks[2]),
    ("network_received_bytes", "Bytes received", MetricType::Counter, |sample| sample.totals.interfaces[0]),
    ("network_sent_bytes", "Bytes sent", MetricType::Counter, |sample| sample.totals.interfaces[1]),
];

impl Collector for NodeUsage {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(round) = self.current_round() else { return Ok(()) };
        let instances = self.current_instances(&round);
        for (name, help, kind, value) in FAMILIES {
            let node_name = format!("plasmavmc_node_{name}");
            encode_value(value(&round.node), kind, encoder.encode_descriptor(&node_name, help, None, kind)?)?;
            let instance_name = format!("plasmavmc_instance_{name}");
            let mut family = encoder.encode_descriptor(&instance_name, help, None, kind)?;
            for (instance, measurement) in &instances {
                // Prometheus reserves the label `instance` for the scraped process.
                let labels = [
                    ("instance_id", instance.id.to_string()),
                    ("name", instance.record().name.clone()),
                    ("project", instance.project().to_owned()),
                ];
                encode_value(value(measurement), kind, family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

fn encode_value(value: f64, kind: MetricType, encoder: MetricEncoder<'_>) -> fmt::Result {
    match kind {
        MetricType::Counter => ConstCounter::new(value).encode(encoder),
        _ => ConstGauge::new(value).encode(encoder),
    }
}
