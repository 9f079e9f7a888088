//! A listener's allowlist and per-client rate limits.
//!
//! All workers of a machine count together. What they count goes on when the limits change.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    ptr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use crate::{cidr::Cidr, memory::Memory, metadata::handling::HandlingRecord};

const SECOND: Duration = Duration::from_secs(1);
/// Clients whose requests are counted. With more of them, those are forgotten that have asked for nothing for the longest time.
const CLIENTS_MAX: usize = 65_536;
/// How often a client may have more connections than it may. Those are told so, and others are not even let in.
const TOLD_TIMES: u32 = 2;

/// The rules of a listener that does not let in everybody, or not for everything.
#[derive(Debug)]
pub(crate) struct Entry {
    /// None: from everywhere.
    allowed: Vec<Cidr>,
    /// Of each client in a second; 0: any number.
    requests_max: u32,
    /// Of each client at the same time; 0: any number.
    connections_max: u32,
    crowd: Arc<Crowd>,
}

/// What the clients of a listener do.
#[derive(Debug)]
struct Crowd {
    began: Instant,
    /// Until when each has used up what it may ask for, from the beginning on.
    requests: Memory<Duration>,
    /// Only of those that have some.
    connections: Mutex<HashMap<IpAddr, u32>>,
}

/// A client's connection. It counts until this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Guest {
    counted: Option<(Arc<Crowd>, IpAddr)>,
    /// The client has too many connections already.
    pub(crate) is_surplus: bool,
}

impl Guest {
    /// A connection that is already open, but whose requests are refused.
    pub(crate) fn refused() -> Self {
        Self { counted: None, is_surplus: true }
    }

    /// One of many requests at the same time, which all count as the connection that they come by.
    pub(crate) fn beside(&self) -> Self {
        Self { counted: None, is_surplus: self.is_surplus }
    }
}

/// Two are equal if they are one.
impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}

impl Eq for Entry {}

impl Entry {
    /// The rules of a record; `None`: everybody gets in. `before` is what the same listener had until now.
    pub(super) fn next(before: Option<&Arc<Self>>, record: &HandlingRecord) -> Option<Arc<Self>> {
        let HandlingRecord { allowed_cidrs, client_requests_max, client_connections_max, .. } = record;
        let (requests_max, connections_max) = (*client_requests_max, *client_connections_max);
        if allowed_cidrs.is_empty() && requests_max == 0 && connections_max == 0 {
            return None;
        }
        let is_same = |before: &&Arc<Self>| {
            before.allowed == *allowed_cidrs
                && (before.requests_max, before.connections_max) == (requests_max, connections_max)
        };
        if let Some(same) = before.filter(is_same) {
            return Some(Arc::clone(same));
        }
        let crowd = before.map_or_else(|| Arc::new(Crowd::new()), |before| Arc::clone(&before.crowd));
        Some(Arc::new(Self { allowed: allowed_cidrs.clone(), requests_max, connections_max, crowd }))
    }

    /// Whether clients may come from there.
    pub(crate) fn allows(&self, client: IpAddr) -> bool {
        self.allowed.is_empty() || self.allowed.iter().any(|cidr| cidr.contains(client))
    }

    /// A client has connected; `None`: it is not let in.
    pub(super) fn enter(&self, client: IpAddr) -> Option<Guest> {
        if !self.allows(client) {
            return None;
        }
        if self.connections_max == 0 {
            return Some(Guest::default());
        }
        let client = party(client);
        let mut connections = self.crowd.connections();
        let count = connections.entry(client).or_default();
        if *count >= self.connections_max.saturating_mul(TOLD_TIMES) {
            return None;
        }
        *count += 1;
        let is_surplus = *count > self.connections_max;
        Some(Guest { counted: Some((Arc::clone(&self.crowd), client)), is_surplus })
    }

