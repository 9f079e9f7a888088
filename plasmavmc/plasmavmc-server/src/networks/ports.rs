//! Creates ports for an instance's interfaces, or claims existing ones.

use std::net::IpAddr;

use futures::future::{join_all, try_join_all};
use photon_records::declarations::dry_run;
use plasmavmc_proto::v1::InterfaceSpec;
use prismnet_proto::v1::{
    CreatePortRequest, DeletePortRequest, EnsureDefaultNetworkRequest, FixedIpSpec, FixedIpSpecs,
    GetNetworkRequest, GetPortRequest, ListNetworksRequest, Network, Port, PortSpec, Texts,
    UpdatePortRequest, hosts_client::HostsClient,
};
use tonic::{Code, Status};
use uuid::Uuid;

use super::{
    DEVICE_OWNER, FROM_LAN, Networks, SavedPort,
    holders::{as_holder, holder},
    ignore_not_found, parse_field, stand_ins,
};
use crate::metadata::records::{InstanceRecord, NicRecord};

/// The instance that a port is for.
#[derive(Debug, Clone, Copy)]
struct Owner<'a> {
    project: &'a str,
    instance: Uuid,
    name: &'a str,
    host_name: &'a str,
}

impl Networks {
    /// Creates or claims a port for each requested interface, or one in the project's only or default network
    /// if none is requested. If any fails, the others are rolled back.
    pub(crate) async fn create_ports(
        &self,
        project: &str,
        instance: Uuid,
        host_name: &str,
        specs: &[InterfaceSpec],
    ) -> Result<Vec<NicRecord>, Status> {
        self.recreate_ports(project, instance, host_name, specs, &[]).await
    }

    /// Like [`Self::create_ports`], with the `saved` ports as defaults. An interface in the network of the
    /// saved port at its position gets that port's settings, and its addresses if they are available.
    pub(crate) async fn recreate_ports(
        &self,
        project: &str,
        instance: Uuid,
        host_name: &str,
        specs: &[InterfaceSpec],
        saved: &[SavedPort],
    ) -> Result<Vec<NicRecord>, Status> {
        let owner = Owner { project, instance, name: host_name, host_name };
        let mut default_specs: Vec<_> = saved.iter().map(SavedPort::interface).collect();
        if default_specs.is_empty() {
            default_specs.push(InterfaceSpec::default());
        }
        let specs = if specs.is_empty() { &default_specs[..] } else { specs };
        let attempts = specs
            .iter()
            .enumerate()
            .map(|(index, spec)| self.create_nic(owner, index, spec, saved.get(index)));
        let mut created = Vec::new();
        let mut first_error = None;
        for nic in join_all(attempts).await {
            match nic {
                Ok(nic) => created.push(nic),
                Err(status) => first_error = first_error.or(Some(status)),
            }
        }
        let Some(first_error) = first_error else { return Ok(created) };
        if let Err(status) = self.delete_ports(project, &created).await {
            tracing::warn!(%instance, why = status.message(), "unused ports remain, and will be removed later");
        }
        Err(first_error)
    }

    /// Deletes the ports that were created for an instance and releases the others. Missing ports are
    /// ignored.
    pub(crate) async fn delete_ports(&self, project: &str, nics: &[NicRecord]) -> Result<(), Status> {
        try_join_all(nics.iter().map(async |nic| match nic.ends_with_instance {
            true => self.delete_port(project, &nic.port.to_string()).await,
            false => ignore_not_found(self.release(project, nic.port).await),
        }))
        .await?;
        Ok(())
    }

    /// Creates or claims the port of another interface for an existing instance.
    pub(crate) async fn add_port(
        &self,
        project: &str,
        instance: Uuid,
        record: &InstanceRecord,
        spec: &InterfaceSpec,
    ) -> Result<NicRecord, Status> {
        let owner = Owner { project, instance, name: &record.name, host_name: &record.first_boot.host_name };
        self.create_nic(owner, record.nics.len(), spec, None).await
    }

    /// Deletes or releases one port. A retry leaves the port alone if it has another user by then.
    pub(crate) async fn remove_port(
        &self,
        project: &str,
        instance: Uuid,
        nic: &NicRecord,
    ) -> Result<(), Status> {
        let id = nic.port.to_string();
        if nic.ends_with_instance {
            return self.delete_port(project, &id).await;
        }
        ignore_not_found(match self.get_port(project, &id).await {
            Ok(port) if port.device_id == instance.to_string() => self.release(project, nic.port).await,
            result => result.map(drop),
        })
    }

