//! Data structures shared with the eBPF program, mirroring `bpf/layout.h`.
//!
//! Keys and values are written as bytes, so that nothing depends on how a compiler lays out a type.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use crate::Hop;

/// The tables of programs with another format are not used. Whoever changes `bpf/layout.h` makes it one higher.
pub(crate) const FORMAT: u32 = 1;

pub(crate) const PLACES: usize = 65_537;
/// Slots of the tables. They are twice as many as may be in use, since new services and members come before old ones go.
pub(crate) const SERVICE_SLOTS: u32 = 2_048;
pub(crate) const MEMBER_SLOTS: u32 = 32_768;
/// Services at the same time.
pub const SERVICES_MAX: usize = SERVICE_SLOTS as usize / 2;
/// Members of all services together.
pub const MEMBERS_MAX: usize = MEMBER_SLOTS as usize / 2;
/// A place that nobody has.
pub(crate) const NOBODY: u16 = 0xffff;

pub(crate) type ServiceKey = [u8; 20];
pub(crate) type ServiceValue = [u8; 8];
pub(crate) type MemberValue = [u8; 44];
/// Maglev's table, by the members' slots.
pub(crate) type Places = [u16; PLACES];
/// Flows, connections that have ended, bytes received and sent, packets received and sent.
pub(crate) type Counters = [u64; 6];

const BY_ADDRESS: u8 = 1;
const IS_DIRECT: u8 = 2;
const ADOPTS: u8 = 4;
const TAKES: u8 = 1;
const IS_DOWN: u8 = 2;

/// What became of packets for services that were not simply balanced. `true`: they went on by the ordinary path.
pub const VERDICTS: [(&str, bool); 6] = [
    ("no_member", true),
    ("no_connection", true),
    ("no_neighbour", true),
    ("no_port", true),
    ("hops_exceeded", false),
    ("error_passed_on", false),
];

/// What ports are ports of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Transport {
    /// Only a SYN begins a flow.
    Tcp = 6,
    /// Each datagram may begin one.
    Udp = 17,
}

/// Where clients connect, and how they are balanced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Service {
    /// One address, never all.
    pub at: SocketAddr,
    /// What the port is a port of.
    pub transport: Transport,
    /// All flows from an address go to the same member.
    pub is_by_address: bool,
    /// Members have the service's address themselves, and answer clients without us.
    pub is_direct: bool,
    /// TCP connections that have begun at another machine go on here.
    pub adopts: bool,
    /// A flow of UDP that was silent for so long has ended.
    pub silence: Duration,
}

/// As IPv6 has it.
fn octets(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// Puts parts behind each other. What is left at the end is zero.
fn joined<const BYTES: usize>(parts: &[&[u8]]) -> [u8; BYTES] {
    let mut joined = [0; BYTES];
    let bytes = parts.iter().copied().flatten();
    joined.iter_mut().zip(bytes).for_each(|(place, byte)| *place = *byte);
    joined
}

impl Service {
    pub(crate) fn key(&self) -> ServiceKey {
        joined(&[&octets(self.at.ip()), &self.at.port().to_be_bytes(), &[self.transport as u8]])
    }

    pub(crate) fn value(&self, slot: u32) -> ServiceValue {
        let flags = [(self.is_by_address, BY_ADDRESS), (self.is_direct, IS_DIRECT), (self.adopts, ADOPTS)];
        let flags = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum::<u8>();
        // The program's clock ticks each 2^30 ns.
        let ticks = u16::try_from(self.silence.as_nanos() >> 30).unwrap_or(u16::MAX);
        joined(&[&slot.to_ne_bytes(), &ticks.to_ne_bytes(), &[flags]])
    }
}

/// The slot that a service has in the other tables.
pub(crate) fn slot_of_service(value: &ServiceValue) -> u32 {
    let [a, b, c, d, ..] = *value;
    u32::from_ne_bytes([a, b, c, d])
}

/// A member as the program has it.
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
        let flags = u8::from(self.takes) * TAKES + u8::from(self.is_down) * IS_DOWN;
        joined(&[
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

/// Who has a slot for members: the service's slot and the member's address and port. Nobody has had one with the id 0.
pub(crate) fn who(value: &MemberValue) -> Option<(u32, (u32, SocketAddr))> {
    let word = |at: usize| value.get(at..at + 4)?.try_into().ok().map(u32::from_ne_bytes);
    let octets: [u8; 16] = value.get(..16)?.try_into().ok()?;
    let port = u16::from_be_bytes(value.get(40..42)?.try_into().ok()?);
    let id = word(32).filter(|id| *id > 0)?;
    Some((id, (word(36)?, SocketAddr::new(IpAddr::from(octets).to_canonical(), port))))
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
    fn service_is_found_by_the_headers_of_packets() {
        let key = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 10, 0, 0, 100, 0, 53, 17, 0];
        assert_eq!(SERVICE.key(), key);
        let value = SERVICE.value(7);
        assert_eq!(
            (slot_of_service(&value), value[4..6].to_vec(), value[6]),
            (7, 46_u16.to_ne_bytes().to_vec(), 5)
        );
    }

    #[test]
    fn next_process_knows_whose_a_slot_is() {
        for at in ["10.0.0.5:8080", "[fd00::5]:8080"] {
            let at = at.parse().unwrap();
            let hop = Some(Hop { to: [2; 6], from: [4; 6], interface: 3 });
            let member = Member { at, hop, takes: true, is_down: false, id: 9, service: 7 };
            assert_eq!(who(&member.value()), Some((9, (7, at))));
        }
        assert_eq!(who(&[0; 44]), None);
    }
}
