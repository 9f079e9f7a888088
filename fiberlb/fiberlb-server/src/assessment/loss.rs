//! Predicts what the loss of nodes does to addresses and sites. Pure.
//!
//! A site has the worst outcome of its address, listeners and pools, and a pool has the best of its members.
//! Elections and health checks need no quorum. Only the removal of a node from managed DNS records does.

use std::{collections::BTreeMap, net::IpAddr};

use photon_checks::{Impact, Kind, NodeLoss, Outcome};

use super::site::{ServedPool, Site, member_reference};
use crate::{
    addresses::successor,
    metadata::{
        addresses::{Announcement, FloatingAddress},
        records::{CheckRecord, ListenerProtocol, ListenerRecord, MemberRecord, NodeRecord},
    },
    placement,
    plan::Plan,
    status::NodeRecords,
};

/// The outcome for one part of a site.
#[derive(Clone)]
struct Effect {
    outcome: Outcome,
    reason: String,
    is_expected: bool,
    is_inherited: bool,
}

impl Effect {
    fn new(outcome: Outcome, reason: impl Into<String>) -> Self {
        Self { outcome, reason: reason.into(), is_expected: false, is_inherited: false }
    }

    /// A failure of a part for which the owner has not arranged failover.
    fn expected(reason: String) -> Self {
        Self { is_expected: true, ..Self::new(Outcome::Unavailable, reason) }
    }

    /// The effect of another service's resource on a site, which has no data of its own to lose.
    fn inherited(impact: &Impact) -> Self {
        let outcome = impact.outcome().min(Outcome::Unavailable);
        let state = match outcome {
            Outcome::Unavailable => "stops",
            Outcome::Unknown => "may stop",
            _ => "fails over",
        };
        let reason = format!("{} {state}", impact.name);
        Self { outcome, reason, is_expected: impact.is_expected, is_inherited: true }
    }

    fn into_impact(self, kind: Kind, name: String) -> Impact {
        let mut impact = Impact::new(kind, self.outcome, name, self.reason);
        impact.is_expected = self.is_expected;
        impact.is_inherited = self.is_inherited;
        impact
    }
}

/// The nodes that get a site's traffic after the loss, and the effect on its address.
type Placement<'a> = (Vec<&'a NodeRecord>, Option<Effect>);

pub(super) struct Predictor<'a> {
    plan: &'a Plan,
    loss: &'a NodeLoss,
    nodes: &'a NodeRecords,
    survivors: BTreeMap<&'a str, &'a NodeRecord>,
    /// The addresses that only lost or absent nodes have, with those nodes' names.
    off_addresses: BTreeMap<IpAddr, &'a str>,
    earlier: BTreeMap<&'a str, &'a Impact>,
    are_guests_unknown: bool,
    has_absent_nodes: bool,
    can_update_dns: bool,
}

impl<'a> Predictor<'a> {
    pub(super) fn new(plan: &'a Plan, nodes: &'a NodeRecords, loss: &'a NodeLoss, backend: &str) -> Self {
        let mut survivors = BTreeMap::new();
        let mut off_addresses = BTreeMap::new();
        for node in loss.nodes.iter().filter(|node| node.is_off()) {
            off_addresses.extend(node.address.parse::<IpAddr>().map(|address| (address, node.name.as_str())));
        }
        for (name, node) in nodes {
            if loss.is_off(name) || loss.is_off(&node.node) {
                off_addresses.extend(node.node_addresses.iter().map(|address| (*address, name.as_str())));
            } else {
                survivors.insert(name.as_str(), node);
            }
        }
        for address in survivors.values().flat_map(|node| &node.node_addresses) {
            off_addresses.remove(address);
        }
        Self {
            plan,
            loss,
            nodes,
            survivors,
            off_addresses,
            earlier: loss.earlier_by_reference(),
            are_guests_unknown: loss.is_unknown(Kind::Instances) || loss.is_unknown(Kind::Addresses),
            has_absent_nodes: loss.nodes.iter().any(|node| node.is_absent),
            can_update_dns: loss.has_quorum("chainfire") && loss.has_quorum(backend),
        }
    }

