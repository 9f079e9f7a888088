//! Instances with their EC2 states and filter values.

use std::collections::HashMap;

use metadata_store::Version;
use plasmavmc_proto::v1::{
    GetInstanceRequest, Instance, ListInstancesRequest, NetworkInterface, Power, State,
    instances_server::Instances as _,
};
use uuid::Uuid;

use super::{
    Call,
    fault::{Code, Fault},
    ids,
    lists::{GetById, Resource, none_if_not_found},
    types,
    xml::Xml,
    zones::Zones,
};
use crate::{api::wire, editor::Stored, metadata::records::InstanceRecord, status::InstanceStatus};

/// A live or recently terminated instance.
#[derive(Debug, Clone, Default)]
pub(super) struct InstanceView {
    pub(super) instance: Instance,
    /// The zone of the instance's node.
    pub(super) zone: String,
    pub(super) is_terminated: bool,
    /// The security groups. Empty until they are looked up.
    pub(super) groups: Vec<Xml>,
}

/// An EC2 instance state: its code and name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ec2State(pub(super) u16, pub(super) &'static str);

impl Ec2State {
    pub(super) const PENDING: Self = Self(0, "pending");
    pub(super) const RUNNING: Self = Self(16, "running");
    pub(super) const SHUTTING_DOWN: Self = Self(32, "shutting-down");
    pub(super) const TERMINATED: Self = Self(48, "terminated");
    pub(super) const STOPPING: Self = Self(64, "stopping");
    pub(super) const STOPPED: Self = Self(80, "stopped");

    pub(super) fn to_xml(self) -> Xml {
        Xml::default().text("code", self.0).text("name", self.1)
    }
}

impl InstanceView {
    pub(super) fn new(instance: Instance, zones: &Zones) -> Self {
        Self {
            zone: zones.zone_of(&instance.machine).to_owned(),
            instance,
            is_terminated: false,
            groups: Vec::new(),
        }
    }

    /// Builds the view of a terminated instance from its last record.
    fn terminated(call: &Call, (id, record): (Uuid, &InstanceRecord), zones: &Zones) -> Self {
        let status = InstanceStatus::new(record, None, true);
        let project = call.project().to_owned();
        let stored = Stored { project, id, version: Version::ABSENT, record: record.clone() };
        let last_state = wire::instance(stored, status);
        let instance =
            Instance { volumes: Vec::new(), interfaces: Vec::new(), reason: String::new(), ..last_state };
        Self { is_terminated: true, ..Self::new(instance, zones) }
    }

    /// Derives the EC2 state from the reported state and any change that the node has not yet applied.
    pub(super) fn ec2_state(&self) -> Ec2State {
        let instance = &self.instance;
        let has_pending_change = instance.realized_generation < instance.generation;
        match (instance.state(), instance.power()) {
            _ if self.is_terminated => Ec2State::TERMINATED,
            (State::Deleting, _) => Ec2State::SHUTTING_DOWN,
            (State::Stopping, _) => Ec2State::STOPPING,
            (State::Running | State::Paused, Power::Off) if has_pending_change => Ec2State::STOPPING,
            (State::Off | State::Paused, Power::Running) if has_pending_change => Ec2State::PENDING,
            (State::Running, _) => Ec2State::RUNNING,
            // The node is unreachable, which is reported as an impaired system status instead.
            (State::Unknown, Power::Running) => Ec2State::RUNNING,
            (State::Off | State::Paused | State::Failed | State::Unknown, _) => Ec2State::STOPPED,
            (State::Preparing | State::Unspecified, _) => Ec2State::PENDING,
        }
    }

    pub(super) fn type_name(&self) -> String {
        types::name(self.instance.cpus, self.instance.memory_mib)
    }

    /// Returns the instance's IPv4 or IPv6 addresses, primary first.
    pub(super) fn addresses(&self, is_ipv6: bool) -> impl Iterator<Item = &str> {
        self.instance.interfaces.iter().flat_map(move |nic| addresses(nic, is_ipv6))
    }

    /// Returns the volumes' attachment status: `attaching` until the node has applied the latest generation.
    pub(super) fn attachment_status(&self) -> &'static str {
        let has_pending_change = self.instance.realized_generation < self.instance.generation;
        if has_pending_change { "attaching" } else { "attached" }
    }
}

/// Returns an interface's IPv4 or IPv6 addresses.
pub(super) fn addresses(nic: &NetworkInterface, is_ipv6: bool) -> impl Iterator<Item = &str> {
    nic.addresses.iter().map(String::as_str).filter(move |address| address.contains(':') == is_ipv6)
}

impl Resource for InstanceView {
    const ID_PREFIX: &'static str = ids::INSTANCE;
    const KIND: &'static str = "instance";
    const NOT_FOUND: Code = Code::NoInstance;

