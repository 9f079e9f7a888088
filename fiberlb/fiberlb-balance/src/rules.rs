//! A pool's balancing and health check settings.

use std::time::Duration;

/// How a pool is balanced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    /// Who gets the next request.
    pub algorithm: Algorithm,
    /// How members are checked. Without it nobody is down.
    pub monitor: Option<Monitor>,
    /// How members are left out whose requests fail. Without it none is.
    pub ejection: Option<Ejection>,
    /// When fewer percent of the members are up, and no backup is, requests go to all of them: a part that gets through is better than
    /// none, and the few would not bear what was meant for all. With 0 there is no answer to a request for which nobody is up.
    pub up_percent_min: u8,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            algorithm: Algorithm::RoundRobin,
            monitor: None,
            ejection: Some(Ejection::default()),
            up_percent_min: 10,
        }
    }
}

/// Who gets the next request. All but [`SourceIp`](Self::SourceIp) and [`SourceIpPort`](Self::SourceIpPort) go by weight at every
/// request, these two over all clients together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    /// Octavia's `ROUND_ROBIN`: one after the other. Those with more weight have their turn more often, at even distances.
    RoundRobin,
    /// Octavia's `LEAST_CONNECTIONS`: the one that is busy with the least for its weight. Of more than 16 members, the best of four.
    LeastConnections,
    /// Octavia's `SOURCE_IP`: all requests from an address go to the same member.
    SourceIp,
    /// Octavia's `SOURCE_IP_PORT`: all requests of a connection go to the same member, on whichever machine they arrive.
    SourceIpPort,
    /// Of two members that are drawn at random, the one that is busy with less for its weight.
    TwoRandom,
}

/// How members are checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Monitor {
    /// From one check of a member to the next; Octavia's `delay`. At least 10 ms.
    pub interval: Duration,
    /// Checks in a row that succeed until a member that is down is up again; Octavia's `max_retries`.
    pub rise: u32,
    /// Checks in a row that fail until a member that is up is down; Octavia's `max_retries_down`.
    pub fall: u32,
}

impl Default for Monitor {
    fn default() -> Self {
        Self { interval: Duration::from_secs(5), rise: 2, fall: 3 }
    }
}

/// How members are left out for a while whose requests fail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ejection {
    /// Requests in a row that fail until a member is left out.
    pub failures: u32,
    /// How long the first time. Each further time is twice as long as the last one.
    pub time: Duration,
    /// How long at most. After as long a time without an ejection, the next one is a first one again.
    pub time_max: Duration,
    /// Percent of the members that may be left out at once. One always may, but never the last one that is up.
    pub percent_max: u8,
}

impl Default for Ejection {
    fn default() -> Self {
        Self {
            failures: 5,
            time: Duration::from_secs(1),
            time_max: Duration::from_secs(300),
            percent_max: 50,
        }
    }
}