    pub(super) fn impacts(&self) -> Vec<Impact> {
        let mut addresses = BTreeMap::new();
        let mut sites = Vec::new();
        for site in Site::all(self.plan) {
            let (hosts, entry) = self.place(&site);
            if let Some((address, effect)) = site.address().zip(entry.clone()) {
                let mut impact = effect.into_impact(Kind::Addresses, address.to_string());
                impact.references.push(address.to_string());
                // The impact of the site names the address too.
                impact.is_inherited = true;
                addresses
                    .entry(address)
                    .or_insert_with(|| impact.with_ids(site.project(), address.to_string()));
            }
            let effects = self.listener_effects(&site, &hosts).into_iter().chain(entry);
            if let Some(worst) = effects.max_by_key(|effect| (effect.outcome, !effect.is_expected)) {
                let impact = worst.into_impact(Kind::Sites, site.name());
                sites.push(impact.with_ids(site.project(), site.id.to_string()));
            }
        }
        addresses.into_values().chain(sites).collect()
    }

    fn place(&self, site: &Site<'_>) -> Placement<'a> {
        let hosts = self.survivors.values().copied().filter(|node| site.is_hosted_by(node)).collect();
        let Some(address) = site.address() else { return (hosts, self.effect_on_all_nodes(site)) };
        match self.plan.addresses.get(&address) {
            Some(floating) => self.place_floating(address, floating),
            None => (hosts, self.effect_on_node_address(address)),
        }
    }

    fn effect_on_node_address(&self, address: IpAddr) -> Option<Effect> {
        let node = self.off_addresses.get(&address)?;
        Some(Effect::expected(format!("{address} is an address of {node}")))
    }

    /// The effect on the clients of a site that every node serves.
    fn effect_on_all_nodes(&self, site: &Site<'_>) -> Option<Effect> {
        if self.survivors.is_empty() {
            return Some(Effect::new(Outcome::Unavailable, "no load balancer node is left"));
        }
        if site.record.vip.is_some() {
            // Its port, which may have a floating IP, has the load balancer's ID.
            return self.effect_on_guest(&site.id.to_string());
        }
        let (name, _) = site.record.dns_names().next()?;
        if site.record.address.is_some() || self.survivors.len() == self.nodes.len() {
            return None;
        }
        let reason = if self.can_update_dns {
            format!("{name} then resolves to the remaining nodes")
        } else {
            format!("{name} cannot change without quorum, so clients must try its other addresses")
        };
        Some(Effect::new(Outcome::FailingOver, reason))
    }

    fn place_floating(&self, address: IpAddr, floating: &FloatingAddress) -> Placement<'a> {
        let is_anycast = floating.announcement == Announcement::Bgp;
        let holds = |node: &&NodeRecord| {
            node.addresses.contains(&address)
                && (!is_anycast || node.routers.values().any(|router| router.is_up))
        };
        let holders: Vec<_> = self.survivors.values().copied().filter(holds).collect();
        let loses_holder = self.nodes.values().filter(holds).count() > holders.len();
        if !holders.is_empty() {
            let effect = Effect::new(Outcome::FailingOver, format!("the remaining nodes announce {address}"));
            return (holders, (is_anycast && loses_holder).then_some(effect));
        }
        let mut absent = self.loss.nodes.iter().filter(|node| node.is_absent);
        if !loses_holder && !absent.any(|node| floating.includes(&node.name)) {
            return (Vec::new(), None);
        }
        let survivors = self.survivors.iter().map(|(name, node)| (*name, *node));
        let placement = placement::Placement::new(address, floating, survivors);
        if !is_anycast && let Some(name) = successor(address, floating, placement.capable.iter().copied()) {
            let effect = Effect::new(Outcome::FailingOver, format!("{address} moves to {name}"));
            return (vec![self.survivors[name]], Some(effect));
        }
        let mut reason = format!("no remaining node of its address pool can announce {address}");
        if placement.has_reasons() {
            reason = format!("{reason}: {}; {}", placement.reasons(), placement.fix());
        }
        (Vec::new(), Some(Effect::new(Outcome::Unavailable, reason)))
    }

