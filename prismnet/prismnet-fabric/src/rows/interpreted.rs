//! The kernel's program in a few lines: it decides by rows alone, and so shows that they say what the networks say.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use rand::{SeedableRng as _, rngs::StdRng};
use uuid::Uuid;

use super::{Endpoint, ListNumber, Peer, Port, Remote, Rows, RuleNumber, Service, SetNumber, Way};
use crate::{
    Content, Direction, Fabric, Family, Flows, Ip, LocalState, Mac, Packet, Payload, Reason, SERVICES,
    Verdict, Vni, addresses,
    examples::{self, MACHINES},
    flows::Question,
};

/// What becomes of a packet, as far as rows know it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// Whoever has this MAC address in this network gets it.
    Delivered(Vni, Mac),
    /// From this address.
    Outside(Vni, IpAddr),
    Answered,
}

/// Where a packet arrives, from whom as far as one knows there, and at whom. `None`: outside.
type Arrival = (Vni, IpAddr, Option<Endpoint>);

impl Rows {
    /// What becomes of a packet that begins a flow, or has none.
    fn judge(&self, interface: u32, packet: &Packet, ip: &Ip) -> Result<Fate, Reason> {
        let port = self.ports.get(&interface).ok_or(Reason::NoPort)?;
        let is_link_local = ip.from.is_ipv6() && addresses::is_link_local(ip.from);
        let is_honest = port.set == 0 || self.is_source(interface, port, packet.from, ip.from);
        if !is_honest && packet.from != port.mac {
            return Err(Reason::SpoofedMac);
        }
        if !is_honest && !is_link_local {
            return Err(Reason::SpoofedAddress);
        }
        let (network, from, endpoint) =
            self.arrival(port.network, ip.from, ip.to).ok_or(Reason::NoReceiver)?;
        let (mac, set) = match endpoint {
            Some(Endpoint::Gateway) if ip.is_ping() => return Ok(Fate::Answered),
            Some(Endpoint::Gateway | Endpoint::Float { .. }) => return Err(Reason::NoReceiver),
            Some(Endpoint::Here { interface: back, .. }) if back == interface && from == ip.from => {
                return Err(Reason::NoReceiver);
            }
            Some(Endpoint::Here { mac, set, .. } | Endpoint::There { mac, set, .. }) => (Some(mac), set),
            None => (None, 0),
        };
        if is_link_local {
            return Err(Reason::NoReceiver);
        }
        let is_routed = mac.is_some() && network != port.network && from == ip.from;
        if is_routed && self.is_mistaken(network, port.network, from) {
            return Err(Reason::SpoofedAddress);
        }
        self.ask(port.set, port.network, Question::of(Direction::Egress, ip)).ok_or(Reason::RefusedOut)?;
        if network != port.network && ip.hops <= 1 {
            return Err(Reason::HopsExceeded);
        }
        if ip.bytes > u32::from(self.networks[&network].mtu) {
            return Err(Reason::TooLarge);
        }
        let Some(mac) = mac else { return Ok(Fate::Outside(network, from)) };
        let question = Question { other: from, ..Question::of(Direction::Ingress, ip) };
        self.ask(set, network, question).ok_or(Reason::RefusedIn)?;
        Ok(Fate::Delivered(network, mac))
    }

    fn is_source(&self, interface: u32, port: &Port, mac: Mac, address: IpAddr) -> bool {
        let own = [port.ipv4.map(IpAddr::V4), port.ipv6.map(IpAddr::V6)];
        let with = (mac != port.mac).then_some(mac);
        let mut sources = self.sources.keys();
        (with.is_none() && own.contains(&Some(address)))
            || sources.any(|(at, prefix, mac)| *at == interface && *mac == with && prefix.contains(&address))
    }

