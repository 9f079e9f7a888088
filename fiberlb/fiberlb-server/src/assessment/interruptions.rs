//! Compares what the listeners serve before and after a change, or an outage in another service. Pure.
//!
//! A setting whose purpose is to refuse clients, such as an access rule or a limit, is no interruption.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use photon_records::declarations::v1::{Dependency, Inquiry, Interruption, Outage};
use uuid::Uuid;

use super::{
    label,
    loss::avoids_silent_members,
    site::{ServedPool, routed_pools},
};
use crate::{
    certificates::CertificateInfo,
    desired_state::DesiredState,
    host_names::covers,
    metadata::{
        records::{BalancerRecord, ListenerProtocol, ListenerRecord, MemberRecord, PoolRecord},
        tls::Authentication,
    },
    status::NodeRecords,
};

/// Whether the caller may read a project's resources.
type Visibility<'a> = &'a (dyn Fn(&str) -> bool + Sync);

/// An enabled listener of an enabled load balancer.
#[derive(Clone, Copy)]
struct Served<'a> {
    id: Uuid,
    project: &'a str,
    listener: &'a ListenerRecord,
    balancer: &'a BalancerRecord,
}

fn served<'a>(state: &'a DesiredState, is_visible: Visibility<'_>) -> Vec<Served<'a>> {
    let enabled = state.listeners.iter().filter(|(_, listener)| listener.is_enabled);
    let all = enabled.filter_map(|(&id, listener)| {
        let balancer = state.balancers.get(&listener.balancer).filter(|balancer| balancer.is_enabled)?;
        Some(Served { id, project: state.project_of(listener.balancer), listener, balancer })
    });
    all.filter(|served| is_visible(served.project)).collect()
}

fn dependency(listener: &ListenerRecord, address: SocketAddr, member: &MemberRecord) -> Option<Dependency> {
    let guest = member.guest?;
    let mut dependency = Dependency::new(guest.subnet, address, listener.protocol == ListenerProtocol::Udp);
    dependency.port_id = guest.port.map(|port| port.to_string()).unwrap_or_default();
    Some(dependency)
}

/// Lists the traffic to guests that the listeners need.
pub(crate) fn dependencies(state: &DesiredState, is_visible: Visibility<'_>) -> Vec<Dependency> {
    let mut all = BTreeMap::new();
    for Served { listener, .. } in served(state, is_visible) {
        for pool in routed_pools(listener).into_iter().filter_map(|id| ServedPool::new(state, id)) {
            let found = pool.members().filter_map(|(address, member)| dependency(listener, *address, member));
            all.extend(found.map(|dependency| (dependency.key.clone(), dependency)));
        }
    }
    all.into_values().collect()
}

/// A member that its settings allow to get requests.
struct Candidate<'a> {
    is_healthy: bool,
    outage: Option<&'a Outage>,
}

impl Candidate<'_> {
    fn worked(&self) -> bool {
        self.outage.is_none_or(|outage| !outage.is_existing)
    }
}

pub(crate) struct Comparison<'a> {
    before: &'a DesiredState,
    after: &'a DesiredState,
    nodes: &'a NodeRecords,
    outages: BTreeMap<&'a str, &'a Outage>,
    changed: BTreeSet<Uuid>,
    expects_instances: bool,
}

impl<'a> Comparison<'a> {
    pub(crate) fn new(
        before: &'a DesiredState,
        after: &'a DesiredState,
        nodes: &'a NodeRecords,
        inquiry: &'a Inquiry,
    ) -> Self {
        // An earlier call's outage is an existing one for a later call, but still a cause.
        let (existing, new): (Vec<_>, Vec<_>) = inquiry.outages.iter().partition(|outage| outage.is_existing);
        let outages =
            existing.into_iter().chain(new).map(|outage| (outage.reference.as_str(), outage)).collect();
        let changed = after.changed_since(before);
        Self { before, after, nodes, outages, changed, expects_instances: inquiry.expects_instances }
    }

    /// Returns each interruption with its project.
    pub(crate) fn interruptions(&self, is_visible: Visibility<'_>) -> Vec<(&'a str, Interruption)> {
        let mut found = Vec::new();
        for old in served(self.before, is_visible).into_iter().filter(|old| self.may_be_affected(*old)) {
            let (kind, name) = match old.balancer.site {
                Some(_) => ("site", label(&old.balancer.name, old.listener.balancer)),
                None => ("listener", label(&old.listener.name, old.id)),
            };
            let reasons = self.reasons(old).into_iter();
            found.extend(reasons.map(|reason| (old.project, Interruption::new(kind, &name, reason))));
        }
        found
    }

    fn may_be_affected(&self, old: Served<'_>) -> bool {
        let certificates = self.before.certificates_used_by(old.id).map(|(id, _)| id);
        let mut parts =
            [old.id, old.listener.balancer].into_iter().chain(old.listener.pools()).chain(certificates);
        let has_new_pools = self.before.address_pools != self.after.address_pools;
        has_new_pools || !self.outages.is_empty() || parts.any(|id| self.changed.contains(&id))
    }

