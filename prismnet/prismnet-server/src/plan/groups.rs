//! Builds security groups from their rule records. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use prismnet_fabric::{Direction, Family, Group, Remote, Rule};
use uuid::Uuid;

use crate::{
    desired_state::{DesiredState, Records},
    metadata::records::{AddressGroupRecord, RemoteRecord, RuleRecord, RulesRecord},
};

/// ICMP and ICMPv6, whose rules specify a type and code instead of ports.
const ICMP: [u8; 2] = [1, 58];
/// Bounds the memory for a project's expanded address groups, and for one compiled set. It is four times the
/// kernel's tables.
pub(super) const ENTRIES_MAX: usize = 1 << 22;

/// All security groups, and the address groups that they were built from.
#[derive(Debug, Default)]
pub(super) struct Groups {
    pub(super) all: BTreeMap<Uuid, Arc<ResolvedGroup>>,
    address_groups: Records<AddressGroupRecord>,
}

#[derive(Debug)]
pub(super) struct ResolvedGroup {
    pub(super) group: Arc<Group>,
    /// The remote groups that its rules refer to.
    pub(super) remotes: BTreeSet<Uuid>,
    uses_address_groups: bool,
    /// The total number of address group prefixes over all rules.
    address_count: usize,
    /// The project exceeds [`ENTRIES_MAX`], so rules that use address groups match nothing.
    pub(super) is_truncated: bool,
    source: Records<RulesRecord>,
}

impl Groups {
    /// Builds the groups for `desired`, reusing the unchanged ones.
    pub(super) fn next(&self, desired: &DesiredState) -> Self {
        let same_address_groups = self.address_groups.ptr_eq(&desired.address_groups);
        let mut totals: BTreeMap<_, usize> = BTreeMap::new();
        let next_group = |(id, source): (&Uuid, &Records<RulesRecord>)| {
            let previous = self.all.get(id);
            let unchanged = previous.filter(|group| {
                group.source.ptr_eq(source) && (same_address_groups || !group.uses_address_groups)
            });
            let address_count =
                unchanged.map_or_else(|| count_addresses(source, desired), |group| group.address_count);
            let is_truncated = address_count > 0 && {
                let total = totals.entry(desired.projects.get(id)).or_default();
                *total += address_count;
                *total > ENTRIES_MAX
            };
            if let Some(unchanged) = unchanged.filter(|group| group.is_truncated == is_truncated) {
                return (*id, Arc::clone(unchanged));
            }
            let address_groups = if is_truncated { &Records::default() } else { &desired.address_groups };
            let resolved = resolve_group(previous, source, address_groups);
            (*id, Arc::new(ResolvedGroup { address_count, is_truncated, ..resolved }))
        };
        Self {
            all: desired.rules.iter().map(next_group).collect(),
            address_groups: desired.address_groups.clone(),
        }
    }
}

fn count_addresses(source: &Records<RulesRecord>, desired: &DesiredState) -> usize {
    let rules = source.values().flat_map(|page| page.rules.values());
    let groups = rules.filter_map(|rule| match rule.remote {
        RemoteRecord::AddressGroup(id) => desired.address_groups.get(&id),
        _ => None,
    });
    groups.map(|group| group.prefixes.len()).sum()
}

fn resolve_group(
    previous: Option<&Arc<ResolvedGroup>>,
    source: &Records<RulesRecord>,
    address_groups: &Records<AddressGroupRecord>,
) -> ResolvedGroup {
    let records = || source.values().flat_map(|page| &page.rules);
    let remotes = records().filter_map(|(_, rule)| match rule.remote {
        RemoteRecord::Group(group) => Some(group),
        _ => None,
    });
    let rules = records().map(|(id, record)| Rule {
        id: *id,
        direction: if record.is_egress { Direction::Egress } else { Direction::Ingress },
        family: if record.is_ipv6 { Family::Ipv6 } else { Family::Ipv4 },
        protocol: record.protocol,
        ports: port_range(record.protocol, record.first_port, record.last_port),
        remote: resolve_remote(record, address_groups),
    });
    let group = Group { rules: rules.collect() };
    let unchanged = previous.map(|previous| &previous.group).filter(|previous| ***previous == group);
    ResolvedGroup {
        group: unchanged.cloned().unwrap_or_else(|| Arc::new(group)),
        remotes: remotes.collect(),
        uses_address_groups: records().any(|(_, rule)| matches!(rule.remote, RemoteRecord::AddressGroup(_))),
        address_count: 0,
        is_truncated: false,
        source: source.clone(),
    }
}

