//! Ports for the interfaces of a new instance: made, or taken as they are.

use std::net::IpAddr;

use futures::future::{join_all, try_join_all};
use plasmavmc_proto::v1::InterfaceSpec;
use prismnet_proto::v1::{
    CreatePortRequest, DeletePortRequest, EnsureDefaultNetworkRequest, FixedIpSpec, FixedIpSpecs,
    GetNetworkRequest, GetPortRequest, ListNetworksRequest, Network, Port, PortSpec, Texts,
    UpdatePortRequest, hosts_client::HostsClient,
};
use tonic::{Code, Status};
use uuid::Uuid;

use super::{Networks, OWNER, gone, read};
use crate::metadata::records::NicRecord;

/// Whose port it is.
#[derive(Debug, Clone, Copy)]
struct Owner<'a> {
    project: &'a str,
    instance: Uuid,
    host_name: &'a str,
}

impl Networks {
    /// Gets a port for each interface that is wanted; without any, one in the project's only network. All or none.
    pub(crate) async fn create_ports(
        &self,
        project: &str,
        instance: Uuid,
        host_name: &str,
        wanted: &[InterfaceSpec],
    ) -> Result<Vec<NicRecord>, Status> {
        let (owner, usual) = (Owner { project, instance, host_name }, [InterfaceSpec::default()]);
        let wanted = if wanted.is_empty() { &usual[..] } else { wanted };
        let nics = wanted.iter().enumerate().map(|(index, spec)| self.nic(owner, index, spec));
        let (mut made, mut refused) = (Vec::new(), None);
        for nic in join_all(nics).await {
            match nic {
                Ok(nic) => made.push(nic),
                Err(status) => refused = refused.or(Some(status)),
            }
        }
        let Some(refused) = refused else { return Ok(made) };
        if let Err(status) = self.delete_ports(project, &made).await {
            tracing::warn!(%instance, why = status.message(), "unused ports remain, and will be removed later");
        }
        Err(refused)
    }

    /// Deletes the ports that end with an instance, and lets go of the others. Those that are gone already are fine.
    pub(crate) async fn delete_ports(&self, project: &str, nics: &[NicRecord]) -> Result<(), Status> {
        try_join_all(nics.iter().map(async |nic| match nic.ends_with_instance {
            true => self.delete_port(project, &nic.port.to_string()).await,
            false => gone(self.release(project, nic.port).await),
        }))
        .await?;
        Ok(())
    }

    pub(super) async fn delete_port(&self, project: &str, port: &str) -> Result<(), Status> {
        let (project, port) = (project.to_owned(), port.to_owned());
        let request = DeletePortRequest { project, port, expected_version: 0 };
        gone(self.answer(self.ports().delete_port(request).await).map(drop))
    }

    async fn nic(&self, owner: Owner<'_>, index: usize, spec: &InterfaceSpec) -> Result<NicRecord, Status> {
        if !spec.port.is_empty() {
            return self.take(owner, &spec.port).await;
        }
        let network = self.network(owner.project, &spec.network).await?;
        let Owner { instance, host_name, .. } = owner;
        let name = if index == 0 { host_name.to_owned() } else { format!("{host_name}-{}", index + 1) };
        let port = match self.create_port(owner, &network, spec, name).await {
            // Names of ports are for people. The port of an instance that was just deleted may still have this one.
            Err(status) if status.code() == Code::AlreadyExists => {
                let name = format!("{host_name}-{instance}-{}", index + 1);
                self.create_port(owner, &network, spec, name).await
            }
            created => created,
        };
        nic(&port?, &network, true)
    }

    async fn create_port(
        &self,
        owner: Owner<'_>,
        network: &Network,
        spec: &InterfaceSpec,
        name: String,
    ) -> Result<Port, Status> {
        let address = FixedIpSpec { address: spec.address.clone(), ..FixedIpSpec::default() };
        let groups = Texts { texts: spec.security_groups.clone() };
        let spec = PortSpec {
            name: Some(name),
            fixed_ips: (!spec.address.is_empty()).then(|| FixedIpSpecs { fixed_ips: vec![address] }),
            security_groups: (!spec.security_groups.is_empty()).then_some(groups),
            device_id: Some(owner.instance.to_string()),
            device_owner: Some(OWNER.to_owned()),
            dns_name: Some(owner.host_name.to_owned()),
            ..PortSpec::default()
        };
        let request = CreatePortRequest {
            project: owner.project.to_owned(),
            network: network.id.clone(),
            spec: Some(spec),
            binding: None,
        };
        self.answer(self.ports().create_port(request).await)
    }

