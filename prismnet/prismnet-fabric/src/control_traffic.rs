//! Control traffic between a guest and the network: ARP, neighbour discovery and DHCP.

use std::net::IpAddr;

use crate::{
    Arp, Fabric, Family, Ip, Mac, Payload, Reason, Verdict,
    addresses::{self, SERVICES},
    routing::{ActivePort, Owner},
};

// ICMPv6 types (RFC 4861, RFC 3810).
const ROUTER_SOLICITATION: u8 = 133;
const ROUTER_ADVERTISEMENT: u8 = 134;
const REDIRECT: u8 = 137;
const LISTENER_REPORT: u8 = 131;
const LISTENER_DONE: u8 = 132;
const LISTENER_REPORT_2: u8 = 143;

impl Fabric {
    /// Evaluates an ARP request or reply in a frame whose source is `mac`.
    pub(crate) fn evaluate_arp(
        &self,
        sender: ActivePort<'_>,
        mac: Mac,
        arp: &Arp,
    ) -> Result<Verdict, Reason> {
        let from = arp.from.into();
        sender.check_claim(mac, Some(arp.mac), from)?;
        Ok(if arp.is_question {
            self.resolve_neighbor(sender, from, arp.target.into())
        } else {
            Verdict::Ignored
        })
    }

    /// Evaluates neighbour discovery, MLD and DHCP, which the network intercepts regardless of destination.
    /// Returns `None` for other packets.
    pub(crate) fn intercept_control(
        &self,
        sender: ActivePort<'_>,
        mac: Mac,
        ip: &Ip,
    ) -> Result<Option<Verdict>, Reason> {
        if ip.is_later_fragment() {
            return Ok(None);
        }
        let verdict = match (ip.family(), &ip.payload) {
            (Family::Ipv6, Payload::Neighbor { is_question, target, mac: claimed }) => {
                sender.check_claim(mac, *claimed, ip.from)?;
                if *is_question {
                    self.resolve_neighbor(sender, ip.from, (*target).into())
                } else {
                    sender.check_claim(mac, *claimed, (*target).into())?;
                    Verdict::Ignored
                }
            }
            (Family::Ipv6, Payload::Icmp { kind: ROUTER_SOLICITATION, .. }) => {
                sender.check_claim(mac, None, ip.from)?;
                Verdict::Services
            }
            (Family::Ipv6, Payload::Icmp { kind: ROUTER_ADVERTISEMENT | REDIRECT, .. })
            | (Family::Ipv4, Payload::Udp { from: 67, .. })
            | (Family::Ipv6, Payload::Udp { from: 547, .. }) => return Err(Reason::Impostor),
            (
                Family::Ipv6,
                Payload::Icmp { kind: LISTENER_REPORT | LISTENER_DONE | LISTENER_REPORT_2, .. },
            ) => Verdict::Ignored,
            (Family::Ipv4, Payload::Udp { from: 68, to: 67 })
            | (Family::Ipv6, Payload::Udp { from: 546, to: 547 }) => Verdict::Services,
            _ => return Ok(None),
        };
        Ok(Some(verdict))
    }

    /// Proxy ARP and NDP: the network replies for every reachable address except the sender's own.
    fn resolve_neighbor(&self, sender: ActivePort<'_>, from: IpAddr, target: IpAddr) -> Verdict {
        let owner = self.owner(sender.network, target);
        let is_own = from == target || matches!(owner, Some(Owner::Port(port)) if port.id == sender.id);
        let is_reachable = owner.is_some()
            || SERVICES.contains(&target)
            || (!from.is_unspecified() && self.route(sender.network, target).is_some());
        if is_reachable && !is_own { Verdict::Answered } else { Verdict::Ignored }
    }
}

impl ActivePort<'_> {
    /// Checks that port security allows this source MAC address together with this source IP address.
    pub(crate) fn check_mac(self, mac: Mac, address: IpAddr) -> Result<(), Reason> {
        let is_allowed =
            self.port.groups.is_none() || mac == self.port.mac || self.port.may_use(mac, address);
        if is_allowed { Ok(()) } else { Err(Reason::SpoofedMac) }
    }

    /// Checks that port security allows the IP address and the optional MAC address claimed in ARP or NDP. A
    /// guest without an address yet uses the unspecified one.
    fn check_claim(self, mac: Mac, claimed: Option<Mac>, address: IpAddr) -> Result<(), Reason> {
        let is_valid_mac = claimed.is_none_or(|claimed| claimed == mac);
        let is_valid_address = address.is_unspecified() || self.may_send(mac, address);
        if self.port.groups.is_none() || (is_valid_mac && is_valid_address) {
            Ok(())
        } else {
            Err(Reason::SpoofedNeighbor)
        }
    }

    /// Returns whether the port may use this source address. IPv6 link-local addresses are always allowed:
    /// guests assign them themselves, and such packets never reach another port.
    pub(crate) fn may_send(self, mac: Mac, address: IpAddr) -> bool {
        self.port.groups.is_none()
            || self.port.may_use(mac, address)
            || (address.is_ipv6() && addresses::is_link_local(address))
    }
}
