//! The steps that give an instance its ports. PrismNET performs them, or [`StandIns`] in a dry run.

use std::net::IpAddr;

use photon_records::declarations::dry_run;
use prismnet_proto::v1::{
    CreatePortRequest, DeletePortRequest, EnsureDefaultNetworkRequest, ListNetworksRequest, Network, Port,
    PortSpec, UpdatePortRequest, hosts_client::HostsClient,
};
use tonic::{Code, Status};
use uuid::Uuid;

use super::{
    FROM_LAN, Networks,
    holders::{as_holder, holder},
    ignore_not_found, parse_field,
    stand_ins::StandIns,
};
use crate::metadata::records::NicRecord;

/// The instance that a port is for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Owner<'a> {
    pub(super) project: &'a str,
    pub(super) instance: Uuid,
    pub(super) name: &'a str,
    pub(super) host_name: &'a str,
}

#[tonic::async_trait]
pub(super) trait PortProvider: Send + Sync {
    async fn network(&self, project: &str, id_or_name: &str) -> Result<Network, Status>;

    async fn visible_networks(&self, project: &str) -> Result<Vec<Network>, Status>;

    /// Returns `None` if the cloud gives projects no default network.
    async fn ensure_default_network(&self, project: &str) -> Result<Option<Network>, Status>;

    /// The port gets another name if the requested one is taken.
    async fn create_port(
        &self,
        owner: Owner<'_>,
        network: &Network,
        request: CreatePortRequest,
    ) -> Result<NicRecord, Status>;

    /// Claims an existing, unused port. Leaves `device_owner` unchanged, so that the port is never deleted
    /// with an instance.
    async fn claim_port(&self, owner: Owner<'_>, id_or_name: &str) -> Result<NicRecord, Status>;

    /// Unbinds and releases a port that existed before the instance.
    async fn release_port(&self, project: &str, port: Uuid) -> Result<(), Status>;

    /// A missing port is ignored.
    async fn delete_port(&self, project: &str, port: &str) -> Result<(), Status>;
}

impl Networks {
    pub(super) fn provider(&self) -> Box<dyn PortProvider> {
        if dry_run::is_active() { Box::new(StandIns(self.clone())) } else { Box::new(self.clone()) }
    }
}

#[tonic::async_trait]
impl PortProvider for Networks {
    async fn network(&self, project: &str, id_or_name: &str) -> Result<Network, Status> {
        self.get_network(project, id_or_name).await
    }

    async fn visible_networks(&self, project: &str) -> Result<Vec<Network>, Status> {
        let request = ListNetworksRequest { project: project.to_owned(), ..Default::default() };
        Ok(self.map_response(self.networks().list_networks(request).await)?.networks)
    }

    async fn ensure_default_network(&self, project: &str) -> Result<Option<Network>, Status> {
        let request = EnsureDefaultNetworkRequest { project: project.to_owned() };
        let result = HostsClient::new(self.channel.clone()).ensure_default_network(request).await;
        match self.map_response(result) {
            Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::Unimplemented) => {
                Ok(None)
            }
            created => self.get_network(project, &created?.network_id).await.map(Some),
        }
    }

    async fn create_port(
        &self,
        owner: Owner<'_>,
        network: &Network,
        mut request: CreatePortRequest,
    ) -> Result<NicRecord, Status> {
        let holder = holder(owner.instance, owner.name).owning(true);
        let mut result = self.ports().create_port(holder.request(request.clone())).await;
        if result.as_ref().is_err_and(|status| status.code() == Code::AlreadyExists) {
            // Another port may have this name. Port names are only labels, so use a unique one.
            let name = format!("{}-{}", owner.host_name, Uuid::now_v7());
            request.spec.get_or_insert_default().name = Some(name);
            result = self.ports().create_port(holder.request(request)).await;
        }
        nic_record(&self.map_response(result)?, network, true)
    }

    async fn claim_port(&self, owner: Owner<'_>, id_or_name: &str) -> Result<NicRecord, Status> {
        let instance = owner.instance.to_string();
        let port = self.get_port(owner.project, id_or_name).await?;
        if !port.device_id.is_empty() && port.device_id != instance {
            let device = format!("{} {}", port.device_owner, port.device_id);
            let holders = [&port.owner, &port.used_by];
            let holder = holders.into_iter().find(|holder| !holder.is_empty()).unwrap_or(&device);
            let message = format!("port {id_or_name} already belongs to {holder}");
            return Err(Status::failed_precondition(message));
        }
        if let Some(binding) = &port.binding {
            let message =
                format!("port {id_or_name} is plugged in at node {}; unplug it first", binding.machine);
            return Err(Status::failed_precondition(message));
        }
        let network = self.get_network(owner.project, &port.network_id).await?;
        let request = device_update(owner.project, &port.id, instance, port.version);
        let request = holder(owner.instance, owner.name).request(request);
        self.map_response(self.ports().update_port(request).await)?;
        nic_record(&port, &network, false)
    }

    async fn release_port(&self, project: &str, port: Uuid) -> Result<(), Status> {
        self.unplug(project, port).await?;
        let request = device_update(project, &port.to_string(), String::new(), 0);
        self.map_response(self.ports().update_port(as_holder(request)).await).map(drop)
    }

    async fn delete_port(&self, project: &str, port: &str) -> Result<(), Status> {
        let result = self.ports().delete_port(as_holder(deletion(project, port))).await;
        ignore_not_found(self.map_response(result).map(drop))
    }
}

pub(super) fn deletion(project: &str, port: &str) -> DeletePortRequest {
    DeletePortRequest { project: project.to_owned(), port: port.to_owned(), ..DeletePortRequest::default() }
}

fn device_update(project: &str, port: &str, device_id: String, expected_version: u64) -> UpdatePortRequest {
    UpdatePortRequest {
        project: project.to_owned(),
        port: port.to_owned(),
        spec: Some(PortSpec { device_id: Some(device_id), ..PortSpec::default() }),
        expected_version,
    }
}

fn nic_record(port: &Port, network: &Network, ends_with_instance: bool) -> Result<NicRecord, Status> {
    let addresses = port.fixed_ips.iter().map(|fixed_ip| parse_field::<IpAddr>("address", &fixed_ip.address));
    Ok(NicRecord {
        port: parse_field("port", &port.id)?,
        network: parse_field("network", &network.id)?,
        mac: port.mac_address.clone(),
        addresses: if network.lan_interfaces.is_empty() {
            addresses.collect::<Result<_, _>>()?
        } else {
            vec![FROM_LAN]
        },
        mtu: u16::try_from(network.mtu).unwrap_or(u16::MAX),
        ends_with_instance,
    })
}