    fn reasons(&self, old: Served<'_>) -> Vec<String> {
        let closed = format!("stops listening on port {}", old.listener.port);
        // A deletion is the command's purpose, except that an update of a site may delete a listener.
        let Some(balancer) = self.after.balancers.get(&old.listener.balancer) else { return Vec::new() };
        let Some(listener) = self.after.listeners.get(&old.id) else {
            return balancer.site.iter().map(|_| closed.clone()).collect();
        };
        if !balancer.is_enabled {
            return vec!["is switched off".to_owned()];
        }
        if !listener.is_enabled || listener.port != old.listener.port {
            return vec![closed];
        }
        let new = Served { listener, balancer, ..old };
        let mut reasons = Vec::from_iter(self.lost_address(old, new));
        reasons.extend(self.lost_names(old, new));
        reasons.extend(self.uncovered_names(old, new));
        if self.verifies_clients_differently(old, new) {
            reasons.push("closes its open connections, to verify their clients again".to_owned());
        }
        let has_same_policies = listener.handling.policies == old.listener.handling.policies;
        if old.listener.pool.is_some() && listener.pool.is_none() && has_same_policies {
            reasons.push("loses its default pool".to_owned());
        }
        reasons
            .extend(routed_pools(listener).into_iter().filter_map(|pool| self.pool_failure(old, new, pool)));
        reasons
    }