    /// Deletes or releases all ports of an instance that is being deleted.
    pub(crate) async fn remove_all_ports(
        &self,
        project: &str,
        instance: Uuid,
        record: &InstanceRecord,
    ) -> Result<(), Status> {
        for nic in &record.detaching_nics {
            self.remove_port(project, instance, nic).await?;
        }
        self.delete_ports(project, &record.nics).await
    }

    /// Returns the IDs of the network and the port with this name, as far as they exist.
    pub(crate) async fn ids_by_name(&self, project: &str, name: &str) -> Result<Vec<String>, Status> {
        let mut ids = Vec::new();
        ignore_not_found(self.get_network(project, name).await.map(|network| ids.push(network.id)))?;
        ignore_not_found(self.get_port(project, name).await.map(|port| ids.push(port.id)))?;
        Ok(ids)
    }

    pub(super) async fn get_port(&self, project: &str, id_or_name: &str) -> Result<Port, Status> {
        let request = GetPortRequest { project: project.to_owned(), port: id_or_name.to_owned() };
        self.map_response(self.ports().get_port(request).await)
    }

    pub(super) async fn delete_port(&self, project: &str, port: &str) -> Result<(), Status> {
        let project = project.to_owned();
        let port = port.to_owned();
        let request = DeletePortRequest { project, port, ..DeletePortRequest::default() };
        if dry_run::defers_network_call("Ports/DeletePort", &request) {
            return Ok(());
        }
        ignore_not_found(self.map_response(self.ports().delete_port(as_holder(request)).await).map(drop))
    }

    async fn create_nic(
        &self,
        owner: Owner<'_>,
        index: usize,
        spec: &InterfaceSpec,
        saved: Option<&SavedPort>,
    ) -> Result<NicRecord, Status> {
        if !spec.port.is_empty() {
            return self.claim_port(owner, &spec.port).await;
        }
        let network = self.resolve_network(owner.project, &spec.network).await?;
        let saved = saved.filter(|saved| saved.network == network.id).cloned().unwrap_or_default();
        let is_customized = *spec != InterfaceSpec { network: spec.network.clone(), ..Default::default() };
        if !saved.port.is_empty() && !is_customized {
            match self.claim_port(owner, &saved.port).await {
                Err(status) if is_refusal(&status) => {}
                result => return result,
            }
        }
        match self.create_named_port(owner, &network, index, spec, &saved).await {
            Err(status) if !saved.mac.is_empty() && is_refusal(&status) => {
                self.create_named_port(owner, &network, index, spec, &saved.without_addresses()).await
            }
            result => result,
        }
    }

    async fn create_named_port(
        &self,
        owner: Owner<'_>,
        network: &Network,
        index: usize,
        spec: &InterfaceSpec,
        saved: &SavedPort,
    ) -> Result<NicRecord, Status> {
        let host_name = owner.host_name;
        let name = if index == 0 { host_name.to_owned() } else { format!("{host_name}-{}", index + 1) };
        if dry_run::is_active() {
            // Later calls may refer to the first port. The names of the others could be taken.
            let name = if index == 0 { name } else { String::new() };
            return Ok(stand_ins::create_port(&port_request(owner, network, spec, saved, name)));
        }
        let port = match self.create_port(owner, network, spec, saved, name).await {
            // Another port may have this name. Port names are only labels, so use a unique one.
            Err(status) if status.code() == Code::AlreadyExists => {
                let name = format!("{host_name}-{}", Uuid::now_v7());
                self.create_port(owner, network, spec, saved, name).await
            }
            created => created,
        };
        nic_record(&port?, network, true)
    }

    async fn create_port(
        &self,
        owner: Owner<'_>,
        network: &Network,
        spec: &InterfaceSpec,
        saved: &SavedPort,
        name: String,
    ) -> Result<Port, Status> {
        let request = port_request(owner, network, spec, saved, name);
        let request = holder(owner.instance, owner.name).owning(true).request(request);
        self.map_response(self.ports().create_port(request).await)
    }

