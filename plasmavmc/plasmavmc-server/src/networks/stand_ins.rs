//! Stands in for PrismNET during a dry run. The client checks the deferred calls there.

use photon_records::declarations::dry_run;
use prismnet_proto::v1::{CreatePortRequest, Network};
use uuid::Uuid;

use crate::metadata::records::NicRecord;

/// A network that may exist only in PrismNET's dry run, where its name identifies it.
pub(super) fn network(project: &str, id_or_name: &str) -> Network {
    Network {
        id: id_or_name.to_owned(),
        name: id_or_name.to_owned(),
        project_id: project.to_owned(),
        ..Network::default()
    }
}

/// Adds the networks that the client will create or replace.
pub(super) fn add_planned_networks(project: &str, networks: &mut Vec<Network>) {
    networks.retain(|network| !dry_run::is_planned("network", &network.name));
    networks.extend(dry_run::planned("network").iter().map(|name| network(project, name)));
}

/// Defers the creation of a port.
pub(super) fn create_port(request: &CreatePortRequest) -> NicRecord {
    dry_run::defers_network_call("Ports/CreatePort", request);
    nic()
}

pub(super) fn nic() -> NicRecord {
    NicRecord {
        port: Uuid::now_v7(),
        network: Uuid::now_v7(),
        mac: String::new(),
        addresses: Vec::new(),
        mtu: 0,
        ends_with_instance: false,
    }
}
