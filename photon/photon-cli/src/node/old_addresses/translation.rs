//! Decides which addresses are outdated, and what replaces them. This module does no I/O.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use photon_cluster::addresses::replace_mentions;

/// Maps old addresses to new ones.
#[derive(Debug, Clone, Default)]
pub(super) struct Translation {
    /// Each address that a node has left, and the node's present one.
    nodes: Vec<(IpAddr, IpAddr)>,
    /// Each subnet that all running nodes have left, and the one that they are in.
    subnets: Vec<(IpNet, IpNet)>,
    /// Within these subnets, only nodes' addresses are outdated.
    exceptions: Vec<IpNet>,
}

impl Translation {
    /// `local_subnets` are this host's, and `occupied` are the addresses of the running nodes. An old subnet is
    /// taken to have the size of the new one, because the host no longer knows it.
    pub(super) fn new(moves: &[(IpAddr, IpAddr)], local_subnets: &[IpNet], occupied: &[IpAddr]) -> Self {
        let mut subnets = Vec::new();
        for (old, new) in moves.iter().filter(|(old, new)| old.is_ipv4() == new.is_ipv4()) {
            let candidates = local_subnets.iter().filter(|subnet| subnet.contains(new));
            let Some(new_subnet) = candidates.min_by_key(|subnet| subnet.prefix_len()) else { continue };
            let old_subnet = IpNet::new_assert(*old, new_subnet.prefix_len()).trunc();
            let is_in_use = occupied.iter().any(|address| old_subnet.contains(address))
                || local_subnets.iter().any(|subnet| subnet.contains(old));
            if !is_in_use {
                subnets.push((old_subnet, *new_subnet));
            }
        }
        Self { nodes: moves.to_vec(), subnets, exceptions: Vec::new() }
    }

    /// Returns a translation that leaves the addresses in these subnets alone, unless a node had them.
    pub(super) fn except_in(&self, exceptions: Vec<IpNet>) -> Self {
        Self { exceptions, ..self.clone() }
    }

    /// Returns the replacement of an outdated address.
    fn address(&self, address: IpAddr) -> Option<IpAddr> {
        let of_node = self.nodes.iter().find(|(old, _)| *old == address).map(|(_, new)| *new);
        of_node.or_else(|| self.in_new_subnet(address))
    }

    /// Returns the address with the same host part in the new subnet, if its own subnet was left.
    pub(super) fn in_new_subnet(&self, address: IpAddr) -> Option<IpAddr> {
        if self.exceptions.iter().any(|subnet| subnet.contains(&address)) {
            return None;
        }
        let (_, new) = self.subnets.iter().find(|(old, _)| old.contains(&address))?;
        match (address, new) {
            (IpAddr::V4(address), IpNet::V4(new)) => Some(
                Ipv4Addr::from_bits(new.network().to_bits() | (address & new.hostmask()).to_bits()).into(),
            ),
            (IpAddr::V6(address), IpNet::V6(new)) => Some(
                Ipv6Addr::from_bits(new.network().to_bits() | (address & new.hostmask()).to_bits()).into(),
            ),
            _ => None,
        }
    }

    /// Whether a node has an address from `first` to `last`.
    pub(super) fn has_node_between(&self, first: IpAddr, last: IpAddr) -> bool {
        self.nodes.iter().any(|(_, new)| (first..=last).contains(new))
    }

    /// Returns `text` with new addresses and prefixes, or `None` if it has no outdated one.
    pub(super) fn rewrite(&self, text: &str) -> Option<String> {
        let rewritten = replace_mentions(text, |address, prefix_length| match prefix_length {
            Some(length) if length < IpNet::from(address).max_prefix_len() => self.prefix(address, length),
            _ => self.address(address),
        });
        (rewritten != text).then_some(rewritten)
    }

    /// Like [`Self::rewrite`], for a list.
    pub(super) fn rewrite_all(&self, texts: &[String]) -> Option<Vec<String>> {
        let rewritten: Vec<_> =
            texts.iter().map(|text| self.rewrite(text).unwrap_or_else(|| text.clone())).collect();
        (rewritten != texts).then_some(rewritten)
    }

    /// A prefix that is larger than the old subnet means more than that subnet, and stays.
    fn prefix(&self, network: IpAddr, length: u8) -> Option<IpAddr> {
        let is_within =
            self.subnets.iter().any(|(old, _)| old.contains(&network) && length >= old.prefix_len());
        self.in_new_subnet(network).filter(|_| is_within)
    }

    /// Tells the operator which of the fixes are guesses.
    pub(super) fn caveat(&self) -> String {
        let is_reused = |old: &IpAddr| self.nodes.iter().any(|(_, new)| new == old);
        let mut caveat = "Check each fix before you run it.".to_owned();
        if !self.subnets.is_empty() {
            caveat += " An address that was no node's keeps its host part, which is a guess.";
        }
        if self.nodes.iter().any(|(old, _)| is_reused(old)) {
            caveat +=
                " A node has another's old address, so records that are already correct are listed too.";
        }
        caveat
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn moved_office(occupied: &[&str]) -> Translation {
        let moves = [(ip("10.0.0.1"), ip("192.168.7.11")), (ip("fd00::1"), ip("fd07::b"))];
        let local_subnets =
            ["127.0.0.0/8", "192.168.7.0/24", "fd07::/64"].map(|subnet| subnet.parse().unwrap());
        let occupied: Vec<_> = occupied.iter().map(|address| ip(address)).collect();
        Translation::new(&moves, &local_subnets, &occupied)
    }

    #[test]
    fn texts_get_nodes_new_addresses_and_new_subnet() {
        let translation = moved_office(&["192.168.7.11"]);
        for (text, expected) in [
            ("10.0.0.1", Some("192.168.7.11")),
            ("10.0.0.1/32", Some("192.168.7.11/32")),
            ("https://10.0.0.10:9000/a", Some("https://192.168.7.10:9000/a")),
            ("https://[fd00::1]:9000", Some("https://[fd07::b]:9000")),
            ("fd00::77", Some("fd07::77")),
            ("FD00:0::77", Some("fd07::77")),
            ("10.0.0.128/25", Some("192.168.7.128/25")),
            ("v=spf1 ip4:110.0.0.1 ip4:10.0.0.1 -all", Some("v=spf1 ip4:110.0.0.1 ip4:192.168.7.11 -all")),
            ("10.0.0.0/8", None),
            ("10.0.1.1", None),
            ("10.0.0.1.example.org", None),
            ("", None),
        ] {
            assert_eq!(translation.rewrite(text).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn subnet_of_a_running_node_or_of_guests_is_not_outdated() {
        let beside_node = moved_office(&["192.168.7.11", "10.0.0.2"]);
        let beside_guests = moved_office(&[]).except_in(vec!["10.0.0.0/24".parse().unwrap()]);

        for translation in [beside_node, beside_guests] {
            assert_eq!(translation.rewrite("10.0.0.200"), None);
            assert_eq!(translation.rewrite("10.0.0.1").unwrap(), "192.168.7.11");
        }
    }
}