    /// Whether a client may ask for one more thing now.
    pub(crate) fn takes_request(&self, client: IpAddr) -> bool {
        self.requests_max == 0 || {
            let now = self.crowd.began.elapsed();
            let take = |due: &mut Duration| take(due, now, self.requests_max);
            self.crowd.requests.change(party(client), Duration::ZERO, take)
        }
    }
}

impl Crowd {
    fn new() -> Self {
        Self { began: Instant::now(), requests: Memory::new(CLIENTS_MAX), connections: Mutex::default() }
    }

    fn connections(&self) -> MutexGuard<'_, HashMap<IpAddr, u32>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        let Some((crowd, client)) = &self.counted else { return };
        let mut connections = crowd.connections();
        if let Some(count) = connections.get_mut(client) {
            *count -= 1;
            if *count == 0 {
                connections.remove(client);
            }
        }
    }
}

/// As whom a client counts. Whoever has an address of IPv6 has all that begin with the same 64 bits.
fn party(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX))),
        address => address,
    }
}

/// Takes one request off what a client may send: as many at once as in a second, and then one after the other (ITU-T I.371, the generic cell
/// rate algorithm). `due` is when it could have sent all that it has sent.
fn take(due: &mut Duration, now: Duration, requests_max: u32) -> bool {
    let next = (*due).max(now) + SECOND / requests_max;
    let is_taken = next <= now + SECOND;
    if is_taken {
        *due = next;
    }
    is_taken
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    #[test]
    fn nobody_gets_more_than_the_limit_and_who_keeps_to_it_gets_all() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let limit = random.random_range(1..500_u32);
            let (mut due, mut now, mut taken) = (Duration::ZERO, Duration::ZERO, 0_u32);
            for _ in 0..2_000 {
                now += Duration::from_micros(random.random_range(0..20_000));
                taken += u32::from(take(&mut due, now, limit));
                let most = f64::from(limit) * (now.as_secs_f64() + 1.0);
                assert!(f64::from(taken) <= most + 1.0, "seed {seed}: {taken} in {now:?}");
            }
            let (mut due, pause) = (Duration::ZERO, SECOND / limit + Duration::from_nanos(1));
            assert!((0..1_000).all(|number| take(&mut due, pause * number, limit)), "seed {seed}");
            let at_once = (0..2_000).filter(|_| take(&mut due, SECOND * 5_000, limit)).count();
            assert_eq!(at_once, limit as usize, "seed {seed}");
        }
    }

    fn entry(before: Option<&Arc<Entry>>, client_connections_max: u32) -> Arc<Entry> {
        let allowed_cidrs = vec!["10.0.0.0/8".parse().unwrap(), "fd00::/8".parse().unwrap()];
        let record = HandlingRecord { allowed_cidrs, client_connections_max, ..HandlingRecord::default() };
        Entry::next(before, &record).unwrap()
    }

    #[test]
    fn connections_count_until_they_end() {
        let first = entry(None, 1);
        let enter = |entry: &Entry, client: &str| entry.enter(client.parse().unwrap());
        assert!(enter(&first, "192.0.2.7").is_none());
        let one = enter(&first, "10.0.0.1").unwrap();
        let two = enter(&first, "::ffff:10.0.0.1").unwrap();
        assert!(!one.is_surplus && two.is_surplus && enter(&first, "10.0.0.1").is_none());
        assert!(!enter(&first, "10.0.0.2").unwrap().is_surplus);
        let second = entry(Some(&first), 2);
        assert!(enter(&second, "10.0.0.1").unwrap().is_surplus, "they are still there");
        drop((one, two));
        assert!(first.crowd.connections().is_empty());
        let neighbours = ["fd00::1", "fd00::2"].map(|client| enter(&first, client).unwrap().is_surplus);
        assert_eq!(neighbours, [false; 2], "each has ended before the next");
        let _one = enter(&first, "fd00::1");
        assert!(enter(&first, "fd00::2").unwrap().is_surplus, "they are the same client");
        assert!(Arc::ptr_eq(&entry(Some(&second), 2), &second));
    }
}
