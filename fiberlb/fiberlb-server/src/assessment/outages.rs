//! The problems `site-down`, `site-port`, `site-node` and `address-pool`: a listener that no node serves, a pool without
//! a healthy member, a port or a pool that only some nodes can use, and addresses that cannot fail over. Pure.

use std::collections::BTreeSet;

use photon_checks::ResourceProblem;
use photon_projects::DEFAULT_PROJECT;
use uuid::Uuid;

use super::site::{ServedPool, Site, member_reference};
use crate::{
    metadata::{
        handling::ActionRecord,
        records::{ListenerRecord, NodeRecord},
    },
    placement::Placement,
    plan::Plan,
    status::NodeRecords,
};

/// The time in which a new load balancer gets its address, and its members start.
const NEW_SITE_GRACE_MS: u64 = 30_000;
/// The time in which a new pool gets its first member.
const EMPTY_POOL_GRACE_MS: u64 = 300_000;

struct Outage {
    message: String,
    advice: &'static str,
    /// The references of the problems that would explain it. Empty if none can.
    causes: Vec<String>,
}

pub(super) fn problem(site: &Site<'_>, nodes: &NodeRecords, now_unix_ms: u64) -> Option<ResourceProblem> {
    // The distance counts, so that a creation time from a fast clock hides nothing.
    if now_unix_ms.abs_diff(site.record.stamp.created_unix_ms) < NEW_SITE_GRACE_MS {
        return None;
    }
    let outages = outages(site, nodes, now_unix_ms);
    let advice = outages.first()?.advice;
    let messages: BTreeSet<&str> = outages.iter().map(|outage| outage.message.as_str()).collect();
    let mut problem = site.problem("site-down", Vec::from_iter(messages).join("; "), advice);
    if outages.iter().all(|outage| !outage.causes.is_empty()) {
        let causes: BTreeSet<String> = outages.into_iter().flat_map(|outage| outage.causes).collect();
        problem.causes.extend(causes);
    }
    Some(problem)
}

/// Names the nodes that should get a listener's traffic and cannot bind its port, while others can.
pub(super) fn port_problem(site: &Site<'_>, nodes: &NodeRecords) -> Option<ResourceProblem> {
    let hosts: Vec<_> = nodes.iter().filter(|(_, node)| site.is_hosted_by(node)).collect();
    let mut messages = Vec::new();
    for &(id, listener) in &site.listeners {
        let failure = |(name, node): &(&String, &NodeRecord)| {
            let remark = node.listeners.iter().find(|remark| remark.is_barred && remark.ids.contains(&id))?;
            Some(format!("node {name} does not serve port {}: {}", listener.port, remark.message))
        };
        let failures: Vec<String> = hosts.iter().filter_map(failure).collect();
        if failures.len() < hosts.len() {
            messages.extend(failures);
        }
    }
    // An address on loopback or in a subnet is not expected to work everywhere.
    let is_affected = !messages.is_empty() && (site.record.address.is_none() || site.address().is_some());
    is_affected.then(|| site.problem("site-port", messages.join("; "), "free the port on that node"))
}

/// Names the nodes that get a site's traffic and reach no member of one of its pools, while others do.
pub(super) fn node_problem(site: &Site<'_>, nodes: &NodeRecords) -> Option<ResourceProblem> {
    let hosts: Vec<_> = nodes.iter().filter(|(_, node)| site.is_hosted_by(node)).collect();
    let mut messages = BTreeSet::new();
    let pools = site.listeners.iter().flat_map(|(_, listener)| site.pools_of(listener));
    for pool in pools.filter(|pool| pool.record.bucket.is_none()) {
        let failure = |(name, node): &(&String, &NodeRecord)| {
            Some(format!("on node {name}, {}", unhealthy_pool(&pool, &[node])?.message))
        };
        let failures: Vec<String> = hosts.iter().filter_map(failure).collect();
        if failures.len() < hosts.len() {
            messages.extend(failures);
        }
    }
    // An address on loopback or in a subnet is not expected to work everywhere.
    let is_affected = !messages.is_empty() && (site.record.address.is_none() || site.address().is_some());
    let advice = "let that node reach the members, or give them addresses that all nodes reach";
    is_affected.then(|| site.problem("site-node", Vec::from_iter(messages).join("; "), advice))
}

/// Returns the nodes that have no healthy member in some pool of a load balancer, while other nodes have one.
/// Unlike in [`node_problem`], a member that awaits its first check is not healthy.
pub(crate) fn unproven_nodes<'a>(plan: &Plan, id: Uuid, nodes: &'a NodeRecords) -> Vec<&'a NodeRecord> {
    let mut unproven = Vec::new();
    let pools = Site::new(plan, id).map(|site| site.pools()).unwrap_or_default();
    for pool in pools.iter().filter(|pool| pool.record.bucket.is_none()) {
        let has_healthy_member = |node: &&NodeRecord| {
            pool.members()
                .any(|(_, member)| node.members.iter().all(|remark| !remark.ids.contains(&member.id)))
        };
        let (healthy, others): (Vec<_>, Vec<_>) = nodes.values().partition(has_healthy_member);
        if !healthy.is_empty() {
            unproven.extend(others);
        }
    }
    unproven
}

