//! Data structures shared with the eBPF program, mirroring `bpf/layout.h`.
//!
//! Keys and values are written as bytes, so that nothing depends on how a compiler lays out a type.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use crate::Hop;

/// The version of the map layout. Increment it with every change to `bpf/layout.h`; maps of other versions
/// are not reused. A change in `bpf/maps.h` needs one too: the loader rejects a pinned map that differs from
/// its definition.
pub(crate) const FORMAT: u32 = 1;

/// The number of entries in a Maglev table.
pub(crate) const MAGLEV_ENTRIES: usize = 65_537;
/// The map capacities. They are twice the limits, because new services and members are added before old ones
/// are removed.
pub(crate) const SERVICE_SLOTS: u32 = 2_048;
pub(crate) const MEMBER_SLOTS: u32 = 32_768;
/// The maximum number of services.
pub const SERVICES_MAX: usize = SERVICE_SLOTS as usize / 2;
/// The maximum number of members across all services.
pub const MEMBERS_MAX: usize = MEMBER_SLOTS as usize / 2;
/// Marks an empty Maglev table entry. It must match the value in `bpf/layout.h`.
pub(crate) const NO_MEMBER: u16 = 0xffff;

pub(crate) type ServiceKey = [u8; 20];
pub(crate) type ServiceValue = [u8; 8];
pub(crate) type MemberValue = [u8; 44];
/// A Maglev lookup table whose entries are member slots.
pub(crate) type MaglevTable = [u16; MAGLEV_ENTRIES];
/// In order: flows, closed connections, bytes received, bytes sent, packets received, packets sent.
pub(crate) type Counters = [u64; 6];

// Flags of services and members, as in `bpf/layout.h`.
const BY_ADDRESS: u8 = 1;
const IS_DIRECT: u8 = 2;
const ADOPTS_CONNECTIONS: u8 = 4;
const TAKES_NEW_FLOWS: u8 = 1;
const IS_DOWN: u8 = 2;

/// The metric labels of the exceptional outcomes for a service's packets. The flag is true if such packets
/// are left to the user-space proxy.
pub const VERDICTS: [(&str, bool); 6] = [
    ("no_member", true),
    ("no_connection", true),
    ("no_neighbour", true),
    ("no_port", true),
    ("hops_exceeded", false),
    ("error_passed_on", false),
];

/// The transport protocol of a service. The discriminant is its IP protocol number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Transport {
    /// Only a SYN starts a flow.
    Tcp = 6,
    /// Any datagram can start a flow.
    Udp = 17,
}

/// A virtual address and port, with its balancing options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Service {
    /// The address that clients connect to. It must not be a wildcard.
    pub at: SocketAddr,
    /// TCP or UDP.
    pub transport: Transport,
    /// Hash only the source address, so that all of a client's flows go to one member.
    pub is_by_address: bool,
    /// Direct server return: members also have the service's address, and reply to clients directly.
    pub is_direct: bool,
    /// Accept TCP connections that were established through another node.
    pub adopts: bool,
    /// The idle timeout of UDP flows.
    pub silence: Duration,
}

/// The address as 16 bytes, with IPv4 mapped to IPv6.
fn octets(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// Concatenates `parts` and pads the result with zeros.
fn concat_padded<const BYTES: usize>(parts: &[&[u8]]) -> [u8; BYTES] {
    let mut output = [0; BYTES];
    let bytes = parts.iter().copied().flatten();
    output.iter_mut().zip(bytes).for_each(|(target, byte)| *target = *byte);
    output
}

impl Service {
    pub(crate) fn key(&self) -> ServiceKey {
        concat_padded(&[&octets(self.at.ip()), &self.at.port().to_be_bytes(), &[self.transport as u8]])
    }

    pub(crate) fn value(&self, slot: u32) -> ServiceValue {
        let flags = [
            (self.is_by_address, BY_ADDRESS),
            (self.is_direct, IS_DIRECT),
            (self.adopts, ADOPTS_CONNECTIONS),
        ];
        let flags = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum::<u8>();
        // The program's clock ticks every 2^30 ns.
        let ticks = u16::try_from(self.silence.as_nanos() >> 30).unwrap_or(u16::MAX);
        concat_padded(&[&slot.to_ne_bytes(), &ticks.to_ne_bytes(), &[flags]])
    }
}

/// Decodes a service's slot, which is its index in the other maps.
pub(crate) fn slot_of_service(value: &ServiceValue) -> u32 {
    let [a, b, c, d, ..] = *value;
    u32::from_ne_bytes([a, b, c, d])
}

/// An entry of the members map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) at: SocketAddr,
    pub(crate) hop: Option<Hop>,
    pub(crate) takes: bool,
    pub(crate) is_down: bool,
    pub(crate) id: u32,
    /// The slot of its service.
    pub(crate) service: u32,
}

impl Member {
    pub(crate) fn value(&self) -> MemberValue {
        let (to, from, interface) =
            self.hop.map_or(([0; 6], [0; 6], 0), |hop| (hop.to, hop.from, hop.interface));
        let flags = u8::from(self.takes) * TAKES_NEW_FLOWS + u8::from(self.is_down) * IS_DOWN;
        concat_padded(&[
            &octets(self.at.ip()),
            &to,
            &from,
            &interface.to_ne_bytes(),
            &self.id.to_ne_bytes(),
            &self.service.to_ne_bytes(),
            &self.at.port().to_be_bytes(),
            &[flags],
        ])
    }
}

/// Decodes a member entry as `(id, (service slot, address))`. Returns `None` for an unused slot, whose ID
/// is 0.
pub(crate) fn member_identity(value: &MemberValue) -> Option<(u32, (u32, SocketAddr))> {
    let u32_at = |offset: usize| value.get(offset..offset + 4)?.try_into().ok().map(u32::from_ne_bytes);
    let octets: [u8; 16] = value.get(..16)?.try_into().ok()?;
    let port = u16::from_be_bytes(value.get(40..42)?.try_into().ok()?);
    let id = u32_at(32).filter(|id| *id > 0)?;
    Some((id, (u32_at(36)?, SocketAddr::new(IpAddr::from(octets).to_canonical(), port))))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVICE: Service = Service {
        at: SocketAddr::new(IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 100)), 53),
        transport: Transport::Udp,
        is_by_address: true,
        is_direct: false,
        adopts: true,
        silence: Duration::from_secs(50),
    };

    #[test]
    fn service_key_and_value_match_layout() {
        let key = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 10, 0, 0, 100, 0, 53, 17, 0];
        assert_eq!(SERVICE.key(), key);
        let value = SERVICE.value(7);
        assert_eq!(
            (slot_of_service(&value), value[4..6].to_vec(), value[6]),
            (7, 46_u16.to_ne_bytes().to_vec(), 5)
        );
    }

    #[test]
    fn member_identity_round_trips() {
        for at in ["10.0.0.5:8080", "[fd00::5]:8080"] {
            let at = at.parse().unwrap();
            let hop = Some(Hop { to: [2; 6], from: [4; 6], interface: 3 });
            let member = Member { at, hop, takes: true, is_down: false, id: 9, service: 7 };
            assert_eq!(member_identity(&member.value()), Some((9, (7, at))));
        }
        assert_eq!(member_identity(&[0; 44]), None);
    }
}
