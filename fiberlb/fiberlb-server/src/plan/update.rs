//! Builds a plan from the previous one. Pure.
//!
//! The new plan starts as a clone. A resource is *stale* if its record or anything that it refers to has changed,
//! and only stale resources are built again. The result equals a plan that is built from nothing, except that it
//! keeps members' health, session keys and the last usable certificates.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use uuid::Uuid;

use super::{Listener, ListenerTable, Plan, Property, outdated, redirects, tenants};
use crate::{
    desired_state::DesiredState,
    handling::{Handling, HttpChallenges},
    host_names::names_of,
    maps::set_entry,
    metadata::records::{BalancerRecord, ListenerProtocol, ListenerRecord},
    tls::Tls,
};

/// IDs of load balancers, listeners, pools and certificates. They are unique across these kinds.
type Ids = BTreeSet<Uuid>;

impl Plan {
    /// Builds the plan for `desired`, reusing the unchanged parts of this one.
    pub(crate) fn next(&self, desired: &DesiredState) -> Self {
        self.next_with_stale(desired).0
    }

    /// Also returns the resources that were built again.
    fn next_with_stale(&self, desired: &DesiredState) -> (Self, Ids) {
        let changed = desired.changed_since(&self.source);
        let mut plan = self.clone();
        plan.version = desired.version;
        plan.source = desired.clone();
        plan.outdated = outdated::listeners(desired);
        for &id in &changed {
            plan.index.set(&self.source, id, false);
            plan.index.set(desired, id, true);
        }
        plan.exports = self.exports.next(desired, &plan.index);

        let mut stale = changed.clone();
        stale.extend(plan.update_certificates(self, &changed));
        stale.extend(plan.update_tenants(self, &changed));
        stale.extend(plan.indirectly_changed(self, &changed));
        plan.add_dependents(&mut stale);

        plan.update_pools(&stale);
        plan.update_listeners(self, &stale);
        plan.update_host_names(self, &stale);
        plan.update_routers();
        (plan, stale)
    }

    /// Returns the certificates that listeners and pools must load again.
    fn update_certificates(&mut self, previous: &Self, changed: &Ids) -> Ids {
        // The vault may have received the key that was missing.
        let mut ids: Ids = self.certificates.unusable().collect();
        for &id in changed {
            for state in [&previous.source, &self.source] {
                ids.extend(state.certificates.contains_key(&id).then_some(id));
                ids.extend(state.certificates_used_by(id).map(|(certificate, _)| certificate));
            }
        }
        ids.retain(|id| {
            self.certificates.update(*id, self.source.certificates.get(id), &self.index, &self.vault)
        });
        ids
    }

    /// Updates the tenants and the floating addresses. Returns the load balancers of the changed tenants.
    fn update_tenants(&mut self, previous: &Self, changed: &Ids) -> Ids {
        let old = &previous.source;
        let new = &self.source;
        let affects_tenants = |state: &DesiredState, id: Uuid| {
            let Some(balancer) = state.balancers.get(&id) else { return false };
            let project = state.project_of(id);
            previous.index.balancers.count(project) == 0
                || self.index.balancers.count(project) == 0
                || balancer.bound_addresses().any(|address| state.address_pools.containing(address).is_some())
        };
        if old.isolation == new.isolation
            && old.address_pools == new.address_pools
            && !changed.iter().any(|id| affects_tenants(old, *id) || affects_tenants(new, *id))
        {
            return Ids::new();
        }
        let enabled = new.balancers.values().filter(|balancer| balancer.is_enabled);
        let floating = |address| Some((address, new.address_pools.floating(address)?));
        self.addresses = enabled.flat_map(BalancerRecord::bound_addresses).filter_map(floating).collect();
        self.tenants = Arc::new(tenants::next(&previous.tenants, new));
        let updated =
            self.tenants.iter().filter(|(project, tenant)| previous.tenants.get(*project) != Some(tenant));
        updated.flat_map(|(project, _)| self.index.balancers.get(project)).copied().collect()
    }

    /// The resources that depend on a change without referring to it.
    fn indirectly_changed(&self, previous: &Self, changed: &Ids) -> Ids {
        let mut ids: Ids = self.index.with(Property::ServesMetrics).collect();
        for state in [&previous.source, &self.source] {
            ids.extend(state.unreadable.member_slots().map(|(pool, _)| pool));
            for id in changed {
                ids.extend(state.order(*id).into_iter().flat_map(|order| &order.listeners));
                let redirect_target = state.listeners.get(id).filter(|record| redirects::is_target(record));
                ids.extend(redirect_target.map(|record| record.balancer));
            }
        }
        ids
    }

    fn add_dependents(&self, stale: &mut Ids) {
        let mut pending: Vec<Uuid> = stale.iter().copied().collect();
        while let Some(id) = pending.pop() {
            let dependents = self.index.with(Property::RefersTo(id));
            pending.extend(dependents.filter(|dependent| stale.insert(*dependent)));
        }
    }

    fn update_pools(&mut self, stale: &Ids) {
        let metrics_pools = self.exports.pools();
        for &id in stale {
            let source = metrics_pools.get(&id).or_else(|| self.source.pools.get(&id));
            let pool = source.and_then(|source| self.build_pool(id, source));
            set_entry(&mut self.pools, id, pool);
        }
    }

