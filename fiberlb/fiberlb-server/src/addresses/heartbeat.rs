//! The heartbeat that nodes exchange ten times a second, with the addresses that they hold. Does no I/O.
//!
//! A heartbeat is JSON with a length prefix, because Ethernet pads short frames. Later releases may add
//! fields.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The maximum length of each address list, so that a heartbeat fits into one frame.
const ADDRESSES_MAX: usize = 8;

/// A node's heartbeat. A node with many addresses splits it into several.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Heartbeat {
    /// The cluster's name. Nodes of other clusters may share the network.
    pub(super) cloud: String,
    pub(super) machine: String,
    pub(super) held: Vec<Claim>,
    /// The addresses that the node has just released.
    pub(super) left: Vec<IpAddr>,
}

/// An address that a node holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) address: IpAddr,
    /// Whether the node also holds the address's lease in ChainFire.
    pub(super) is_leased: bool,
}

impl Heartbeat {
    /// A heartbeat without addresses.
    pub(super) fn new(cloud: &str, node: &str) -> Self {
        Self { cloud: cloud.to_owned(), machine: node.to_owned(), held: Vec::new(), left: Vec::new() }
    }

    /// Splits the heartbeat into one or more that each fit into a frame.
    pub(super) fn split(&self) -> Vec<Self> {
        let count = self.held.len().max(self.left.len()).div_ceil(ADDRESSES_MAX).max(1);
        let mut held = self.held.chunks(ADDRESSES_MAX);
        let mut released = self.left.chunks(ADDRESSES_MAX);
        let part = |_number| Self {
            held: held.next().unwrap_or_default().to_vec(),
            left: released.next().unwrap_or_default().to_vec(),
            ..Self::new(&self.cloud, &self.machine)
        };
        (0..count).map(part).collect()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        // Serializing strings and addresses cannot fail.
        let text = serde_json::to_vec(self).unwrap_or_default();
        let length = u16::try_from(text.len()).unwrap_or_default();
        [&length.to_be_bytes()[..], &text].concat()
    }

    /// Returns `None` if `data` is not a valid heartbeat.
    pub(super) fn decode(data: &[u8]) -> Option<Self> {
        let (length, text) = data.split_first_chunk()?;
        serde_json::from_slice(text.get(..usize::from(u16::from_be_bytes(*length)))?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decode_ignores_frame_padding() {
        let claim = Claim { address: "fd00::1".parse().unwrap(), is_leased: true };
        let heartbeat = Heartbeat { held: vec![claim], ..Heartbeat::new("photon", "host-1") };
        let mut data = heartbeat.encode();
        data.extend([0; 40]);
        assert_eq!(Heartbeat::decode(&data), Some(heartbeat));
        for invalid in [&b""[..], b"\0", b"\xff\xff{}", b"\0\x02{}"] {
            assert_eq!(Heartbeat::decode(invalid), None);
        }
    }

    #[test]
    fn split_heartbeats_fit_into_frames() {
        let address = "fd00:ffff:ffff:ffff:ffff:ffff:ffff:ffff".parse().unwrap();
        let held = vec![Claim { address, is_leased: false }; 20];
        let heartbeat =
            Heartbeat { held, left: vec![address; 20], ..Heartbeat::new(&"c".repeat(63), &"m".repeat(253)) };
        let parts = heartbeat.split();
        assert_eq!(parts.iter().map(|part| part.held.len()).collect::<Vec<_>>(), [8, 8, 4]);
        assert!(parts.iter().all(|part| part.encode().len() <= 1_500));
        assert_eq!(Heartbeat::new("photon", "host-1").split().len(), 1);
    }
}
