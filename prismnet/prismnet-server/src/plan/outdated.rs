//! Finds ports whose desired state cannot be applied because they depend on a record written by a newer
//! version. Pure.
//!
//! The node keeps using the last state that it could read. It must report these ports, because its applied
//! version still advances and the caller would otherwise assume that the change took effect.

use std::collections::BTreeMap;

use prismnet_fabric::Port;
use uuid::Uuid;

use super::Plan;
use crate::{desired_state::DesiredState, metadata::keys::RecordKey};

/// Returns the affected ports, each with the reason.
pub(super) fn ports(plan: &Plan, desired: &DesiredState) -> BTreeMap<Uuid, String> {
    let mut outdated = BTreeMap::new();
    for key in desired.undecodable() {
        match key {
            RecordKey::Port(id) if desired.port(id).is_none() => {
                let reason = "this node runs an older version and cannot read the port";
                outdated.insert(id, reason.to_owned());
            }
            RecordKey::Port(port) => mark_outdated(&mut outdated, "the port", plan, |id, _| id == port),
            RecordKey::Network(network) => {
                mark_outdated(&mut outdated, "its network", plan, |id, _| {
                    desired.network_of(id) == Some(network)
                });
            }
            RecordKey::Subnet(subnet) => {
                let network = desired.subnets.get(&subnet).map(|subnet| subnet.network);
                mark_outdated(&mut outdated, "its subnet", plan, |id, _| desired.network_of(id) == network);
            }
            RecordKey::Rules(group, _) => {
                let is_in_group =
                    |_, port: &Port| port.groups.as_ref().is_some_and(|groups| groups.contains(&group));
                mark_outdated(&mut outdated, "a rule of its security groups", plan, is_in_group);
            }
            // Unreadable records of these kinds are only logged.
            RecordKey::Group(_)
            | RecordKey::AddressGroup(_)
            | RecordKey::Router(_)
            | RecordKey::FloatingIp(_)
            | RecordKey::Host(_)
            | RecordKey::Access
            | RecordKey::Balancers(_)
            | RecordKey::Budgets(_) => {}
        }
    }
    for (set, _) in plan.sets.iter().filter(|(_, compiled_set)| compiled_set.is_too_large) {
        for net in plan.nets.values() {
            let is_member =
                |id: &&Uuid| net.network.ports.get(id).is_some_and(|port| port.groups.as_ref() == Some(set));
            let reason =
                "its security groups expand to too many entries; use fewer rules or smaller address groups";
            outdated.extend(net.plugs.keys().filter(is_member).map(|id| (*id, reason.to_owned())));
        }
    }
    outdated
}

/// Marks the local ports that match `is_affected` as outdated because `resource` cannot be read.
fn mark_outdated(
    outdated: &mut BTreeMap<Uuid, String>,
    resource: &str,
    plan: &Plan,
    is_affected: impl Fn(Uuid, &Port) -> bool,
) {
    for net in plan.nets.values() {
        let ports = net.plugs.keys().filter_map(|id| Some((*id, net.network.ports.get(id)?)));
        for (id, _) in ports.filter(|(id, port)| is_affected(*id, port)) {
            outdated.entry(id).or_insert_with(|| {
                format!("this node runs an older version and cannot read the latest change to {resource}, so the previous configuration remains in effect")
            });
        }
    }
}
