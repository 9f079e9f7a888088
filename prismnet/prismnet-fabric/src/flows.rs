//! Connection tracking: flows admit their replies, and first fragments admit later ones.

use std::{collections::BTreeMap, net::IpAddr};

use uuid::Uuid;

use crate::{Direction, Family, Ip, Payload};

/// What ports have let pass before. Nothing in here ends by itself.
///
/// A flow that no rule allows any more stays known, so that an answer, which another rule may allow, does not begin it anew.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Flows {
    /// What the first packet of each has asked.
    begun: BTreeMap<Flow, Question>,
    firsts: BTreeMap<First, Payload>,
}

/// Packets between two ends, as the port knows them whose rules were asked. Those of both directions are the same flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Flow {
    port: Uuid,
    protocol: u8,
    own: End,
    other: End,
}

/// An address, and a port there. Of a ping, it is the identifier at the end that asks, and type and code of the ping at the other one. So pings of
/// both ends are never of the same flow.
type End = (IpAddr, u16);

/// A first fragment: who has sent it, from where to where, its protocol, and its number.
type First = (Uuid, IpAddr, IpAddr, u8, u32);

/// What rules are asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Question {
    pub(crate) direction: Direction,
    pub(crate) protocol: u8,
    /// Where it goes: a port, or type and code of ICMP; else 0.
    pub(crate) port: u16,
    /// The other end's address.
    pub(crate) other: IpAddr,
}

impl Flows {
    /// The same packet with all that is in it; `None`: its first fragment was never seen. First fragments are remembered.
    pub(crate) fn whole(&mut self, sender: Uuid, ip: &Ip) -> Option<Ip> {
        let parts = ip.fragment.filter(|fragment| fragment.offset > 0 || !fragment.is_last);
        let Some(fragment) = parts else { return Some(ip.clone()) };
        let first = (sender, ip.from, ip.to, ip.protocol(), fragment.id);
        if !ip.is_later() {
            self.firsts.insert(first, ip.payload.clone());
        }
        Some(Ip { payload: self.firsts.get(&first)?.clone(), ..ip.clone() })
    }

    /// What the first packet of a flow has asked; `None`: the flow is not known.
    pub(crate) fn question(&self, flow: &Flow) -> Option<Question> {
        self.begun.get(flow).copied()
    }

    /// The rules of its port have let a packet of the flow pass.
    pub(crate) fn begin(&mut self, flow: Flow, question: Question) {
        self.begun.entry(flow).or_insert(question);
    }
}

impl Flow {
    /// The flow that a packet belongs to; `None`: it is one of ICMP, and neither a ping nor the answer to one.
    pub(crate) fn of(port: Uuid, direction: Direction, ip: &Ip) -> Option<Self> {
        let (from, to) = match ip.payload {
            Payload::Tcp { from, to, .. } | Payload::Udp { from, to } | Payload::Ports { from, to, .. } => {
                (from, to)
            }
            Payload::Icmp { kind, code, identifier } => {
                let (ping, answer) = ping(ip.family());
                match type_and_code(kind, code) {
                    asked if asked == ping => (identifier, ping),
                    answered if answered == answer => (ping, identifier),
                    _ => return None,
                }
            }
            Payload::Other(_) => (0, 0),
            Payload::Error { .. } | Payload::Neighbor { .. } | Payload::Malformed => return None,
        };
        let (from, to) = ((ip.from, from), (ip.to, to));
        let (own, other) = match direction {
            Direction::Egress => (from, to),
            Direction::Ingress => (to, from),
        };
        Some(Self { port, protocol: ip.protocol(), own, other })
    }
}

impl Question {
    /// What a packet asks that a port sends or gets, if it is the first one.
    pub(crate) fn of(direction: Direction, ip: &Ip) -> Self {
        let port = match ip.payload {
            Payload::Tcp { to, .. } | Payload::Udp { to, .. } | Payload::Ports { to, .. } => to,
            Payload::Icmp { kind, code, .. } | Payload::Error { kind, code, .. } => type_and_code(kind, code),
            Payload::Neighbor { .. } | Payload::Other(_) | Payload::Malformed => 0,
        };
        let other = match direction {
            Direction::Egress => ip.to,
            Direction::Ingress => ip.from,
        };
        Self { direction, protocol: ip.protocol(), port, other }
    }
}

impl Ip {
    /// Whether it asks somebody to answer, and nothing else.
    pub(crate) fn is_ping(&self) -> bool {
        let ping = ping(self.family()).0;
        matches!(self.payload, Payload::Icmp { kind, code, .. } if type_and_code(kind, code) == ping)
    }

    /// Whether a flow may begin with it. None begins with the answer to a ping.
    pub(crate) fn may_begin(&self) -> bool {
        self.is_ping() || !matches!(self.payload, Payload::Icmp { .. })
    }
}

/// As rules have them.
fn type_and_code(kind: u8, code: u8) -> u16 {
    u16::from_be_bytes([kind, code])
}

/// Type and code of a ping, and of its answer.
fn ping(family: Family) -> (u16, u16) {
    match family {
        Family::Ipv4 => (8 << 8, 0),
        Family::Ipv6 => (128 << 8, 129 << 8),
    }
}
