//! The heartbeat that nodes exchange ten times a second, with the addresses that they hold. Pure.
//!
//! A beat is JSON behind its length, since Ethernet makes short frames longer. A later program may add fields.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// Addresses in one beat, so that it fits into a frame.
const ADDRESSES_MAX: usize = 8;

/// One beat of a machine. If it has many addresses, several beats say so.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Heartbeat {
    /// Machines of other clouds may be on the same network.
    pub(super) cloud: String,
    pub(super) machine: String,
    pub(super) held: Vec<Claim>,
    /// What the machine had until now.
    pub(super) left: Vec<IpAddr>,
}

/// An address that a machine has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) address: IpAddr,
    /// ChainFire says so as well.
    pub(super) is_leased: bool,
}

impl Heartbeat {
    /// Of a machine that has nothing.
    pub(super) fn new(cloud: &str, machine: &str) -> Self {
        Self { cloud: cloud.to_owned(), machine: machine.to_owned(), held: Vec::new(), left: Vec::new() }
    }

    /// The same in as many beats as are needed; one at least.
    pub(super) fn split(&self) -> Vec<Self> {
        let count = self.held.len().max(self.left.len()).div_ceil(ADDRESSES_MAX).max(1);
        let (mut held, mut left) = (self.held.chunks(ADDRESSES_MAX), self.left.chunks(ADDRESSES_MAX));
        let part = |_number| Self {
            held: held.next().unwrap_or_default().to_vec(),
            left: left.next().unwrap_or_default().to_vec(),
            ..Self::new(&self.cloud, &self.machine)
        };
        (0..count).map(part).collect()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        // Texts and addresses can always be written.
        let text = serde_json::to_vec(self).unwrap_or_default();
        let length = u16::try_from(text.len()).unwrap_or_default();
        [&length.to_be_bytes()[..], &text].concat()
    }

    /// `None`: it is no beat.
    pub(super) fn decode(data: &[u8]) -> Option<Self> {
        let (length, text) = data.split_first_chunk()?;
        serde_json::from_slice(text.get(..usize::from(u16::from_be_bytes(*length)))?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beat_is_read_back_from_a_frame_that_was_made_longer() {
        let claim = Claim { address: "fd00::1".parse().unwrap(), is_leased: true };
        let beat = Heartbeat { held: vec![claim], ..Heartbeat::new("photon", "host-1") };
        let mut data = beat.encode();
        data.extend([0; 40]);
        assert_eq!(Heartbeat::decode(&data), Some(beat));
        for wrong in [&b""[..], b"\0", b"\xff\xff{}", b"\0\x02{}"] {
            assert_eq!(Heartbeat::decode(wrong), None);
        }
    }

    #[test]
    fn beats_of_a_machine_with_many_addresses_fit_into_frames() {
        let address = "fd00:ffff:ffff:ffff:ffff:ffff:ffff:ffff".parse().unwrap();
        let held = vec![Claim { address, is_leased: false }; 20];
        let beat =
            Heartbeat { held, left: vec![address; 20], ..Heartbeat::new(&"c".repeat(63), &"m".repeat(253)) };
        let parts = beat.split();
        assert_eq!(parts.iter().map(|part| part.held.len()).collect::<Vec<_>>(), [8, 8, 4]);
        assert!(parts.iter().all(|part| part.encode().len() <= 1_500));
        assert_eq!(Heartbeat::new("photon", "host-1").split().len(), 1);
    }
}