    fn update_listeners(&mut self, previous: &Self, stale: &Ids) {
        let source = self.source.clone();
        let challenges = HttpChallenges::collect(self.challenged_orders());
        for &id in stale {
            let old = previous.served.get(&id);
            let new = self.build_listener(id, challenges.get(&id));
            if let Some(((address, listener), record)) = old.zip(previous.source.listeners.get(&id)) {
                for address in listener.previous_addresses.iter().chain([address]) {
                    self.set_listener(*address, listener, record, false);
                }
            }
            if let Some(((address, listener), record)) = new.as_ref().zip(source.listeners.get(&id)) {
                for address in listener.previous_addresses.iter().chain([address]) {
                    self.set_listener(*address, listener, record, true);
                }
            }
            set_entry(&mut self.served, id, new);
        }
        self.listeners = by_address(&self.tcp_defaults);
        self.udp_listeners = by_address(&self.udp_defaults);
    }

    /// Adds a listener to the table of its kind, or removes it.
    fn set_listener(
        &mut self,
        address: SocketAddr,
        listener: &Arc<Listener>,
        record: &ListenerRecord,
        is_present: bool,
    ) {
        let table = if record.protocol == ListenerProtocol::Udp {
            &mut self.udp_defaults
        } else if record.handling.host_names.is_empty() {
            &mut self.tcp_defaults
        } else {
            self.site_names.entry(address).or_default().set(
                listener,
                &record.handling.host_names,
                is_present,
            );
            &mut self.sites
        };
        set_entry(table, (address, listener.id), is_present.then(|| Arc::clone(listener)));
    }

    /// Builds a listener, or reuses the current one if nothing has changed. `None` if it is not to be served.
    fn build_listener(
        &self,
        id: Uuid,
        challenges: Option<&Arc<HttpChallenges>>,
    ) -> Option<(SocketAddr, Arc<Listener>)> {
        let record = self.source.listeners.get(&id).filter(|record| record.is_enabled)?;
        let balancer = self.source.balancers.get(&record.balancer).filter(|balancer| balancer.is_enabled)?;
        let socket =
            |ip: &Option<IpAddr>| SocketAddr::new(ip.unwrap_or(Ipv6Addr::UNSPECIFIED.into()), record.port);
        let address = socket(&balancer.address);
        // Without host names, a listener could take a port that another one has got since the move.
        let is_reserved =
            |ip: &&Option<IpAddr>| ip.is_some_and(|ip| self.source.address_pools.is_retired(ip));
        let has_names = !record.handling.host_names.is_empty();
        let previous_addresses = balancer.previous_addresses.iter().filter(|ip| has_names || is_reserved(ip));
        let existing = self.served.get(&id).map(|(_, listener)| listener);
        // A Prometheus listener has an internal pool with the same id.
        let pool = self.pools.get(&record.pool.unwrap_or(id)).cloned();
        let existing_tls = existing.and_then(|existing| existing.tls.as_ref());
        let build_tls = |served| Tls::next(existing_tls, id, served, &self.certificates, &self.vault);
        let existing_handling = existing.map(|existing| &existing.handling);
        let mut handling = Handling::from_record(existing_handling, &record.handling, &self.pools);
        handling.challenges = challenges.cloned();
        handling.serves_bucket = pool.iter().chain(&handling.pools).any(|pool| pool.has_bucket());
        handling.https_listener = redirects::https_listener(self, record);
        let listener = Listener {
            id,
            tenant: self.tenant_of(record.balancer),
            connections_max: record.connections_max,
            client_data_timeout: Duration::from_millis(record.client_data_timeout_ms),
            client_pause_timeout: Duration::from_millis(
                record.handling.client_pause_timeout_ms.unwrap_or(record.client_data_timeout_ms),
            ),
            member_connect_timeout: Duration::from_millis(record.member_connect_timeout_ms),
            member_data_timeout: Duration::from_millis(record.member_data_timeout_ms),
            tunnel_timeout: Duration::from_millis(record.tunnel_timeout_ms()),
            pool,
            tls: record.certificates.as_ref().map(build_tls),
            handling,
            is_tcp: record.protocol == ListenerProtocol::Tcp,
            proxies: record.proxies.clone(),
            kernel_path: record.kernel_path,
            previous_addresses: previous_addresses.map(socket).collect(),
        };
        let unchanged = existing.filter(|existing| ***existing == listener);
        Some((address, unchanged.cloned().unwrap_or_else(|| Arc::new(listener))))
    }

    fn update_host_names(&mut self, previous: &Self, stale: &Ids) {
        let grants = &self.source.isolation.grants;
        if *grants != previous.source.isolation.grants {
            Arc::make_mut(&mut self.host_names).set_grants(grants.clone());
        }
        let names = |plan: &Self, id| names_of(&plan.source, id, &|id| plan.certificates.subject_names(id));
        for &id in stale {
            let old = names(previous, id);
            let new = names(self, id);
            if old != new {
                Arc::make_mut(&mut self.host_names).replace(&old, &new);
            }
        }
    }
}

/// If records disagree about an address, the newest listener gets it.
fn by_address(table: &ListenerTable) -> BTreeMap<SocketAddr, Arc<Listener>> {
    table.iter().map(|((address, _), listener)| (*address, Arc::clone(listener))).collect()
}

#[cfg(test)]
mod tests;
