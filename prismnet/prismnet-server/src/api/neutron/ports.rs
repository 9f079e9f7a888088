//! `/ports`

use axum::http::StatusCode;
use metadata_store::Version;
use prismnet_proto::v1::{
    AllowedAddress, AllowedAddresses, Binding, CreatePortRequest, DeletePortRequest, FixedIp, FixedIpSpec,
    FixedIpSpecs, GetPortRequest, ListPortsRequest, Network, PlugPortRequest, Port, PortSpec, Subnet,
    TapPlace, Texts, UnplugPortRequest, UpdatePortRequest, binding::Place, ports_server::Ports as _,
};
use serde_json::{Value, json};

use super::{
    fault::Fault,
    fields::Fields,
    names,
    resource::{Call, Page, Resource},
    subnets::NetworksById,
    views::{ACTIVE, Common, DOWN, common, note},
};
use crate::{
    metadata::owners,
    status::{MachineRecords, PortHealth, Subject},
};

const ADDRESSES: &str = "fixed_ips";
const PAIRS: &str = "allowed_address_pairs";
const HOST: &str = "binding:host_id";
const PROFILE: &str = "binding:profile";

/// What ports are shown with.
#[derive(Debug, Default)]
pub(super) struct PortContext {
    networks: NetworksById,
    machines: MachineRecords,
}

/// Reads what a client wants of a port. Its network, and where it is plugged in, is somewhere else.
fn wanted(mut fields: Fields) -> Result<PortSpec, Fault> {
    let spec = PortSpec {
        bandwidth_mbps: None,
        name: fields.text("name")?,
        description: fields.text("description")?,
        admin_state_up: fields.flag("admin_state_up")?,
        mac_address: fields.said("mac_address")?,
        fixed_ips: addresses(&mut fields)?,
        security_groups: fields.texts("security_groups")?.map(|texts| Texts { texts }),
        allowed_addresses: pairs(&mut fields)?,
        port_security_enabled: fields.flag("port_security_enabled")?,
        device_id: fields.text("device_id")?,
        device_owner: fields.text("device_owner")?,
        dns_name: fields.text("dns_name")?,
        notes: fields.notes(&[PROFILE])?,
    };
    fields.end().map(|()| spec)
}

fn addresses(fields: &mut Fields) -> Result<Option<FixedIpSpecs>, Fault> {
    if fields.is_told(ADDRESSES).is_err() {
        fields.take(ADDRESSES);
        return Ok(None);
    }
    let mut fixed_ips = Vec::new();
    for mut wanted in fields.list(ADDRESSES, "fixed_ip")? {
        let subnet = wanted.text("subnet_id")?.unwrap_or_default();
        fixed_ips.push(FixedIpSpec { subnet, address: wanted.text("ip_address")?.unwrap_or_default() });
        wanted.end()?;
    }
    Ok(Some(FixedIpSpecs { fixed_ips }))
}

/// Null stands for none.
fn pairs(fields: &mut Fields) -> Result<Option<AllowedAddresses>, Fault> {
    let Some(told) = fields.take(PAIRS) else { return Ok(None) };
    fields.set(PAIRS, told);
    let mut addresses = Vec::new();
    for mut pair in fields.list(PAIRS, "allowed_address_pair")? {
        let mac_address = pair.text("mac_address")?.unwrap_or_default();
        addresses.push(AllowedAddress { address: pair.needed("ip_address")?, mac_address });
        // Whether somebody has the address just now.
        pair.take("active");
        pair.end()?;
    }
    Ok(Some(AllowedAddresses { addresses }))
}

