//! A small interpreter that forwards packets from the rows alone, like the eBPF program. It tests that the
//! compiled rows agree with the model.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use rand::{SeedableRng as _, rngs::StdRng};
use uuid::Uuid;

use super::{Endpoint, ListNumber, NextHop, Peer, Port, Remote, Rows, RuleNumber, Service, SetNumber};
use crate::{
    Content, Direction, Fabric, Family, Flows, Ip, LocalState, Mac, Packet, Payload, Reason, SERVICES,
    Verdict, Vni, addresses,
    examples::{self, NODES},
    flows::RuleQuery,
};

/// The outcome for a packet that is not dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// Delivered to the port with this MAC address in this network.
    Delivered(Vni, Mac),
    /// Sent to this external network from this source address.
    Outside(Vni, IpAddr),
    Answered,
}

/// The destination network, the source address after NAT, and the receiving endpoint (`None` if the packet
/// leaves the cloud).
type Delivery = (Vni, IpAddr, Option<Endpoint>);

impl Rows {
    /// Evaluates a packet that belongs to no existing flow.
    fn evaluate(&self, interface: u32, packet: &Packet, ip: &Ip) -> Result<Outcome, Reason> {
        let port = self.ports.get(&interface).ok_or(Reason::NoPort)?;
        let is_link_local = ip.from.is_ipv6() && addresses::is_link_local(ip.from);
        let is_source_allowed =
            port.set == 0 || self.is_allowed_source(interface, port, packet.from, ip.from);
        if !is_source_allowed && packet.from != port.mac {
            return Err(Reason::SpoofedMac);
        }
        if !is_source_allowed && !is_link_local {
            return Err(Reason::SpoofedAddress);
        }
        let (network, from, endpoint) =
            self.route_packet(port.network, ip.from, ip.to).ok_or(Reason::NoReceiver)?;
        let (mac, set) = match endpoint {
            Some(Endpoint::Gateway) if ip.is_ping() => return Ok(Outcome::Answered),
            Some(Endpoint::Gateway | Endpoint::Float { .. }) => return Err(Reason::NoReceiver),
            Some(Endpoint::Here { interface: target, .. }) if target == interface && from == ip.from => {
                return Err(Reason::NoReceiver);
            }
            Some(Endpoint::Here { mac, set, .. } | Endpoint::There { mac, set, .. }) => (Some(mac), set),
            None => (None, 0),
        };
        if is_link_local {
            return Err(Reason::NoReceiver);
        }
        let is_routed = mac.is_some() && network != port.network && from == ip.from;
        if is_routed && self.fails_reverse_path(network, port.network, from) {
            return Err(Reason::SpoofedAddress);
        }
        self.matching_rule(port.set, port.network, RuleQuery::from_packet(Direction::Egress, ip))
            .ok_or(Reason::RefusedOut)?;
        if network != port.network && ip.hops <= 1 {
            return Err(Reason::HopsExceeded);
        }
        if ip.bytes > u32::from(self.networks[&network].mtu) {
            return Err(Reason::TooLarge);
        }
        let Some(mac) = mac else { return Ok(Outcome::Outside(network, from)) };
        let query = RuleQuery { remote: from, ..RuleQuery::from_packet(Direction::Ingress, ip) };
        self.matching_rule(set, network, query).ok_or(Reason::RefusedIn)?;
        Ok(Outcome::Delivered(network, mac))
    }

    fn is_allowed_source(&self, interface: u32, port: &Port, mac: Mac, address: IpAddr) -> bool {
        let fixed_ips = [port.ipv4.map(IpAddr::V4), port.ipv6.map(IpAddr::V6)];
        let pair_mac = (mac != port.mac).then_some(mac);
        let mut sources = self.sources.keys();
        (pair_mac.is_none() && fixed_ips.contains(&Some(address)))
            || sources.any(|(row_interface, prefix, mac)| {
                *row_interface == interface && *mac == pair_mac && prefix.contains(&address)
            })
    }

