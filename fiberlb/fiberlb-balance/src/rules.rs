//! A pool's balancing and health check settings.

use std::time::Duration;

/// How a pool is balanced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    /// The member selection algorithm.
    pub algorithm: Algorithm,
    /// Active health checks. Without them, no member is ever marked down.
    pub monitor: Option<Monitor>,
    /// Passive ejection of members whose requests fail. `None` disables it.
    pub ejection: Option<Ejection>,
    /// If less than this percentage of members is up and no backup is up, the pool fails open and sends
    /// requests to all members. Partial service is better than none, and the few healthy members could not
    /// carry the full load. With 0, the pool fails closed: requests fail if no member is up.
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

/// A member selection algorithm. [`SourceIp`](Self::SourceIp) and [`SourceIpPort`](Self::SourceIpPort) apply
/// weights across the set of clients. The others apply them per request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    /// Octavia's `ROUND_ROBIN`: weighted round robin, with each member's turns evenly spaced.
    RoundRobin,
    /// Octavia's `LEAST_CONNECTIONS`: the member with the lowest load relative to its weight. With more than
    /// 16 members, the best of four samples.
    LeastConnections,
    /// Octavia's `SOURCE_IP`: all requests from an address go to the same member.
    SourceIp,
    /// Octavia's `SOURCE_IP_PORT`: all requests of a connection go to the same member, on every node.
    SourceIpPort,
    /// Power of two choices: of two random members, the one with the lower load relative to its weight.
    TwoRandom,
}

/// Settings for active health checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Monitor {
    /// The time between two checks of a member (Octavia's `delay`). At least 10 ms.
    pub interval: Duration,
    /// The consecutive successful checks needed to mark a member up (Octavia's `max_retries`).
    pub rise: u32,
    /// The consecutive failed checks needed to mark a member down (Octavia's `max_retries_down`).
    pub fall: u32,
}

impl Default for Monitor {
    fn default() -> Self {
        Self { interval: Duration::from_secs(5), rise: 2, fall: 3 }
    }
}

/// Settings for temporarily ejecting members whose requests fail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ejection {
    /// The number of consecutive failed requests that ejects a member.
    pub failures: u32,
    /// The duration of the first ejection. It doubles with each further one.
    pub time: Duration,
    /// The maximum duration of an ejection. The backoff resets after this much time without one.
    pub time_max: Duration,
    /// The maximum percentage of members that are ejected at once. One ejection is always allowed, except of
    /// the last healthy member.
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
