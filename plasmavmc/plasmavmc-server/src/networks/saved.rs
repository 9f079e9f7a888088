//! The ports of an instance in its backup, from which a restore recreates its addresses.

use plasmavmc_proto::v1::InterfaceSpec;
use prismnet_proto::v1::{
    AllowedAddress, AllowedAddresses, FixedIpSpec, FixedIpSpecs, Notes, PortSpec, Tags, Texts,
};
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{FROM_LAN, Networks};
use crate::metadata::records::NicRecord;

/// A port at the time of a backup. The field names are stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedPort {
    pub(super) network: String,
    pub(super) network_name: String,
    /// The ID of a port that outlives the instance. Otherwise empty.
    pub(super) port: String,
    /// Empty if the addresses are not to be restored.
    pub(crate) mac: String,
    pub(crate) addresses: Vec<String>,
    /// `None` if PrismNET did not answer.
    pub(super) security_groups: Option<Vec<String>>,
    /// Pairs of an address range and a MAC address.
    allowed_addresses: Vec<(String, String)>,
    has_no_port_security: bool,
    description: String,
    tags: Vec<String>,
    is_disabled: bool,
    bandwidth_mbps: u32,
    /// `None` gives the port the instance's host name.
    dns_name: Option<String>,
    /// Whether it had forwards or served DHCP, which only an operator can set.
    pub(super) has_operator_settings: bool,
    pub(super) floating_ips: Vec<String>,
    /// Only the MAC address is to be restored.
    #[serde(skip)]
    gets_new_ips: bool,
    /// The guest's configuration needs the MAC address, so it is restored in any network.
    #[serde(skip)]
    is_mac_needed: bool,
}

impl SavedPort {
    pub(crate) fn without_addresses(self) -> Self {
        Self { port: String::new(), mac: String::new(), addresses: Vec::new(), ..self }
    }

    /// Drops what only the original instance may have.
    pub(crate) fn for_copy(self) -> Self {
        Self { dns_name: None, floating_ips: Vec::new(), ..self }
    }

    pub(crate) fn for_original(self) -> Self {
        Self { is_mac_needed: true, ..self }
    }

    /// Keeps only the name of the network, which the other project may have too.
    pub(crate) fn for_other_project(self) -> Self {
        Self { network_name: self.network_name, ..Self::default() }
    }

    /// Returns the settings that apply in a network. Empty selects the project's default.
    pub(crate) fn for_network(&self, network: &str) -> Self {
        if self.network == network {
            return self.clone();
        }
        let mac = if self.is_mac_needed { self.mac.clone() } else { String::new() };
        Self {
            network: network.to_owned(),
            mac,
            gets_new_ips: true,
            is_mac_needed: self.is_mac_needed,
            ..Self::default()
        }
    }

    /// Gives up the IP addresses, and next the MAC address.
    pub(super) fn with_fewer_addresses(self) -> Self {
        if self.gets_new_ips { self.without_addresses() } else { Self { gets_new_ips: true, ..self } }
    }

    /// Drops the settings that a launch cannot request. They may have been an operator's exception.
    pub(crate) fn unprivileged(self) -> Self {
        let has_operator_settings =
            self.has_operator_settings || self.has_no_port_security || !self.allowed_addresses.is_empty();
        Self { allowed_addresses: Vec::new(), has_no_port_security: false, has_operator_settings, ..self }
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
        if !self.mac.is_empty() && spec.mac_address.is_none() {
            spec.mac_address = Some(self.mac.clone());
            if spec.fixed_ips.is_none() && !self.gets_new_ips {
                let fixed_ip =
                    |address: &String| FixedIpSpec { address: address.clone(), ..Default::default() };
                let fixed_ips = self.addresses.iter().map(fixed_ip).collect();
                spec.fixed_ips = Some(FixedIpSpecs { fixed_ips });
            }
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
        spec.admin_state_up = self.is_disabled.then_some(false);
        spec.description = Some(self.description.clone()).filter(|text| !text.is_empty());
        spec.bandwidth_mbps = Some(self.bandwidth_mbps).filter(|limit| *limit > 0);
        if self.dns_name.is_some() {
            spec.dns_name.clone_from(&self.dns_name);
        }
        if !self.tags.is_empty() {
            spec.notes = Some(Notes { tags: Some(Tags { tags: self.tags.clone() }), others: Vec::new() });
        }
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
        saved.description = port.description;
        saved.tags = port.notes.and_then(|notes| notes.tags).unwrap_or_default().tags;
        saved.is_disabled = !port.admin_state_up;
        saved.bandwidth_mbps = port.bandwidth_mbps;
        saved.dns_name = Some(port.dns_name);
        saved.has_operator_settings = port.dhcp_server || !port.forwards.is_empty();
        saved.network_name = self.get_network(project, &saved.network).await?.name;
        let floating_ips = self.list_floating_ips(project).await?.into_iter();
        saved.floating_ips = floating_ips.filter(|ip| ip.port_id == port.id).map(|ip| ip.address).collect();
        Ok(())
    }
}