/// The ports of a rule, or its ICMP types and codes.
pub(crate) fn port_range(
    protocol: Option<u8>,
    first_port: Option<u16>,
    last_port: Option<u16>,
) -> RangeInclusive<u16> {
    match (first_port, last_port) {
        (Some(kind), code) if protocol.is_some_and(|protocol| ICMP.contains(&protocol)) => {
            let (first, last) = code.map_or_else(|| (0, u16::from(u8::MAX)), |code| (code, code));
            let kind = kind.saturating_mul(256);
            kind.saturating_add(first)..=kind.saturating_add(last)
        }
        _ => first_port.unwrap_or_default()..=last_port.unwrap_or(u16::MAX),
    }
}

fn resolve_remote(record: &RuleRecord, address_groups: &Records<AddressGroupRecord>) -> Remote {
    let any_address: IpNet =
        if record.is_ipv6 { Ipv6Net::default().into() } else { Ipv4Net::default().into() };
    match record.remote {
        RemoteRecord::Anybody => Remote::Prefixes(BTreeSet::from([any_address])),
        RemoteRecord::Prefix(prefix) => Remote::Prefixes(BTreeSet::from([prefix.trunc()])),
        RemoteRecord::Group(group) => Remote::Group(group),
        RemoteRecord::AddressGroup(id) => {
            let prefixes = address_groups.get(&id).into_iter().flat_map(|group| &group.prefixes);
            // Ignore prefixes of the other address family.
            let same_family = prefixes.filter(|prefix| prefix.addr().is_ipv6() == record.is_ipv6);
            Remote::Prefixes(same_family.map(IpNet::trunc).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        metadata::keys::{self, Kind},
        plan::fixtures::{self, Cloud},
    };

    #[test]
    fn address_group_expansion_is_bounded_per_project() {
        let mut cloud = Cloud::new();
        let addresses = Uuid::now_v7();
        let prefixes = (0..20_000)
            .map(|bits| Ipv4Net::new_assert(std::net::Ipv4Addr::from_bits(bits), 32).into())
            .collect();
        let record = AddressGroupRecord {
            name: String::new(),
            description: String::new(),
            prefixes,
            stamp: Default::default(),
        };
        cloud.put(&keys::object(Kind::AddressGroup, "large", addresses), &record);
        let ids = [("large", 300), ("small", 1)].map(|(project, count)| {
            let id = Uuid::now_v7();
            let rules =
                (0..count).map(|_| (Uuid::now_v7(), fixtures::rule(RemoteRecord::AddressGroup(addresses))));
            let page = RulesRecord { rules: rules.collect(), ..RulesRecord::default() };
            cloud.put(&keys::object(Kind::Group, project, id), &RulesRecord::default());
            cloud.put(&keys::rule_page(project, id, id), &page);
            id
        });

        let plan = cloud.replan();

        assert_eq!(ids.map(|id| plan.groups.all[&id].is_truncated), [true, false]);
        let compile = |limit| plan.fabric.bounded_set_rows(&[ids[1]].into(), &BTreeSet::new(), limit);
        assert_eq!(compile(1).unwrap().remotes.len(), 20_000);
        assert!(compile(0).is_none());
    }

    #[test]
    fn port_range_encodes_ports_and_icmp_types() {
        let rule = port_range;
        assert_eq!(rule(None, None, None), 0..=u16::MAX);
        assert_eq!(rule(Some(6), Some(80), Some(443)), 80..=443);
        // Echo request with any code, then port unreachable.
        assert_eq!(rule(Some(1), Some(8), None), 0x800..=0x8ff);
        assert_eq!(rule(Some(1), Some(3), Some(3)), 0x303..=0x303);
        assert_eq!(rule(Some(58), Some(255), None), 0xff00..=0xffff);
    }
}
