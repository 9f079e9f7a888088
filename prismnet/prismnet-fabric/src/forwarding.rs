//! The forwarding model: decides a packet's verdict from the networks alone.
//!
//! The kernel's program is held against it, and it tells people why something does not arrive. So it never looks at rows, and says in plain
//! words what the program does with tables. The first check that fails names the reason.
//!
//! # What is easily overlooked
//! - A frame with another MAC address than the port's own passes if the port may use both that one and the packet's IP address.
//! - Guests give themselves link-local addresses of IPv6, and nobody but the network hears of them: they may send from them, but reach only
//!   gateways. No route leads to link-local addresses; else a default route would answer guests that look for duplicates of their own.
//! - Who looks for the address that they have themselves is told nothing, or they would take it for a duplicate.
//! - Nobody gets back what they have sent: a port that forwards would send it for ever.
//! - A flow that no rule allows any more is refused in both directions. Its answers do not begin it anew.
//! - First fragments are remembered whatever becomes of them. So later ones are judged by the same ports, and have the same reason.
//! - An error of ICMP is about a packet that the error's receiver has sent.
//! - Two networks with the same addresses may both lead to a third one. That leads back to one of them, and the other one's ports do not get through:
//!   rules would take them for the first one's.
//! - Machines may be outside as well. There, nobody reaches the port by which they get each other's packets.

use uuid::Uuid;

use crate::{
    Content, Direction, Explanation, Fabric, Flows, Ip, Packet, Payload, Reason, Verdict,
    addresses::{self, SERVICES},
    flows::{Flow, Question},
    routing::{Arrival, Party, Place},
};

/// Of VXLAN (RFC 7348), by which machines exchange packets.
const TUNNEL_PORT: u16 = 4789;

/// A packet that is judged.
struct Case<'a> {
    fabric: &'a Fabric,
    sender: Party<'a>,
    packet: &'a Packet,
    flows: &'a mut Flows,
    /// What has decided it so far.
    why: &'a mut Explanation,
}

impl Fabric {
    /// What becomes of a packet that a port sends. What rules let pass, `flows` remembers.
    ///
    /// How many flows a port may have does not count, and no machine fails.
    pub fn judge(&self, from: Uuid, packet: &Packet, flows: &mut Flows) -> Verdict {
        self.explain(from, packet, flows).verdict
    }

    /// The same, with what has decided it.
    pub fn explain(&self, from: Uuid, packet: &Packet, flows: &mut Flows) -> Explanation {
        let verdict = Verdict::Ignored;
        let mut why = Explanation { verdict, route: None, receiver: None, egress: None, ingress: None };
        let sender = match packet.vlan {
            Some(_) => Err(Reason::Tagged),
            None => self.party(from).ok_or(Reason::NoPort),
        };
        let verdict = sender
            .and_then(|sender| Case { fabric: self, sender, packet, flows, why: &mut why }.frame())
            .unwrap_or_else(Verdict::Dropped);
        Explanation { verdict, ..why }
    }
}

