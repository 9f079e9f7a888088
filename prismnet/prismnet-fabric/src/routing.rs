//! Address ownership and route lookup.

use std::{net::IpAddr, sync::Arc};

use ipnet::IpNet;
use uuid::Uuid;

use crate::{Fabric, Float, Hop, Ip, Mac, Network, Payload, Port, Vni, addresses};

/// A port that is plugged in somewhere, in its network.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Party<'a> {
    pub(crate) network: Vni,
    pub(crate) id: Uuid,
    pub(crate) port: &'a Port,
}

/// Who has an address in a network.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Holder<'a> {
    Port(Party<'a>),
    /// The network itself.
    Gateway,
    Float(Float),
}

/// Where a packet arrives.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival<'a> {
    pub(crate) network: Vni,
    pub(crate) place: Place<'a>,
    /// The sender's address and the receiver's, as they are known there.
    pub(crate) from: IpAddr,
    pub(crate) to: IpAddr,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Place<'a> {
    Port(Party<'a>),
    Gateway,
    Outside,
}

impl Arrival<'_> {
    /// The packet with the addresses by which both ends are known where it arrives.
    pub(crate) fn seen(&self, ip: &Ip) -> Ip {
        let known = |address: IpAddr| match address {
            from if from == ip.from => self.from,
            to if to == ip.to => self.to,
            other => other,
        };
        let mut seen = Ip { from: self.from, to: self.to, ..ip.clone() };
        if let Payload::Error { about, .. } = &mut seen.payload {
            (about.from, about.to) = (known(about.from), known(about.to));
        }
        seen
    }
}

impl Port {
    /// Whether packets reach it.
    pub(crate) fn is_there(&self) -> bool {
        self.is_enabled && self.machine.is_some()
    }

    /// Whether port security lets it send from an IP address with a MAC address.
    pub(crate) fn may_use(&self, mac: Mac, address: IpAddr) -> bool {
        let is_pair = |(prefix, with): &(IpNet, Option<Mac>)| {
            with.unwrap_or(self.mac) == mac && prefix.contains(&address)
        };
        (mac == self.mac && self.addresses.contains(&address)) || self.pairs.iter().any(is_pair)
    }
}

