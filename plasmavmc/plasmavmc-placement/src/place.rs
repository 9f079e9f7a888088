//! Chooses the node for an instance in a single pass over all nodes.

use std::{collections::BTreeMap, ops::Bound};

use crate::{
    Domain, Group, Machine, PlacementRequest, PoolDemand, Resources, Rule,
    refusals::{Reason, Refusals, Shortage},
};

/// Free capacity is scored in steps of `1 / SCORE_MAX`, so that nodes with similar load tie.
const SCORE_MAX: u64 = 16;

/// Chooses the node that would have the largest free fraction of its scarcest resource, so that nodes of all
/// sizes fill evenly.
///
/// `salt` breaks ties between similarly loaded nodes. Use a different salt for each call, so that batched or
/// concurrent placements do not all pick the same node. The group's members must not include the instance
/// being placed.
///
/// # Errors
/// If no node is suitable. [`Refusals`] gives the reason for each candidate.
pub fn place(
    nodes: &BTreeMap<String, Machine>,
    request: &PlacementRequest<'_>,
    salt: u64,
) -> Result<String, Refusals> {
    place_with_pools(nodes, request, &BTreeMap::new(), salt)
}

/// Like [`place`], for a request that also needs space in named storage pools. `pools` has the demands on each
/// node.
///
/// # Errors
/// If no node is suitable. An unmet demand is reported as [`Reason::Disk`].
pub fn place_with_pools(
    nodes: &BTreeMap<String, Machine>,
    request: &PlacementRequest<'_>,
    pools: &BTreeMap<String, Vec<PoolDemand>>,
    salt: u64,
) -> Result<String, Refusals> {
    let affinity = request.group.map(|group| Affinity::new(group, nodes));
    let search = Search { nodes, request, pools, affinity };
    let feasible = search.candidates().filter(|(name, node)| search.rejection_reason(name, node).is_none());
    let best = feasible.enumerate().max_by_key(|(index, (name, node))| {
        (search.satisfies_affinity(name, node), search.score(name, node), tie_breaker(salt, *index as u64))
    });
    match best {
        Some((_, (name, _))) => Ok(name.clone()),
        None => Err(search.refusals()),
    }
}

/// A request and the nodes it is evaluated against.
struct Search<'a> {
    nodes: &'a BTreeMap<String, Machine>,
    request: &'a PlacementRequest<'a>,
    pools: &'a BTreeMap<String, Vec<PoolDemand>>,
    affinity: Option<Affinity<'a>>,
}

/// The constraint that a group's other members impose.
struct Affinity<'a> {
    group: Group<'a>,
    /// The nodes or zones that host a member, sorted.
    domains: Vec<&'a str>,
}

/// The requested, free and total amounts of one resource on a node.
struct Supply {
    requested: u64,
    free: u64,
    total: u64,
}