    fn id(&self) -> &str {
        &self.instance.id
    }

    fn name(&self) -> &str {
        // A terminated instance's name may have been reused.
        if self.is_terminated { "" } else { &self.instance.name }
    }

    fn tags(&self) -> Option<&HashMap<String, String>> {
        Some(&self.instance.tags)
    }

    fn filter_values(&self, filter: &str) -> Option<Vec<String>> {
        let instance = &self.instance;
        let per_nic = |id: fn(&NetworkInterface) -> String| instance.interfaces.iter().map(id).collect();
        Some(match filter {
            "instance-id" => vec![ids::to_ec2(ids::INSTANCE, &instance.id)],
            "reservation-id" => vec![ids::to_ec2(ids::RESERVATION, &instance.id)],
            "image-id" => vec![ids::to_ec2(ids::IMAGE, &instance.image_id)],
            "instance-state-name" => vec![self.ec2_state().1.to_owned()],
            "instance-state-code" => vec![self.ec2_state().0.to_string()],
            "instance-type" => vec![self.type_name()],
            "availability-zone" => vec![self.zone.clone()],
            "key-name" => instance.key_pairs.clone(),
            "private-dns-name" => vec![instance.host_name.clone()],
            "private-ip-address" | "network-interface.addresses.private-ip-address" => {
                self.addresses(false).map(str::to_owned).collect()
            }
            "network-interface.ipv6-addresses.ipv6-address" => {
                self.addresses(true).map(str::to_owned).collect()
            }
            "subnet-id" | "network-interface.subnet-id" => {
                per_nic(|nic| ids::to_ec2(ids::NETWORK, &nic.network_id))
            }
            "network-interface.network-interface-id" => per_nic(|nic| ids::to_ec2(ids::PORT, &nic.port_id)),
            "network-interface.mac-address" => per_nic(|nic| nic.mac_address.clone()),
            "block-device-mapping.volume-id" => {
                instance.volumes.iter().map(|disk| ids::to_ec2(ids::VOLUME, &disk.volume_id)).collect()
            }
            "architecture" => vec!["x86_64".to_owned()],
            _ => return None,
        })
    }

    /// Includes instances terminated within the last hour.
    async fn list_all(call: &Call) -> Result<Vec<Self>, Fault> {
        let zones = Zones::load(call).await?;
        let mut views = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = ListInstancesRequest { page_token, ..ListInstancesRequest::default() };
            let page = call.api().list_instances(call.request(request)).await?.into_inner();
            views.extend(page.instances.into_iter().map(|instance| Self::new(instance, &zones)));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                break;
            }
        }
        for (id, record) in call.ec2.0.terminated.in_project(call.project()) {
            let instance_id = id.to_string();
            if views.iter().any(|view| view.instance.id == instance_id) {
                continue;
            }
            views.push(Self::terminated(call, (id, &record), &zones));
        }
        Ok(views)
    }
}

impl GetById for InstanceView {
    async fn get_by_id(call: &Call, id: String) -> Result<Option<Self>, Fault> {
        let zones = Zones::load(call).await?;
        let request = GetInstanceRequest { instance: id.clone(), ..GetInstanceRequest::default() };
        if let Some(instance) = none_if_not_found(call.api().get_instance(call.request(request)).await)? {
            return Ok(Some(Self::new(instance, &zones)));
        }
        let terminated = call.ec2.0.terminated.in_project(call.project());
        let entry = terminated.into_iter().find(|(uuid, _)| uuid.to_string() == id);
        Ok(entry.map(|(id, record)| Self::terminated(call, (id, &record), &zones)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_reflects_pending_changes() {
        let state_name = |state: State, power: Power, realized_generation| {
            let state = state.into();
            let power = power.into();
            let instance =
                Instance { state, power, generation: 2, realized_generation, ..Instance::default() };
            InstanceView { instance, ..InstanceView::default() }.ec2_state().1
        };
        for (state, power, realized, expected) in [
            (State::Preparing, Power::Running, 0, "pending"),
            (State::Running, Power::Running, 2, "running"),
            (State::Running, Power::Off, 1, "stopping"),
            (State::Stopping, Power::Off, 1, "stopping"),
            (State::Off, Power::Off, 2, "stopped"),
            (State::Off, Power::Running, 1, "pending"),
            // The guest powered itself off.
            (State::Off, Power::Running, 2, "stopped"),
            (State::Unknown, Power::Running, 2, "running"),
            (State::Failed, Power::Running, 2, "stopped"),
            (State::Deleting, Power::Running, 2, "shutting-down"),
        ] {
            assert_eq!(state_name(state, power, realized), expected, "{state:?} {power:?} {realized}");
        }
        assert_eq!(
            InstanceView { is_terminated: true, ..InstanceView::default() }.ec2_state(),
            Ec2State::TERMINATED
        );
    }
}
