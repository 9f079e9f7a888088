//! The ports of an instance in its backup, from which a restore recreates its addresses.

use plasmavmc_proto::v1::InterfaceSpec;
use prismnet_proto::v1::{AllowedAddress, AllowedAddresses, FixedIpSpec, FixedIpSpecs, PortSpec, Texts};
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

use super::{FROM_LAN, Networks};
use crate::metadata::records::NicRecord;

/// A port at the time of a backup. The field names are stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedPort {
    pub(super) network: String,
    network_name: String,
    /// The ID of a port that outlives the instance. Otherwise empty.
    pub(super) port: String,
    /// Empty if the addresses are not to be restored.
    pub(crate) mac: String,
    pub(crate) addresses: Vec<String>,
    /// `None` if PrismNET did not answer.
    security_groups: Option<Vec<String>>,
    /// Pairs of an address range and a MAC address.
    allowed_addresses: Vec<(String, String)>,
    has_no_port_security: bool,
}

impl SavedPort {
    pub(crate) fn without_addresses(self) -> Self {
        Self { port: String::new(), mac: String::new(), addresses: Vec::new(), ..self }
    }

    /// Drops the settings that a launch cannot request. They may have been an operator's exception.
    pub(crate) fn unprivileged(self) -> Self {
        Self { allowed_addresses: Vec::new(), has_no_port_security: false, ..self }
    }

    pub(crate) fn interface(&self) -> InterfaceSpec {
        InterfaceSpec { network: self.network.clone(), ..InterfaceSpec::default() }
    }

    /// Returns a request for an interface in the same network and security groups.
    pub(crate) fn similar_interface(&self) -> Result<InterfaceSpec, Status> {
        match self.security_groups.clone() {
            None => Err(Status::unavailable("the instance's security groups cannot be read; try again")),
            // A request without groups would get the default one, which admits more.
            Some(groups) if groups.is_empty() => Err(Status::failed_precondition(
                "an interface of the instance has no security group; name the new instance's networks",
            )),
            Some(security_groups) => Ok(InterfaceSpec { security_groups, ..self.interface() }),
        }
    }

    /// Fills in the settings that `spec` leaves open.
    pub(super) fn complete(&self, spec: &mut PortSpec) {
        if !self.mac.is_empty() && spec.mac_address.is_none() && spec.fixed_ips.is_none() {
            let fixed_ip = |address: &String| FixedIpSpec { address: address.clone(), ..Default::default() };
            spec.mac_address = Some(self.mac.clone());
            spec.fixed_ips = Some(FixedIpSpecs { fixed_ips: self.addresses.iter().map(fixed_ip).collect() });
        }
        if spec.security_groups.is_none() {
            spec.security_groups = self.security_groups.clone().map(|texts| Texts { texts });
        }
        if !self.allowed_addresses.is_empty() {
            let pairs = self.allowed_addresses.iter().cloned();
            let addresses = pairs.map(|(address, mac_address)| AllowedAddress { address, mac_address });
            spec.allowed_addresses = Some(AllowedAddresses { addresses: addresses.collect() });
        }
        spec.port_security_enabled = self.has_no_port_security.then_some(false);
    }
}

impl Networks {
    /// Describes interfaces. Falls back on their records, so that an outage of PrismNET fails no backup.
    pub(crate) async fn save_ports(&self, project: &str, nics: &[NicRecord]) -> Vec<SavedPort> {
        let mut ports = Vec::new();
        for nic in nics {
            let mut saved = SavedPort {
                network: nic.network.to_string(),
                port: if nic.ends_with_instance { String::new() } else { nic.port.to_string() },
                mac: nic.mac.clone(),
                addresses: nic
                    .addresses
                    .iter()
                    .filter(|address| **address != FROM_LAN)
                    .map(ToString::to_string)
                    .collect(),
                ..SavedPort::default()
            };
            if let Err(status) = self.read_settings(project, nic, &mut saved).await {
                tracing::warn!(port = %nic.port, why = status.message(), "a backup lacks a port's settings");
            }
            ports.push(saved);
        }
        ports
    }

    async fn read_settings(
        &self,
        project: &str,
        nic: &NicRecord,
        saved: &mut SavedPort,
    ) -> Result<(), Status> {
        let port = self.get_port(project, &nic.port.to_string()).await?;
        let allowed = port.allowed_addresses.into_iter();
        saved.allowed_addresses = allowed.map(|pair| (pair.address, pair.mac_address)).collect();
        // A LAN gives its addresses to the restored MAC address again.
        if nic.addresses != [FROM_LAN] {
            saved.addresses = port.fixed_ips.into_iter().map(|fixed_ip| fixed_ip.address).collect();
        }
        saved.security_groups = Some(port.security_group_ids);
        saved.has_no_port_security = !port.port_security_enabled;
        saved.network_name = self.get_network(project, &saved.network).await?.name;
        Ok(())
    }

    /// Adapts saved ports to the project's current networks and security groups, and notes each difference.
    pub(crate) async fn restorable_ports(
        &self,
        project: &str,
        saved: &[SavedPort],
        notes: &mut Vec<String>,
    ) -> Result<Vec<SavedPort>, Status> {
        let mut ports = Vec::new();
        for mut port in saved.iter().cloned() {
            let name = &port.network_name;
            let Some(network) = self.current_network(project, &port).await? else {
                notes.push(format!("it has no interface in network {name:?}, which no longer exists"));
                continue;
            };
            port.network = network;
            if let Some(groups) = &mut port.security_groups {
                let current = self.security_groups(project).await?;
                for group in groups.extract_if(.., |id| current.iter().all(|group| group.id != *id)) {
                    notes.push(format!("it is not in security group {group}, which no longer exists"));
                }
            } else {
                notes.push("it is in the default security group, as the backup lacks its own".to_owned());
            }
            ports.push(port);
        }
        Ok(ports)
    }

    /// Returns the ID of a port's network, or of a newer one with the same name.
    async fn current_network(&self, project: &str, port: &SavedPort) -> Result<Option<String>, Status> {
        for id_or_name in [&port.network, &port.network_name] {
            if id_or_name.is_empty() {
                continue;
            }
            match self.get_network(project, id_or_name).await {
                Err(status) if status.code() == Code::NotFound => {}
                result => return Ok(Some(result?.id)),
            }
        }
        Ok(None)
    }
}
