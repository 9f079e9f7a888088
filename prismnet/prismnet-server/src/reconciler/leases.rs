//! Copies the addresses that the program has seen guests get from their LANs into the ports' records.
//!
//! Lists, names, load balancers and the other nodes read them there. Guests use them without that.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use photon_runtime::errors::chain;
use prismnet_ebpf::Kernel;
use tokio::{sync::watch, time::sleep};
use uuid::Uuid;

use super::lans::{is_paired, published};
use crate::{
    devices::DeviceState,
    editor::{Author, Editor, SetLanAddresses},
    metadata::records::PortRecord,
    plan::{Net, Plan},
};

/// The delays after each write and after each round, so that guests cannot flood the store.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// Changes to records, each with the port's project.
pub(super) type LeaseChanges = Vec<(Arc<String>, SetLanAddresses)>;

/// Compares the local ports' leases with their records.
pub(super) fn pending(plan: &Plan, state: &DeviceState, kernel: &Kernel) -> LeaseChanges {
    let mut pending = Vec::new();
    for (_, net) in state.lans.keys().filter_map(|vni| plan.needed.get(vni)) {
        for id in net.plugs.keys() {
            // A port beyond the network's limit has no leases.
            let leases = state.local.devices.get(id).and_then(|device| kernel.leases(device.interface).ok());
            pending.extend(leases.map(|leases| changes(net, *id, leases)).unwrap_or_default());
        }
    }
    let with_project = |change: SetLanAddresses| Some((Arc::clone(plan.projects.get(&change.port)?), change));
    pending.into_iter().filter_map(with_project).collect()
}

/// Returns the changes that give a port its addresses. A detached port loses an address that the LAN has
/// given to another; an attached one keeps it.
fn changes(net: &Net, id: Uuid, leases: BTreeSet<IpAddr>) -> Vec<SetLanAddresses> {
    let Some(record) = net.ports().get(&id) else { return Vec::new() };
    let mut addresses = with_static_addresses(record, leases);
    let mut changes = Vec::new();
    if addresses == published(record) {
        return changes;
    }
    for (other_id, other) in net.ports().iter().filter(|(other_id, _)| **other_id != id) {
        let held = published(other);
        if other.binding.is_some() {
            addresses.retain(|address| !held.contains(address));
        } else if !held.is_disjoint(&addresses) {
            changes.push(SetLanAddresses { port: *other_id, node: None, addresses: &held - &addresses });
        }
    }
    if addresses != published(record) {
        let node = record.binding.as_ref().map(|binding| binding.machine.clone());
        changes.push(SetLanAddresses { port: id, node, addresses });
    }
    changes
}

/// An allowed address may be shared, so it counts as the guest's own only if it has no IPv4 lease.
fn with_static_addresses(record: &PortRecord, mut addresses: BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
    addresses.retain(|address| address.is_ipv4() || !is_paired(record, *address));
    if !addresses.iter().any(IpAddr::is_ipv4) {
        let mut own = record.pairs.iter().filter(|pair| pair.mac.is_none()).map(|pair| pair.prefix.addr());
        addresses.extend(own.find(|address| address.is_ipv4() && is_paired(record, *address)));
    }
    addresses
}

/// Commits the pending changes until the reconciler stops. It sends those that fail again.
pub(super) async fn publish(mut pending: watch::Receiver<LeaseChanges>, editor: Editor) {
    let author = Author { name: "its guest".to_owned(), is_operator: false };
    let mut has_logged_failure = false;
    while pending.changed().await.is_ok() {
        let round = pending.borrow_and_update().clone();
        let mut failure = None;
        for (project, change) in &round {
            failure = editor.edit(project, &author, change).await.err().or(failure);
            sleep(WRITE_PAUSE).await;
        }
        if let Some(error) = failure.as_ref().filter(|_| !has_logged_failure) {
            tracing::warn!(error = %chain(error), "could not record a guest's LAN address; trying again");
        }
        has_logged_failure = failure.is_some();
        sleep(ROUND_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        metadata::{
            keys::{self, Kind},
            records::PairRecord,
        },
        plan::fixtures::{self, Cloud},
    };

    fn addresses(texts: &[&str]) -> BTreeSet<IpAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn only_a_detached_port_loses_its_address() {
        let mut cloud = Cloud::new();
        let network = cloud.add_network(1, "192.0.2.0/24");
        let port = cloud.add_port(network, "192.0.2.5", "host-1");
        cloud.add_port(network, "192.0.2.6", "host-2");
        let stopped = Uuid::now_v7();
        let record =
            PortRecord { binding: None, ..fixtures::port(network, "192.0.2.7".parse().unwrap(), "") };
        cloud.put(&keys::object(Kind::Port, "shop", stopped), &record);
        let (_, net) = &cloud.replan().needed[&1];
        let outcome = |lease| {
            let changes = changes(net, port, addresses(&[lease]));
            changes.into_iter().map(|change| (change.port, change.addresses)).collect::<Vec<_>>()
        };
        assert_eq!(outcome("192.0.2.5"), []);
        assert_eq!(outcome("192.0.2.6"), [(port, addresses(&[]))]);
        assert_eq!(outcome("192.0.2.7"), [(stopped, addresses(&[])), (port, addresses(&["192.0.2.7"]))]);
    }

    #[test]
    fn allowed_address_stands_in_for_a_missing_lease() {
        let mut record = fixtures::port((Uuid::nil(), Uuid::nil()), "192.0.2.5".parse().unwrap(), "host-1");
        let pair = |prefix: &str| PairRecord { prefix: prefix.parse().unwrap(), mac: None };
        record.pairs = ["10.8.0.0/24", "192.0.2.50/32", "2001:db8::50/128"].map(pair).to_vec();
        assert_eq!(with_static_addresses(&record, addresses(&["2001:db8::50"])), addresses(&["192.0.2.50"]));
        assert_eq!(with_static_addresses(&record, addresses(&["192.0.2.5"])), addresses(&["192.0.2.5"]));
    }
}
