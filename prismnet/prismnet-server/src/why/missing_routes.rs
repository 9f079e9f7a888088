//! Finds missing routers, routes and floating IPs between networks and to the outside.

use std::{net::IpAddr, sync::Arc};

use prismnet_fabric::{Hop, SERVICES, Vni};
use uuid::Uuid;

use super::{
    blockers::Blocker,
    probe::Probe,
    view::{TenantView, called},
};
use crate::metadata::records::{PortRecord, RouterRecord, SubnetRecord};

/// An address of a port, and the subnet that it is of.
struct Seat<'a> {
    id: Uuid,
    subnet: &'a SubnetRecord,
}

impl Seat<'_> {
    fn called(&self) -> String {
        called(&self.subnet.name, self.id)
    }
}

impl TenantView {
    fn seat(&self, port: &PortRecord, address: IpAddr) -> Option<Seat<'_>> {
        let own = port.addresses.iter().find(|own| own.address == address)?;
        self.wanted.subnets.get(&own.subnet).map(|subnet| Seat { id: own.subnet, subnet })
    }

    fn is_at(&self, router: &RouterRecord, network: Uuid) -> bool {
        let mut subnets = router.interfaces.keys().filter_map(|subnet| self.wanted.subnets.get(subnet));
        subnets.any(|subnet| subnet.network == network)
    }

    /// The routers that the caller knows and that connect a network.
    fn routers(&self, network: Uuid) -> impl Iterator<Item = (Uuid, &Arc<RouterRecord>)> {
        let routers = self.wanted.routers.iter();
        let own = routers.filter(move |(id, router)| self.is_own(**id) && self.is_at(router, network));
        own.map(|(id, router)| (*id, router))
    }

    /// Why packets do not get from one port to another one, which is at an address. Both are there, and no rule was asked.
    pub(super) fn between(&self, from: (Uuid, IpAddr), to: (Uuid, IpAddr)) -> Option<Blocker> {
        let (sender, receiver) = (self.wanted.port(from.0)?, self.wanted.port(to.0)?);
        let (here, there) = (self.seat(sender, from.1)?, self.seat(receiver, to.1)?);
        let [near, far] = [&here, &there].map(|seat| self.network_name(seat.subnet.network));
        let (own, other) = (here.subnet.cidr, there.subnet.cidr);
        if own.contains(&other) || other.contains(&own) {
            let name = self.port_name(to.0);
            let why = format!("networks {near} and {far} overlap, so no router can connect them");
            return Some(Blocker::new(why, &["floating-ip", "create", "--port", &name]));
        }
        let mut both =
            self.routers(here.subnet.network).filter(|(_, router)| self.is_at(router, there.subnet.network));
        if let Some((id, router)) = both.next() {
            let name = called(&router.name, id);
            return Some(match router.is_enabled {
                false => {
                    let why = format!("router {name}, which connects networks {near} and {far}, is disabled");
                    Blocker::new(why, &["router", "update", &name, "--state", "on"])
                }
                true => {
                    let why = format!("network {near} has another route to {} than by router {name}", to.1);
                    Blocker::new(why, &["router", "show", &name])
                }
            });
        }
        let why = format!("no router connects network {near} with network {far}");
        Some(Blocker { why, remedy: self.connection(&here, &there) })
    }

    /// The command that connects two subnets. Of a subnet that has a router, the gateway's address is taken.
    fn connection(&self, here: &Seat<'_>, there: &Seat<'_>) -> Vec<String> {
        let near = self.routers(here.subnet.network).next();
        let far = self.routers(there.subnet.network).next();
        let [own, other] = [here, there].map(Seat::called);
        let name = |(id, router): (Uuid, &Arc<RouterRecord>)| called(&router.name, id);
        match (near.map(name), far.map(name)) {
            (Some(router), None) => words(&["router", "connect", &router, &other]),
            (None, Some(router)) => words(&["router", "connect", &router, &own]),
            (Some(router), Some(_)) => words(&["router", "connect", &router, &other, "--port", "PORT"]),
            (None, None) => words(&["router", "create", "NAME", "--subnet", &own, "--subnet", &other]),
        }
    }

    /// Why nobody gets what a port sends to an address at which the caller knows nobody.
    pub(super) fn to_nobody(&self, trip: &Probe) -> Option<Blocker> {
        let Probe { sender, to, .. } = *trip;
        let port = self.wanted.port(sender)?;
        if SERVICES.contains(&to) {
            let why = format!("{to} answers tcp:53, udp:53, tcp:80, tcp:9000 and pings, and nothing else");
            return Some(Blocker::new(why, &[]));
        }
        if is_link_local(to) {
            return Some(Blocker::new(format!("no packet gets to addresses like {to}"), &[]));
        }
        let is_here =
            |subnet: &Arc<SubnetRecord>| subnet.network == port.network && subnet.cidr.contains(&to);
        if self.wanted.subnets.values().any(is_here) {
            return Some(self.unheld(port.network, to));
        }
        let Some((vni, prefix)) = trip.there.route else { return Some(self.way_out(port, trip)) };
        let hop = self.fabric.networks.get(&vni)?.routes.get(&prefix)?;
        Some(match hop {
            Hop::Network(next) => self.unheld(self.network(*next)?.0, to),
            Hop::Port(next) => {
                let why = format!("the route to {prefix} leads to {next}, and no port that works has it");
                Blocker::new(why, &["port", "list"])
            }
            Hop::Outside { network, .. } => match self.is_gateway(*network, to) {
                true => self.unheld(self.network(*network)?.0, to),
                false if to.is_ipv6() => {
                    let router = self
                        .routers(port.network)
                        .next()
                        .map_or_else(|| "ROUTER".to_owned(), |(id, router)| called(&router.name, id));
                    let remedy = [
                        "router",
                        "update",
                        &router,
                        "--external",
                        &self.network_name(self.network(*network)?.0),
                    ];
                    Blocker::new("no operator has allowed the subnet to be routed outside", &remedy)
                }
                false => {
                    let name = self.port_name(sender);
                    let why =
                        format!("port {name} has no floating IP, and no router provides source NAT for it");
                    Blocker::new(why, &["floating-ip", "create", "--port", &name])
                }
            },
        })
    }

    fn is_gateway(&self, vni: Vni, address: IpAddr) -> bool {
        self.fabric.networks.get(&vni).is_some_and(|network| network.gateways.contains(&address))
    }

    /// There is nobody at an address of a network, or only the network itself.
    fn unheld(&self, id: Uuid, address: IpAddr) -> Blocker {
        let vni = self.wanted.networks.get(&id).map(|network| network.vni);
        if vni.is_some_and(|vni| self.is_gateway(vni, address)) {
            return Blocker::new(
                format!("{address} is a router's, which answers pings and nothing else"),
                &[],
            );
        }
        let name = self.network_name(id);
        let remedy = ["port", "list", name.as_str()];
        Blocker::new(format!("no port in network {name} has the address {address}"), &remedy)
    }

    /// Why there is no route outside.
    fn way_out(&self, port: &PortRecord, trip: &Probe) -> Blocker {
        let network = self.network_name(port.network);
        let external = self.external();
        let subnet = self.seat(port, trip.from).map_or_else(|| "SUBNET".to_owned(), |seat| seat.called());
        let Some((id, router)) = self.routers(port.network).next() else {
            let why = format!("no router leads from network {network} to {}", trip.to);
            let remedy = ["router", "create", "NAME", "--subnet", &subnet, "--external", &external];
            return Blocker::new(why, &remedy);
        };
        let name = called(&router.name, id);
        if !router.is_enabled {
            let remedy = ["router", "update", &name, "--state", "on"];
            return Blocker::new(format!("router {name} is disabled"), &remedy);
        }
        match &router.outside {
            None => {
                let remedy = ["router", "update", &name, "--external", &external];
                Blocker::new(format!("router {name} does not lead outside"), &remedy)
            }
            Some(outside) => {
                let external = self.network_name(outside.network);
                let family = if trip.to.is_ipv6() { "IPv6" } else { "IPv4" };
                let why = format!("router {name} leads to network {external}, which has no {family}");
                Blocker::new(why, &["subnet", "create", &external, "CIDR"])
            }
        }
    }

    /// The external network, if there is only one.
    fn external(&self) -> String {
        let mut external = self.wanted.networks.iter().filter(|(_, network)| network.is_external);
        match (external.next(), external.next()) {
            (Some((id, network)), None) => called(&network.name, *id),
            _ => "NETWORK".to_owned(),
        }
    }

    /// Why nothing gets from an external network to the outside, or back.
    pub(super) fn dead_end(&self, network: Uuid) -> Option<Blocker> {
        let record = self.wanted.networks.get(&network).filter(|network| network.physical.is_none())?;
        let name = called(&record.name, network);
        let why = format!("external network {name} leads nowhere, since it was created without --physical");
        Some(Blocker::new(why, &[]))
    }
}

/// Whether an address means something to neighbours alone.
fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|&word| word.to_owned()).collect()
}
