//! What a plan requires of the node, and which ports fail without it. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use photon_runtime::errors::chain;
use prismnet_fabric::{Hop, Vni, reserved::NAT_NETWORK};
use uuid::Uuid;

use crate::{
    devices::{DeviceErrors, DeviceSpecs, Outside, Purpose, TO_NAT},
    plan::{Plan, Topology},
};

/// What the machine is to have. `physical` are the interfaces by which it gets to networks that are there without the cloud, by their names.
pub(super) fn wishes(plan: &Plan, physical: &BTreeMap<String, String>) -> DeviceSpecs {
    let outside = |outline: &Topology| {
        if outline.vni == NAT_NETWORK {
            return Some((
                NAT_NETWORK,
                Outside { physical: "NAT".to_owned(), interface: Some(TO_NAT.to_owned()), vlan: None },
            ));
        }
        let record = outline.physical.as_ref()?;
        let outside = Outside {
            physical: record.name.clone(),
            interface: physical.get(&record.name).cloned(),
            vlan: record.vlan.map(|number| (number, format!("pnv{:08x}", outline.vni))),
        };
        Some((outline.vni, outside))
    };
    DeviceSpecs {
        plugs: plan.plugs().map(|(id, plug)| (id, Arc::clone(plug))).collect(),
        outsides: plan.needed.values().filter_map(|(outline, _)| outside(outline)).collect(),
        ..DeviceSpecs::default()
    }
}

/// The ports that do not work here, and why.
pub(super) fn failures(plan: &Plan, errors: &DeviceErrors) -> BTreeMap<Uuid, String> {
    let mut failures = plan.outdated.clone();
    for (purpose, error) in errors {
        let why = chain(error).to_string();
        match purpose {
            Purpose::Port(id) => {
                failures.insert(*id, why);
            }
            // Without others, there is nobody to exchange packets with.
            Purpose::Overlay if plan.machines.is_empty() => {}
            // Without the services, guests are not told their addresses.
            Purpose::Overlay | Purpose::Services => note(&mut failures, plan, &why, |_| true),
            Purpose::Outside(vni) => {
                let concerned = led_to(plan, *vni);
                note(&mut failures, plan, &why, |network| concerned.contains(&network));
            }
        }
    }
    failures
}

/// The networks whose packets go outside by an external one, which may be that one itself.
fn led_to(plan: &Plan, external: Vni) -> BTreeSet<Vni> {
    let leads = |hop: &Hop| matches!(hop, Hop::Outside { network, .. } if *network == external);
    let networks = plan.fabric.networks.iter();
    networks.filter(|(_, network)| network.routes.values().any(leads)).map(|(vni, _)| *vni).collect()
}

/// Says so of all ports here whose networks are concerned, unless there is something else to say.
fn note(failures: &mut BTreeMap<Uuid, String>, plan: &Plan, why: &str, is_concerned: impl Fn(Vni) -> bool) {
    for (id, _) in plan.plugs().filter(|(_, plug)| is_concerned(plug.network)) {
        failures.entry(id).or_insert_with(|| why.to_owned());
    }
}

/// Logs what is new, once for all ports of which it is to be said.
pub(super) fn log(before: &BTreeMap<Uuid, String>, now: &BTreeMap<Uuid, String>) {
    let mut new: BTreeMap<&str, Vec<Uuid>> = BTreeMap::new();
    for (id, why) in now.iter().filter(|(id, why)| before.get(*id) != Some(*why)) {
        new.entry(why).or_default().push(*id);
    }
    for (why, ports) in new {
        let port = ports.first().map(Uuid::to_string);
        tracing::warn!(port, ports = ports.len(), why, "ports do not work here");
    }
    let well = before.keys().filter(|id| !now.contains_key(*id)).count();
    if well > 0 {
        tracing::info!(ports = well, "ports that did not work here do so now, or are gone");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        devices::DeviceError,
        metadata::{
            keys::{self, Kind},
            records::{NetworkRecord, PhysicalRecord},
        },
        plan::examples::{self, Cloud},
    };

    #[test]
    fn port_that_is_plugged_in_elsewhere_takes_nothing_here() {
        let (mut cloud, physical) = (Cloud::new(), BTreeMap::new());
        let network = cloud.network(1, "10.0.0.0/24");
        cloud.port(network, "10.0.0.5", "host-1");
        let before = wishes(cloud.next(), &physical);
        cloud.port(network, "10.0.0.6", "host-2");
        assert!(wishes(cloud.next(), &physical).are(&before));
        cloud.port(network, "10.0.0.7", "host-1");
        assert!(!wishes(cloud.next(), &physical).are(&before));
    }

    #[test]
    fn way_outside_is_missed_by_whoever_needs_it() {
        let mut cloud = Cloud::new();
        let (network, subnet) = cloud.network(1, "192.168.1.0/24");
        let physical = Some(PhysicalRecord { name: "office".to_owned(), vlan: Some(100) });
        let record = NetworkRecord { physical, ..examples::network(1) };
        cloud.put(&keys::object(Kind::Network, "shop", network), &record);
        let port = cloud.port((network, subnet), "192.168.1.5", "host-1");
        let other = cloud.network(2, "10.0.0.0/24");
        cloud.port(other, "10.0.0.5", "host-1");
        let plan = cloud.next();
        let wishes = wishes(plan, &BTreeMap::from([("office".to_owned(), "eth1".to_owned())]));
        let outside = &wishes.outsides[&1];
        assert_eq!(outside.interface.as_deref(), Some("eth1"));
        assert_eq!(outside.vlan, Some((100, "pnv00000001".to_owned())));
        assert_eq!((wishes.plugs.len(), wishes.outsides.len()), (2, 1));
        let errors = DeviceErrors::from([(Purpose::Outside(1), DeviceError::NoWayOut("office".to_owned()))]);
        let failures = failures(plan, &errors);
        assert!(failures.len() == 1 && failures[&port].contains("node.physical"), "{failures:?}");
    }
}