impl Fabric {
    /// A port, if packets reach it.
    pub(crate) fn party(&self, id: Uuid) -> Option<Party<'_>> {
        let (network, port) =
            self.networks.iter().find_map(|(vni, network)| Some((*vni, network.ports.get(&id)?)))?;
        (port.is_there() && self.enabled(network).is_some()).then_some(Party { network, id, port })
    }

    /// A network, if packets pass there.
    pub(crate) fn enabled(&self, vni: Vni) -> Option<&Arc<Network>> {
        self.networks.get(&vni).filter(|network| network.is_enabled)
    }

    /// Whether a machine gets packets at an address. Of machines without ports, nothing is known.
    pub(crate) fn is_machine(&self, address: IpAddr) -> bool {
        let mut ports = self.networks.values().flat_map(|network| network.ports.values());
        ports.any(|port| port.machine == Some(address))
    }

    /// Who has an address in a network.
    pub(crate) fn holder(&self, vni: Vni, address: IpAddr) -> Option<Holder<'_>> {
        let network = self.enabled(vni)?;
        if network.gateways.contains(&address) || address == Mac::NETWORK.link_local() {
            return Some(Holder::Gateway);
        }
        if let Some(float) = network.floats.get(&address) {
            return Some(Holder::Float(*float));
        }
        let mut ports = network.ports.iter();
        let (id, port) = ports.find(|(_, port)| port.is_there() && port.addresses.contains(&address))?;
        Some(Holder::Port(Party { network: vni, id: *id, port }))
    }

    /// The route of a network that what is for an address takes.
    pub(crate) fn route(&self, vni: Vni, address: IpAddr) -> Option<(IpNet, Hop)> {
        if addresses::is_link_local(address) {
            return None;
        }
        let routes = self.enabled(vni)?.routes.iter().filter(|(prefix, _)| prefix.contains(&address));
        routes.max_by_key(|(prefix, _)| prefix.prefix_len()).map(|(prefix, hop)| (*prefix, *hop))
    }

    /// The port that has an address as its own, as it is known in a network: there, or where its routes lead.
    pub(crate) fn known(&self, vni: Vni, address: IpAddr) -> Option<Party<'_>> {
        let holder = self.holder(vni, address).or_else(|| match self.route(vni, address)?.1 {
            Hop::Network(next) | Hop::Outside { network: next, .. } => self.holder(next, address),
            Hop::Port(_) => None,
        });
        match holder? {
            Holder::Port(party) => Some(party),
            Holder::Gateway | Holder::Float(_) => None,
        }
    }

    /// Whether a network takes a sender of another one, `home`, for somebody else: there, what is for the sender's address goes elsewhere.
    pub(crate) fn is_mistaken(&self, vni: Vni, home: Vni, from: IpAddr) -> bool {
        self.holder(vni, from).is_some()
            || match self.route(vni, from) {
                Some((_, Hop::Network(next))) => next != home,
                Some((_, Hop::Outside { network, .. })) => {
                    network != home && self.holder(network, from).is_some()
                }
                Some((_, Hop::Port(_))) | None => false,
            }
    }

    /// Where a packet arrives that somebody in a network sends. `route` becomes the one that it takes, even if that leads to nobody.
    pub(crate) fn arrival(
        &self,
        start: Vni,
        (from, to): (IpAddr, IpAddr),
        route: &mut Option<(Vni, IpNet)>,
    ) -> Option<Arrival<'_>> {
        if let Some(holder) = self.holder(start, to) {
            return self.reached(start, holder, (from, to));
        }
        let (prefix, hop) = self.route(start, to)?;
        *route = Some((start, prefix));
        match hop {
            Hop::Port(address) => self.forwarder(start, address, (from, to)),
            Hop::Network(next) => match self.holder(next, to) {
                Some(holder) => self.reached(next, holder, (from, to)),
                None => {
                    // A router's routes lead to ports of the networks that it connects.
                    let (prefix, hop) = self.route(next, to)?;
                    let Hop::Port(address) = hop else { return None };
                    *route = Some((next, prefix));
                    self.forwarder(next, address, (from, to))
                }
            },
            Hop::Outside { network, from: shared } => {
                let routed =
                    self.route(network, from).filter(|(_, back)| *back == Hop::Network(start)).map(|_| from);
                let from = if network == start {
                    from
                } else {
                    self.float(network, start, from).or(shared).or(routed)?
                };
                match self.holder(network, to) {
                    Some(holder) => self.reached(network, holder, (from, to)),
                    None => {
                        self.enabled(network).map(|_| Arrival { network, place: Place::Outside, from, to })
                    }
                }
            }
        }
    }

    fn reached<'a>(
        &'a self,
        network: Vni,
        holder: Holder<'a>,
        (from, to): (IpAddr, IpAddr),
    ) -> Option<Arrival<'a>> {
        match holder {
            Holder::Port(party) => Some(Arrival { network, place: Place::Port(party), from, to }),
            Holder::Gateway => Some(Arrival { network, place: Place::Gateway, from, to }),
            Holder::Float(Float { network, address }) => {
                let Some(Holder::Port(party)) = self.holder(network, address) else { return None };
                Some(Arrival { network, place: Place::Port(party), from, to: address })
            }
        }
    }

    /// A port that gets what is for others.
    fn forwarder(&self, network: Vni, address: IpAddr, (from, to): (IpAddr, IpAddr)) -> Option<Arrival<'_>> {
        let Some(Holder::Port(party)) = self.holder(network, address) else { return None };
        Some(Arrival { network, place: Place::Port(party), from, to })
    }

    /// The floating IP that somebody has in an external network.
    fn float(&self, external: Vni, network: Vni, address: IpAddr) -> Option<IpAddr> {
        let target = Float { network, address };
        self.enabled(external)?
            .floats
            .iter()
            .find(|(_, float)| **float == target)
            .map(|(address, _)| *address)
    }
}
