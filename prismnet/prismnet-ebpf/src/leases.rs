//! The maps of `bpf/leases.h`: the addresses that guests got from their LANs, and those that they use.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    time::Duration,
};

use aya::{
    Ebpf,
    maps::{HashMap, MapData, MapError},
};
use nix::time::{ClockId, clock_gettime};

use crate::{
    Error,
    layout::{concat_padded, octets},
    records::{read_address, read_array},
    tables::{table_error, take_map},
};

/// `struct lease` and `struct leases`.
const LEASE_BYTES: usize = 20;
const LEASE_SLOTS: usize = 8;
const LEASES_BYTES: usize = LEASE_BYTES * LEASE_SLOTS;
/// A tick of the program is 2^30 ns.
const TICK_BITS: u32 = 30;
/// How long the addresses that a guest brings to the node stay published if it does not use them.
const INITIAL_LEASE_TICKS: u32 = 24 * 3_600;
/// `struct evidence`, whose entries have the layout of a lease.
const EVIDENCE_BYTES: usize = LEASE_BYTES * 6;

/// What the program has seen of a LAN guest's addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LanEvidence {
    /// The IPv4 address from DHCP, and the IPv6 addresses that the guest was the first to use.
    pub leases: BTreeSet<IpAddr>,
    /// The addresses from DHCP or DHCPv6 that another port may have published.
    pub acknowledged: BTreeSet<IpAddr>,
    /// The latest address of each family that the guest claimed but may not use, with the time since.
    pub refused: BTreeMap<IpAddr, Duration>,
    /// The latest address that the guest showed in ARP and may use.
    pub latest: Option<IpAddr>,
    /// The guest's leased IPv4 address, if the server has given it to another device since.
    pub reassigned: Option<IpAddr>,
}

pub(crate) struct LeaseMaps {
    leases: HashMap<MapData, u32, [u8; LEASES_BYTES]>,
    evidence: HashMap<MapData, u32, [u8; EVIDENCE_BYTES]>,
    uses: HashMap<MapData, [u8; 20], u32>,
}

impl LeaseMaps {
    pub(crate) fn new(program: &mut Ebpf) -> Result<Self, Error> {
        Ok(Self {
            leases: take_map(program, "leases")?,
            evidence: take_map(program, "lan_evidence")?,
            uses: take_map(program, "lan_uses")?,
        })
    }

    /// Creates the rows of new ports, with these leases, and removes those of deleted ones.
    pub(crate) fn set_ports(&mut self, ports: &BTreeMap<u32, &BTreeSet<IpAddr>>) -> Result<(), Error> {
        let expiry = current_tick()? + INITIAL_LEASE_TICKS;
        sync_rows(&mut self.evidence, ports, |_| [0; EVIDENCE_BYTES])
            .map_err(|error| table_error("lan_evidence", error))?;
        sync_rows(&mut self.leases, ports, |addresses| lease_row(addresses, expiry))
            .map_err(|error| table_error("leases", error))
    }

    pub(crate) fn evidence(&self, interface: u32) -> Result<LanEvidence, Error> {
        let events = self.evidence.get(&interface, 0).map_err(|error| table_error("lan_evidence", error))?;
        let leases = self.leases.get(&interface, 0).map_err(|error| table_error("leases", error))?;
        let now = current_tick()?;
        let sighting = |index: usize| parse_entry(&events[index * LEASE_BYTES..]);
        let refused = [2, 3].into_iter().filter_map(sighting);
        Ok(LanEvidence {
            leases: parse_leases(&leases, now),
            acknowledged: parse_leases(&events[..2 * LEASE_BYTES], now),
            refused: refused.map(|(address, tick)| (address, elapsed(tick, now))).collect(),
            latest: sighting(4).map(|(address, _)| address),
            reassigned: sighting(5).map(|(address, _)| address),
        })
    }

    pub(crate) fn idle_time(&self, interface: u32, address: IpAddr) -> Option<Duration> {
        let tick = self.uses.get(&concat_padded(&[&interface.to_ne_bytes(), &octets(address)]), 0).ok()?;
        Some(elapsed(tick, current_tick().ok()?))
    }