    fn route_packet(&self, start: Vni, from: IpAddr, to: IpAddr) -> Option<Delivery> {
        if let Some(endpoint) = self.endpoint(start, to) {
            return self.deliver_to_endpoint(start, from, endpoint);
        }
        match self.route(start, to)? {
            NextHop::Port(address) => self.deliver_to_port(start, from, address),
            NextHop::Network(next) => match (self.endpoint(next, to), self.route(next, to)) {
                (Some(endpoint), _) => self.deliver_to_endpoint(next, from, endpoint),
                (None, Some(NextHop::Port(address))) => self.deliver_to_port(next, from, address),
                _ => None,
            },
            NextHop::Outside { network, from: snat_ip } => {
                let sender_float = Endpoint::Float { network: start, address: from };
                let mut floats = self
                    .endpoints
                    .iter()
                    .filter(|((vni, _), float)| *vni == network && **float == sender_float);
                let from = match floats.next() {
                    _ if network == start => from,
                    Some(((_, float), _)) => *float,
                    None if self.route(network, from) == Some(NextHop::Network(start)) => {
                        snat_ip.unwrap_or(from)
                    }
                    None => snat_ip?,
                };
                self.networks.get(&network)?;
                match self.endpoint(network, to) {
                    Some(endpoint) => self.deliver_to_endpoint(network, from, endpoint),
                    None => Some((network, from, None)),
                }
            }
        }
    }

    fn deliver_to_endpoint(&self, network: Vni, from: IpAddr, endpoint: Endpoint) -> Option<Delivery> {
        match endpoint {
            Endpoint::Float { network, address } => self.deliver_to_port(network, from, address),
            other => Some((network, from, Some(other))),
        }
    }

    /// Returns `None` unless `address` belongs to a port.
    fn deliver_to_port(&self, network: Vni, from: IpAddr, address: IpAddr) -> Option<Delivery> {
        let endpoint = self.endpoint(network, address)?;
        let is_port = matches!(endpoint, Endpoint::Here { .. } | Endpoint::There { .. });
        is_port.then_some((network, from, Some(endpoint)))
    }

    fn fails_reverse_path(&self, network: Vni, source_network: Vni, from: IpAddr) -> bool {
        self.endpoint(network, from).is_some()
            || match self.route(network, from) {
                Some(NextHop::Network(next)) => next != source_network,
                Some(NextHop::Outside { network, .. }) => {
                    network != source_network && self.endpoint(network, from).is_some()
                }
                Some(NextHop::Port(_)) | None => false,
            }
    }

    fn endpoint(&self, network: Vni, address: IpAddr) -> Option<Endpoint> {
        let is_network = address == Mac::NETWORK.link_local() && self.networks.contains_key(&network);
        if is_network { Some(Endpoint::Gateway) } else { self.endpoints.get(&(network, address)).copied() }
    }

    fn route(&self, network: Vni, address: IpAddr) -> Option<NextHop> {
        let routes =
            self.routes.iter().filter(|((vni, prefix), _)| *vni == network && prefix.contains(&address));
        let longest = routes.max_by_key(|((_, prefix), _)| prefix.prefix_len());
        longest.map(|(_, next_hop)| *next_hop).filter(|_| !addresses::is_link_local(address))
    }

    /// Returns a rule that matches the peer's security groups or its address. Returns rule 0 if port security
    /// is off.
    fn matching_rule(&self, set: SetNumber, network: Vni, query: RuleQuery) -> Option<RuleNumber> {
        if set == 0 {
            return Some(0);
        }
        let RuleQuery { direction, remote: address, .. } = query;
        let endpoint = self.endpoint(network, address).or_else(|| match self.route(network, address)? {
            NextHop::Network(next) | NextHop::Outside { network: next, .. } => self.endpoint(next, address),
            NextHop::Port(_) => None,
        });
        let other = match endpoint {
            Some(Endpoint::Here { set, .. } | Endpoint::There { set, .. }) => set,
            _ => 0,
        };
        let peer = self.peers.get(&Peer { set, direction, family: Family::of(address), other });
        let is_match = |remote: &Remote| {
            (remote.set, remote.direction) == (set, direction) && remote.prefix.contains(&address)
        };
        let remotes = self.remotes.iter().filter(|(remote, _)| is_match(remote));
        let remote = remotes.max_by_key(|(remote, _)| remote.prefix.prefix_len()).map(|(_, list)| list);
        [peer, remote].into_iter().flatten().find_map(|list| self.service(*list, &query))
    }