    fn new_outage(&self, reference: &str) -> Option<&'a Outage> {
        self.outages.get(reference).copied().filter(|outage| !outage.is_existing)
    }

    fn lost_address(&self, old: Served<'_>, new: Served<'_>) -> Option<String> {
        // The port of a load balancer in a subnet has the load balancer's ID.
        if let Some(outage) = self.new_outage(&old.listener.balancer.to_string()) {
            return Some(outage.cause.clone());
        }
        let previous = old.balancer.client_address();
        let floating =
            previous.and_then(|address| Some((address, self.before.address_pools.floating(address)?)));
        let address = new.balancer.client_address();
        if address == previous {
            let (address, _) = floating?;
            let placement = self.after.address_pools.floating(address)?;
            let mut holders = self.nodes.iter().filter(|(_, node)| node.addresses.contains(&address));
            let (holder, _) = holders.find(|(name, _)| !placement.includes(name))?;
            return Some(format!("{address} leaves node {holder}, which ends its open connections"));
        }
        match floating {
            Some((previous, _)) if new.balancer.previous_addresses.contains(&Some(previous)) => Some(
                format!("leaves {previous} once DNS caches have expired, which ends the connections to it"),
            ),
            Some((previous, _)) => Some(format!("leaves {previous}")),
            // A node keeps its own address, and the connections to it.
            None if new.balancer.previous_addresses.contains(&previous) => None,
            None => Some(format!("moves to {}", address?)),
        }
    }

    fn lost_names(&self, old: Served<'_>, new: Served<'_>) -> Vec<String> {
        let old_hosts = &old.listener.handling.host_names;
        let new_hosts = &new.listener.handling.host_names;
        let mut reasons = Vec::new();
        if old_hosts.is_empty() && !new_hosts.is_empty() {
            reasons.push(format!("serves only {}", new_hosts.join(", ")));
        }
        let is_served =
            |host: &str| new_hosts.is_empty() || new_hosts.iter().any(|pattern| covers(pattern, host));
        let dropped: Vec<_> = old_hosts.iter().map(String::as_str).filter(|host| !is_served(host)).collect();
        reasons.extend(dropped.iter().map(|host| format!("no longer serves {host}")));
        let published = old.balancer.dns_names().map(|(name, _)| name.trim_end_matches('.'));
        for name in published.filter(|name| !dropped.contains(name)) {
            if new.balancer.dns_names().all(|(kept, _)| kept.trim_end_matches('.') != name) {
                reasons.push(format!("{name} no longer resolves"));
            }
        }
        let published = new.balancer.dns_names().map(|(name, _)| name.trim_end_matches('.'));
        for name in published.chain(new_hosts.iter().map(String::as_str)) {
            let mut zones = name.match_indices('.').map(|(index, _)| &name[index + 1..]).chain([name]);
            let of_zone = zones.find_map(|zone| self.new_outage(&format!("zone/{zone}")));
            if let Some(outage) = of_zone.or_else(|| self.new_outage(&format!("name/{name}"))) {
                reasons.push(format!("{name} no longer resolves: {}", outage.cause));
            }
        }
        reasons
    }

    fn verifies_clients_differently(&self, old: Served<'_>, new: Served<'_>) -> bool {
        let settings = |state: &DesiredState, served: Served<'_>| {
            let tls = &served.listener.certificates.as_ref()?.tls;
            let files = [tls.ca, tls.crl].into_iter().flatten().filter_map(|id| state.certificates.get(&id));
            let files: Vec<_> = files.map(|record| (record.chain.clone(), record.crl.clone())).collect();
            Some((tls.authentication, files))
        };
        let old = settings(self.before, old);
        let new = settings(self.after, new);
        let stays_anonymous = matches!(old, Some((Authentication::None, _)))
            && matches!(new, Some((Authentication::None | Authentication::Optional, _)));
        old != new && !stays_anonymous
    }

    fn uncovered_names(&self, old: Served<'_>, new: Served<'_>) -> Vec<String> {
        let ids =
            |served: Served<'_>| served.listener.certificates.iter().flat_map(|tls| tls.all()).collect();
        let old_ids: Vec<Uuid> = ids(old);
        let new_ids: Vec<Uuid> = ids(new);
        if old_ids == new_ids && !old_ids.iter().any(|id| self.changed.contains(id)) {
            return Vec::new();
        }
        let names = |state: &DesiredState, ids: &[Uuid]| -> Vec<String> {
            let records = ids.iter().filter_map(|id| state.certificates.get(id));
            records.flat_map(|record| CertificateInfo::from_pem(&record.chain).dns_names).collect()
        };
        let old_names = names(self.before, &old_ids);
        let new_names = names(self.after, &new_ids);
        let is_covered = |names: &[String], host: &str| names.iter().any(|name| covers(name, host));
        let hosts = &new.listener.handling.host_names;
        let hosts = if hosts.is_empty() { &old_names } else { hosts };
        let lost = hosts.iter().filter(|host| is_covered(&old_names, host) && !is_covered(&new_names, host));
        lost.map(|host| format!("has no certificate for {host}")).collect()
    }

    fn candidates(&self, served: Served<'_>, pool: &ServedPool<'_>) -> Vec<Candidate<'a>> {
        if let Some(bucket) = &pool.record.bucket {
            return vec![Candidate {
                is_healthy: true,
                outage: self.new_outage(&format!("bucket/{bucket}")),
            }];
        }
        let candidate = |(address, member): (&SocketAddr, &MemberRecord)| {
            let mut references = vec![format!("{}/{}", served.project, address.ip())];
            if let Some(dependency) = dependency(served.listener, *address, member) {
                // The same address may be in several of the project's networks.
                references.retain(|_| dependency.port_id.is_empty());
                references.extend([dependency.key, dependency.port_id]);
            }
            let outages =
                references.iter().filter_map(|reference| self.outages.get(reference.as_str()).copied());
            let is_up = self.nodes.values().any(|node| node.member_failure(member.id).is_none());
            Candidate {
                is_healthy: is_up || self.nodes.is_empty(),
                outage: outages.max_by_key(|outage| outage.is_existing),
            }
        };
        pool.members().map(candidate).collect()
    }

    fn pool_failure(&self, old: Served<'_>, new: Served<'_>, id: Uuid) -> Option<String> {
        let was_routed = routed_pools(old.listener).contains(&id);
        let previous = ServedPool::new(self.before, id).filter(|_| was_routed);
        let mut needs_health = true;
        if was_routed {
            let previous = previous.as_ref()?;
            let mut working = self.candidates(old, previous);
            working.retain(Candidate::worked);
            // A pool whose checks all fail uses its members anyway, unless it fails closed.
            needs_health = previous.record.fail_closed || working.iter().any(|member| member.is_healthy);
            working.iter().find(|member| member.is_healthy || !needs_health)?;
        }
        let name = label(&self.after.pools.get(&id)?.record.as_ref()?.name, id);
        let Some(pool) = ServedPool::new(self.after, id) else {
            return Some(format!("pool {name} is switched off"));
        };
        if let Some(protocol) = previous.and_then(|previous| protocol_change(previous.record, pool.record)) {
            return Some(format!("pool {name} {protocol}"));
        }
        let mut members = self.candidates(new, &pool);
        members.retain(|member| member.worked() && (member.is_healthy || !needs_health));
        let cause = members.iter().find_map(|member| member.outage).map(|outage| &outage.cause);
        let awaits_members = self.expects_instances && !pool.record.groups.is_empty();
        if awaits_members || members.iter().any(|member| member.outage.is_none()) {
            let cause = cause.filter(|_| !avoids_silent_members(new.listener, &pool))?;
            return Some(format!(
                "pool {name} has no health check that notices a silent member, and {cause}"
            ));
        }
        Some(match cause {
            Some(cause) => format!("pool {name} loses its last member: {cause}"),
            None => format!("pool {name} has no working member"),
        })
    }
}

/// A member's port cannot accept both forms, so one side of the change fails until the other follows.
fn protocol_change(old: &PoolRecord, new: &PoolRecord) -> Option<String> {
    let switches = [
        ("TLS", old.tls.is_enabled, new.tls.is_enabled),
        ("the PROXY protocol", old.proxy.is_some(), new.proxy.is_some()),
    ];
    let (name, _, is_on) = switches.into_iter().find(|(_, was_on, is_on)| was_on != is_on)?;
    Some(format!("{} using {name} with its members", if is_on { "starts" } else { "stops" }))
}

#[cfg(test)]
mod tests;
