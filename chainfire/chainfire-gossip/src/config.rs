//! Gossip intervals, timeouts and fan-out.

use std::{num::NonZeroU8, time::Duration};

use foca::PeriodicParams;

use crate::{frame::SWIM_BYTES_MAX, identity::Identity};

/// Protocol timings. They may differ between nodes, but failure detection is then only as fast as the slowest
/// node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Interval between probes. Each probe targets one member.
    pub probe_period: Duration,
    /// How long to wait for an ack before probing indirectly and over TCP. At most half of `probe_period`.
    pub probe_timeout: Duration,
    /// How long a member of a cluster of ten or fewer has to refute a suspicion; larger clusters take longer,
    /// with the logarithm of their size.
    pub suspicion: Duration,
    /// Interval between gossip rounds while there are updates to spread.
    pub gossip_period: Duration,
    /// Number of members that each gossip round is sent to.
    pub gossip_fanout: u8,
    /// Number of members that indirectly probe an unresponsive member.
    pub indirect_probes: u8,
    /// Interval at which a node without known members announces itself to all seeds.
    pub join_period: Duration,
    /// Interval at which a joined node announces itself to a seed that is not a known member.
    pub seed_period: Duration,
    /// Interval between announcements to down members, which lets a partition heal.
    pub down_announce_period: Duration,
    /// Interval between requests for another member's member list.
    pub feed_period: Duration,
    /// How long failed and departed members are remembered.
    pub forget_after: Duration,
}

impl Default for Config {
    /// LAN defaults: a failure is detected within 2 s by 5 nodes and within 3.5 s by 64.
    fn default() -> Self {
        Self {
            probe_period: Duration::from_millis(250),
            probe_timeout: Duration::from_millis(80),
            suspicion: Duration::from_millis(500),
            gossip_period: Duration::from_millis(100),
            gossip_fanout: 3,
            indirect_probes: 3,
            join_period: Duration::from_secs(1),
            seed_period: Duration::from_secs(30),
            down_announce_period: Duration::from_secs(5),
            feed_period: Duration::from_secs(10),
            forget_after: Duration::from_secs(3600),
        }
    }
}

/// An invalid gossip setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// An interval or count is zero.
    #[error("{0} must not be zero")]
    Zero(&'static str),
    /// The probe timeout leaves too little time for indirect probes.
    #[error(
        "probe_timeout {timeout:?} must be at most half of probe_period {period:?}: indirect probes need the rest"
    )]
    TimeoutTooLong {
        /// The configured `probe_timeout`.
        timeout: Duration,
        /// The configured `probe_period`.
        period: Duration,
    },
    /// The advertised address has an unspecified IP or port 0.
    #[error("address {0} cannot be advertised; give one with an IP address and a port")]
    Address(std::net::SocketAddr),
}

impl Config {
    /// Validates the configuration.
    ///
    /// # Errors
    /// If an interval or count is zero, or `probe_timeout` exceeds half of `probe_period`.
    pub fn check(&self) -> Result<(), ConfigError> {
        let periods = [
            ("probe_period", self.probe_period),
            ("probe_timeout", self.probe_timeout),
            ("suspicion", self.suspicion),
            ("gossip_period", self.gossip_period),
            ("join_period", self.join_period),
            ("seed_period", self.seed_period),
            ("down_announce_period", self.down_announce_period),
            ("feed_period", self.feed_period),
            ("forget_after", self.forget_after),
            ("gossip_fanout", Duration::from_secs(self.gossip_fanout.into())),
            ("indirect_probes", Duration::from_secs(self.indirect_probes.into())),
        ];
        if let Some((name, _)) = periods.iter().find(|(_, value)| value.is_zero()) {
            return Err(ConfigError::Zero(name));
        }
        if self.probe_timeout > self.probe_period / 2 {
            return Err(ConfigError::TimeoutTooLong {
                timeout: self.probe_timeout,
                period: self.probe_period,
            });
        }
        Ok(())
    }

    /// How long a member has to refute a suspicion in a cluster of size `nodes`.
    pub(crate) fn suspicion_timeout(&self, nodes: usize) -> Duration {
        // log10, as ilog2 × 0.3.
        self.suspicion * (nodes.max(1).ilog2() * 3).max(10) / 10
    }

    /// The foca configuration for a cluster of size `nodes`.
    pub(crate) fn foca_config(&self, nodes: usize) -> foca::Config {
        let log2_nodes = nodes.max(1).ilog2();
        let periodic =
            |frequency, count| Some(PeriodicParams { frequency, num_members: nonzero(count).into() });
        foca::Config {
            probe_period: self.probe_period,
            probe_rtt: self.probe_timeout,
            num_indirect_probes: nonzero(self.indirect_probes).into(),
            max_transmissions: nonzero(u8::try_from(log2_nodes + 8).unwrap_or(u8::MAX)),
            suspect_to_down_after: self.suspicion_timeout(nodes),
            remove_down_after: Some(self.forget_after),
            max_packet_size: SWIM_PACKET,
            notify_down_members: true,
            periodic_announce: periodic(self.feed_period, 1),
            periodic_announce_to_down_members: periodic(self.down_announce_period, 2),
            periodic_gossip: periodic(self.gossip_period, self.gossip_fanout),
        }
    }
}

const SWIM_PACKET: std::num::NonZeroUsize = match std::num::NonZeroUsize::new(SWIM_BYTES_MAX) {
    Some(bytes) => bytes,
    None => std::num::NonZeroUsize::MIN,
};

fn nonzero(count: u8) -> NonZeroU8 {
    NonZeroU8::new(count).unwrap_or(NonZeroU8::MIN)
}

pub(crate) fn check_address(identity: &Identity) -> Result<(), ConfigError> {
    let addr = identity.addr;
    if addr.ip().is_unspecified() || addr.port() == 0 { Err(ConfigError::Address(addr)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_rejected() {
        assert_eq!(Config::default().check(), Ok(()));
        let zero = Config { gossip_fanout: 0, ..Config::default() };
        assert_eq!(zero.check(), Err(ConfigError::Zero("gossip_fanout")));
        let slow = Config { probe_timeout: Duration::from_millis(200), ..Config::default() };
        assert!(matches!(slow.check(), Err(ConfigError::TimeoutTooLong { .. })));
    }

    #[test]
    fn suspicion_timeout_and_retransmits_grow_with_cluster_size() {
        let small = Config::default().foca_config(5);
        let large = Config::default().foca_config(64);
        assert_eq!(small.suspect_to_down_after, Duration::from_millis(500));
        assert_eq!(large.suspect_to_down_after, Duration::from_millis(900));
        assert!(large.max_transmissions > small.max_transmissions);
    }
}
