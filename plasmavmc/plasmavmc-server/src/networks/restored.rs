//! Fits the ports of a backup to the current networks, and lists the differences.

use std::collections::BTreeSet;

use prismnet_proto::v1::{FloatingIpSpec, GetFloatingIpRequest, UpdateFloatingIpRequest};
use tonic::{Code, Status};

use super::{Networks, SavedPort};
use crate::metadata::records::NicRecord;

impl Networks {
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

    /// Returns the ports of a copy in another project: in its networks with the same names, or else one in its
    /// default network. All are in its default security group.
    pub(crate) async fn ports_in_other_project(
        &self,
        project: &str,
        saved: &[SavedPort],
        notes: &mut Vec<String>,
    ) -> Result<Vec<SavedPort>, Status> {
        let mut ports = Vec::new();
        for mut port in saved.iter().cloned().map(SavedPort::for_other_project) {
            let Some(network) = self.current_network(project, &port).await? else {
                notes.push(format!(
                    "it has no interface in network {:?}, which the project lacks",
                    port.network_name
                ));
                continue;
            };
            port.network = network;
            ports.push(port);
        }
        if ports.is_empty() && !saved.is_empty() && self.has_default_network(project).await? {
            notes.push("it is in the project's default network".to_owned());
            ports.push(SavedPort::default());
        }
        if !ports.is_empty() {
            notes.push("it is in the project's default security group".to_owned());
        }
        Ok(ports)
    }

    /// Returns those MAC addresses of the saved ports that a port of the project has.
    pub(crate) async fn taken_macs(
        &self,
        project: &str,
        saved: &[SavedPort],
    ) -> Result<BTreeSet<String>, Status> {
        if saved.is_empty() {
            return Ok(BTreeSet::new());
        }
        let macs = self.list_ports(project).await?.into_iter().map(|port| port.mac_address);
        Ok(macs.filter(|mac| saved.iter().any(|port| port.mac == *mac)).collect())
    }

    /// Returns their floating IPs to the interfaces of a restored instance, and notes how those differ from the
    /// saved ports. The instance exists by now, so nothing here fails the restore.
    pub(crate) async fn finish_ports(
        &self,
        project: &str,
        saved: &[SavedPort],
        nics: &[NicRecord],
        notes: &mut Vec<String>,
    ) {
        for (port, nic) in saved.iter().zip(nics) {
            notes.extend(differences(port, nic));
            for address in &port.floating_ips {
                if let Err(status) = self.assign_floating_ip(project, address, nic).await {
                    notes.push(format!("it lacks floating IP {address}: {}", status.message()));
                }
            }
        }
    }

    async fn assign_floating_ip(&self, project: &str, address: &str, nic: &NicRecord) -> Result<(), Status> {
        let request = GetFloatingIpRequest { project: project.to_owned(), floating_ip: address.to_owned() };
        let floating_ip = self.map_response(self.floating_ips().get_floating_ip(request).await)?;
        let port = nic.port.to_string();
        if floating_ip.port_id == port {
            return Ok(());
        }
        if !floating_ip.port_id.is_empty() {
            return Err(Status::failed_precondition("another port has it"));
        }
        let request = UpdateFloatingIpRequest {
            project: project.to_owned(),
            floating_ip: floating_ip.id,
            spec: Some(FloatingIpSpec { port: Some(port), ..FloatingIpSpec::default() }),
            expected_version: floating_ip.version,
        };
        self.map_response(self.floating_ips().update_floating_ip(request).await).map(drop)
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

fn differences(saved: &SavedPort, nic: &NicRecord) -> Vec<String> {
    let mut notes = Vec::new();
    if !saved.mac.is_empty() && saved.mac != nic.mac {
        notes.push(format!("it has MAC address {} instead of {}", nic.mac, saved.mac));
    }
    let is_kept = |address: &String| nic.addresses.iter().any(|kept| kept.to_string() == *address);
    if !saved.addresses.iter().all(is_kept) {
        notes.push(format!("it has new IP addresses instead of {}", saved.addresses.join(", ")));
    }
    if !saved.port.is_empty() && saved.port != nic.port.to_string() {
        notes.push(format!("it has a new port instead of {}", saved.port));
    }
    if saved.has_operator_settings && nic.ends_with_instance {
        notes.push(format!("port {} lacks what an operator had allowed, such as forwards", nic.port));
    }
    notes
}
