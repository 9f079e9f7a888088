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
    lists::{Resource, Single, if_there},
    types,
    xml::Xml,
    zones::Zones,
};
use crate::{api::wire, editor::Stored, metadata::records::InstanceRecord, status::InstanceStatus};

/// An instance, also for a while after its end.
#[derive(Debug, Clone, Default)]
pub(super) struct InstanceView {
    pub(super) instance: Instance,
    /// Of its machine.
    pub(super) zone: String,
    pub(super) is_terminated: bool,
    /// Its security groups, once they are looked up.
    pub(super) groups: Vec<Xml>,
}

/// What an instance does, in EC2's words, with their numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Condition(pub(super) u16, pub(super) &'static str);

impl Condition {
    pub(super) const PENDING: Self = Self(0, "pending");
    pub(super) const RUNNING: Self = Self(16, "running");
    pub(super) const SHUTTING_DOWN: Self = Self(32, "shutting-down");
    pub(super) const TERMINATED: Self = Self(48, "terminated");
    pub(super) const STOPPING: Self = Self(64, "stopping");
    pub(super) const STOPPED: Self = Self(80, "stopped");

    pub(super) fn shown(self) -> Xml {
        Xml::default().text("code", self.0).text("name", self.1)
    }
}

impl InstanceView {
    pub(super) fn new(instance: Instance, zones: &Zones) -> Self {
        Self {
            zone: zones.of(&instance.machine).to_owned(),
            instance,
            is_terminated: false,
            groups: Vec::new(),
        }
    }

    /// One that is not there any more, as it was in the end.
    fn terminated(call: &Call, (id, record): (Uuid, &InstanceRecord), zones: &Zones) -> Self {
        let standing = InstanceStatus::new(record, None, true);
        let project = call.project().to_owned();
        let stored = Stored { project, id, version: Version::ABSENT, record: record.clone() };
        let gone = wire::instance(stored, standing);
        let instance =
            Instance { volumes: Vec::new(), interfaces: Vec::new(), reason: String::new(), ..gone };
        Self { is_terminated: true, ..Self::new(instance, zones) }
    }

    /// By what its machine makes of it, and by what is wanted of it that the machine does not know yet.
    pub(super) fn condition(&self) -> Condition {
        let instance = &self.instance;
        let is_behind = instance.realized_generation < instance.generation;
        match (instance.state(), instance.power()) {
            _ if self.is_terminated => Condition::TERMINATED,
            (State::Deleting, _) => Condition::SHUTTING_DOWN,
            (State::Stopping, _) => Condition::STOPPING,
            (State::Running | State::Paused, Power::Off) if is_behind => Condition::STOPPING,
            (State::Off | State::Paused, Power::Running) if is_behind => Condition::PENDING,
            (State::Running, _) => Condition::RUNNING,
            // Nobody has heard of it. Its machine is the one that is impaired.
            (State::Unknown, Power::Running) => Condition::RUNNING,
            (State::Off | State::Paused | State::Failed | State::Unknown, _) => Condition::STOPPED,
            (State::Preparing | State::Unspecified, _) => Condition::PENDING,
        }
    }

    pub(super) fn type_name(&self) -> String {
        types::name(self.instance.cpus, self.instance.memory_mib)
    }

    /// Its addresses of one kind, the most important first.
    pub(super) fn addresses(&self, is_ipv6: bool) -> impl Iterator<Item = &str> {
        self.instance.interfaces.iter().flat_map(move |nic| addresses(nic, is_ipv6))
    }

    /// Whether its machine knows of all its disks.
    pub(super) fn attachment(&self) -> &'static str {
        let is_behind = self.instance.realized_generation < self.instance.generation;
        if is_behind { "attaching" } else { "attached" }
    }
}

/// The addresses of an interface of one kind.
pub(super) fn addresses(nic: &NetworkInterface, is_ipv6: bool) -> impl Iterator<Item = &str> {
    nic.addresses.iter().map(String::as_str).filter(move |address| address.contains(':') == is_ipv6)
}

impl Resource for InstanceView {
    const ID: &'static str = ids::INSTANCE;
    const KIND: &'static str = "instance";
    const MISSING: Code = Code::NoInstance;

