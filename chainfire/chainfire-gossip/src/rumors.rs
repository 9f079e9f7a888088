//! The broadcast queue: piggybacks each metadata update on a bounded number of outgoing packets.

use std::collections::BTreeMap;

use crate::{frame::Record, identity::NodeId};

/// Maximum number of queued records. On overflow the most transmitted one is dropped; peers that miss it
/// request it from its node.
const RUMORS_MAX: usize = 256;

#[derive(Debug)]
struct Rumor {
    bytes: Vec<u8>,
    transmissions_left: u32,
}

/// The latest record of each node, until its transmissions are used up.
#[derive(Debug, Default)]
pub(crate) struct Rumors(BTreeMap<NodeId, Rumor>);

impl Rumors {
    /// Queues `record` for `transmissions` packets, replacing any queued record of the same node.
    pub(crate) fn add(&mut self, record: &Record, transmissions: u32) {
        let mut bytes = Vec::new();
        record.put(&mut bytes);
        self.0.insert(record.node, Rumor { bytes, transmissions_left: transmissions });
        if self.0.len() > RUMORS_MAX {
            let stale =
                self.0.iter().min_by_key(|(_, rumor)| rumor.transmissions_left).map(|(node, _)| *node);
            stale.into_iter().for_each(|node| drop(self.0.remove(&node)));
        }
    }

    /// Returns the encoded records that fit in `capacity` bytes, least transmitted first.
    pub(crate) fn take(&mut self, capacity: usize) -> Vec<u8> {
        let mut out = Vec::new();
        if self.0.is_empty() {
            return out;
        }
        let mut order = self.0.iter_mut().map(|(_, rumor)| rumor).collect::<Vec<_>>();
        order.sort_by_key(|rumor| std::cmp::Reverse(rumor.transmissions_left));
        for rumor in order {
            if out.len() + rumor.bytes.len() <= capacity {
                out.extend_from_slice(&rumor.bytes);
                rumor.transmissions_left -= 1;
            }
        }
        self.0.retain(|_, rumor| rumor.transmissions_left > 0);
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{frame::MetadataVersion, metadata::Metadata};

    fn record(node: u64) -> Record {
        let metadata = Metadata::new("n", "", vec![], vec![]).unwrap();
        Record { node: NodeId(node), stamp: MetadataVersion::default(), metadata }
    }

    #[test]
    fn take_respects_capacity_and_transmission_count() {
        let mut rumors = Rumors::default();
        rumors.add(&record(1), 2);
        rumors.add(&record(2), 3);
        let length = 27;
        assert_eq!(rumors.take(length - 1), [0_u8; 0]);
        assert_eq!(rumors.take(length).len(), length, "the least transmitted record comes first");
        assert_eq!((0..4).map(|_| rumors.take(1000).len() / length).sum::<usize>(), 4);
    }

    #[test]
    fn queue_is_bounded() {
        let mut rumors = Rumors::default();
        (0..1000).for_each(|node| rumors.add(&record(node), 5));
        assert_eq!(rumors.0.len(), RUMORS_MAX);
    }
}