    fn arrival(&self, start: Vni, from: IpAddr, to: IpAddr) -> Option<Arrival> {
        if let Some(endpoint) = self.endpoint(start, to) {
            return self.reached(start, from, endpoint);
        }
        match self.route(start, to)? {
            Way::Port(address) => self.forwarder(start, from, address),
            Way::Network(next) => match (self.endpoint(next, to), self.route(next, to)) {
                (Some(endpoint), _) => self.reached(next, from, endpoint),
                (None, Some(Way::Port(address))) => self.forwarder(next, from, address),
                _ => None,
            },
            Way::Outside { network, from: shared } => {
                let own = Endpoint::Float { network: start, address: from };
                let mut floats =
                    self.endpoints.iter().filter(|((at, _), float)| *at == network && **float == own);
                let from = match floats.next() {
                    _ if network == start => from,
                    Some(((_, float), _)) => *float,
                    None if self.route(network, from) == Some(Way::Network(start)) => shared.unwrap_or(from),
                    None => shared?,
                };
                self.networks.get(&network)?;
                match self.endpoint(network, to) {
                    Some(endpoint) => self.reached(network, from, endpoint),
                    None => Some((network, from, None)),
                }
            }
        }
    }

    fn reached(&self, network: Vni, from: IpAddr, endpoint: Endpoint) -> Option<Arrival> {
        match endpoint {
            Endpoint::Float { network, address } => self.forwarder(network, from, address),
            other => Some((network, from, Some(other))),
        }
    }

    /// Only a port will do.
    fn forwarder(&self, network: Vni, from: IpAddr, address: IpAddr) -> Option<Arrival> {
        let endpoint = self.endpoint(network, address)?;
        let is_port = matches!(endpoint, Endpoint::Here { .. } | Endpoint::There { .. });
        is_port.then_some((network, from, Some(endpoint)))
    }

    fn is_mistaken(&self, network: Vni, home: Vni, from: IpAddr) -> bool {
        self.endpoint(network, from).is_some()
            || match self.route(network, from) {
                Some(Way::Network(next)) => next != home,
                Some(Way::Outside { network, .. }) => {
                    network != home && self.endpoint(network, from).is_some()
                }
                Some(Way::Port(_)) | None => false,
            }
    }

    fn endpoint(&self, network: Vni, address: IpAddr) -> Option<Endpoint> {
        let is_network = address == Mac::NETWORK.link_local() && self.networks.contains_key(&network);
        if is_network { Some(Endpoint::Gateway) } else { self.endpoints.get(&(network, address)).copied() }
    }

    fn route(&self, network: Vni, address: IpAddr) -> Option<Way> {
        let ways = self.routes.iter().filter(|((at, prefix), _)| *at == network && prefix.contains(&address));
        let longest = ways.max_by_key(|((_, prefix), _)| prefix.prefix_len());
        longest.map(|(_, way)| *way).filter(|_| !addresses::is_link_local(address))
    }

    /// The rule that allows something: one for the groups of the other end, or one for its address. Without port security, there is none to ask.
    fn ask(&self, set: SetNumber, network: Vni, question: Question) -> Option<RuleNumber> {
        if set == 0 {
            return Some(0);
        }
        let Question { direction, other: address, .. } = question;
        let known = self.endpoint(network, address).or_else(|| match self.route(network, address)? {
            Way::Network(next) | Way::Outside { network: next, .. } => self.endpoint(next, address),
            Way::Port(_) => None,
        });
        let other = match known {
            Some(Endpoint::Here { set, .. } | Endpoint::There { set, .. }) => set,
            _ => 0,
        };
        let peer = self.peers.get(&Peer { set, direction, family: Family::of(address), other });
        let own = |remote: &Remote| {
            (remote.set, remote.direction) == (set, direction) && remote.prefix.contains(&address)
        };
        let remotes = self.remotes.iter().filter(|(remote, _)| own(remote));
        let remote = remotes.max_by_key(|(remote, _)| remote.prefix.prefix_len()).map(|(_, list)| list);
        [peer, remote].into_iter().flatten().find_map(|list| self.service(*list, &question))
    }