    fn id(&self) -> &str {
        &self.instance.id
    }

    fn name(&self) -> &str {
        // Somebody else may have the name of one that is gone.
        if self.is_terminated { "" } else { &self.instance.name }
    }

    fn tags(&self) -> Option<&HashMap<String, String>> {
        Some(&self.instance.tags)
    }

    fn values(&self, filter: &str) -> Option<Vec<String>> {
        let instance = &self.instance;
        let of_networks = |id: fn(&NetworkInterface) -> String| instance.interfaces.iter().map(id).collect();
        Some(match filter {
            "instance-id" => vec![ids::shown(ids::INSTANCE, &instance.id)],
            "reservation-id" => vec![ids::shown(ids::RESERVATION, &instance.id)],
            "image-id" => vec![ids::shown(ids::IMAGE, &instance.image_id)],
            "instance-state-name" => vec![self.condition().1.to_owned()],
            "instance-state-code" => vec![self.condition().0.to_string()],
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
                of_networks(|nic| ids::shown(ids::NETWORK, &nic.network_id))
            }
            "network-interface.network-interface-id" => {
                of_networks(|nic| ids::shown(ids::PORT, &nic.port_id))
            }
            "network-interface.mac-address" => of_networks(|nic| nic.mac_address.clone()),
            "block-device-mapping.volume-id" => {
                instance.volumes.iter().map(|disk| ids::shown(ids::VOLUME, &disk.volume_id)).collect()
            }
            "architecture" => vec!["x86_64".to_owned()],
            _ => return None,
        })
    }

    /// Also those that are gone since an hour or less.
    async fn all(call: &Call) -> Result<Vec<Self>, Fault> {
        let zones = Zones::read(call).await?;
        let (mut all, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = ListInstancesRequest { page_token, ..ListInstancesRequest::default() };
            let page = call.api().list_instances(call.request(request)).await?.into_inner();
            all.extend(page.instances.into_iter().map(|instance| Self::new(instance, &zones)));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                break;
            }
        }
        for (id, record) in call.ec2.0.terminated.of(call.project()) {
            let known = id.to_string();
            if all.iter().any(|there| there.instance.id == known) {
                continue;
            }
            all.push(Self::terminated(call, (id, &record), &zones));
        }
        Ok(all)
    }
}

impl Single for InstanceView {
    async fn one(call: &Call, id: String) -> Result<Option<Self>, Fault> {
        let zones = Zones::read(call).await?;
        let request = GetInstanceRequest { instance: id.clone(), ..GetInstanceRequest::default() };
        if let Some(instance) = if_there(call.api().get_instance(call.request(request)).await)? {
            return Ok(Some(Self::new(instance, &zones)));
        }
        let gone =
            call.ec2.0.terminated.of(call.project()).into_iter().find(|(gone, _)| gone.to_string() == id);
        Ok(gone.map(|(id, record)| Self::terminated(call, (id, &record), &zones)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_is_seen_before_its_machine_has_heard_of_it() {
        let condition = |state: State, power: Power, realized_generation| {
            let (state, power) = (state.into(), power.into());
            let instance =
                Instance { state, power, generation: 2, realized_generation, ..Instance::default() };
            InstanceView { instance, ..InstanceView::default() }.condition().1
        };
        for (state, power, realized, expected) in [
            (State::Preparing, Power::Running, 0, "pending"),
            (State::Running, Power::Running, 2, "running"),
            (State::Running, Power::Off, 1, "stopping"),
            (State::Stopping, Power::Off, 1, "stopping"),
            (State::Off, Power::Off, 2, "stopped"),
            (State::Off, Power::Running, 1, "pending"),
            // It has switched itself off.
            (State::Off, Power::Running, 2, "stopped"),
            (State::Unknown, Power::Running, 2, "running"),
            (State::Failed, Power::Running, 2, "stopped"),
            (State::Deleting, Power::Running, 2, "shutting-down"),
        ] {
            assert_eq!(condition(state, power, realized), expected, "{state:?} {power:?} {realized}");
        }
        assert_eq!(
            InstanceView { is_terminated: true, ..InstanceView::default() }.condition(),
            Condition::TERMINATED
        );
    }
}