/// Lists the address pools in use that at most one node can hold. Only an operator can fix them.
pub(super) fn address_pool_problems(plan: &Plan, nodes: &NodeRecords) -> Vec<ResourceProblem> {
    let mut problems = Vec::new();
    for (name, pool) in &plan.source.address_pools.pools {
        let placement = Placement::of_pool(name, pool, nodes);
        if placement.lacks_failover(pool) && plan.addresses.keys().any(|address| pool.contains(*address)) {
            let mut problem = ResourceProblem::new(
                "address-pool",
                DEFAULT_PROJECT,
                name,
                placement.shortage(),
                placement.fix(),
            );
            let sites =
                Site::all(plan).filter(|site| site.address().is_some_and(|address| pool.contains(address)));
            problem.references.extend(sites.map(|site| site.id.to_string()));
            problems.push(problem);
        }
    }
    problems
}

fn outages(site: &Site<'_>, nodes: &NodeRecords, now_unix_ms: u64) -> Vec<Outage> {
    let hosts: Vec<&NodeRecord> = nodes.values().filter(|node| site.is_hosted_by(node)).collect();
    let Some(first_host) = hosts.first() else { return Vec::from_iter(vacant_address(site, nodes)) };
    let mut outages = Vec::new();
    for &(id, listener) in &site.listeners {
        let servers: Vec<_> =
            hosts.iter().copied().filter(|node| node.listener_failure(id).is_none()).collect();
        if servers.is_empty() {
            let reason = first_host.listener_failure(id).unwrap_or_default();
            outages.push(Outage {
                message: format!("no node serves port {}: {reason}", listener.port),
                advice: "remove the cause, or disable the listener",
                causes: Vec::new(),
            });
            continue;
        }
        for pool in site.pools_of(listener).into_iter().filter(|pool| pool.record.bucket.is_none()) {
            if pool.source.members.is_empty() {
                outages.extend(empty_pool(&pool, listener, now_unix_ms));
            } else {
                outages.extend(unhealthy_pool(&pool, &servers));
            }
        }
    }
    outages
}

fn vacant_address(site: &Site<'_>, nodes: &NodeRecords) -> Option<Outage> {
    let address = site.address()?;
    let causes = match site.plan.addresses.get(&address) {
        Some(floating) => floating.nodes.iter().map(|node| format!("node/{node}")).collect(),
        None => vec![format!("node/{address}")],
    };
    let reason = Placement::explain_vacancy(site.plan, address, nodes).map(|reason| format!(": {reason}"));
    Some(Outage {
        message: format!("no running node has the address {address}{}", reason.unwrap_or_default()),
        advice: "start a node that may have the address, and check its interface",
        causes,
    })
}

fn empty_pool(pool: &ServedPool<'_>, listener: &ListenerRecord, now_unix_ms: u64) -> Option<Outage> {
    let is_new = now_unix_ms.abs_diff(pool.record.stamp.created_unix_ms) < EMPTY_POOL_GRACE_MS;
    // Policies may redirect or route all requests, which leaves the default pool unused.
    let mut policies = listener.handling.policies.iter().filter(|policy| policy.is_enabled);
    let may_be_unused =
        listener.pool == Some(pool.id) && policies.any(|policy| policy.action != ActionRecord::Reject);
    let has_broken_members = !pool.source.broken.is_empty();
    let members = if has_broken_members { "only broken members" } else { "no members" };
    ((has_broken_members || !is_new) && !may_be_unused).then(|| Outage {
        message: format!("pool {} has {members}", pool.name()),
        advice: "add a member, or disable the load balancer",
        causes: vec![pool.id.to_string()],
    })
}

fn unhealthy_pool(pool: &ServedPool<'_>, servers: &[&NodeRecord]) -> Option<Outage> {
    let is_down = |id| servers.iter().all(|node| node.member_failure(id).is_some());
    if !pool.members().all(|(_, member)| is_down(member.id)) {
        return None;
    }
    let (address, member) = pool.members().next()?;
    let reason = servers.first()?.member_failure(member.id)?;
    let causes = pool.members().map(|(address, member)| match member.guest {
        Some(_) => member_reference(address.ip(), member),
        None => format!("node/{}", address.ip()),
    });
    Some(Outage {
        message: format!("pool {} has no healthy member, and {address} is {reason}", pool.name()),
        advice: "start a member, or correct the health check",
        causes: causes.collect(),
    })
}
