//! Random machines and wishes, beside a plain reading of the rules; and what is chosen where several machines would do.

use std::collections::BTreeSet;

use proptest::{collection::vec, option, prelude::*, sample::select};
use uuid::Uuid;

use super::*;

/// A wish that owns what it names.
#[derive(Debug, Clone)]
struct OwnedRequest {
    resources: Resources,
    machine: Option<String>,
    among: Option<BTreeSet<String>>,
    zone: Option<&'static str>,
    group: Option<(Rule, Domain, bool)>,
    members: BTreeMap<Uuid, String>,
}

impl OwnedRequest {
    fn wish(&self) -> PlacementRequest<'_> {
        let group = |(rule, domain, is_soft)| Group { rule, domain, is_soft, members: &self.members };
        PlacementRequest {
            resources: self.resources,
            machine: self.machine.as_deref(),
            among: self.among.as_ref(),
            zone: self.zone,
            group: self.group.map(group),
        }
    }

    /// Whether a machine will do; `heeds_soft`: also by a soft rule.
    fn allows(&self, machines: &BTreeMap<String, Machine>, name: &str, heeds_soft: bool) -> bool {
        let machine = &machines[name];
        let has = |wanted: u64, capacity: u64, reserved: u64| wanted == 0 || wanted + reserved <= capacity;
        let (wanted, capacity, reserved) = (self.resources, machine.capacity, machine.reserved);
        let is_kept = self.group.is_none_or(|(rule, domain, is_soft)| {
            let place = |name: &str| match domain {
                Domain::Machine => Some(name.to_owned()),
                Domain::Zone => machines.get(name).map(|machine| machine.zone.clone()),
            };
            let is_near = self.members.values().any(|other| place(other) == place(name));
            (is_soft && !heeds_soft)
                || match rule {
                    Rule::Apart => !is_near,
                    Rule::Together => is_near || self.members.is_empty(),
                }
        });
        is_kept
            && !machine.is_dead
            && !machine.is_cordoned
            && self.machine.as_ref().is_none_or(|wanted| wanted == name)
            && self.among.as_ref().is_none_or(|among| among.contains(name))
            && self.zone.is_none_or(|zone| zone == machine.zone)
            && has(wanted.cpus.into(), capacity.cpus.into(), reserved.cpus.into())
            && has(wanted.memory_mib, capacity.memory_mib, reserved.memory_mib)
            && has(wanted.disk_gib, capacity.disk_gib, reserved.disk_gib)
    }
}

fn name(index: usize) -> String {
    format!("node-{index}")
}

fn resources(most: u32) -> impl Strategy<Value = Resources> {
    let up_to = || 0..=u64::from(most);
    (0..=most, up_to(), up_to()).prop_map(|(cpus, memory_mib, disk_gib)| Resources {
        cpus,
        memory_mib,
        disk_gib,
    })
}

fn machines() -> impl Strategy<Value = BTreeMap<String, Machine>> {
    let seldom = || select(vec![true, false, false, false, false]);
    let machine = (select(vec!["", "a", "b"]), resources(9), resources(6), seldom(), seldom());
    let machine = machine.prop_map(|(zone, capacity, reserved, is_cordoned, is_dead)| Machine {
        zone: zone.to_owned(),
        capacity,
        reserved,
        is_cordoned,
        is_dead,
    });
    vec(machine, 0..8).prop_map(|machines| (0..).map(name).zip(machines).collect())
}

/// Some members are at machines that are gone.
fn wanted() -> impl Strategy<Value = OwnedRequest> {
    let rule = select(vec![Rule::Apart, Rule::Together]);
    let group = option::of((rule, select(vec![Domain::Machine, Domain::Zone]), any::<bool>()));
    let machine = prop_oneof![4 => Just(None), 1 => (0..9_usize).prop_map(|index| Some(name(index)))];
    let zone = prop_oneof![3 => Just(None), 1 => select(vec!["", "a", "b"]).prop_map(Some)];
    let some = vec(0..9_usize, 0..4).prop_map(|some| Some(some.into_iter().map(name).collect()));
    let among = prop_oneof![4 => Just(None), 1 => some];
    (resources(3), machine, among, zone, group, vec(0..9_usize, 0..4)).prop_map(
        |(resources, machine, among, zone, group, members)| {
            let members = (0..).map(Uuid::from_u128).zip(members.into_iter().map(name)).collect();
            OwnedRequest { resources, machine, among, zone, group, members }
        },
    )
}

proptest! {
    #[test]
    fn machine_is_found_whenever_there_is_one_and_no_hard_rule_is_broken(
        machines in machines(),
        wanted in wanted(),
        salt in any::<u64>(),
    ) {
        let may = |heeds_soft| -> BTreeSet<&String> {
            machines.keys().filter(|name| wanted.allows(&machines, name, heeds_soft)).collect()
        };
        match place(&machines, &wanted.wish(), salt) {
            Ok(name) => {
                prop_assert!(may(false).contains(&name), "{name} will not do");
                prop_assert!(may(true).is_empty() || may(true).contains(&name), "{name} breaks a soft rule");
            }
            Err(refusals) => {
                prop_assert!(may(false).is_empty(), "{refusals}");
                let is_candidate = |(name, machine): &(&String, &Machine)| {
                    wanted.machine.as_ref().is_none_or(|wanted| wanted == *name)
                        && wanted.among.as_ref().is_none_or(|among| among.contains(*name))
                        && wanted.zone.is_none_or(|zone| zone == machine.zone)
                };
                let candidates = machines.iter().filter(is_candidate).map(|(name, _)| name);
                prop_assert!(candidates.eq(refusals.reasons().keys()), "{refusals}");
            }
        }
    }

    #[test]
    fn nothing_is_oversold(machines in machines(), wishes in vec((wanted(), any::<u64>()), 0..30)) {
        let mut machines = machines;
        machines.values_mut().for_each(|machine| machine.reserved = Resources::default());
        for (wanted, salt) in wishes {
            let Ok(name) = place(&machines, &wanted.wish(), salt) else { continue };
            let Machine { reserved, capacity, .. } = machines.get_mut(&name).unwrap();
            reserved.cpus += wanted.resources.cpus;
            reserved.memory_mib += wanted.resources.memory_mib;
            reserved.disk_gib += wanted.resources.disk_gib;
            prop_assert!(reserved.cpus <= capacity.cpus);
            prop_assert!(reserved.memory_mib <= capacity.memory_mib);
            prop_assert!(reserved.disk_gib <= capacity.disk_gib);
        }
    }
}

fn machine(memory_mib: u64, reserved_mib: u64) -> Machine {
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
fn emptiest_machine_is_chosen_by_the_part_that_is_free() {
    let machines = BTreeMap::from([
        ("full".to_owned(), machine(65_536, 65_000)),
        ("half".to_owned(), machine(1_048_576, 524_288)),
        ("new".to_owned(), machine(65_536, 0)),
    ]);
    for salt in 0..100 {
        assert_eq!(place(&machines, &SMALL, salt).unwrap(), "new");
    }
}

#[test]
fn salts_spread_over_equal_machines() {
    let machines: BTreeMap<_, _> = (0..100).map(|index| (name(index), machine(65_536, 0))).collect();
    let mut chosen = BTreeMap::new();
    for salt in 0..1_000 {
        *chosen.entry(place(&machines, &SMALL, salt).unwrap()).or_insert(0) += 1;
    }
    assert!(chosen.len() > 90 && chosen.values().all(|times| *times < 40), "{chosen:?}");
}
