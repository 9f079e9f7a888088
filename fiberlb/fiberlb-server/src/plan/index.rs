//! Secondary indexes of the records, so that neither a new plan nor its readers scan all of them. Pure.

use std::collections::BTreeSet;

use uuid::Uuid;

use crate::{
    desired_state::{DesiredPool, DesiredState},
    maps::MultiMap,
    metadata::{records::ListenerProtocol, tls::Purpose},
};

/// A property by which resources are looked up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Property {
    /// A listener or pool refers to this load balancer, pool or certificate.
    RefersTo(Uuid),
    /// A listener or pool presents this certificate to its peers.
    Presents(Uuid),
    /// A listener or pool verifies its peers with this CA bundle or CRL.
    Trusts(Uuid),
    /// A load balancer has managed DNS names.
    HasDnsNames,
    /// A site still serves an address that it has left.
    HasMoved,
    /// A listener serves metrics.
    ServesMetrics,
    /// A certificate has an order whose challenges listeners answer.
    HasChallenges,
    /// A pool has members that are given by host name.
    ResolvesHosts,
    /// A pool follows a placement group, or has a member that follows an instance.
    FollowsInstances,
    /// A pool follows instances, or has a member that follows a port.
    FollowsGuests,
    /// A pool has a member or monitor address that PrismNET may refuse later.
    HasFixedAddresses,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Index {
    by_property: MultiMap<Property, Uuid>,
    /// Load balancers by project.
    pub(super) balancers: MultiMap<String, Uuid>,
    /// Pools by the subnets in which they have members with fixed addresses.
    pub(crate) subnets: MultiMap<Uuid, Uuid>,
}

impl Index {
    /// The resources with a property, ordered by ID.
    pub(crate) fn with(&self, property: Property) -> impl Iterator<Item = Uuid> {
        self.by_property.get(&property).copied()
    }

    /// Whether any resource has a property.
    pub(crate) fn has(&self, property: Property) -> bool {
        self.by_property.count(&property) > 0
    }

    /// Adds or removes the entries that a resource has in `state`.
    pub(super) fn set(&mut self, state: &DesiredState, id: Uuid, is_present: bool) {
        for property in properties(state, id) {
            self.by_property.set(property, id, is_present);
        }
        if state.balancers.contains_key(&id) {
            self.balancers.set(state.project_of(id).to_owned(), id, is_present);
        }
        let members = state.pools.get(&id).into_iter().flat_map(|pool| pool.members.values());
        let guests = members.filter_map(|member| member.guest).filter(|guest| guest.port.is_none());
        let subnets: BTreeSet<Uuid> = guests.map(|guest| guest.subnet).collect();
        for subnet in subnets {
            self.subnets.set(subnet, id, is_present);
        }
    }
}

fn properties(state: &DesiredState, id: Uuid) -> BTreeSet<Property> {
    let mut properties = state.pools.get(&id).map(|pool| pool_properties(pool)).unwrap_or_default();
    if let Some(balancer) = state.balancers.get(&id) {
        properties.extend(balancer.dns_names().next().map(|_| Property::HasDnsNames));
        properties.extend(balancer.previous_addresses.first().map(|_| Property::HasMoved));
    }
    if let Some(listener) = state.listeners.get(&id) {
        properties.insert(Property::RefersTo(listener.balancer));
        properties.extend(listener.pools().into_iter().map(Property::RefersTo));
        if listener.protocol == ListenerProtocol::Prometheus {
            properties.insert(Property::ServesMetrics);
        }
    }
    for (certificate, purpose) in state.certificates_used_by(id) {
        let usage = if purpose == Purpose::Identity { Property::Presents } else { Property::Trusts };
        properties.extend([Property::RefersTo(certificate), usage(certificate)]);
    }
    if state.order(id).is_some_and(|order| !order.listeners.is_empty()) {
        properties.insert(Property::HasChallenges);
    }
    properties
}

fn pool_properties(pool: &DesiredPool) -> BTreeSet<Property> {
    let mut properties = BTreeSet::new();
    let Some(record) = &pool.record else { return properties };
    properties.insert(Property::RefersTo(record.balancer));
    if !record.hosts.is_empty() {
        properties.insert(Property::ResolvesHosts);
    }
    let has_instances =
        !pool.broken.is_empty() || pool.members.values().any(|member| member.instance().is_some());
    if has_instances || !record.groups.is_empty() {
        properties.extend([Property::FollowsInstances, Property::FollowsGuests]);
    }
    for member in pool.members.values() {
        if member.guest.is_some_and(|guest| guest.port.is_some()) {
            properties.insert(Property::FollowsGuests);
        }
        let has_fixed_address = match member.guest {
            Some(guest) => guest.port.is_none() || member.monitor_address.is_some(),
            None => member.is_restricted,
        };
        if has_fixed_address {
            properties.insert(Property::HasFixedAddresses);
        }
    }
    properties
}