/// Takes the addresses of a subnet from all of its ports, unless a router has one.
pub(super) async fn clear_out(call: &Call<'_>, subnet: &Subnet) -> Result<(), Fault> {
    let mut ports = call.all::<Port>().await?;
    ports.retain(|port| port.fixed_ips.iter().any(|fixed| fixed.subnet_id == subnet.id));
    if ports.iter().any(|port| owners::ALL.contains(&port.device_owner.as_str())) {
        return Ok(());
    }
    for port in ports {
        let others = port.fixed_ips.into_iter().filter(|fixed| fixed.subnet_id != subnet.id);
        let others = others.map(|fixed| FixedIpSpec { subnet: fixed.subnet_id, address: fixed.address });
        let fixed_ips = Some(FixedIpSpecs { fixed_ips: others.collect() });
        let request = UpdatePortRequest {
            port: port.id,
            spec: Some(PortSpec { fixed_ips, ..PortSpec::default() }),
            ..UpdatePortRequest::default()
        };
        call.api.update_port(call.visit.request(request)).await?;
    }
    Ok(())
}

/// Whether a port has all that is asked for already. Ports of routers are not changed, and clients may say again what is so.
fn is_so(spec: &PortSpec, port: &Port) -> bool {
    let PortSpec { fixed_ips, .. } = spec;
    let has = |wanted: &FixedIpSpec| {
        let is_meant = |fixed: &FixedIp| {
            let is_address = wanted.address.is_empty() || wanted.address == fixed.address;
            wanted.subnet == fixed.subnet_id && is_address
        };
        port.fixed_ips.iter().any(is_meant)
    };
    let only_addresses = PortSpec { fixed_ips: fixed_ips.clone(), ..PortSpec::default() };
    *spec == only_addresses && fixed_ips.as_ref().is_none_or(|wanted| wanted.fixed_ips.iter().all(has))
}

/// Where a port is to be plugged in: a virtual machine there opens its device. `None`: nowhere.
fn binding(machine: String) -> Option<Binding> {
    let place = Some(Place::Tap(TapPlace::default()));
    (!machine.is_empty()).then_some(Binding { machine, place })
}

/// How a port does, in Neutron's words.
fn status(port: &Port, network: Option<&Network>, machines: &MachineRecords) -> &'static str {
    let subject = Subject {
        port: port.id.parse().unwrap_or_default(),
        version: Version(port.version.max(network.map_or(0, |network| network.version))),
        is_enabled: port.admin_state_up,
        is_network_enabled: network.is_none_or(|network| network.admin_state_up),
        machine: port.binding.as_ref().map(|binding| binding.machine.as_str()),
        is_everywhere: (port.device_owner == owners::BALANCER && port.binding.is_none())
            || owners::ALL.contains(&port.device_owner.as_str()),
    };
    match subject.standing(machines) {
        PortHealth::Down => DOWN,
        PortHealth::Behind => "BUILD",
        PortHealth::Well => ACTIVE,
    }
}

/// How a port is plugged in, in Neutron's words.
fn plug(binding: Option<&Binding>) -> &'static str {
    match binding.map(|binding| &binding.place) {
        None => "unbound",
        Some(Some(Place::Tap(_))) => "tap",
        Some(_) => "other",
    }
}

impl Resource for Port {
    const ONE: &'static str = "port";
    const ALL: &'static str = "ports";
    const MISSING: &'static str = "PortNotFound";
    type Around = PortContext;

