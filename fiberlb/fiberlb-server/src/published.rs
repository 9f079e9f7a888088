//! Decides what a load balancer's managed DNS names resolve to. Pure.
//!
//! A name has only addresses at which all the load balancer's ports are served. While there is none, it keeps
//! those that it had. It gains the address of a node that joins or returns only once that node reaches the members,
//! and leaves out cordoned nodes while another remains.

use std::{
    collections::{BTreeSet, HashMap},
    net::{IpAddr, Ipv4Addr},
};

use photon_addresses::dns::ResourceNames;
use uuid::Uuid;

use crate::{
    assessment::unproven_nodes,
    metadata::{
        addresses::AddressPools,
        records::{BalancerRecord, NodeRecord},
    },
    plan::{Plan, Property},
    status::NodeRecords,
};

/// The kind of resource that FlashDNS shows as the owner of a name.
pub(crate) const KIND: &str = "load balancer";

/// The nodes' own addresses or the virtual IP that each load balancer's names stand for.
pub(crate) type Addresses = HashMap<Uuid, BTreeSet<IpAddr>>;

/// The content of a name's records. The default value stands for any.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Targets {
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// A host name that stands in for the addresses.
    pub(crate) alias: Option<String>,
}

impl Targets {
    /// Replaces `addresses` by the public addresses or the name that an operator has set for them.
    pub(crate) fn behind_nat(
        pools: &AddressPools,
        record: &BalancerRecord,
        addresses: &BTreeSet<IpAddr>,
    ) -> Self {
        let mut targets = Self::default();
        for &address in addresses {
            // A subnet's addresses may repeat those of nodes.
            let is_mapped = !pools.public.is_empty() && record.vip.is_none();
            let own = is_mapped.then(|| pools.public.get(&address.to_string())).flatten();
            let of_nodes =
                || pools.public.get("").filter(|_| !record.bound_addresses().any(|own| own == address));
            let target = own.or_else(of_nodes).filter(|_| is_mapped);
            let public_address = target.and_then(|target| target.parse().ok());
            if let Some(name) = target.filter(|_| public_address.is_none()) {
                targets.alias = Some(name.clone());
            }
            targets.addresses.insert(public_address.unwrap_or(address));
        }
        targets
    }

    fn add_to(&self, names: &mut ResourceNames, record: &BalancerRecord, label: &str, project: &str) {
        for (name, is_restricted) in record.dns_names() {
            let project = is_restricted.then_some(project);
            names.add(name, KIND, label, project, self.addresses.iter().copied());
            if let Some(alias) = &self.alias {
                names.set_alias(name, project, alias);
            }
            if record.replacing_dns_names.contains(name) {
                names.allow_replacement(name, project);
            }
        }
    }
}

/// A load balancer's names, for asking whether they are served with `targets`.
pub(crate) fn names_of(record: &BalancerRecord, targets: &Targets) -> ResourceNames {
    let mut names = ResourceNames::default();
    targets.add_to(&mut names, record, "", "");
    names
}

/// Whether one of `nodes` holds an address of a pool.
pub(crate) fn is_held(address: IpAddr, nodes: &NodeRecords) -> bool {
    nodes.values().any(|node| node.addresses.contains(&address))
}