    fn service(&self, list: ListNumber, query: &RuleQuery) -> Option<RuleNumber> {
        let spans = |protocol| (0..=16_u8).rev().map(move |bits| (protocol, bits));
        spans(Some(query.protocol)).chain(spans(None)).find_map(|(protocol, bits)| {
            let low_bits = u16::MAX.checked_shr(bits.into()).unwrap_or(0);
            self.services.get(&Service { list, protocol, port: query.port & !low_bits, bits }).copied()
        })
    }

    fn add(&mut self, part: Self) {
        fn add<K: Ord, V>(table: &mut BTreeMap<K, V>, part: BTreeMap<K, V>) {
            let expected = table.len() + part.len();
            table.extend(part);
            assert_eq!(table.len(), expected, "two parts have the same row");
        }
        add(&mut self.services, part.services);
        add(&mut self.remotes, part.remotes);
        add(&mut self.peers, part.peers);
        add(&mut self.networks, part.networks);
        add(&mut self.routes, part.routes);
        add(&mut self.endpoints, part.endpoints);
        add(&mut self.sources, part.sources);
        add(&mut self.ports, part.ports);
    }
}

fn node_rows(fabric: &Fabric, local: &LocalState) -> Rows {
    let ports = fabric.networks.values().flat_map(|network| network.ports.values());
    let sets: BTreeSet<BTreeSet<Uuid>> = ports.filter_map(|port| port.groups.clone()).collect();
    let mut rows = Rows::default();
    sets.iter().for_each(|set| rows.add(fabric.set_rows(set, &sets)));
    for (vni, network) in &fabric.networks {
        rows.add(network.own_rows(*vni, local));
        network.ports.chunks().iter().for_each(|chunk| rows.add(network.port_rows(*vni, chunk, local)));
    }
    rows
}

/// Returns the frame's IP packet if the rows alone determine its verdict.
fn unicast_data_packet(packet: &Packet) -> Option<&Ip> {
    let Content::Ip(ip) = &packet.content else { return None };
    let is_plain = match ip.payload {
        Payload::Udp { from, .. } => !matches!(from, 67 | 68 | 546 | 547),
        Payload::Tcp { .. } | Payload::Other(_) => true,
        _ => ip.is_ping(),
    };
    let is_unicast =
        !packet.to.is_group() && !addresses::is_multicast_or_broadcast(ip.to) && !SERVICES.contains(&ip.to);
    (is_plain && is_unicast && packet.vlan.is_none() && ip.fragment.is_none()).then_some(ip)
}

#[test]
fn compiled_rows_agree_with_model() {
    let mut delivered = 0;
    let mut reasons = BTreeSet::new();
    for seed in 0..150 {
        let mut rng = StdRng::seed_from_u64(seed);
        let fabric = examples::fabric(&mut rng);
        let nodes = NODES.map(|node| {
            let local = examples::local_state(&fabric, node);
            (node_rows(&fabric, &local), local.devices)
        });
        for _ in 0..100 {
            let (from, packet) = examples::packet(&mut rng, &fabric);
            let Some(ip) = unicast_data_packet(&packet) else { continue };
            let expected = match fabric.judge(from, &packet, &mut Flows::default()) {
                // The port sends to its own floating IP. In a protocol without ports, its egress and ingress
                // packets are the same flow.
                Verdict::Delivered { to, .. } if to == from => continue,
                Verdict::Delivered { to, network } => {
                    Ok(Outcome::Delivered(network, fabric.networks[&network].ports[&to].mac))
                }
                Verdict::Outside { network, from } => Ok(Outcome::Outside(network, from)),
                Verdict::Answered => Ok(Outcome::Answered),
                Verdict::Dropped(reason) => Err(reason),
                other => panic!("seed {seed}: {other:?} for {packet:?}"),
            };
            let device = nodes.iter().find_map(|(rows, devices)| Some((rows, devices.get(&from)?)));
            let actual = device
                .map_or(Err(Reason::NoPort), |(rows, device)| rows.evaluate(device.interface, &packet, ip));
            assert_eq!(actual, expected, "seed {seed}: {from} sends {packet:?}");
            delivered += u32::from(matches!(expected, Ok(Outcome::Delivered(..))));
            reasons.extend(expected.err());
        }
    }
    assert!(delivered > 50, "{delivered}");
    assert_eq!(reasons.len(), 8, "{reasons:?}");
}
