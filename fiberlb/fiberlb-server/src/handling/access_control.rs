//! A listener's allowlist and per-client rate limits.
//!
//! All workers of a node share the counters, which are preserved when the limits change.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    ptr,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{cidr::Cidr, client_table::ClientTable, metadata::handling::HandlingRecord};

const SECOND: Duration = Duration::from_secs(1);
/// The most clients whose request rate is tracked. Beyond that, the least recently active are evicted.
const CLIENTS_MAX: usize = 65_536;
/// Up to this multiple of a client's connection limit, excess connections get an error response. Beyond it,
/// they are not admitted at all.
const HARD_LIMIT_FACTOR: u32 = 2;

/// The access rules of a listener that has an allowlist or per-client limits.
#[derive(Debug)]
pub(crate) struct AccessControl {
    /// The allowed networks. An empty list allows all.
    allowed: Vec<Cidr>,
    /// Requests per second for each client. 0 means unlimited.
    requests_max: u32,
    /// Concurrent connections for each client. 0 means unlimited.
    connections_max: u32,
    counters: Arc<ClientCounters>,
}

/// A listener's per-client request and connection counters.
#[derive(Debug)]
struct ClientCounters {
    started_at: Instant,
    /// Each client's theoretical arrival time for rate limiting, relative to `started_at`.
    requests: ClientTable<Duration>,
    /// Open connections by client. Clients without any have no entry.
    connections: Mutex<HashMap<IpAddr, u32>>,
}

/// Counts a connection against its client's limit until dropped.
#[derive(Debug, Default)]
pub(crate) struct ClientPermit {
    counter: Option<(Arc<ClientCounters>, IpAddr)>,
    /// The client has too many connections already.
    pub(crate) is_over_limit: bool,
}

impl ClientPermit {
    /// A connection that is already open, but whose requests are refused.
    pub(crate) fn refused() -> Self {
        Self { counter: None, is_over_limit: true }
    }

    /// Returns a permit for one of several concurrent requests on this connection. It is not counted
    /// separately.
    pub(crate) fn for_stream(&self) -> Self {
        Self { counter: None, is_over_limit: self.is_over_limit }
    }
}

/// Compares by pointer identity.
impl PartialEq for AccessControl {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}

impl Eq for AccessControl {}

impl AccessControl {
    /// Builds the rules for `record`, keeping the counters of `previous`. Returns `None` if the record has no
    /// restrictions.
    pub(super) fn from_record(previous: Option<&Arc<Self>>, record: &HandlingRecord) -> Option<Arc<Self>> {
        let HandlingRecord { allowed_cidrs, client_requests_max, client_connections_max, .. } = record;
        let requests_max = *client_requests_max;
        let connections_max = *client_connections_max;
        if !record.restricts_clients() {
            return None;
        }
        let is_same = |previous: &&Arc<Self>| {
            previous.allowed == *allowed_cidrs
                && (previous.requests_max, previous.connections_max) == (requests_max, connections_max)
        };
        if let Some(unchanged) = previous.filter(is_same) {
            return Some(Arc::clone(unchanged));
        }
        let counters = previous
            .map_or_else(|| Arc::new(ClientCounters::new()), |previous| Arc::clone(&previous.counters));
        Some(Arc::new(Self { allowed: allowed_cidrs.clone(), requests_max, connections_max, counters }))
    }

    /// True if the allowlist permits this address.
    pub(crate) fn allows(&self, client: IpAddr) -> bool {
        self.allowed.is_empty() || self.allowed.iter().any(|cidr| cidr.contains(client))
    }

    /// Admits a new connection, or returns `None` to reject it.
    pub(super) fn admit(&self, client: IpAddr) -> Option<ClientPermit> {
        if !self.allows(client) {
            return None;
        }
        if self.connections_max == 0 {
            return Some(ClientPermit::default());
        }
        let client = client_key(client);
        let mut connections = self.counters.connections.lock();
        let count = connections.entry(client).or_default();
        if *count >= self.connections_max.saturating_mul(HARD_LIMIT_FACTOR) {
            return None;
        }
        *count += 1;
        let is_over_limit = *count > self.connections_max;
        Some(ClientPermit { counter: Some((Arc::clone(&self.counters), client)), is_over_limit })
    }

