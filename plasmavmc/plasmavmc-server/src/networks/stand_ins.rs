//! Stands in for PrismNET during a dry run. The client checks the deferred calls there.

use photon_records::declarations::dry_run;
use prismnet_proto::v1::{CreatePortRequest, EnsureDefaultNetworkRequest, Network};
use tonic::Status;
use uuid::Uuid;

use super::{
    Networks,
    provider::{Owner, PortProvider, deletion},
};
use crate::metadata::records::NicRecord;

/// Uses its client only to list the existing networks.
pub(super) struct StandIns(pub(super) Networks);

#[tonic::async_trait]
impl PortProvider for StandIns {
    async fn network(&self, project: &str, id_or_name: &str) -> Result<Network, Status> {
        Ok(network(project, id_or_name))
    }

    /// Includes the networks that the client will create or replace.
    async fn visible_networks(&self, project: &str) -> Result<Vec<Network>, Status> {
        let mut networks = self.0.visible_networks(project).await?;
        networks.retain(|network| !dry_run::is_planned("network", &network.name));
        networks.extend(dry_run::planned("network").iter().map(|name| network(project, name)));
        Ok(networks)
    }

    async fn ensure_default_network(&self, project: &str) -> Result<Option<Network>, Status> {
        let request = EnsureDefaultNetworkRequest { project: project.to_owned() };
        dry_run::defers_network_call("Hosts/EnsureDefaultNetwork", &request);
        Ok(Some(network(project, "default")))
    }

    async fn create_port(
        &self,
        owner: Owner<'_>,
        _network: &Network,
        mut request: CreatePortRequest,
    ) -> Result<NicRecord, Status> {
        // Later calls may refer to the first port, which has the host name. The names of the others could be taken.
        let name = request.spec.get_or_insert_default().name.get_or_insert_default();
        if name != owner.host_name {
            name.clear();
        }
        dry_run::defers_network_call("Ports/CreatePort", &request);
        Ok(nic())
    }

    async fn claim_port(&self, _owner: Owner<'_>, _id_or_name: &str) -> Result<NicRecord, Status> {
        dry_run::skips("whether the port exists and is free");
        Ok(nic())
    }

    async fn release_port(&self, _project: &str, _port: Uuid) -> Result<(), Status> {
        Ok(())
    }

    async fn delete_port(&self, project: &str, port: &str) -> Result<(), Status> {
        dry_run::defers_network_call("Ports/DeletePort", &deletion(project, port));
        Ok(())
    }
}

/// A network that may exist only in PrismNET's dry run, where its name identifies it.
fn network(project: &str, id_or_name: &str) -> Network {
    Network {
        id: id_or_name.to_owned(),
        name: id_or_name.to_owned(),
        project_id: project.to_owned(),
        ..Network::default()
    }
}

fn nic() -> NicRecord {
    NicRecord {
        port: Uuid::now_v7(),
        network: Uuid::now_v7(),
        mac: String::new(),
        addresses: Vec::new(),
        mtu: 0,
        ends_with_instance: false,
    }
}