    fn listener_effects(&self, site: &Site<'_>, hosts: &[&NodeRecord]) -> Vec<Effect> {
        let mut effects = Vec::new();
        if hosts.is_empty() {
            return effects;
        }
        if hosts.iter().all(|node| node.is_partial) {
            effects.push(Effect::new(Outcome::Unknown, "the remaining nodes' status reports are incomplete"));
        }
        for &(id, listener) in &site.listeners {
            let serves = |node: &&NodeRecord| node.listener_failure(id).is_none();
            let before: Vec<_> =
                self.nodes.values().filter(|node| site.is_hosted_by(node)).filter(serves).collect();
            let after: Vec<_> = hosts.iter().copied().filter(serves).collect();
            if !after.is_empty() {
                let pools = site.pools_of(listener);
                effects.extend(
                    pools.iter().filter_map(|pool| self.pool_effect(pool, listener, &before, &after)),
                );
            } else if !before.is_empty() {
                let reason = format!("no remaining node serves port {}", listener.port);
                effects.push(Effect::new(Outcome::Unavailable, reason));
            }
        }
        effects
    }

    /// `before` and `after` are the nodes that serve the listener.
    fn pool_effect(
        &self,
        pool: &ServedPool<'_>,
        listener: &ListenerRecord,
        before: &[&NodeRecord],
        after: &[&NodeRecord],
    ) -> Option<Effect> {
        let mut effects = Vec::new();
        let mut has_intact_member = false;
        let mut is_interrupted = false;
        for (address, member) in pool.members() {
            let is_up_at =
                |nodes: &[&NodeRecord]| nodes.iter().any(|node| node.member_failure(member.id).is_none());
            let effect = match self.member_effect(address.ip(), member) {
                None if is_up_at(after) => {
                    has_intact_member = true;
                    continue;
                }
                Some(effect) if is_up_at(after) => effect,
                effect if is_up_at(before) => Effect {
                    // A member on the lost node goes down with it.
                    is_expected: address.ip().is_loopback()
                        || effect.is_some_and(|effect| effect.is_expected),
                    ..Effect::new(Outcome::Unavailable, format!("the remaining nodes do not reach {address}"))
                },
                // The member may be down because of a node that is already off.
                Some(effect) if self.has_absent_nodes => effect,
                _ => continue,
            };
            is_interrupted |= is_up_at(before) && !member.is_backup;
            effects.push(effect);
        }
        let name = pool.name();
        let is_expected = effects.iter().all(|effect| effect.is_expected);
        if is_interrupted && !avoids_silent_members(listener, pool) {
            let worst = effects.into_iter().max_by_key(|effect| effect.outcome)?;
            let reason =
                format!("pool {name} has no health check that notices a silent member, and {}", worst.reason);
            return Some(Effect { reason, ..worst });
        }
        if has_intact_member {
            return is_interrupted
                .then(|| Effect::new(Outcome::FailingOver, format!("pool {name} uses its other members")));
        }
        let best = effects.into_iter().min_by_key(|effect| effect.outcome)?;
        let reason = format!("all members of pool {name} are affected: {}", best.reason);
        Some(Effect { reason, is_expected, ..best })
    }

    fn member_effect(&self, address: IpAddr, member: &MemberRecord) -> Option<Effect> {
        let reference = member_reference(address, member);
        if member.guest.is_some() {
            return self.effect_on_guest(&reference);
        }
        match self.plan.addresses.get(&address) {
            Some(floating) => self.place_floating(address, floating).1,
            None => self.inherited(&reference).or_else(|| self.effect_on_node_address(address)),
        }
    }

    fn effect_on_guest(&self, reference: &str) -> Option<Effect> {
        let unknown = || Effect::new(Outcome::Unknown, "the outcome for instances or networks is unknown");
        self.inherited(reference).or_else(|| self.are_guests_unknown.then(unknown))
    }

    fn inherited(&self, reference: &str) -> Option<Effect> {
        let impact = self.earlier.get(reference)?;
        (impact.outcome() > Outcome::Unaffected).then(|| Effect::inherited(impact))
    }
}

/// Workers try another member after a failed connection. Datagrams and the kernel path depend on a health check,
/// and a UDP check counts silence as success.
pub(super) fn avoids_silent_members(listener: &ListenerRecord, pool: &ServedPool<'_>) -> bool {
    let retries = listener.protocol != ListenerProtocol::Udp && listener.kernel_path.is_none();
    retries || pool.record.enabled_monitor().is_some_and(|monitor| monitor.check != CheckRecord::UdpConnect)
}