/// The addresses at which all ports of a load balancer are served now. Its previous addresses do not count.
pub(crate) fn serving(
    plan: &Plan,
    id: Uuid,
    record: &BalancerRecord,
    nodes: &NodeRecords,
) -> BTreeSet<IpAddr> {
    let serves = |node: &&NodeRecord| {
        let mut children = plan.index.with(Property::RefersTo(id));
        node.version.0 > 0
            && (node.listeners.is_empty() || children.all(|id| node.listener_failure(id).is_none()))
    };
    let mut servers = nodes.values().filter(serves);
    let Some(address) = record.client_address() else {
        if nodes.values().all(|node| node.public_address.is_none()) {
            return BTreeSet::from_iter(servers.next().map(|_| Ipv4Addr::LOCALHOST.into()));
        }
        let cordoned = &plan.source.cordoned;
        let staying = nodes.iter().filter(|(name, node)| !cordoned.contains(*name) && serves(node));
        let addresses: BTreeSet<_> = staying.filter_map(|(_, node)| node.public_address).collect();
        if addresses.is_empty() {
            return servers.filter_map(|node| node.public_address).collect();
        }
        return addresses;
    };
    let is_floating = plan.addresses.contains_key(&address);
    let is_served = servers.any(|node| !is_floating || node.addresses.contains(&address));
    BTreeSet::from_iter(is_served.then_some(address))
}

/// Whether some name stands for the nodes' own addresses.
pub(crate) fn has_names_of_nodes(plan: &Plan) -> bool {
    let mut named = plan.index.with(Property::HasDnsNames).filter_map(|id| plan.source.balancers.get(&id));
    named.any(|record| record.client_address().is_none())
}

/// The addresses of a load balancer that is served nowhere, and whose names have had none.
fn fallback(record: &BalancerRecord, nodes: &NodeRecords) -> BTreeSet<IpAddr> {
    let address = record.previous_addresses.last().copied().unwrap_or_else(|| record.client_address());
    let of_nodes = nodes.values().filter_map(|node| node.public_address);
    let addresses: BTreeSet<IpAddr> = address.map_or_else(|| of_nodes.collect(), |address| [address].into());
    if addresses.is_empty() { [Ipv4Addr::LOCALHOST.into()].into() } else { addresses }
}

/// Returns all managed names, and the addresses to pass as `previous` next time.
pub(crate) fn all_names(
    plan: &Plan,
    nodes: &NodeRecords,
    mut previous: Addresses,
) -> (ResourceNames, Addresses) {
    let state = &plan.source;
    let mut names = ResourceNames::default();
    let mut current = Addresses::new();
    for id in plan.index.with(Property::HasDnsNames) {
        let Some(record) = state.balancers.get(&id) else { continue };
        let mut addresses = serving(plan, id, record, nodes);
        if let Some(known) = previous.get(&id)
            && record.client_address().is_none()
            && !addresses.is_subset(known)
            && !addresses.is_disjoint(known)
        {
            let unproven = unproven_nodes(plan, id, nodes);
            let is_unproven = |address| unproven.iter().any(|node| node.public_address == Some(address));
            addresses.retain(|address| known.contains(address) || !is_unproven(*address));
        }
        if addresses.is_empty() {
            let can_change = record.address.is_none() || !record.previous_addresses.is_empty();
            addresses =
                previous.remove(&id).filter(|_| can_change).unwrap_or_else(|| fallback(record, nodes));
        }
        let label = if record.name.is_empty() { &id.to_string() } else { &record.name };
        let targets = Targets::behind_nat(&state.address_pools, record, &addresses);
        targets.add_to(&mut names, record, label, state.project_of(id));
        current.insert(id, addresses);
    }
    (names, current)
}

#[cfg(test)]
mod tests {
    use metadata_store::Version;

    use super::*;
    use crate::{
        desired_state::{DesiredPool, DesiredState},
        metadata::records::StatusMessage,
        plan::examples,
    };

    const BALANCER: Uuid = Uuid::from_u128(1);
    const LISTENER: Uuid = Uuid::from_u128(2);

    fn address(last: u8) -> IpAddr {
        Ipv4Addr::new(10, 0, 0, last).into()
    }

    fn nodes(failing: &[u8]) -> NodeRecords {
        let node = |number: u8| {
            let failure = StatusMessage { ids: [LISTENER].into(), ..StatusMessage::default() };
            let record = NodeRecord {
                version: Version(1),
                public_address: Some(address(number)),
                listeners: Vec::from_iter(failing.contains(&number).then_some(failure)),
                ..NodeRecord::default()
            };
            (number.to_string(), record)
        };
        [1, 2].map(node).into()
    }