    pub(crate) fn revoke(&mut self, interface: u32, addresses: &BTreeSet<IpAddr>) -> Result<(), Error> {
        erase(&mut self.evidence, interface, addresses)
            .map_err(|error| table_error("lan_evidence", error))?;
        erase(&mut self.leases, interface, addresses).map_err(|error| table_error("leases", error))
    }
}

/// Creates missing rows and removes those of other ports. The program owns the rest.
fn sync_rows<const N: usize>(
    map: &mut HashMap<MapData, u32, [u8; N]>,
    ports: &BTreeMap<u32, &BTreeSet<IpAddr>>,
    initial_row: impl Fn(&BTreeSet<IpAddr>) -> [u8; N],
) -> Result<(), MapError> {
    let mut missing = ports.clone();
    for interface in map.keys().collect::<Result<Vec<_>, _>>()? {
        if missing.remove(&interface).is_none() {
            map.remove(&interface)?;
        }
    }
    missing
        .into_iter()
        .try_for_each(|(interface, addresses)| map.insert(&interface, &initial_row(addresses), 0))
}

/// Clears the entries of a port's row that have one of the addresses.
fn erase<const N: usize>(
    map: &mut HashMap<MapData, u32, [u8; N]>,
    interface: u32,
    addresses: &BTreeSet<IpAddr>,
) -> Result<(), MapError> {
    let before = map.get(&interface, 0)?;
    let mut row = before;
    for entry in row.as_chunks_mut::<LEASE_BYTES>().0 {
        if read_address(entry, 0).is_some_and(|address| addresses.contains(&address)) {
            entry.fill(0);
        }
    }
    if row == before { Ok(()) } else { map.insert(&interface, &row, 0) }
}

fn elapsed(tick: u32, now: u32) -> Duration {
    Duration::from_nanos(u64::from(now.saturating_sub(tick)) << TICK_BITS)
}

fn current_tick() -> io::Result<u32> {
    let uptime = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC)?);
    u32::try_from(uptime.as_nanos() >> TICK_BITS).map_err(io::Error::other)
}

fn lease_row(addresses: &BTreeSet<IpAddr>, expiry: u32) -> [u8; LEASES_BYTES] {
    let ipv4 = addresses.iter().find(|address| address.is_ipv4());
    let mut ipv6: Vec<_> = addresses.iter().filter(|address| address.is_ipv6()).collect();
    // A link-local address is the last in order, but the one that a guest needs most.
    ipv6.sort_by_key(|address| Reverse(**address));
    let mut row = [0; LEASES_BYTES];
    let slots = [ipv4].into_iter().chain(ipv6.into_iter().map(Some));
    for (slot, address) in row.as_chunks_mut::<LEASE_BYTES>().0.iter_mut().zip(slots) {
        if let Some(address) = address {
            *slot = concat_padded(&[&octets(*address), &expiry.to_ne_bytes()]);
        }
    }
    row
}

/// Parses an address and its tick. Returns `None` for an empty entry.
fn parse_entry(entry: &[u8]) -> Option<(IpAddr, u32)> {
    let address = read_address(entry, 0).filter(|address| !address.is_unspecified())?;
    Some((address, u32::from_ne_bytes(read_array(entry, 16)?)))
}

fn parse_leases(row: &[u8], now: u32) -> BTreeSet<IpAddr> {
    let (slots, _) = row.as_chunks::<LEASE_BYTES>();
    let leases = slots.iter().filter_map(|slot| parse_entry(slot));
    leases.filter(|(_, expiry)| *expiry > now).map(|(address, _)| address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_round_trip_until_they_expire() {
        for texts in [&["192.0.2.5", "2001:db8::5", "fe80::5"][..], &["2001:db8::5"], &[]] {
            let addresses: BTreeSet<IpAddr> = texts.iter().map(|text| text.parse().unwrap()).collect();
            let row = lease_row(&addresses, 100);
            assert_eq!(parse_leases(&row, 99), addresses);
            assert_eq!(parse_leases(&row, 100), BTreeSet::new());
        }
    }
}
