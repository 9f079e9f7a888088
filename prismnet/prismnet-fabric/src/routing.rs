//! Address ownership and route lookup.

use std::{net::IpAddr, sync::Arc};

use ipnet::IpNet;
use uuid::Uuid;

use crate::{Fabric, Float, Hop, Ip, Mac, Network, Payload, Port, Vni, addresses};

/// An enabled, attached port, with its ID and network.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ActivePort<'a> {
    pub(crate) network: Vni,
    pub(crate) id: Uuid,
    pub(crate) port: &'a Port,
}

/// The owner of an address in a network.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Owner<'a> {
    Port(ActivePort<'a>),
    /// The network itself.
    Gateway,
    FloatingIp(Float),
}

/// The result of routing a packet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Delivery<'a> {
    pub(crate) network: Vni,
    pub(crate) target: Target<'a>,
    /// The source and destination addresses after NAT.
    pub(crate) from: IpAddr,
    pub(crate) to: IpAddr,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Target<'a> {
    Port(ActivePort<'a>),
    Gateway,
    Outside,
}

impl Delivery<'_> {
    /// Applies NAT to a packet, and to the packet that it quotes if it is an ICMP error.
    pub(crate) fn translate(&self, ip: &Ip) -> Ip {
        let translate = |address: IpAddr| match address {
            from if from == ip.from => self.from,
            to if to == ip.to => self.to,
            other => other,
        };
        let mut translated = Ip { from: self.from, to: self.to, ..ip.clone() };
        if let Payload::Error { about, .. } = &mut translated.payload {
            about.from = translate(about.from);
            about.to = translate(about.to);
        }
        translated
    }
}

impl Port {
    pub(crate) fn is_active(&self) -> bool {
        self.is_enabled && self.machine.is_some()
    }

    /// Returns whether port security allows this pair of source MAC and IP address.
    pub(crate) fn may_use(&self, mac: Mac, address: IpAddr) -> bool {
        let is_pair = |(prefix, pair_mac): &(IpNet, Option<Mac>)| {
            pair_mac.unwrap_or(self.mac) == mac && prefix.contains(&address)
        };
        (mac == self.mac && self.addresses.contains(&address)) || self.pairs.iter().any(is_pair)
    }
}

