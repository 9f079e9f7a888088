//! The forwarding model: decides a packet's verdict from the networks alone.
//!
//! The model is the reference for testing the eBPF program, and it explains to users why a packet is dropped.
//! It therefore never reads the compiled rows. The first check that fails determines the drop reason.
//!
//! # Edge cases
//! - A frame with a foreign source MAC address passes if an allowed address pair covers both its MAC and its
//!   IP address.
//! - Guests may send from self-assigned IPv6 link-local addresses, but only to gateways. Link-local
//!   destinations match no route; otherwise a default route would make the network reply to duplicate address
//!   detection.
//! - A guest that resolves its own address gets no reply, which it would take for a duplicate.
//! - A packet is never delivered back to its sender, because a forwarding port would loop it.
//! - Once no rule allows a flow, it is denied in both directions. Replies do not reopen it.
//! - First fragments are tracked even if they are dropped, so later fragments match on the same ports and get
//!   the same drop reason.
//! - An ICMP error must quote a packet that the error's receiver sent.
//! - Two overlapping networks may both route to a third, which can route back to only one. Packets from the
//!   other are dropped, because rules would match them as the wrong network's ports.
//! - Nodes may be reachable through an external network, but their VXLAN port is blocked there.

use uuid::Uuid;

use crate::{
    Content, Direction, Explanation, Fabric, Flows, Ip, Packet, Payload, Reason, Verdict,
    addresses::{self, SERVICES},
    flows::{Flow, RuleQuery},
    routing::{ActivePort, Delivery, Target},
};

/// The UDP port of VXLAN (RFC 7348), which carries packets between nodes.
const TUNNEL_PORT: u16 = 4789;

/// The state of one packet's evaluation.
struct Evaluation<'a> {
    fabric: &'a Fabric,
    sender: ActivePort<'a>,
    packet: &'a Packet,
    flows: &'a mut Flows,
    /// The route and rules matched so far.
    explanation: &'a mut Explanation,
}

impl Fabric {
    /// Returns the verdict on a packet sent by the port `from`, and records allowed flows in `flows`.
    ///
    /// Flow limits and node failures are not modelled.
    pub fn judge(&self, from: Uuid, packet: &Packet, flows: &mut Flows) -> Verdict {
        self.explain(from, packet, flows).verdict
    }

    /// Like [`Self::judge`], but also returns the route and rules that determined the verdict.
    pub fn explain(&self, from: Uuid, packet: &Packet, flows: &mut Flows) -> Explanation {
        let verdict = Verdict::Ignored;
        let mut explanation =
            Explanation { verdict, route: None, receiver: None, egress: None, ingress: None };
        let sender = match packet.vlan {
            Some(_) => Err(Reason::Tagged),
            None => self.active_port(from).ok_or(Reason::NoPort),
        };
        let verdict = sender
            .and_then(|sender| {
                Evaluation { fabric: self, sender, packet, flows, explanation: &mut explanation }
                    .evaluate_frame()
            })
            .unwrap_or_else(Verdict::Dropped);
        Explanation { verdict, ..explanation }
    }
}

