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

/// Clones are of the same numbers.
#[derive(Debug, Clone, Default)]
pub(super) struct Verdicts(Arc<[AtomicU64; VERDICTS.len()]>);

impl Verdicts {
    pub(super) fn set(&self, counts: [u64; VERDICTS.len()]) {
        self.0.iter().zip(counts).for_each(|(place, count)| place.store(count, Relaxed));
    }
}

impl Collector for Verdicts {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let (name, help) = ("fiberlb_kernel_packets", "Packets that left the kernel fast path, by reason");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for ((verdict, goes_on), count) in VERDICTS.iter().zip(&*self.0) {
            let count = count.load(Relaxed);
            if count > 0 {
                let path = if *goes_on { "ordinary" } else { "none" };
                let labels = [("verdict", *verdict), ("path", path)];
                ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
