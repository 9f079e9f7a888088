//! The simulated network. Packet loss drops datagrams and delays streams.

use std::time::Duration;

use rand::{RngExt as _, rngs::StdRng};

/// Number of datagrams queued for a frozen node. Further ones are dropped, as by a full socket buffer.
pub(crate) const INBOX_MAX: usize = 256;

/// A network fault.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Block {
    /// Partitions the first N nodes from the rest.
    Split(usize),
    /// Blocks all gossip to and from a node.
    Gossip(usize),
    /// Blocks only UDP to and from a node.
    Datagrams(usize),
}

/// The network's loss rate and current fault.
#[derive(Debug)]
pub(crate) struct Net {
    loss_percent: u32,
    pub(crate) block: Option<Block>,
    pub(crate) rng: StdRng,
}

impl Net {
    pub(crate) fn new(loss_percent: u32, rng: StdRng) -> Self {
        Self { loss_percent, block: None, rng }
    }

    pub(crate) fn passes(&self, from: usize, to: usize, is_stream: bool) -> bool {
        match self.block {
            None => true,
            Some(Block::Split(first)) => (from < first) == (to < first),
            Some(Block::Gossip(node)) => from != node && to != node,
            Some(Block::Datagrams(node)) => is_stream || (from != node && to != node),
        }
    }

    pub(crate) fn should_replay(&mut self) -> bool {
        self.rng.random_range(0..100) == 0
    }

    pub(crate) fn should_drop(&mut self) -> bool {
        self.rng.random_range(0..100) < self.loss_percent
    }

    /// A random latency: usually under a millisecond, but much longer for 1 % of packets.
    pub(crate) fn delay(&mut self) -> Duration {
        let slow = self.rng.random_range(0..100) == 0;
        Duration::from_micros(self.rng.random_range(if slow { 5_000..30_000 } else { 100..900 }))
    }

    /// A datagram's latency, or `None` if it is lost.
    pub(crate) fn datagram(&mut self) -> Option<Duration> {
        if self.should_drop() { None } else { Some(self.delay()) }
    }

    /// The duration of a TCP handshake. A lost packet costs one second (Linux, RFC 6298 §2.1).
    pub(crate) fn handshake(&mut self) -> Duration {
        self.delay_with_retransmits(Duration::from_secs(1))
            + self.delay_with_retransmits(Duration::from_secs(1))
    }

    /// The latency on an open stream. Retransmission starts at 200 ms and doubles with each loss.
    pub(crate) fn stream(&mut self) -> Duration {
        self.delay_with_retransmits(Duration::from_millis(200))
    }

    fn delay_with_retransmits(&mut self, mut timeout: Duration) -> Duration {
        let mut delay = self.delay();
        while self.should_drop() {
            delay += timeout;
            timeout *= 2;
        }
        delay
    }
}
