//! Explains which nodes can hold a failover address, from their reports. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::{
    interfaces::InterfaceError,
    metadata::{
        addresses::{AddressPool, Announcement, FloatingAddress},
        records::NodeRecord,
    },
    plan::Plan,
    status::NodeRecords,
};

/// A message names at most this many nodes for one reason.
const NAMES_MAX: usize = 3;

/// The live nodes, sorted by whether they can hold an address.
#[derive(Debug)]
pub(crate) struct Placement<'a> {
    pool: String,
    pub(crate) capable: Vec<&'a str>,
    /// The pool's other nodes, by their reason.
    pub(crate) obstacles: BTreeMap<InterfaceError, Vec<&'a str>>,
    /// The nodes that are not in the pool.
    excluded: Vec<&'a str>,
}

impl NodeRecord {
    /// The reason why the node cannot hold an address on the interface `name`, or by subnet if that is empty.
    pub(crate) fn obstacle(&self, name: &str, address: IpAddr) -> Option<InterfaceError> {
        let selected = match self.interfaces.select(name, address) {
            Ok((selected, _)) => selected,
            // Earlier releases report only their failures.
            Err(_) if self.interfaces.is_empty() => name,
            Err(error) => return Some(error),
        };
        self.failed_interfaces.contains(selected).then(|| InterfaceError::Unusable(selected.to_owned()))
    }
}

impl<'a> Placement<'a> {
    pub(crate) fn new(
        address: IpAddr,
        floating: &FloatingAddress,
        nodes: impl Iterator<Item = (&'a str, &'a NodeRecord)>,
    ) -> Self {
        let mut placement = Self {
            pool: floating.pool.clone(),
            capable: Vec::new(),
            obstacles: BTreeMap::new(),
            excluded: Vec::new(),
        };
        for (name, node) in nodes {
            let obstacle = node.obstacle(&floating.interface, address);
            match obstacle.filter(|_| floating.announcement == Announcement::Arp) {
                _ if !floating.includes(name) => placement.excluded.push(name),
                Some(obstacle) => placement.obstacles.entry(obstacle).or_default().push(name),
                None => placement.capable.push(name),
            }
        }
        placement
    }

    pub(crate) fn of_address(address: IpAddr, floating: &FloatingAddress, nodes: &'a NodeRecords) -> Self {
        Self::new(address, floating, nodes.iter().map(|(name, node)| (name.as_str(), node)))
    }

    /// Describes why no node can hold an address of the plan, with the fix.
    pub(crate) fn explain_vacancy(plan: &Plan, address: IpAddr, nodes: &'a NodeRecords) -> Option<String> {
        let placement = Self::of_address(address, plan.addresses.get(&address)?, nodes);
        let is_explained = placement.capable.is_empty() && placement.has_reasons();
        is_explained.then(|| format!("{}; {}", placement.reasons(), placement.fix()))
    }

    /// The placement of the end of the range that fewer nodes can hold.
    pub(crate) fn of_pool(name: &str, pool: &AddressPool, nodes: &'a NodeRecords) -> Self {
        let first = Self::of_address(pool.first, &pool.floating(name, pool.first), nodes);
        let last = Self::of_address(pool.last, &pool.floating(name, pool.last), nodes);
        if last.capable.len() < first.capable.len() { last } else { first }
    }

    /// Whether at most one node can hold the address, other than by the operator's choice or an outage.
    pub(crate) fn lacks_failover(&self, pool: &AddressPool) -> bool {
        let has_forgotten_nodes = !self.excluded.is_empty() && !pool.are_nodes_chosen;
        match self.capable.len() {
            0 => !self.obstacles.is_empty() || has_forgotten_nodes,
            1 => !self.obstacles.is_empty() || has_forgotten_nodes,
            _ => false,
        }
    }

    pub(crate) fn has_reasons(&self) -> bool {
        !self.obstacles.is_empty() || !self.excluded.is_empty()
    }

    /// Describes the nodes that cannot hold the address.
    pub(crate) fn reasons(&self) -> String {
        let mut reasons = Vec::new();
        for (obstacle, names) in &self.obstacles {
            reasons.push(format!("{} {obstacle}", subject(names)));
        }
        if !self.excluded.is_empty() {
            reasons.push(format!("{} is not in address pool {}", subject(&self.excluded), self.pool));
        }
        reasons.join(", and ")
    }

    /// The remedies for [`Self::reasons`].
    pub(crate) fn fix(&self) -> String {
        let pool = &self.pool;
        let remedy = |obstacle: &InterfaceError| match obstacle {
            InterfaceError::Missing(_) => {
                format!(
                    "select the interface by subnet: photon lb address-pool update {pool} --auto-interface"
                )
            }
            InterfaceError::NoSubnet(_) => format!(
                "connect the node to that subnet, or run `photon lb address-pool update {pool} --range FIRST-LAST` \
                 or `photon lb address-pool update {pool} --interface NAME`"
            ),
            InterfaceError::Down(_) => "connect the interface and bring it up".to_owned(),
            InterfaceError::Unusable(_) => "give FiberLB CAP_NET_RAW, and see its log".to_owned(),
        };
        let remedies: BTreeSet<String> = self.obstacles.keys().map(remedy).collect();
        let mut remedies = Vec::from_iter(remedies);
        if !self.excluded.is_empty() {
            remedies.push(format!("use all nodes: photon lb address-pool update {pool} --all-nodes"));
        }
        remedies.join("; ")
    }

    /// Describes an address that at most one node can hold.
    pub(crate) fn shortage(&self) -> String {
        let holders =
            self.capable.first().map_or_else(|| "no node".to_owned(), |name| format!("only node {name}"));
        format!("{holders} can hold the addresses of address pool {}: {}", self.pool, self.reasons())
    }
}

/// A singular subject for a sentence about these nodes.
fn subject(names: &[&str]) -> String {
    match names {
        [name] => format!("node {name}"),
        _ if names.len() <= NAMES_MAX => format!("each of the nodes {}", names.join(", ")),
        _ => format!("each of {} nodes, such as {},", names.len(), names[0]),
    }
}
