//! Counts TCP connections per IPv4 address or IPv6 /64, so that one client cannot take them all.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};

use parking_lot::Mutex;

#[derive(Debug, Clone, Default)]
pub(super) struct Clients(Arc<Mutex<HashMap<IpAddr, usize>>>);

/// Counts as one connection until it is dropped.
pub(super) struct ConnectionGuard<'a> {
    clients: &'a Clients,
    client: IpAddr,
}

impl Clients {
    pub(super) fn admit(&self, address: IpAddr, limit: usize) -> Option<ConnectionGuard<'_>> {
        let client = match address {
            IpAddr::V4(_) => address,
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64).into(),
        };
        let mut counts = self.0.lock();
        let count = counts.entry(client).or_default();
        if *count >= limit {
            return None;
        }
        *count += 1;
        Some(ConnectionGuard { clients: self, client })
    }
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        let mut counts = self.clients.0.lock();
        if let Some(count @ 2..) = counts.remove(&self.client) {
            counts.insert(self.client, count - 1);
        }
    }
}