    /// Takes a port that is there already, if nobody has it. It does not say that it was made for an instance, so that it never goes with
    /// one.
    async fn take(&self, owner: Owner<'_>, named: &str) -> Result<NicRecord, Status> {
        let (project, instance) = (owner.project.to_owned(), owner.instance.to_string());
        let request = GetPortRequest { project, port: named.to_owned() };
        let port = self.answer(self.ports().get_port(request).await)?;
        if !port.device_id.is_empty() && port.device_id != instance {
            let Port { device_owner, device_id, .. } = &port;
            let why = format!("port {named} belongs to {device_owner} {device_id} already");
            return Err(Status::failed_precondition(why));
        }
        if let Some(binding) = &port.binding {
            let why = format!("port {named} is plugged in at node {}; unplug it first", binding.machine);
            return Err(Status::failed_precondition(why));
        }
        let network = self.network(owner.project, &port.network_id).await?;
        self.hand(owner.project, &port.id, instance, port.version).await?;
        nic(&port, &network, false)
    }

    /// Gives a port back that was there before the instance.
    async fn release(&self, project: &str, port: Uuid) -> Result<(), Status> {
        self.unplug(project, port).await?;
        self.hand(project, &port.to_string(), String::new(), 0).await
    }

    /// Says to whom a port belongs.
    async fn hand(
        &self,
        project: &str,
        port: &str,
        device_id: String,
        expected_version: u64,
    ) -> Result<(), Status> {
        let request = UpdatePortRequest {
            project: project.to_owned(),
            port: port.to_owned(),
            spec: Some(PortSpec { device_id: Some(device_id), ..PortSpec::default() }),
            expected_version,
        };
        self.answer(self.ports().update_port(request).await).map(drop)
    }

    /// A network by its id or name; without either, the project's only one, or its default network.
    async fn network(&self, project: &str, named: &str) -> Result<Network, Status> {
        if !named.is_empty() {
            return self.named_network(project, named).await;
        }
        let request = ListNetworksRequest { project: project.to_owned(), ..Default::default() };
        let mut found = self.answer(self.networks().list_networks(request).await)?.networks;
        found.retain(|network| network.shared || !network.external || network.project_id == project);
        let is_default = |network: &Network| network.name == "default" && network.project_id == project;
        if found.iter().any(is_default) {
            found.retain(is_default);
        }
        if found.iter().all(|network| network.external && !network.shared) {
            let request = EnsureDefaultNetworkRequest { project: project.to_owned() };
            match self.answer(HostsClient::new(self.channel.clone()).ensure_default_network(request).await) {
                Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::Unimplemented) => {}
                created => return self.named_network(project, &created?.network_id).await,
            }
        }
        match (found.pop(), found.is_empty()) {
            (Some(only), true) => Ok(only),
            (Some(_), false) => Err(Status::invalid_argument(
                "interfaces: the project has several networks; choose one for the instance",
            )),
            (None, _) => Err(Status::not_found(
                "the project has no network; create one, or say that the instance has no interface",
            )),
        }
    }

    async fn named_network(&self, project: &str, named: &str) -> Result<Network, Status> {
        let request = GetNetworkRequest { project: project.to_owned(), network: named.to_owned() };
        self.answer(self.networks().get_network(request).await)
    }
}

/// What instances know of their ports.
fn nic(port: &Port, network: &Network, ends_with_instance: bool) -> Result<NicRecord, Status> {
    let addresses = port.fixed_ips.iter().map(|own| read::<IpAddr>("address", &own.address));
    Ok(NicRecord {
        port: read("port", &port.id)?,
        network: read("network", &network.id)?,
        mac: port.mac_address.clone(),
        addresses: addresses.collect::<Result<_, _>>()?,
        mtu: u16::try_from(network.mtu).unwrap_or(u16::MAX),
        ends_with_instance,
    })
}