    fn common(&self) -> Common<'_> {
        common!(self)
    }

    fn own(&self, PortContext { networks, machines }: &PortContext, is_operator: bool) -> Value {
        let network = networks.get(&self.network_id);
        let address = |fixed: &FixedIp| json!({ "subnet_id": fixed.subnet_id, "ip_address": fixed.address });
        let pair = |pair: &AllowedAddress| {
            let mac = if pair.mac_address.is_empty() { &self.mac_address } else { &pair.mac_address };
            json!({ "ip_address": pair.address, "mac_address": mac })
        };
        let mut own = json!({
            "name": self.name,
            "network_id": self.network_id,
            "admin_state_up": self.admin_state_up,
            "status": status(self, network, machines),
            "mac_address": self.mac_address,
            ADDRESSES: self.fixed_ips.iter().map(address).collect::<Vec<_>>(),
            "device_id": self.device_id,
            "device_owner": self.device_owner,
            "security_groups": self.security_group_ids,
            PAIRS: self.allowed_addresses.iter().map(pair).collect::<Vec<_>>(),
            "port_security_enabled": self.port_security_enabled,
            "dns_name": self.dns_name,
            "dns_assignment": names::assigned(self, network),
            "extra_dhcp_opts": [],
            "qos_policy_id": null,
            "binding:vnic_type": "normal",
        });
        if is_operator {
            let binding = self.binding.as_ref();
            let profile = note(self.notes.as_ref(), PROFILE).and_then(|text| serde_json::from_str(text).ok());
            own[HOST] = binding.map(|binding| binding.machine.as_str()).unwrap_or_default().into();
            own["binding:vif_type"] = plug(binding).into();
            own["binding:vif_details"] = json!({});
            own[PROFILE] = profile.unwrap_or_else(|| json!({}));
        }
        own
    }

    async fn around(call: &Call<'_>, items: &[Self]) -> Result<PortContext, Fault> {
        let networks = call.networks(items.iter().map(|port| port.network_id.as_str()).collect()).await?;
        Ok(PortContext { networks, machines: call.api.machines.living().await? })
    }

    async fn page(call: &Call<'_>, page_token: String) -> Result<Page<Self>, Fault> {
        let request = ListPortsRequest { page_token, ..ListPortsRequest::default() };
        let page = call.api.list_ports(call.visit.request(request)).await?.into_inner();
        Ok((page.ports, page.next_page_token))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetPortRequest { project: String::new(), port: id };
        Ok(call.api.get_port(call.visit.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, project: String, mut fields: Fields) -> Result<Self, Fault> {
        let (network, machine) = (fields.needed("network_id")?, fields.text(HOST)?.unwrap_or_default());
        let (spec, binding) = (Some(wanted(fields)?), binding(machine));
        let request = CreatePortRequest { project, network, spec, binding };
        match call.api.create_port(call.visit.request(request.clone())).await.map_err(Fault::from) {
            // Where the project that an operator has chosen can have no ports, they belong to the project of the network.
            Err(fault) if fault.is(StatusCode::NOT_FOUND) && call.visit.is_operator() => {
                let request = CreatePortRequest { project: String::new(), ..request };
                Ok(call.api.create_port(call.visit.request(request)).await?.into_inner())
            }
            created => Ok(created?.into_inner()),
        }
    }

    async fn update(call: &Call<'_>, id: String, mut fields: Fields) -> Result<Self, Fault> {
        let (machine, spec) = (fields.text(HOST)?, wanted(fields)?);
        let request = UpdatePortRequest {
            project: String::new(),
            port: id.clone(),
            spec: Some(spec.clone()),
            expected_version: call.expected,
        };
        let updated = match call.api.update_port(call.visit.request(request)).await.map_err(Fault::from) {
            Err(fault) if fault.is(StatusCode::CONFLICT) => {
                let now = Self::find(call, id.clone()).await?;
                if is_so(&spec, &now) { now } else { return Err(fault) }
            }
            updated => updated?.into_inner(),
        };
        let place =
            |port: &Self| port.binding.as_ref().map(|binding| binding.machine.clone()).unwrap_or_default();
        let Some(machine) = machine.filter(|machine| *machine != place(&updated)) else { return Ok(updated) };
        let answer = match binding(machine) {
            None => {
                let request = UnplugPortRequest { project: String::new(), port: id };
                call.api.unplug_port(call.visit.request(request)).await?
            }
            binding => {
                let request = PlugPortRequest { project: String::new(), port: id, binding };
                call.api.plug_port(call.visit.request(request)).await?
            }
        };
        Ok(answer.into_inner())
    }

    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        let request = DeletePortRequest { project: String::new(), port: id, expected_version: call.expected };
        call.api.delete_port(call.visit.request(request)).await?;
        Ok(())
    }
}
