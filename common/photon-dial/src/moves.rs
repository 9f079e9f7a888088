//! The hosts that have a new address. Every client of the process follows them, whatever its configuration says.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{PoisonError, RwLock},
};

static MOVES: RwLock<Moves> = RwLock::new(Moves { hosts: Vec::new() });

/// The current and former addresses of a cluster's hosts.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Moves {
    hosts: Vec<Host>,
}

#[derive(Debug, Clone)]
struct Host {
    address: IpAddr,
    former_addresses: Vec<IpAddr>,
}

impl Moves {
    /// Adds a host. Also add those that never moved, because one may have another's former address.
    pub fn add(&mut self, address: IpAddr, former_addresses: &[IpAddr]) {
        self.hosts.push(Host { address, former_addresses: former_addresses.to_vec() });
    }

    /// Returns `url` at the current address of each host that has had its address.
    pub(crate) fn successors(&self, url: &str) -> Vec<String> {
        let Some((_, socket)) = split(url) else { return Vec::new() };
        let moved = self.hosts.iter().filter(|host| host.former_addresses.contains(&socket.ip()));
        moved.filter_map(|host| at_host(url, host.address)).collect()
    }

    /// Whether a host has left the address of `url`, and no other has taken it.
    pub(crate) fn is_vacated(&self, url: &str) -> bool {
        let Some((_, socket)) = split(url) else { return false };
        let was_left = self.hosts.iter().any(|host| host.former_addresses.contains(&socket.ip()));
        was_left && self.hosts.iter().all(|host| host.address != socket.ip())
    }
}

/// Replaces the moves that this process's clients follow.
pub fn set_moves(moves: Moves) {
    *MOVES.write().unwrap_or_else(PoisonError::into_inner) = moves;
}

pub(crate) fn current() -> Moves {
    MOVES.read().unwrap_or_else(PoisonError::into_inner).clone()
}

/// Returns `url` with another IP address, or `None` unless it has the form `SCHEME://IP:PORT`.
pub fn at_host(url: &str, address: IpAddr) -> Option<String> {
    let (scheme, socket) = split(url)?;
    Some(format!("{scheme}://{}", SocketAddr::new(address, socket.port())))
}

fn split(url: &str) -> Option<(&str, SocketAddr)> {
    let (scheme, authority) = url.split_once("://")?;
    Some((scheme, authority.trim_end_matches('/').parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_is_replaced_only_if_it_is_an_address() {
        let address = "fd00::2".parse().unwrap();

        assert_eq!(at_host("https://10.0.0.1:7001/", address).unwrap(), "https://[fd00::2]:7001");
        assert_eq!(at_host("https://db1:7001", address), None);
    }

    #[test]
    fn address_that_another_host_took_is_not_vacated() {
        let [first, second, third] = [1, 2, 3].map(|number| IpAddr::from([10, 0, 0, number]));
        let mut moves = Moves::default();
        moves.add(second, &[first]);
        moves.add(third, &[second]);

        assert!(moves.is_vacated("https://10.0.0.1:7"));
        assert!(!moves.is_vacated("https://10.0.0.2:7"));
        assert_eq!(moves.successors("https://10.0.0.2:7"), ["https://10.0.0.3:7"]);
    }
}