impl Fabric {
    /// Returns a port if it is enabled and attached, and its network is enabled.
    pub(crate) fn active_port(&self, id: Uuid) -> Option<ActivePort<'_>> {
        let (network, port) =
            self.networks.iter().find_map(|(vni, network)| Some((*vni, network.ports.get(&id)?)))?;
        (port.is_active() && self.enabled_network(network).is_some()).then_some(ActivePort {
            network,
            id,
            port,
        })
    }

    pub(crate) fn enabled_network(&self, vni: Vni) -> Option<&Arc<Network>> {
        self.networks.get(&vni).filter(|network| network.is_enabled)
    }

    /// Returns whether `address` is a node's tunnel address. The model knows only nodes that have ports.
    pub(crate) fn is_node_address(&self, address: IpAddr) -> bool {
        let mut ports = self.networks.values().flat_map(|network| network.ports.values());
        ports.any(|port| port.machine == Some(address))
    }

    /// Returns the owner of an address in a network.
    pub(crate) fn owner(&self, vni: Vni, address: IpAddr) -> Option<Owner<'_>> {
        let network = self.enabled_network(vni)?;
        if network.gateways.contains(&address) || address == Mac::NETWORK.link_local() {
            return Some(Owner::Gateway);
        }
        if let Some(float) = network.floats.get(&address) {
            return Some(Owner::FloatingIp(*float));
        }
        let mut ports = network.ports.iter();
        let (id, port) = ports.find(|(_, port)| port.is_active() && port.addresses.contains(&address))?;
        Some(Owner::Port(ActivePort { network: vni, id: *id, port }))
    }

    /// Returns the network's longest matching route for `address`.
    pub(crate) fn route(&self, vni: Vni, address: IpAddr) -> Option<(IpNet, Hop)> {
        if addresses::is_link_local(address) {
            return None;
        }
        let routes = self.enabled_network(vni)?.routes.iter().filter(|(prefix, _)| prefix.contains(&address));
        routes.max_by_key(|(prefix, _)| prefix.prefix_len()).map(|(prefix, hop)| (*prefix, *hop))
    }

    /// Finds the port whose fixed IP is `address`, in the network `vni` or in the one that its route points
    /// to.
    pub(crate) fn resolve_port(&self, vni: Vni, address: IpAddr) -> Option<ActivePort<'_>> {
        let owner = self.owner(vni, address).or_else(|| match self.route(vni, address)?.1 {
            Hop::Network(next) | Hop::Outside { network: next, .. } => self.owner(next, address),
            Hop::Port(_) => None,
        });
        match owner? {
            Owner::Port(port) => Some(port),
            Owner::Gateway | Owner::FloatingIp(_) => None,
        }
    }

    /// Returns whether the network `vni` would send traffic for `from` somewhere other than `source_network`,
    /// and so misidentify the sender.
    pub(crate) fn fails_reverse_path(&self, vni: Vni, source_network: Vni, from: IpAddr) -> bool {
        self.owner(vni, from).is_some()
            || match self.route(vni, from) {
                Some((_, Hop::Network(next))) => next != source_network,
                Some((_, Hop::Outside { network, .. })) => {
                    network != source_network && self.owner(network, from).is_some()
                }
                Some((_, Hop::Port(_))) | None => false,
            }
    }

    /// Routes a packet sent in the network `start`. Sets `route` to the matching route, even if the
    /// destination turns out to be unreachable.
    pub(crate) fn route_packet(
        &self,
        start: Vni,
        (from, to): (IpAddr, IpAddr),
        route: &mut Option<(Vni, IpNet)>,
    ) -> Option<Delivery<'_>> {
        if let Some(owner) = self.owner(start, to) {
            return self.deliver_to_owner(start, owner, (from, to));
        }
        let (prefix, hop) = self.route(start, to)?;
        *route = Some((start, prefix));
        match hop {
            Hop::Port(address) => self.deliver_to_next_hop(start, address, (from, to)),
            Hop::Network(next) => match self.owner(next, to) {
                Some(owner) => self.deliver_to_owner(next, owner, (from, to)),
                None => {
                    // A router's routes lead to ports of the networks that it connects.
                    let (prefix, hop) = self.route(next, to)?;
                    let Hop::Port(address) = hop else { return None };
                    *route = Some((next, prefix));
                    self.deliver_to_next_hop(next, address, (from, to))
                }
            },
            Hop::Outside { network, from: snat_ip } => {
                let routed = self
                    .route(network, from)
                    .filter(|(_, return_hop)| *return_hop == Hop::Network(start))
                    .map(|_| from);
                let from = if network == start {
                    from
                } else {
                    self.floating_ip(network, start, from).or(snat_ip).or(routed)?
                };
                match self.owner(network, to) {
                    Some(owner) => self.deliver_to_owner(network, owner, (from, to)),
                    None => self.enabled_network(network).map(|_| Delivery {
                        network,
                        target: Target::Outside,
                        from,
                        to,
                    }),
                }
            }
        }
    }

    fn deliver_to_owner<'a>(
        &'a self,
        network: Vni,
        owner: Owner<'a>,
        (from, to): (IpAddr, IpAddr),
    ) -> Option<Delivery<'a>> {
        match owner {
            Owner::Port(port) => Some(Delivery { network, target: Target::Port(port), from, to }),
            Owner::Gateway => Some(Delivery { network, target: Target::Gateway, from, to }),
            Owner::FloatingIp(Float { network, address }) => {
                let Some(Owner::Port(port)) = self.owner(network, address) else { return None };
                Some(Delivery { network, target: Target::Port(port), from, to: address })
            }
        }
    }

    /// Delivers to the forwarding port at `address`, leaving the packet's destination unchanged.
    fn deliver_to_next_hop(
        &self,
        network: Vni,
        address: IpAddr,
        (from, to): (IpAddr, IpAddr),
    ) -> Option<Delivery<'_>> {
        let Some(Owner::Port(port)) = self.owner(network, address) else { return None };
        Some(Delivery { network, target: Target::Port(port), from, to })
    }

    /// Returns the floating IP in `external` that maps to `address` in `network`.
    fn floating_ip(&self, external: Vni, network: Vni, address: IpAddr) -> Option<IpAddr> {
        let target = Float { network, address };
        self.enabled_network(external)?
            .floats
            .iter()
            .find(|(_, float)| **float == target)
            .map(|(address, _)| *address)
    }
}
