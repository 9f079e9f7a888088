//! Reachability analysis between two endpoints. Pure.
//!
//! A packet is put to the same [`Fabric`](prismnet_fabric::Fabric) that machines handle packets by, made of the same records by the same code. So
//! the answer is that of the machines, and nothing is sent. Of whom the caller may not know, [`TenantView`] does not know either. What the program itself says
//! of a packet, `tried` puts into words.

mod access;
mod blockers;
mod hosts;
mod missing_routes;
mod probe;
mod report;
mod trace;
mod view;

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use prismnet_fabric::{Hop, Vni};
use uuid::Uuid;

use self::{
    blockers::Blocker,
    probe::{Probe, add_stranger},
};
pub(crate) use self::{
    probe::Traffic,
    trace::{Next, Stage},
    view::TenantView,
};
use crate::{
    editor::EditError,
    metadata::{keys::Kind, records::PortRecord},
    spec::Invalid,
};

/// Who is asked about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// A port that the caller may know, by its id.
    Port(Uuid),
    /// Whoever has the address.
    Address(IpAddr),
    /// The nodes, with their load balancers.
    Host,
}

/// Whether one end reaches the other one with something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Question {
    pub(crate) from: End,
    pub(crate) to: End,
    pub(crate) traffic: Traffic,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Reached,
    /// Answers do not come back.
    OneWay,
    Stopped,
    /// It goes on where the caller may not look.
    Beyond,
}

/// The answer to a question.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Diagnosis {
    pub(crate) outcome: Outcome,
    /// In a sentence.
    pub(crate) message: String,
    /// The words of a command that would change it, behind `photon net`; none: there is no such command.
    pub(crate) remedy: Vec<String>,
    pub(crate) steps: Vec<Step>,
    /// The sender's address and the receiver's, as the packet has them.
    pub(crate) addresses: Option<(IpAddr, IpAddr)>,
    /// Why it is dropped, as metrics have it; empty: it is not, or none can be sent.
    pub(crate) reason: &'static str,
}

/// What has decided it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) passes: bool,
    pub(crate) message: String,
    pub(crate) rule: Option<Uuid>,
}

/// The ends of a question, as people are told of them.
struct Ends {
    from: String,
    to: String,
    traffic: Traffic,
}

impl TenantView {
    /// Answers a question.
    ///
    /// # Errors
    /// When an address is that of several ports, or the question makes no sense.
    pub(crate) fn why(&self, question: &Question) -> Result<Diagnosis, EditError> {
        let Question { from, to, traffic } = *question;
        let beside = match to {
            End::Port(id) => self.wanted.network_of(id),
            End::Address(_) | End::Host => None,
        };
        match from {
            End::Host => self.sent_by_host(to, traffic),
            End::Port(id) => self.sent_by_port((id, None), to, traffic),
            End::Address(address) => match self.holder(address, beside)? {
                Some((id, own)) => self.sent_by_port((id, Some(own)), to, traffic),
                None => self.sent_from_outside(address, to, traffic),
            },
        }
    }

    /// The port of the project that has an address, and its own one. If several have it, one in the network `beside` is meant.
    fn holder(&self, address: IpAddr, beside: Option<Uuid>) -> Result<Option<(Uuid, IpAddr)>, EditError> {
        let holders = self.holders(address);
        let is_beside = |id: Uuid| beside.is_some() && self.wanted.network_of(id) == beside;
        match (&holders[..], holders.iter().find(|(id, _)| is_beside(*id))) {
            ([], _) => Ok(None),
            ([only], _) => Ok(Some(*only)),
            (_, Some(beside)) => Ok(Some(*beside)),
            _ => Err(EditError::Ambiguous { name: address.to_string() }),
        }
    }

    /// From a port, and from one of its addresses if that is given.
    fn sent_by_port(
        &self,
        (sender, own): (Uuid, Option<IpAddr>),
        to: End,
        traffic: Traffic,
    ) -> Result<Diagnosis, EditError> {
        let port = self.found(sender)?;
        let (named, called, targets) = match to {
            End::Port(id) => (Some(id), self.port_name(id), self.targets(id)?),
            End::Address(address) => (None, address.to_string(), vec![address]),
            End::Host => (None, "host".to_owned(), self.node_of(sender).into_iter().collect()),
        };
        if named == Some(sender) || port.addresses.iter().any(|own| to == End::Address(own.address)) {
            return Err(Invalid::new("to", called, "an endpoint other than from").into());
        }
        let ends = Ends { from: self.port_name(sender), to: called, traffic };
        if let Some(obstacle) = self.standing(sender).or_else(|| self.standing(named?)) {
            return Ok(ends.stopped(obstacle));
        }
        let trips = targets.into_iter().filter_map(|to| {
            let mut addresses = port.addresses.iter().map(|own| own.address);
            let is_like = |address: &IpAddr| address.is_ipv4() == to.is_ipv4();
            let from = own.map_or_else(|| addresses.find(is_like), |own| Some(own).filter(is_like))?;
            Probe::new(&self.with_strangers(to), sender, (from, to), traffic)
        });
        let trips: Vec<Probe> = trips.collect();
        let connected = trips.iter().find(|trip| named.is_some() && trip.receiver() == named);
        match connected.or_else(|| trips.first()) {
            Some(trip) => Ok(self.told(trip, self.fate(trip, named), &ends)),
            None => {
                let why = "one has only IPv4 addresses, and the other only IPv6";
                Ok(ends.stopped(Blocker::new(why, &[])))
            }
        }
    }