    /// Counts a request against the client's rate limit. Returns false if the limit is exceeded.
    pub(crate) fn admit_request(&self, client: IpAddr) -> bool {
        self.requests_max == 0 || {
            let now = self.counters.started_at.elapsed();
            let consume = |due: &mut Duration| try_consume(due, now, self.requests_max);
            self.counters.requests.update(client_key(client), Duration::ZERO, consume)
        }
    }
}

impl ClientCounters {
    fn new() -> Self {
        Self {
            started_at: Instant::now(),
            requests: ClientTable::new(CLIENTS_MAX),
            connections: Mutex::default(),
        }
    }
}

impl Drop for ClientPermit {
    fn drop(&mut self) {
        let Some((counters, client)) = &self.counter else { return };
        let mut connections = counters.connections.lock();
        if let Some(count) = connections.get_mut(client) {
            *count -= 1;
            if *count == 0 {
                connections.remove(client);
            }
        }
    }
}

/// Returns the address under which a client is counted. IPv6 clients are grouped by /64, because one client
/// controls the whole prefix.
pub(super) fn client_key(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX))),
        address => address,
    }
}

/// Admits one request by the generic cell rate algorithm (ITU-T I.371), with a burst of one second's
/// requests. `due` is the client's theoretical arrival time.
fn try_consume(due: &mut Duration, now: Duration, requests_max: u32) -> bool {
    let next = (*due).max(now) + SECOND / requests_max;
    let is_admitted = next <= now + SECOND;
    if is_admitted {
        *due = next;
    }
    is_admitted
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    #[test]
    fn rate_limit_is_enforced_and_admits_conforming_clients() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let limit = random.random_range(1..500_u32);
            let mut due = Duration::ZERO;
            let mut now = Duration::ZERO;
            let mut admitted = 0_u32;
            for _ in 0..2_000 {
                now += Duration::from_micros(random.random_range(0..20_000));
                admitted += u32::from(try_consume(&mut due, now, limit));
                let allowance = f64::from(limit) * (now.as_secs_f64() + 1.0);
                assert!(f64::from(admitted) <= allowance + 1.0, "seed {seed}: {admitted} in {now:?}");
            }
            let mut due = Duration::ZERO;
            let pause = SECOND / limit + Duration::from_nanos(1);
            assert!((0..1_000).all(|number| try_consume(&mut due, pause * number, limit)), "seed {seed}");
            let burst = (0..2_000).filter(|_| try_consume(&mut due, SECOND * 5_000, limit)).count();
            assert_eq!(burst, limit as usize, "seed {seed}");
        }
    }

    fn access_control(
        previous: Option<&Arc<AccessControl>>,
        client_connections_max: u32,
    ) -> Arc<AccessControl> {
        let allowed_cidrs = vec!["10.0.0.0/8".parse().unwrap(), "fd00::/8".parse().unwrap()];
        let record = HandlingRecord { allowed_cidrs, client_connections_max, ..HandlingRecord::default() };
        AccessControl::from_record(previous, &record).unwrap()
    }

    #[test]
    fn connections_count_until_they_end() {
        let first = access_control(None, 1);
        let admit = |access: &AccessControl, client: &str| access.admit(client.parse().unwrap());
        assert!(admit(&first, "192.0.2.7").is_none());
        let within_limit = admit(&first, "10.0.0.1").unwrap();
        let over_limit = admit(&first, "::ffff:10.0.0.1").unwrap();
        assert!(
            !within_limit.is_over_limit && over_limit.is_over_limit && admit(&first, "10.0.0.1").is_none()
        );
        assert!(!admit(&first, "10.0.0.2").unwrap().is_over_limit);
        let second = access_control(Some(&first), 2);
        assert!(admit(&second, "10.0.0.1").unwrap().is_over_limit, "counts survive a change of limits");
        drop((within_limit, over_limit));
        assert!(first.counters.connections.lock().is_empty());
        let neighbours = ["fd00::1", "fd00::2"].map(|client| admit(&first, client).unwrap().is_over_limit);
        assert_eq!(neighbours, [false; 2], "each permit is dropped before the next connection");
        let _permit = admit(&first, "fd00::1");
        assert!(admit(&first, "fd00::2").unwrap().is_over_limit, "one /64 counts as one client");
        assert!(Arc::ptr_eq(&access_control(Some(&second), 2), &second));
    }
}
