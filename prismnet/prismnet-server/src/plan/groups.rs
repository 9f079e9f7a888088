//! Security groups, as their rules make them. Pure.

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

/// Protocols whose rules name types and codes in place of ports: ICMP of IPv4 and IPv6.
const ICMP: [u8; 2] = [1, 58];

/// All security groups, and what they were made of.
#[derive(Debug, Default)]
pub(super) struct Groups {
    pub(super) all: BTreeMap<Uuid, Arc<Known>>,
    address_groups: Records<AddressGroupRecord>,
}

#[derive(Debug)]
pub(super) struct Known {
    pub(super) group: Arc<Group>,
    /// Other groups that its rules name.
    pub(super) remotes: BTreeSet<Uuid>,
    /// Its rules name address groups.
    has_addresses: bool,
    source: Records<RulesRecord>,
}

impl Groups {
    /// Those after these; the same ones where nothing has changed.
    pub(super) fn next(&self, wanted: &DesiredState) -> Self {
        let are_same = self.address_groups.is(&wanted.address_groups);
        let next = |(id, source): (&Uuid, &Records<RulesRecord>)| {
            let before = self.all.get(id);
            let is_same = |known: &&Arc<Known>| known.source.is(source) && (are_same || !known.has_addresses);
            let same = before.filter(is_same).cloned();
            (*id, same.unwrap_or_else(|| Arc::new(known(before, source, &wanted.address_groups))))
        };
        Self { all: wanted.rules.iter().map(next).collect(), address_groups: wanted.address_groups.clone() }
    }
}

fn known(
    before: Option<&Arc<Known>>,
    source: &Records<RulesRecord>,
    address_groups: &Records<AddressGroupRecord>,
) -> Known {
    let records = || source.values().flat_map(|some| &some.rules);
    let remotes = records().filter_map(|(_, rule)| match rule.remote {
        RemoteRecord::Group(group) => Some(group),
        _ => None,
    });
    let rules = records().map(|(id, record)| Rule {
        id: *id,
        direction: if record.is_egress { Direction::Egress } else { Direction::Ingress },
        family: if record.is_ipv6 { Family::Ipv6 } else { Family::Ipv4 },
        protocol: record.protocol,
        ports: ports(record),
        remote: remote(record, address_groups),
    });
    let group = Group { rules: rules.collect() };
    let same = before.map(|before| &before.group).filter(|before| ***before == group);
    Known {
        group: same.cloned().unwrap_or_else(|| Arc::new(group)),
        remotes: remotes.collect(),
        has_addresses: records().any(|(_, rule)| matches!(rule.remote, RemoteRecord::AddressGroup(_))),
        source: source.clone(),
    }
}

fn ports(record: &RuleRecord) -> RangeInclusive<u16> {
    let RuleRecord { protocol, first_port, last_port, .. } = *record;
    match (first_port, last_port) {
        (Some(kind), code) if protocol.is_some_and(|protocol| ICMP.contains(&protocol)) => {
            let (first, last) = code.map_or_else(|| (0, u16::from(u8::MAX)), |code| (code, code));
            let kind = kind.saturating_mul(256);
            kind.saturating_add(first)..=kind.saturating_add(last)
        }
        _ => first_port.unwrap_or_default()..=last_port.unwrap_or(u16::MAX),
    }
}

fn remote(record: &RuleRecord, address_groups: &Records<AddressGroupRecord>) -> Remote {
    let everybody: IpNet = if record.is_ipv6 { Ipv6Net::default().into() } else { Ipv4Net::default().into() };
    match record.remote {
        RemoteRecord::Anybody => Remote::Prefixes(BTreeSet::from([everybody])),
        RemoteRecord::Prefix(prefix) => Remote::Prefixes(BTreeSet::from([prefix.trunc()])),
        RemoteRecord::Group(group) => Remote::Group(group),
        RemoteRecord::AddressGroup(id) => {
            let prefixes = address_groups.get(&id).into_iter().flat_map(|group| &group.prefixes);
            // Those of the other family are none of its business.
            let own = prefixes.filter(|prefix| prefix.addr().is_ipv6() == record.is_ipv6);
            Remote::Prefixes(own.map(IpNet::trunc).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::examples;

    #[test]
    fn ports_are_those_of_the_rule_or_types_of_icmp() {
        let rule = |protocol, first_port, last_port| {
            ports(&RuleRecord { protocol, first_port, last_port, ..examples::rule(RemoteRecord::Anybody) })
        };
        assert_eq!(rule(None, None, None), 0..=u16::MAX);
        assert_eq!(rule(Some(6), Some(80), Some(443)), 80..=443);
        // Echo requests, whatever their code; destinations whose ports are closed.
        assert_eq!(rule(Some(1), Some(8), None), 0x800..=0x8ff);
        assert_eq!(rule(Some(1), Some(3), Some(3)), 0x303..=0x303);
        assert_eq!(rule(Some(58), Some(255), None), 0xff00..=0xffff);
    }
}
