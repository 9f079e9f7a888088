//! Questions with a node at one end.

use std::net::IpAddr;

use ipnet::IpNet;
use prismnet_proto::hosts::HOSTS;
use uuid::Uuid;

use super::{Blocker, Diagnosis, End, Ends, Probe, TenantView, Traffic, add_stranger, missing};
use crate::{editor::EditError, plan::hosts};

/// Whether guests know a node by this address.
pub(super) fn is_host(address: IpAddr) -> bool {
    HOSTS.parse().is_ok_and(|hosts: IpNet| hosts.contains(&address))
}

impl TenantView {
    /// The address of the node that a port is plugged in at.
    pub(super) fn node_of(&self, port: Uuid) -> Option<IpAddr> {
        self.wanted.hosts.get(&self.wanted.port(port)?.binding.as_ref()?.machine).copied()
    }

    /// From the nodes' own ports, as load balancers and tunnels send. One node that is stopped is enough.
    pub(super) fn sent_by_host(&self, to: End, traffic: Traffic) -> Result<Diagnosis, EditError> {
        let (id, typed) = self.receiver(to)?;
        let (port, ends) =
            (self.found(id)?, Ends { from: "host".to_owned(), to: self.port_name(id), traffic });
        if let Some(obstacle) = self.standing(id) {
            return Ok(ends.stopped(obstacle));
        }
        let own = port
            .addresses
            .iter()
            .find(|own| own.address.is_ipv4() && typed.is_none_or(|typed| typed == own.address));
        let Some(own) = own else {
            return match self.node_of(id).filter(|_| typed.is_some()) {
                Some(node) => self.sent_from_outside(node, to, traffic),
                None => Ok(ends.stopped(Blocker::new("nodes reach guests only by IPv4", &[]))),
            };
        };
        if self.wanted.subnets.get(&own.subnet).is_some_and(|subnet| subnet.gateway.is_none()) {
            return Ok(ends.stopped(Blocker::new(
                "its subnet has no gateway, so it has no route back to the nodes",
                &[],
            )));
        }
        let (vni, mut fabric) =
            (self.wanted.networks.get(&port.network).ok_or_else(|| missing(id))?.vni, self.fabric.clone());
        let sources = hosts::addresses(self.wanted.hosts.keys());
        let sources = sources.keys().map(|address| IpAddr::V4(*address));
        // They have ports there only once something needs them. A stranger's id is lower than theirs, so it is found first.
        let sender = add_stranger(
            fabric.networks.get_mut(&vni).ok_or_else(|| missing(id))?,
            vni,
            sources.clone().collect(),
        );
        let trips = sources.filter_map(|from| Probe::new(&fabric, sender, (from, own.address), traffic));
        let answers = trips.map(|trip| self.told(&trip, self.fate(&trip, Some(id)), &ends));
        answers.min_by_key(|told| told.reason.is_empty()).ok_or_else(|| missing(id))
    }
}
