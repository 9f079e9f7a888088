//! Ports that are not as their records want them, because a newer program has written something that they need. Pure.
//!
//! The machine goes on with what it knew before. It has to say so: it works by the last change all the same, and whoever made that would take
//! it for real.

use std::collections::BTreeMap;

use prismnet_fabric::Port;
use uuid::Uuid;

use super::Plan;
use crate::{desired_state::DesiredState, metadata::keys::Place};

/// The ports, and why they are not as they are wanted.
pub(super) fn ports(plan: &Plan, wanted: &DesiredState) -> BTreeMap<Uuid, String> {
    let mut outdated = BTreeMap::new();
    for place in wanted.unread() {
        match place {
            Place::Port(id) if wanted.port(id).is_none() => {
                let why = "this node runs an older version and cannot read the port";
                outdated.insert(id, why.to_owned());
            }
            Place::Port(port) => note(&mut outdated, "the port", plan, |id, _| id == port),
            Place::Network(network) => {
                note(&mut outdated, "its network", plan, |id, _| wanted.network_of(id) == Some(network));
            }
            Place::Subnet(subnet) => {
                let network = wanted.subnets.get(&subnet).map(|subnet| subnet.network);
                note(&mut outdated, "its subnet", plan, |id, _| wanted.network_of(id) == network);
            }
            Place::Rules(group, _) => {
                let is_in =
                    |_, port: &Port| port.groups.as_ref().is_some_and(|groups| groups.contains(&group));
                note(&mut outdated, "a rule of its security groups", plan, is_in);
            }
            // Of these, the log has to be enough.
            Place::Group(_)
            | Place::AddressGroup(_)
            | Place::Router(_)
            | Place::FloatingIp(_)
            | Place::Host(_)
            | Place::Access
            | Place::Balancers(_)
            | Place::Budgets(_) => {}
        }
    }
    for (set, _) in plan.sets.iter().filter(|(_, allowed)| allowed.is_too_large) {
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

/// Says of the ports here for whom it is so that something of them cannot be read.
fn note(
    outdated: &mut BTreeMap<Uuid, String>,
    what: &str,
    plan: &Plan,
    is_concerned: impl Fn(Uuid, &Port) -> bool,
) {
    for net in plan.nets.values() {
        let ports = net.plugs.keys().filter_map(|id| Some((*id, net.network.ports.get(id)?)));
        for (id, _) in ports.filter(|(id, port)| is_concerned(*id, port)) {
            outdated.entry(id).or_insert_with(|| {
                format!("this node runs an older version and cannot read {what} as it is now, so that stays as it was")
            });
        }
    }
}
