//! Control traffic between a guest and the network: ARP, neighbour discovery and DHCP.

use std::net::IpAddr;

use crate::{
    Arp, Fabric, Family, Ip, Mac, Payload, Reason, Verdict,
    addresses::{self, SERVICES},
    routing::{Holder, Party},
};

// Types of ICMPv6 (RFC 4861, RFC 3810).
const ROUTER_SOLICITATION: u8 = 133;
const ROUTER_ADVERTISEMENT: u8 = 134;
const REDIRECT: u8 = 137;
const LISTENER_REPORT: u8 = 131;
const LISTENER_DONE: u8 = 132;
const LISTENER_REPORT_2: u8 = 143;

impl Fabric {
    /// What becomes of a question or an answer of ARP that comes from a MAC address.
    pub(crate) fn arp(&self, sender: Party<'_>, mac: Mac, arp: &Arp) -> Result<Verdict, Reason> {
        let from = arp.from.into();
        sender.check_claim(mac, Some(arp.mac), from)?;
        Ok(if arp.is_question { self.look_for(sender, from, arp.target.into()) } else { Verdict::Ignored })
    }

    /// What becomes of a packet that is for the network itself, whatever address is on it; `None`: it is not.
    pub(crate) fn aside(&self, sender: Party<'_>, mac: Mac, ip: &Ip) -> Result<Option<Verdict>, Reason> {
        if ip.is_later() {
            return Ok(None);
        }
        let verdict = match (ip.family(), &ip.payload) {
            (Family::Ipv6, Payload::Neighbor { is_question, target, mac: claimed }) => {
                sender.check_claim(mac, *claimed, ip.from)?;
                if *is_question {
                    self.look_for(sender, ip.from, (*target).into())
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

    /// The network has all addresses that packets can be sent to, but for the sender's own.
    fn look_for(&self, sender: Party<'_>, from: IpAddr, target: IpAddr) -> Verdict {
        let holder = self.holder(sender.network, target);
        let is_own = from == target || matches!(holder, Some(Holder::Port(party)) if party.id == sender.id);
        let is_there = holder.is_some()
            || SERVICES.contains(&target)
            || (!from.is_unspecified() && self.route(sender.network, target).is_some());
        if is_there && !is_own { Verdict::Answered } else { Verdict::Ignored }
    }
}

impl Party<'_> {
    /// Whether port security lets it send frames from a MAC address that are from an IP address.
    pub(crate) fn check_mac(self, mac: Mac, address: IpAddr) -> Result<(), Reason> {
        let is_own = self.port.groups.is_none() || mac == self.port.mac || self.port.may_use(mac, address);
        if is_own { Ok(()) } else { Err(Reason::SpoofedMac) }
    }

    /// Whether port security lets it say that it has an IP address and, if it says so, a MAC address. Who has no address yet says ::.
    fn check_claim(self, mac: Mac, claimed: Option<Mac>, address: IpAddr) -> Result<(), Reason> {
        let is_mac = claimed.is_none_or(|claimed| claimed == mac);
        let is_address = address.is_unspecified() || self.may_send(mac, address);
        if self.port.groups.is_none() || (is_mac && is_address) {
            Ok(())
        } else {
            Err(Reason::SpoofedNeighbor)
        }
    }

    /// Whether it may send from an address. Those of IPv6 that only neighbours know, guests give themselves; nobody else hears of them.
    pub(crate) fn may_send(self, mac: Mac, address: IpAddr) -> bool {
        self.port.groups.is_none()
            || self.port.may_use(mac, address)
            || (address.is_ipv6() && addresses::is_link_local(address))
    }
}
