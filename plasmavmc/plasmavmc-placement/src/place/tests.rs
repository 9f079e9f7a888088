//! Checks random nodes and requests against a naive model of the rules, and the choice among several feasible
//! nodes.

use std::collections::BTreeSet;

use proptest::{collection::vec, option, prelude::*, sample::select};
use uuid::Uuid;

use super::*;

/// An owned version of `PlacementRequest`.
#[derive(Debug, Clone)]
struct OwnedRequest {
    resources: Resources,
    node: Option<String>,
    among: Option<BTreeSet<String>>,
    zone: Option<&'static str>,
    group: Option<(Rule, Domain, bool)>,
    members: BTreeMap<Uuid, String>,
}

impl OwnedRequest {
    fn as_request(&self) -> PlacementRequest<'_> {
        let group = |(rule, domain, is_soft)| Group { rule, domain, is_soft, members: &self.members };
        PlacementRequest {
            resources: self.resources,
            machine: self.node.as_deref(),
            among: self.among.as_ref(),
            zone: self.zone,
            group: self.group.map(group),
        }
    }

    /// Whether the node is suitable. With `enforce_soft`, a soft rule counts as hard.
    fn allows(&self, nodes: &BTreeMap<String, Machine>, name: &str, enforce_soft: bool) -> bool {
        let node = &nodes[name];
        let fits =
            |requested: u64, capacity: u64, reserved: u64| requested == 0 || requested + reserved <= capacity;
        let requested = self.resources;
        let capacity = node.capacity;
        let reserved = node.reserved;
        let satisfies_rule = self.group.is_none_or(|(rule, domain, is_soft)| {
            let domain_of = |name: &str| match domain {
                Domain::Machine => Some(name.to_owned()),
                Domain::Zone => nodes.get(name).map(|node| node.zone.clone()),
            };
            let has_member = self.members.values().any(|other| domain_of(other) == domain_of(name));
            (is_soft && !enforce_soft)
                || match rule {
                    Rule::Apart => !has_member,
                    Rule::Together => has_member || self.members.is_empty(),
                }
        });
        satisfies_rule
            && !node.is_dead
            && !node.is_cordoned
            && self.node.as_ref().is_none_or(|requested| requested == name)
            && self.among.as_ref().is_none_or(|among| among.contains(name))
            && self.zone.is_none_or(|zone| zone == node.zone)
            && fits(requested.cpus.into(), capacity.cpus.into(), reserved.cpus.into())
            && fits(requested.memory_mib, capacity.memory_mib, reserved.memory_mib)
            && fits(requested.disk_gib, capacity.disk_gib, reserved.disk_gib)
    }
}

fn name(index: usize) -> String {
    format!("node-{index}")
}

fn resources(max: u32) -> impl Strategy<Value = Resources> {
    let up_to = || 0..=u64::from(max);
    (0..=max, up_to(), up_to()).prop_map(|(cpus, memory_mib, disk_gib)| Resources {
        cpus,
        memory_mib,
        disk_gib,
    })
}

fn nodes() -> impl Strategy<Value = BTreeMap<String, Machine>> {
    let rarely_true = || select(vec![true, false, false, false, false]);
    let node = (select(vec!["", "a", "b"]), resources(9), resources(6), rarely_true(), rarely_true());
    let node = node.prop_map(|(zone, capacity, reserved, is_cordoned, is_dead)| Machine {
        zone: zone.to_owned(),
        capacity,
        reserved,
        is_cordoned,
        is_dead,
    });
    vec(node, 0..8).prop_map(|nodes| (0..).map(name).zip(nodes).collect())
}