impl<'a> Search<'a> {
    fn pool_demands(&self, node: &str) -> &'a [PoolDemand] {
        self.pools.get(node).map_or(&[], Vec::as_slice)
    }

    /// Returns the nodes that match the request's node and zone restrictions.
    fn candidates(&self) -> impl Iterator<Item = (&'a String, &'a Machine)> {
        let name_range = match self.request.machine {
            Some(name) => (Bound::Included(name), Bound::Included(name)),
            None => (Bound::Unbounded, Bound::Unbounded),
        };
        let zone = self.request.zone;
        let among = self.request.among;
        let nodes = self.nodes.range::<str, _>(name_range);
        nodes.filter(move |(name, node)| {
            zone.is_none_or(|zone| node.zone == zone) && among.is_none_or(|among| among.contains(*name))
        })
    }

    /// Returns why a candidate is unsuitable, or `None` if the instance fits.
    fn rejection_reason(&self, name: &str, node: &Machine) -> Option<Reason> {
        if node.is_dead {
            return Some(Reason::Dead);
        }
        if node.is_cordoned {
            return Some(Reason::Cordoned);
        }
        if let Some(affinity) = &self.affinity
            && !affinity.group.is_soft
            && !affinity.allows(name, node)
        {
            return Some(Reason::Group(affinity.group.rule, affinity.group.domain));
        }
        if let Some(shortage) = self.pool_demands(name).iter().find_map(PoolDemand::shortage) {
            return Some(Reason::Disk(shortage));
        }
        let [cpus, memory, disk] = supplies(node, &self.request.resources);
        let memory = || memory.shortage().map(Reason::Memory);
        let disk = || disk.shortage().map(Reason::Disk);
        cpus.shortage().map(Reason::Cpus).or_else(memory).or_else(disk)
    }

    /// Whether the node satisfies the group's rule. A feasible node can only violate a soft rule.
    fn satisfies_affinity(&self, name: &str, node: &Machine) -> bool {
        self.affinity.as_ref().is_none_or(|affinity| affinity.allows(name, node))
    }

    /// Scores a feasible node by the fraction that would remain free. Only requested resources count.
    fn score(&self, name: &str, node: &Machine) -> u64 {
        let pools = self.pool_demands(name).iter().map(|demand| Supply {
            requested: demand.requested_gib,
            free: demand.free_gib,
            total: demand.capacity_gib,
        });
        let requested = supplies(node, &self.request.resources)
            .into_iter()
            .chain(pools)
            .filter(|supply| supply.requested > 0);
        requested
            .map(|Supply { requested, free, total }| (free - requested).saturating_mul(SCORE_MAX) / total)
            .min()
            .unwrap_or(SCORE_MAX)
    }

    fn refusals(&self) -> Refusals {
        let reason =
            |(name, node): (&String, &Machine)| Some((name.clone(), self.rejection_reason(name, node)?));
        let unmet_demand = |(name, demands): (&String, &Vec<PoolDemand>)| {
            let demand = demands.iter().find(|demand| demand.shortage().is_some())?;
            Some((name.clone(), demand.clone()))
        };
        Refusals {
            pools: self.pools.iter().filter_map(unmet_demand).collect(),
            node: self.request.machine.map(str::to_owned),
            zone: self.request.zone.map(str::to_owned),
            is_due_to_standby: false,
            reasons: self.candidates().filter_map(reason).collect(),
        }
    }
}

impl<'a> Affinity<'a> {
    fn new(group: Group<'a>, nodes: &'a BTreeMap<String, Machine>) -> Self {
        let member_nodes = group.members.values();
        let mut domains: Vec<&str> = match group.domain {
            Domain::Machine => member_nodes.map(String::as_str).collect(),
            // A removed node has no zone.
            Domain::Zone => member_nodes.filter_map(|name| Some(nodes.get(name)?.zone.as_str())).collect(),
        };
        domains.sort_unstable();
        domains.dedup();
        Self { group, domains }
    }

    /// Whether the rule allows another member on the node.
    fn allows(&self, name: &str, node: &Machine) -> bool {
        let domain = match self.group.domain {
            Domain::Machine => name,
            Domain::Zone => node.zone.as_str(),
        };
        let has_member = self.domains.binary_search(&domain).is_ok();
        match self.group.rule {
            Rule::Apart => !has_member,
            Rule::Together => has_member || self.group.members.is_empty(),
        }
    }
}

fn supplies(node: &Machine, requested: &Resources) -> [Supply; 3] {
    let Machine { capacity, reserved, .. } = node;
    let supply =
        |requested, total: u64, reserved| Supply { requested, free: total.saturating_sub(reserved), total };
    [
        supply(requested.cpus.into(), capacity.cpus.into(), reserved.cpus.into()),
        supply(requested.memory_mib, capacity.memory_mib, reserved.memory_mib),
        supply(requested.disk_gib, capacity.disk_gib, reserved.disk_gib),
    ]
}

impl Supply {
    fn shortage(&self) -> Option<Shortage> {
        let Self { requested, free, .. } = *self;
        (requested > free).then_some(Shortage { wanted: requested, free })
    }
}

/// Returns a pseudorandom rank that favours no node across salts (the SplitMix64 finalizer).
fn tie_breaker(salt: u64, index: u64) -> u64 {
    let mut hash = salt ^ index;
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests;