    fn service(&self, list: ListNumber, question: &Question) -> Option<RuleNumber> {
        let spans = |protocol| (0..=16_u8).rev().map(move |bits| (protocol, bits));
        spans(Some(question.protocol)).chain(spans(None)).find_map(|(protocol, bits)| {
            let others = u16::MAX.checked_shr(bits.into()).unwrap_or(0);
            self.services.get(&Service { list, protocol, port: question.port & !others, bits }).copied()
        })
    }

    fn add(&mut self, part: Self) {
        fn add<K: Ord, V>(all: &mut BTreeMap<K, V>, part: BTreeMap<K, V>) {
            let expected = all.len() + part.len();
            all.extend(part);
            assert_eq!(all.len(), expected, "two parts have the same row");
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

/// All rows of a machine.
fn rows(fabric: &Fabric, here: &LocalState) -> Rows {
    let ports = fabric.networks.values().flat_map(|network| network.ports.values());
    let sets: BTreeSet<BTreeSet<Uuid>> = ports.filter_map(|port| port.groups.clone()).collect();
    let mut rows = Rows::default();
    sets.iter().for_each(|set| rows.add(fabric.set_rows(set, &sets)));
    for (vni, network) in &fabric.networks {
        rows.add(network.own_rows(*vni, here));
        network.ports.sheets().iter().for_each(|some| rows.add(network.port_rows(*vni, some, here)));
    }
    rows
}

/// The IP packet in a frame, if it is one that rows alone decide about.
fn plain(packet: &Packet) -> Option<&Ip> {
    let Content::Ip(ip) = &packet.content else { return None };
    let is_plain = match ip.payload {
        Payload::Udp { from, .. } => !matches!(from, 67 | 68 | 546 | 547),
        Payload::Tcp { .. } | Payload::Other(_) => true,
        _ => ip.is_ping(),
    };
    let is_for_one = !packet.to.is_group() && !addresses::is_group(ip.to) && !SERVICES.contains(&ip.to);
    (is_plain && is_for_one && packet.vlan.is_none() && ip.fragment.is_none()).then_some(ip)
}

#[test]
fn rows_say_what_the_networks_say() {
    let (mut delivered, mut reasons) = (0, BTreeSet::new());
    for seed in 0..150 {
        let mut dice = StdRng::seed_from_u64(seed);
        let fabric = examples::fabric(&mut dice);
        let machines = MACHINES.map(|machine| {
            let here = examples::here(&fabric, machine);
            (rows(&fabric, &here), here.devices)
        });
        for _ in 0..100 {
            let (from, packet) = examples::packet(&mut dice, &fabric);
            let Some(ip) = plain(&packet) else { continue };
            let expected = match fabric.judge(from, &packet, &mut Flows::default()) {
                // By its floating IP. Without ports, what it sends and what it gets are the same flow.
                Verdict::Delivered { to, .. } if to == from => continue,
                Verdict::Delivered { to, network } => {
                    Ok(Fate::Delivered(network, fabric.networks[&network].ports[&to].mac))
                }
                Verdict::Outside { network, from } => Ok(Fate::Outside(network, from)),
                Verdict::Answered => Ok(Fate::Answered),
                Verdict::Dropped(reason) => Err(reason),
                other => panic!("seed {seed}: {other:?} for {packet:?}"),
            };
            let device = machines.iter().find_map(|(rows, devices)| Some((rows, devices.get(&from)?)));
            let found = device
                .map_or(Err(Reason::NoPort), |(rows, device)| rows.judge(device.interface, &packet, ip));
            assert_eq!(found, expected, "seed {seed}: {from} sends {packet:?}");
            delivered += u32::from(matches!(expected, Ok(Fate::Delivered(..))));
            reasons.extend(expected.err());
        }
    }
    assert!(delivered > 50, "{delivered}");
    assert_eq!(reasons.len(), 8, "{reasons:?}");
}
