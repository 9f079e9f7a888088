//! Connection tracking: flows admit their replies, and first fragments admit later ones.

use std::{collections::BTreeMap, net::IpAddr};

use uuid::Uuid;

use crate::{Direction, Family, Ip, Payload};

/// The model's connection tracking table. Entries never expire.
///
/// A flow stays tracked after its rule is removed, so that a reply, which another rule may allow, cannot
/// reopen it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Flows {
    /// The rule query of each flow's first packet.
    tracked: BTreeMap<Flow, RuleQuery>,
    first_fragments: BTreeMap<FragmentKey, Payload>,
}

/// A flow's key, from the point of view of the port whose rules apply. Both directions have the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Flow {
    port: Uuid,
    protocol: u8,
    local: FlowEnd,
    remote: FlowEnd,
}

/// An address and a transport port. For a ping, the requester's port is the identifier and the responder's is
/// the request's type and code, so pings in opposite directions are separate flows.
type FlowEnd = (IpAddr, u16);

/// The sending port, source address, destination address, protocol and fragment ID.
type FragmentKey = (Uuid, IpAddr, IpAddr, u8, u32);

/// The packet fields that security group rules match on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RuleQuery {
    pub(crate) direction: Direction,
    pub(crate) protocol: u8,
    /// The destination port, the ICMP type and code, or 0 for other protocols.
    pub(crate) port: u16,
    pub(crate) remote: IpAddr,
}

impl Flows {
    /// Records a first fragment, or completes a later one with the first fragment's transport header. Returns
    /// `None` if the first fragment was never seen.
    pub(crate) fn track_fragment(&mut self, sender: Uuid, ip: &Ip) -> Option<Ip> {
        let fragment = ip.fragment.filter(|fragment| fragment.offset > 0 || !fragment.is_last);
        let Some(fragment) = fragment else { return Some(ip.clone()) };
        let key = (sender, ip.from, ip.to, ip.protocol(), fragment.id);
        if !ip.is_later_fragment() {
            self.first_fragments.insert(key, ip.payload.clone());
        }
        Some(Ip { payload: self.first_fragments.get(&key)?.clone(), ..ip.clone() })
    }

    /// Returns the rule query of a flow's first packet, or `None` if the flow is not tracked.
    pub(crate) fn initial_query(&self, flow: &Flow) -> Option<RuleQuery> {
        self.tracked.get(flow).copied()
    }

    /// Starts tracking a flow that its port's rules allowed, unless it is already tracked.
    pub(crate) fn track(&mut self, flow: Flow, query: RuleQuery) {
        self.tracked.entry(flow).or_insert(query);
    }
}

impl Flow {
    /// Returns a packet's flow, or `None` for malformed packets and for ICMP other than echo requests and
    /// replies.
    pub(crate) fn from_packet(port: Uuid, direction: Direction, ip: &Ip) -> Option<Self> {
        let (from, to) = match ip.payload {
            Payload::Tcp { from, to, .. } | Payload::Udp { from, to } | Payload::Ports { from, to, .. } => {
                (from, to)
            }
            Payload::Icmp { kind, code, identifier } => {
                let (echo_request, echo_reply) = echo_types(ip.family());
                match type_and_code(kind, code) {
                    packed if packed == echo_request => (identifier, echo_request),
                    packed if packed == echo_reply => (echo_request, identifier),
                    _ => return None,
                }
            }
            Payload::Other(_) => (0, 0),
            Payload::Error { .. } | Payload::Neighbor { .. } | Payload::Malformed => return None,
        };
        let from = (ip.from, from);
        let to = (ip.to, to);
        let (local, remote) = match direction {
            Direction::Egress => (from, to),
            Direction::Ingress => (to, from),
        };
        Some(Self { port, protocol: ip.protocol(), local, remote })
    }
}

impl RuleQuery {
    /// Builds the query for a packet, treating it as the first of its flow.
    pub(crate) fn from_packet(direction: Direction, ip: &Ip) -> Self {
        let port = match ip.payload {
            Payload::Tcp { to, .. } | Payload::Udp { to, .. } | Payload::Ports { to, .. } => to,
            Payload::Icmp { kind, code, .. } | Payload::Error { kind, code, .. } => type_and_code(kind, code),
            Payload::Neighbor { .. } | Payload::Other(_) | Payload::Malformed => 0,
        };
        let remote = match direction {
            Direction::Egress => ip.to,
            Direction::Ingress => ip.from,
        };
        Self { direction, protocol: ip.protocol(), port, remote }
    }
}

impl Ip {
    /// Returns whether this is an ICMP echo request.
    pub(crate) fn is_ping(&self) -> bool {
        let echo_request = echo_types(self.family()).0;
        matches!(self.payload, Payload::Icmp { kind, code, .. } if type_and_code(kind, code) == echo_request)
    }

    /// Returns whether this packet can start a flow. An echo reply cannot.
    pub(crate) fn can_start_flow(&self) -> bool {
        self.is_ping() || !matches!(self.payload, Payload::Icmp { .. })
    }
}

/// Packs an ICMP type and code into a port number, as rules do.
fn type_and_code(kind: u8, code: u8) -> u16 {
    u16::from_be_bytes([kind, code])
}

/// Returns the packed type and code of an echo request and of an echo reply.
fn echo_types(family: Family) -> (u16, u16) {
    match family {
        Family::Ipv4 => (8 << 8, 0),
        Family::Ipv6 => (128 << 8, 129 << 8),
    }
}