    /// From an address outside.
    fn sent_from_outside(&self, address: IpAddr, to: End, traffic: Traffic) -> Result<Diagnosis, EditError> {
        let (id, typed) = self.receiver(to)?;
        let name = self.port_name(id);
        let called = typed.map_or_else(|| name.clone(), |typed| typed.to_string());
        let ends = Ends { from: address.to_string(), to: called, traffic };
        if let Some(obstacle) = self.standing(id) {
            return Ok(ends.stopped(obstacle));
        }
        let mut ways = self.ways_in(id)?;
        ways.retain(|(_, way)| way.is_ipv4() == address.is_ipv4() && typed.is_none_or(|typed| typed == *way));
        let Some((vni, way)) = ways.first().copied() else {
            let why = match typed {
                Some(typed) => format!("port {name} is not reachable from outside at the address {typed}"),
                None => format!("port {name} has no floating IP"),
            };
            return Ok(ends.stopped(Blocker::new(why, &["floating-ip", "create", "--port", &name])));
        };
        if let Some(obstacle) = self.network(vni).and_then(|(network, _)| self.dead_end(network)) {
            return Ok(ends.stopped(obstacle));
        }
        let mut fabric = self.fabric.clone();
        let network = fabric.networks.get_mut(&vni);
        let stranger = network.map(|network| add_stranger(network, vni, BTreeSet::from([address])));
        let trip = stranger.and_then(|stranger| Probe::new(&fabric, stranger, (address, way), traffic));
        let trip = trip.ok_or_else(|| missing(id))?;
        Ok(self.told(&trip, self.fate(&trip, Some(id)), &ends))
    }

    /// The port that somebody outside the networks is asked to reach, and the address that it was named by.
    fn receiver(&self, to: End) -> Result<(Uuid, Option<IpAddr>), EditError> {
        let accepted = "a port of the project, because the address in from belongs to none of its ports";
        match to {
            End::Port(id) => Ok((id, None)),
            End::Address(to) => {
                Ok((self.holder(to, None)?.ok_or_else(|| Invalid::new("to", to, accepted))?.0, Some(to)))
            }
            End::Host => Err(Invalid::new("to", "host", accepted).into()),
        }
    }

    fn found(&self, id: Uuid) -> Result<&PortRecord, EditError> {
        self.wanted.port(id).map(Arc::as_ref).ok_or_else(|| missing(id))
    }

    /// By which addresses a port may be reached from others: first its own, those of IPv4 before those of IPv6, then its floating IPs.
    fn targets(&self, id: Uuid) -> Result<Vec<IpAddr>, EditError> {
        let mut targets: Vec<IpAddr> = self.found(id)?.addresses.iter().map(|own| own.address).collect();
        targets.sort_by_key(IpAddr::is_ipv6);
        targets.extend(self.floats(id).into_iter().map(|(_, address)| address));
        Ok(targets)
    }

    /// By which addresses a port is reached from outside, and at which networks: its floating IPs, and its own in a network of the outside.
    fn ways_in(&self, id: Uuid) -> Result<Vec<(Vni, IpAddr)>, EditError> {
        let (port, mut ways) = (self.found(id)?, self.floats(id));
        let network = self.wanted.networks.get(&port.network);
        if let Some(network) = network.filter(|network| network.physical.is_some()) {
            ways.extend(port.addresses.iter().map(|own| (network.vni, own.address)));
        }
        for (vni, external) in self
            .fabric
            .networks
            .iter()
            .filter(|(vni, _)| self.network(**vni).is_some_and(|(_, record)| record.is_external))
        {
            let routed = external
                .routes
                .iter()
                .filter(|(_, hop)| Some(**hop) == network.map(|network| Hop::Network(network.vni)));
            let own = routed
                .flat_map(|(prefix, _)| port.addresses.iter().filter(|own| prefix.contains(&own.address)));
            ways.extend(own.map(|own| (*vni, own.address)));
        }
        Ok(ways)
    }
}

fn missing(id: Uuid) -> EditError {
    EditError::Missing { kind: Kind::Port, named: id.to_string() }
}

#[cfg(test)]
mod tests;