/// Generates requests. Some group members are on nodes that no longer exist.
fn requests() -> impl Strategy<Value = OwnedRequest> {
    let rule = select(vec![Rule::Apart, Rule::Together]);
    let group = option::of((rule, select(vec![Domain::Machine, Domain::Zone]), any::<bool>()));
    let node = prop_oneof![4 => Just(None), 1 => (0..9_usize).prop_map(|index| Some(name(index)))];
    let zone = prop_oneof![3 => Just(None), 1 => select(vec!["", "a", "b"]).prop_map(Some)];
    let subset = vec(0..9_usize, 0..4).prop_map(|subset| Some(subset.into_iter().map(name).collect()));
    let among = prop_oneof![4 => Just(None), 1 => subset];
    (resources(3), node, among, zone, group, vec(0..9_usize, 0..4)).prop_map(
        |(resources, node, among, zone, group, members)| {
            let members = (0..).map(Uuid::from_u128).zip(members.into_iter().map(name)).collect();
            OwnedRequest { resources, node, among, zone, group, members }
        },
    )
}

proptest! {
    #[test]
    fn finds_feasible_node_whenever_one_exists(
        nodes in nodes(),
        request in requests(),
        salt in any::<u64>(),
    ) {
        let feasible = |enforce_soft| -> BTreeSet<&String> {
            nodes.keys().filter(|name| request.allows(&nodes, name, enforce_soft)).collect()
        };
        match place(&nodes, &request.as_request(), salt) {
            Ok(name) => {
                prop_assert!(feasible(false).contains(&name), "{name} is not feasible");
                prop_assert!(feasible(true).is_empty() || feasible(true).contains(&name), "{name} breaks a soft rule");
            }
            Err(refusals) => {
                prop_assert!(feasible(false).is_empty(), "{refusals}");
                let is_candidate = |(name, node): &(&String, &Machine)| {
                    request.node.as_ref().is_none_or(|required| required == *name)
                        && request.among.as_ref().is_none_or(|among| among.contains(*name))
                        && request.zone.is_none_or(|zone| zone == node.zone)
                };
                let candidates = nodes.iter().filter(is_candidate).map(|(name, _)| name);
                prop_assert!(candidates.eq(refusals.reasons().keys()), "{refusals}");
            }
        }
    }

    #[test]
    fn capacity_is_never_exceeded(nodes in nodes(), batch in vec((requests(), any::<u64>()), 0..30)) {
        let mut nodes = nodes;
        nodes.values_mut().for_each(|node| node.reserved = Resources::default());
        for (request, salt) in batch {
            let Ok(name) = place(&nodes, &request.as_request(), salt) else { continue };
            let Machine { reserved, capacity, .. } = nodes.get_mut(&name).unwrap();
            reserved.cpus += request.resources.cpus;
            reserved.memory_mib += request.resources.memory_mib;
            reserved.disk_gib += request.resources.disk_gib;
            prop_assert!(reserved.cpus <= capacity.cpus);
            prop_assert!(reserved.memory_mib <= capacity.memory_mib);
            prop_assert!(reserved.disk_gib <= capacity.disk_gib);
        }
    }
}

fn node(memory_mib: u64, reserved_mib: u64) -> Machine {
    let memory = |memory_mib| Resources { cpus: 0, memory_mib, disk_gib: 0 };
    Machine { capacity: memory(memory_mib), reserved: memory(reserved_mib), ..Machine::default() }
}

const SMALL: PlacementRequest<'_> = PlacementRequest {
    resources: Resources { cpus: 0, memory_mib: 1_024, disk_gib: 0 },
    machine: None,
    among: None,
    zone: None,
    group: None,
};

#[test]
fn chooses_node_with_largest_free_fraction() {
    let nodes = BTreeMap::from([
        ("full".to_owned(), node(65_536, 65_000)),
        ("half".to_owned(), node(1_048_576, 524_288)),
        ("new".to_owned(), node(65_536, 0)),
    ]);
    for salt in 0..100 {
        assert_eq!(place(&nodes, &SMALL, salt).unwrap(), "new");
    }
}

#[test]
fn salts_spread_over_equal_nodes() {
    let nodes: BTreeMap<_, _> = (0..100).map(|index| (name(index), node(65_536, 0))).collect();
    let mut chosen = BTreeMap::new();
    for salt in 0..1_000 {
        *chosen.entry(place(&nodes, &SMALL, salt).unwrap()).or_insert(0) += 1;
    }
    assert!(chosen.len() > 90 && chosen.values().all(|times| *times < 40), "{chosen:?}");
}