    #[test]
    fn name_has_only_serving_nodes_and_keeps_its_last_address() {
        let mut state = DesiredState::default();
        let record = BalancerRecord { dns_name: "shop.example.".to_owned(), ..examples::balancer() };
        state.balancers.insert(BALANCER, record);
        state.listeners.insert(LISTENER, examples::listener(BALANCER, 80, None));
        let plan = Plan::default().next(&state);
        let mut addresses = Addresses::new();
        for (failing, expected) in [(&[][..], &[1, 2][..]), (&[2], &[1]), (&[1, 2], &[1]), (&[1], &[2])] {
            addresses = all_names(&plan, &nodes(failing), addresses).1;
            assert_eq!(addresses[&BALANCER], expected.iter().copied().map(address).collect(), "{failing:?}");
        }
    }

    #[test]
    fn name_leaves_out_a_cordoned_node_while_another_serves() {
        let mut state = DesiredState::default();
        let record = BalancerRecord { dns_name: "shop.example.".to_owned(), ..examples::balancer() };
        state.balancers.insert(BALANCER, record);
        state.listeners.insert(LISTENER, examples::listener(BALANCER, 80, None));
        state.cordoned.insert("2".to_owned());
        let plan = Plan::default().next(&state);
        for (failing, expected) in [(&[][..], 1), (&[1], 2)] {
            let (_, addresses) = all_names(&plan, &nodes(failing), Addresses::new());
            assert_eq!(addresses[&BALANCER], [address(expected)].into(), "{failing:?}");
        }
    }

    #[test]
    fn name_gains_a_node_once_it_reaches_a_member() {
        let pool = Uuid::from_u128(3);
        let member = examples::member();
        let unchecked =
            StatusMessage { gets_traffic: true, ids: [member.id].into(), ..StatusMessage::default() };
        let mut members = DesiredPool { record: Some(examples::pool(BALANCER)), ..DesiredPool::default() };
        members.members.insert((address(9), 80).into(), member);
        let mut state = DesiredState::default();
        let record = BalancerRecord { dns_name: "shop.example.".to_owned(), ..examples::balancer() };
        state.balancers.insert(BALANCER, record);
        state.listeners.insert(LISTENER, examples::listener(BALANCER, 80, Some(pool)));
        state.pools.insert(pool, members.into());
        let plan = Plan::default().next(&state);
        let mut addresses = Addresses::from([(BALANCER, [address(1)].into())]);
        for (waiting, expected) in [("2", &[1][..]), ("", &[1, 2]), ("2", &[1, 2])] {
            let mut nodes = nodes(&[]);
            nodes.entry(waiting.to_owned()).and_modify(|node| node.members.push(unchecked.clone()));
            addresses = all_names(&plan, &nodes, addresses).1;
            assert_eq!(addresses[&BALANCER], expected.iter().copied().map(address).collect(), "{waiting}");
        }
    }

    #[test]
    fn public_address_of_the_nodes_does_not_replace_a_chosen_address() {
        let mut pools = AddressPools::default();
        pools.public.insert(String::new(), "203.0.113.10".to_owned());
        pools.public.insert(address(8).to_string(), "home.example".to_owned());
        let targets = |own: Option<IpAddr>, addresses: &[u8]| {
            let record = BalancerRecord { address: own, ..examples::balancer() };
            Targets::behind_nat(&pools, &record, &addresses.iter().copied().map(address).collect())
        };

        assert_eq!(targets(None, &[1, 2]).addresses, ["203.0.113.10".parse().unwrap()].into());
        assert_eq!(targets(Some(address(9)), &[9]).addresses, [address(9)].into());
        assert_eq!(targets(Some(address(8)), &[8]).alias.as_deref(), Some("home.example"));
    }
}