    /// Claims an existing, unused port. Leaves `device_owner` unchanged, so that the port is never deleted
    /// with an instance.
    async fn claim_port(&self, owner: Owner<'_>, id_or_name: &str) -> Result<NicRecord, Status> {
        if dry_run::skips("whether the port exists and is free") {
            return Ok(stand_ins::nic());
        }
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
        let network = self.resolve_network(owner.project, &port.network_id).await?;
        let request = device_update(owner.project, &port.id, instance, port.version);
        let request = holder(owner.instance, owner.name).request(request);
        self.map_response(self.ports().update_port(request).await)?;
        nic_record(&port, &network, false)
    }

    /// Unbinds and releases a port that existed before the instance.
    pub(super) async fn release(&self, project: &str, port: Uuid) -> Result<(), Status> {
        if dry_run::is_active() {
            return Ok(());
        }
        self.unplug(project, port).await?;
        let request = device_update(project, &port.to_string(), String::new(), 0);
        self.map_response(self.ports().update_port(as_holder(request)).await).map(drop)
    }

    /// Looks up a network by ID or name. An empty string selects the project's default network or its only
    /// one.
    async fn resolve_network(&self, project: &str, id_or_name: &str) -> Result<Network, Status> {
        if !id_or_name.is_empty() && dry_run::is_active() {
            return Ok(stand_ins::network(project, id_or_name));
        }
        if !id_or_name.is_empty() {
            return self.get_network(project, id_or_name).await;
        }
        let request = ListNetworksRequest { project: project.to_owned(), ..Default::default() };
        let mut candidates = self.map_response(self.networks().list_networks(request).await)?.networks;
        candidates.retain(|network| network.shared || !network.external || network.project_id == project);
        stand_ins::add_planned_networks(project, &mut candidates);
        let is_default = |network: &Network| network.name == "default" && network.project_id == project;
        if candidates.iter().any(is_default) {
            candidates.retain(is_default);
        }
        if candidates.iter().all(|network| network.external && !network.shared) {
            let request = EnsureDefaultNetworkRequest { project: project.to_owned() };
            if dry_run::defers_network_call("Hosts/EnsureDefaultNetwork", &request) {
                return Ok(stand_ins::network(project, "default"));
            }
            match self
                .map_response(HostsClient::new(self.channel.clone()).ensure_default_network(request).await)
            {
                Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::Unimplemented) => {}
                created => return self.get_network(project, &created?.network_id).await,
            }
        }
        match (candidates.pop(), candidates.is_empty()) {
            (Some(only), true) => Ok(only),
            (Some(_), false) => Err(Status::invalid_argument(
                "interfaces: the project has several networks; choose one for the instance",
            )),
            (None, _) => Err(Status::not_found(
                "the project has no network; create one, or create the instance without an interface",
            )),
        }
    }

    pub(super) async fn get_network(&self, project: &str, id_or_name: &str) -> Result<Network, Status> {
        let request = GetNetworkRequest { project: project.to_owned(), network: id_or_name.to_owned() };
        self.map_response(self.networks().get_network(request).await)
    }
}

fn port_request(
    owner: Owner<'_>,
    network: &Network,
    spec: &InterfaceSpec,
    saved: &SavedPort,
    name: String,
) -> CreatePortRequest {
    let address = FixedIpSpec { address: spec.address.clone(), ..FixedIpSpec::default() };
    let groups = Texts { texts: spec.security_groups.clone() };
    let mut spec = PortSpec {
        name: Some(name),
        fixed_ips: (!spec.address.is_empty()).then(|| FixedIpSpecs { fixed_ips: vec![address] }),
        security_groups: (!spec.security_groups.is_empty()).then_some(groups),
        mac_address: (!spec.mac_address.is_empty()).then(|| spec.mac_address.clone()),
        device_id: Some(owner.instance.to_string()),
        device_owner: Some(DEVICE_OWNER.to_owned()),
        dns_name: Some(owner.host_name.to_owned()),
        ..PortSpec::default()
    };
    saved.complete(&mut spec);
    CreatePortRequest {
        project: owner.project.to_owned(),
        network: network.id.clone(),
        spec: Some(spec),
        binding: None,
    }
}

fn device_update(project: &str, port: &str, device_id: String, expected_version: u64) -> UpdatePortRequest {
    UpdatePortRequest {
        project: project.to_owned(),
        port: port.to_owned(),
        spec: Some(PortSpec { device_id: Some(device_id), ..PortSpec::default() }),
        expected_version,
    }
}

/// Whether PrismNET has rejected a request, rather than failed to answer it.
fn is_refusal(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::InvalidArgument
            | Code::NotFound
            | Code::PermissionDenied
    )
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
