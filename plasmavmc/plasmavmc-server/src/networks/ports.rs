//! Decides which ports an instance's interfaces get: new ones, or existing ones that it claims.

use futures::future::{join_all, try_join_all};
use photon_runtime::advice::invalid_field;
use plasmavmc_proto::v1::InterfaceSpec;
use prismnet_proto::v1::{
    CreatePortRequest, FixedIpSpec, FixedIpSpecs, GetDefaultsRequest, GetNetworkRequest, GetPortRequest,
    Network, Port, PortSpec, Texts, hosts_client::HostsClient,
};
use tonic::{Code, Status};
use uuid::Uuid;

use super::{DEVICE_OWNER, Networks, SavedPort, ignore_not_found, provider::Owner};
use crate::metadata::records::{InstanceRecord, NicRecord};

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
            true => self.provider().delete_port(project, &nic.port.to_string()).await,
            false => ignore_not_found(self.provider().release_port(project, nic.port).await),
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
            return self.provider().delete_port(project, &id).await;
        }
        ignore_not_found(match self.get_port(project, &id).await {
            Ok(port) if port.device_id == instance.to_string() => {
                self.provider().release_port(project, nic.port).await
            }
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

    async fn create_nic(
        &self,
        owner: Owner<'_>,
        index: usize,
        spec: &InterfaceSpec,
        saved: Option<&SavedPort>,
    ) -> Result<NicRecord, Status> {
        let provider = self.provider();
        if !spec.port.is_empty() {
            return provider.claim_port(owner, &spec.port).await;
        }
        let network = self.resolve_network(owner.project, &spec.network).await?;
        let mut saved = saved.map(|saved| saved.for_network(&network.id)).unwrap_or_default();
        let is_customized = *spec != InterfaceSpec { network: spec.network.clone(), ..Default::default() };
        if !saved.port.is_empty() && !is_customized {
            match provider.claim_port(owner, &saved.port).await {
                Err(status) if is_refusal(&status) => {}
                result => return result,
            }
        }
        loop {
            let request = port_request(owner, &network, index, spec, &saved);
            match provider.create_port(owner, &network, request).await {
                Err(status) if !saved.mac.is_empty() && is_refusal(&status) => {
                    saved = saved.with_fewer_addresses()
                }
                result => return result,
            }
        }
    }

    /// Looks up a network by ID or name. An empty string selects the project's default network or its only
    /// one.
    async fn resolve_network(&self, project: &str, id_or_name: &str) -> Result<Network, Status> {
        let provider = self.provider();
        if !id_or_name.is_empty() {
            return provider.network(project, id_or_name).await;
        }
        let mut candidates = self.default_candidates(project).await?;
        if candidates.iter().all(|network| network.external && !network.shared)
            && let Some(created) = provider.ensure_default_network(project).await?
        {
            return Ok(created);
        }
        match (candidates.pop(), candidates.is_empty()) {
            (Some(only), true) => Ok(only),
            (Some(_), false) => Err(invalid_field(
                "interfaces",
                "the project has several networks; choose one for the instance",
            )),
            (None, _) => Err(Status::not_found(
                "the project has no network; create one, or create the instance without an interface",
            )),
        }
    }

    /// Returns the project's default network, or else all that an instance could be in.
    async fn default_candidates(&self, project: &str) -> Result<Vec<Network>, Status> {
        let mut candidates = self.provider().visible_networks(project).await?;
        candidates.retain(|network| network.shared || !network.external || network.project_id == project);
        let is_default = |network: &Network| network.name == "default" && network.project_id == project;
        if candidates.iter().any(is_default) {
            candidates.retain(is_default);
        }
        Ok(candidates)
    }

    /// Whether an interface without a network would get one.
    pub(super) async fn has_default_network(&self, project: &str) -> Result<bool, Status> {
        let candidates = self.default_candidates(project).await?;
        if candidates.len() == 1 || candidates.iter().any(|network| !network.external || network.shared) {
            return Ok(candidates.len() == 1);
        }
        let defaults = HostsClient::new(self.channel.clone()).get_defaults(GetDefaultsRequest {}).await;
        Ok(self.map_response(defaults)?.default_networks)
    }

    pub(super) async fn get_network(&self, project: &str, id_or_name: &str) -> Result<Network, Status> {
        let request = GetNetworkRequest { project: project.to_owned(), network: id_or_name.to_owned() };
        self.map_response(self.networks().get_network(request).await)
    }
}

fn port_request(
    owner: Owner<'_>,
    network: &Network,
    index: usize,
    spec: &InterfaceSpec,
    saved: &SavedPort,
) -> CreatePortRequest {
    let host_name = owner.host_name;
    let name = if index == 0 { host_name.to_owned() } else { format!("{host_name}-{}", index + 1) };
    let address = FixedIpSpec { address: spec.address.clone(), ..FixedIpSpec::default() };
    let groups = Texts { texts: spec.security_groups.clone() };
    let mut spec = PortSpec {
        name: Some(name),
        fixed_ips: (!spec.address.is_empty()).then(|| FixedIpSpecs { fixed_ips: vec![address] }),
        security_groups: (!spec.security_groups.is_empty()).then_some(groups),
        mac_address: (!spec.mac_address.is_empty()).then(|| spec.mac_address.clone()),
        device_id: Some(owner.instance.to_string()),
        device_owner: Some(DEVICE_OWNER.to_owned()),
        dns_name: Some(host_name.to_owned()),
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
