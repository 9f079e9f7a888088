//! Metrics of packets that the XDP program did not balance normally.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use fiberlb_xdp::VERDICTS;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter},
};

/// Packet counts by verdict. Clones share the counters.
#[derive(Debug, Clone, Default)]
pub(super) struct Verdicts(Arc<[AtomicU64; VERDICTS.len()]>);

impl Verdicts {
    pub(super) fn set(&self, counts: [u64; VERDICTS.len()]) {
        self.0.iter().zip(counts).for_each(|(counter, count)| counter.store(count, Relaxed));
    }
}

impl Collector for Verdicts {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let name = "fiberlb_kernel_packets";
        let help = "Packets that left the kernel fast path, by reason";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for ((verdict, is_passed), count) in VERDICTS.iter().zip(&*self.0) {
            let count = count.load(Relaxed);
            if count > 0 {
                let path = if *is_passed { "ordinary" } else { "none" };
                let labels = [("verdict", *verdict), ("path", path)];
                ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