impl Case<'_> {
    fn frame(&mut self) -> Result<Verdict, Reason> {
        let Self { fabric, sender, packet, .. } = *self;
        match &packet.content {
            Content::CutOff => Err(Reason::Malformed),
            Content::Other(_) => Err(Reason::NoIp),
            Content::Arp(arp) => {
                sender.check_mac(packet.from, arp.from.into())?;
                fabric.arp(sender, packet.from, arp)
            }
            Content::Ip(ip) => {
                let whole = self.flows.whole(sender.id, ip).ok_or(Reason::LostFragment);
                sender.check_mac(packet.from, ip.from)?;
                match fabric.aside(sender, packet.from, ip)? {
                    Some(verdict) => Ok(verdict),
                    None => self.ip(ip, whole),
                }
            }
        }
    }

    /// A packet that is for others than the network, as far as one can tell. `whole`: the same with what its first fragment has.
    fn ip(&mut self, ip: &Ip, whole: Result<Ip, Reason>) -> Result<Verdict, Reason> {
        let Self { fabric, sender, packet, .. } = *self;
        if ip.payload == Payload::Malformed {
            return Err(Reason::Malformed);
        }
        if !sender.may_send(packet.from, ip.from) {
            return Err(Reason::SpoofedAddress);
        }
        if packet.to.is_group() || addresses::is_group(ip.to) {
            return Err(Reason::Multicast);
        }
        if SERVICES.contains(&ip.to) {
            return if is_served(&whole?) { Ok(Verdict::Services) } else { Err(Reason::NoReceiver) };
        }
        let ends = (ip.from, ip.to);
        let arrival = fabric.arrival(sender.network, ends, &mut self.why.route).ok_or(Reason::NoReceiver)?;
        let is_back = match arrival.place {
            Place::Gateway => {
                return if whole?.is_ping() { Ok(Verdict::Answered) } else { Err(Reason::NoReceiver) };
            }
            Place::Port(receiver) => receiver.id == sender.id && arrival.to == ip.to,
            Place::Outside => false,
        };
        if is_back || (ip.from.is_ipv6() && addresses::is_link_local(ip.from)) {
            return Err(Reason::NoReceiver);
        }
        let is_mistaken = arrival.network != sender.network
            && matches!(arrival.place, Place::Port(_))
            && arrival.from == ip.from
            && fabric.is_mistaken(arrival.network, sender.network, ip.from);
        if is_mistaken {
            return Err(Reason::SpoofedAddress);
        }
        self.send(&whole?, &arrival)
    }

    /// A packet that has somebody to go to.
    fn send(&mut self, ip: &Ip, arrival: &Arrival<'_>) -> Result<Verdict, Reason> {
        let Self { fabric, sender, .. } = *self;
        let network = arrival.network;
        if let Place::Port(receiver) = arrival.place {
            self.why.receiver = Some((network, receiver.id));
        } else if matches!(ip.payload, Payload::Udp { to: TUNNEL_PORT, .. }) && fabric.is_machine(ip.to) {
            return Err(Reason::NoReceiver);
        }
        self.why.egress = self.ask(sender, Direction::Egress, ip)?;
        if network != sender.network && ip.hops <= 1 {
            return Err(Reason::HopsExceeded);
        }
        if fabric.enabled(network).is_none_or(|network| ip.bytes > u32::from(network.mtu)) {
            return Err(Reason::TooLarge);
        }
        let Place::Port(receiver) = arrival.place else {
            return Ok(Verdict::Outside { network, from: arrival.from });
        };
        self.why.ingress = self.ask(receiver, Direction::Ingress, &arrival.seen(ip))?;
        Ok(Verdict::Delivered { to: receiver.id, network })
    }

    /// By which rule a port lets a packet pass; `None`: it has no port security.
    fn ask(&mut self, party: Party<'_>, direction: Direction, ip: &Ip) -> Result<Option<Uuid>, Reason> {
        if party.port.groups.is_none() {
            return Ok(None);
        }
        if let Payload::Error { about, .. } = &ip.payload {
            let is_sound = about.from == ip.to && !about.is_later();
            let flow = Flow::of(party.id, direction.reversed(), about).filter(|_| is_sound);
            let question = flow.and_then(|flow| self.flows.question(&flow));
            let rule = question.and_then(|question| self.fabric.rule(party, &question));
            return rule.map(Some).ok_or(Reason::UnrelatedError);
        }
        let flow = Flow::of(party.id, direction, ip);
        let known = flow.and_then(|flow| self.flows.question(&flow));
        let question = known.unwrap_or_else(|| Question::of(direction, ip));
        let rule = self.fabric.rule(party, &question).ok_or(match direction {
            Direction::Egress => Reason::RefusedOut,
            Direction::Ingress => Reason::RefusedIn,
        })?;
        if let Some(flow) = flow.filter(|_| ip.may_begin()) {
            self.flows.begin(flow, question);
        }
        Ok(Some(rule))
    }
}

/// Whether the network's services answer it.
fn is_served(ip: &Ip) -> bool {
    matches!(ip.payload, Payload::Tcp { to: 53 | 80 | 9000, .. } | Payload::Udp { to: 53, .. })
        || ip.is_ping()
}