impl Evaluation<'_> {
    fn evaluate_frame(&mut self) -> Result<Verdict, Reason> {
        let Self { fabric, sender, packet, .. } = *self;
        match &packet.content {
            Content::CutOff => Err(Reason::Malformed),
            Content::Other(_) => Err(Reason::NoIp),
            Content::Arp(arp) => {
                sender.check_mac(packet.from, arp.from.into())?;
                fabric.evaluate_arp(sender, packet.from, arp)
            }
            Content::Ip(ip) => {
                let with_headers = self.flows.track_fragment(sender.id, ip).ok_or(Reason::LostFragment);
                sender.check_mac(packet.from, ip.from)?;
                match fabric.intercept_control(sender, packet.from, ip)? {
                    Some(verdict) => Ok(verdict),
                    None => self.evaluate_ip(ip, with_headers),
                }
            }
        }
    }

    /// Evaluates an IP packet other than control traffic. `with_headers` is the packet completed with its
    /// first fragment's transport header.
    fn evaluate_ip(&mut self, ip: &Ip, with_headers: Result<Ip, Reason>) -> Result<Verdict, Reason> {
        let Self { fabric, sender, packet, .. } = *self;
        if ip.payload == Payload::Malformed {
            return Err(Reason::Malformed);
        }
        if !sender.may_send(packet.from, ip.from) {
            return Err(Reason::SpoofedAddress);
        }
        if packet.to.is_group() || addresses::is_multicast_or_broadcast(ip.to) {
            return Err(Reason::Multicast);
        }
        if SERVICES.contains(&ip.to) {
            return if is_served(&with_headers?) { Ok(Verdict::Services) } else { Err(Reason::NoReceiver) };
        }
        let ends = (ip.from, ip.to);
        let delivery = fabric
            .route_packet(sender.network, ends, &mut self.explanation.route)
            .ok_or(Reason::NoReceiver)?;
        let is_loop = match delivery.target {
            Target::Gateway => {
                return if with_headers?.is_ping() { Ok(Verdict::Answered) } else { Err(Reason::NoReceiver) };
            }
            Target::Port(receiver) => receiver.id == sender.id && delivery.to == ip.to,
            Target::Outside => false,
        };
        if is_loop || (ip.from.is_ipv6() && addresses::is_link_local(ip.from)) {
            return Err(Reason::NoReceiver);
        }
        let is_spoofed = delivery.network != sender.network
            && matches!(delivery.target, Target::Port(_))
            && delivery.from == ip.from
            && fabric.fails_reverse_path(delivery.network, sender.network, ip.from);
        if is_spoofed {
            return Err(Reason::SpoofedAddress);
        }
        self.deliver(&with_headers?, &delivery)
    }

    /// Applies security groups, the hop limit and the MTU to a packet whose destination is known.
    fn deliver(&mut self, ip: &Ip, delivery: &Delivery<'_>) -> Result<Verdict, Reason> {
        let Self { fabric, sender, .. } = *self;
        let network = delivery.network;
        if let Target::Port(receiver) = delivery.target {
            self.explanation.receiver = Some((network, receiver.id));
        } else if matches!(ip.payload, Payload::Udp { to: TUNNEL_PORT, .. }) && fabric.is_node_address(ip.to)
        {
            return Err(Reason::NoReceiver);
        }
        self.explanation.egress = self.check_rules(sender, Direction::Egress, ip)?;
        if network != sender.network && ip.hops <= 1 {
            return Err(Reason::HopsExceeded);
        }
        if fabric.enabled_network(network).is_none_or(|network| ip.bytes > u32::from(network.mtu)) {
            return Err(Reason::TooLarge);
        }
        let Target::Port(receiver) = delivery.target else {
            return Ok(Verdict::Outside { network, from: delivery.from });
        };
        self.explanation.ingress = self.check_rules(receiver, Direction::Ingress, &delivery.translate(ip))?;
        Ok(Verdict::Delivered { to: receiver.id, network })
    }

    /// Returns the rule that allows the packet at a port, or `None` if port security is off.
    fn check_rules(
        &mut self,
        active: ActivePort<'_>,
        direction: Direction,
        ip: &Ip,
    ) -> Result<Option<Uuid>, Reason> {
        if active.port.groups.is_none() {
            return Ok(None);
        }
        if let Payload::Error { about, .. } = &ip.payload {
            let is_valid_quote = about.from == ip.to && !about.is_later_fragment();
            let flow = Flow::from_packet(active.id, direction.reversed(), about).filter(|_| is_valid_quote);
            let query = flow.and_then(|flow| self.flows.initial_query(&flow));
            let rule = query.and_then(|query| self.fabric.matching_rule(active, &query));
            return rule.map(Some).ok_or(Reason::UnrelatedError);
        }
        let flow = Flow::from_packet(active.id, direction, ip);
        let tracked = flow.and_then(|flow| self.flows.initial_query(&flow));
        let query = tracked.unwrap_or_else(|| RuleQuery::from_packet(direction, ip));
        let rule = self.fabric.matching_rule(active, &query).ok_or(match direction {
            Direction::Egress => Reason::RefusedOut,
            Direction::Ingress => Reason::RefusedIn,
        })?;
        if let Some(flow) = flow.filter(|_| ip.can_start_flow()) {
            self.flows.track(flow, query);
        }
        Ok(Some(rule))
    }
}

/// Returns whether the guest services accept this protocol and port.
fn is_served(ip: &Ip) -> bool {
    matches!(ip.payload, Payload::Tcp { to: 53 | 80 | 9000, .. } | Payload::Udp { to: 53, .. })
        || ip.is_ping()
}
