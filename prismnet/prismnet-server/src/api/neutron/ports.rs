//! Neutron's `/ports` endpoints.

use axum::http::StatusCode;
use metadata_store::Version;
use prismnet_proto::v1::{
    AllowedAddress, AllowedAddresses, Binding, CreatePortRequest, DeletePortRequest, FixedIp, FixedIpSpec,
    FixedIpSpecs, GetPortRequest, ListPortsRequest, Network, PlugPortRequest, Port, PortSpec, Subnet,
    TapPlace, Texts, UnplugPortRequest, UpdatePortRequest, binding::Place, ports_server::Ports as _,
};
use serde_json::{Value, json};

use super::{
    dns,
    fault::Fault,
    fields::Fields,
    resource::{Call, Page, Resource},
    subnets::NetworksById,
    views::{ACTIVE, Common, DOWN, common, note},
};
use crate::{
    metadata::owners,
    status::{NodeStatuses, PortHealth, PortStatusInput},
};

const ADDRESSES: &str = "fixed_ips";
const PAIRS: &str = "allowed_address_pairs";
const HOST: &str = "binding:host_id";
const PROFILE: &str = "binding:profile";

/// The related state needed to render ports.
#[derive(Debug, Default)]
pub(super) struct PortContext {
    networks: NetworksById,
    nodes: NodeStatuses,
}

/// Parses a port's attributes. The caller handles the network and the binding.
fn parse_spec(mut fields: Fields) -> Result<PortSpec, Fault> {
    let spec = PortSpec {
        dhcp_server: None,
        forwards: None,
        bandwidth_mbps: None,
        name: fields.text("name")?,
        description: fields.text("description")?,
        admin_state_up: fields.flag("admin_state_up")?,
        mac_address: fields.non_empty_text("mac_address")?,
        fixed_ips: parse_fixed_ips(&mut fields)?,
        security_groups: fields.texts("security_groups")?.map(|texts| Texts { texts }),
        allowed_addresses: parse_address_pairs(&mut fields)?,
        port_security_enabled: fields.flag("port_security_enabled")?,
        device_id: fields.text("device_id")?,
        device_owner: fields.text("device_owner")?,
        dns_name: fields.text("dns_name")?,
        notes: fields.notes(&[PROFILE])?,
    };
    fields.end().map(|()| spec)
}

fn parse_fixed_ips(fields: &mut Fields) -> Result<Option<FixedIpSpecs>, Fault> {
    if fields.ensure_present(ADDRESSES).is_err() {
        fields.take(ADDRESSES);
        return Ok(None);
    }
    let mut fixed_ips = Vec::new();
    for mut entry in fields.list(ADDRESSES, "fixed_ip")? {
        let subnet = entry.text("subnet_id")?.unwrap_or_default();
        fixed_ips.push(FixedIpSpec { subnet, address: entry.text("ip_address")?.unwrap_or_default() });
        entry.end()?;
    }
    Ok(Some(FixedIpSpecs { fixed_ips }))
}

/// Treats `null` as an empty list.
fn parse_address_pairs(fields: &mut Fields) -> Result<Option<AllowedAddresses>, Fault> {
    let Some(value) = fields.take(PAIRS) else { return Ok(None) };
    fields.set(PAIRS, value);
    let mut addresses = Vec::new();
    for mut pair in fields.list(PAIRS, "allowed_address_pair")? {
        let mac_address = pair.text("mac_address")?.unwrap_or_default();
        addresses.push(AllowedAddress { address: pair.required_text("ip_address")?, mac_address });
        // Ignore the flag that shows whether the address is currently in use.
        pair.take("active");
        pair.end()?;
    }
    Ok(Some(AllowedAddresses { addresses }))
}

/// Removes a subnet's addresses from all its ports. Does nothing if one of them is managed by PrismNET, such
/// as a router's port.
pub(super) async fn release_subnet_addresses(call: &Call<'_>, subnet: &Subnet) -> Result<(), Fault> {
    let mut ports = call.list_all::<Port>().await?;
    ports.retain(|port| port.fixed_ips.iter().any(|fixed| fixed.subnet_id == subnet.id));
    if ports.iter().any(|port| owners::ALL.contains(&port.device_owner.as_str())) {
        return Ok(());
    }
    for port in ports {
        let remaining = port.fixed_ips.into_iter().filter(|fixed| fixed.subnet_id != subnet.id);
        let remaining =
            remaining.map(|fixed| FixedIpSpec { subnet: fixed.subnet_id, address: fixed.address });
        let fixed_ips = Some(FixedIpSpecs { fixed_ips: remaining.collect() });
        let request = UpdatePortRequest {
            port: port.id,
            spec: Some(PortSpec { fixed_ips, ..PortSpec::default() }),
            ..UpdatePortRequest::default()
        };
        call.api.update_port(call.context.request(request)).await?;
    }
    Ok(())
}

/// Returns whether `spec` only repeats the port's current addresses. Router ports are immutable, but clients
/// may resend their values.
fn is_noop_update(spec: &PortSpec, port: &Port) -> bool {
    let only_addresses = PortSpec { fixed_ips: spec.fixed_ips.clone(), ..PortSpec::default() };
    if *spec != only_addresses {
        return false;
    }
    let Some(FixedIpSpecs { fixed_ips }) = &spec.fixed_ips else { return true };
    // Pair each entry with a different current address. Entries without an address match any and go last.
    let mut entries: Vec<_> = fixed_ips.iter().collect();
    entries.sort_by_key(|entry| entry.address.is_empty());
    let mut unmatched: Vec<_> = port.fixed_ips.iter().collect();
    for entry in entries {
        let index = unmatched.iter().position(|fixed| {
            entry.subnet == fixed.subnet_id && (entry.address.is_empty() || entry.address == fixed.address)
        });
        let Some(index) = index else { return false };
        unmatched.swap_remove(index);
    }
    unmatched.is_empty()
}

/// Returns a binding to a TAP device on `node`, or `None` if the name is empty.
fn tap_binding(node: String) -> Option<Binding> {
    let place = Some(Place::Tap(TapPlace::default()));
    (!node.is_empty()).then_some(Binding { machine: node, place })
}

/// Returns the port's Neutron status.
fn status(port: &Port, network: Option<&Network>, nodes: &NodeStatuses) -> &'static str {
    let subject = PortStatusInput {
        port: port.id.parse().unwrap_or_default(),
        version: Version(port.version.max(network.map_or(0, |network| network.version))),
        is_enabled: port.admin_state_up,
        is_network_enabled: network.is_none_or(|network| network.admin_state_up),
        node: port.binding.as_ref().map(|binding| binding.machine.as_str()),
        is_distributed: (port.device_owner == owners::BALANCER && port.binding.is_none())
            || owners::ALL.contains(&port.device_owner.as_str()),
    };
    match subject.health(nodes) {
        PortHealth::Down => DOWN,
        PortHealth::Pending => "BUILD",
        PortHealth::Healthy => ACTIVE,
    }
}

/// Returns the value of `binding:vif_type`.
fn vif_type(binding: Option<&Binding>) -> &'static str {
    match binding.map(|binding| &binding.place) {
        None => "unbound",
        Some(Some(Place::Tap(_))) => "tap",
        Some(_) => "other",
    }
}

impl Resource for Port {
    const SINGULAR: &'static str = "port";
    const PLURAL: &'static str = "ports";
    const NOT_FOUND: &'static str = "PortNotFound";
    type Related = PortContext;

    fn common(&self) -> Common<'_> {
        common!(self)
    }

    fn attributes(&self, PortContext { networks, nodes }: &PortContext, is_operator: bool) -> Value {
        let network = networks.get(&self.network_id);
        let address = |fixed: &FixedIp| json!({ "subnet_id": fixed.subnet_id, "ip_address": fixed.address });
        let pair = |pair: &AllowedAddress| {
            let mac = if pair.mac_address.is_empty() { &self.mac_address } else { &pair.mac_address };
            json!({ "ip_address": pair.address, "mac_address": mac })
        };
        let mut attributes = json!({
            "name": self.name,
            "network_id": self.network_id,
            "admin_state_up": self.admin_state_up,
            "status": status(self, network, nodes),
            "mac_address": self.mac_address,
            ADDRESSES: self.fixed_ips.iter().map(address).collect::<Vec<_>>(),
            "device_id": self.device_id,
            "device_owner": self.device_owner,
            "security_groups": self.security_group_ids,
            PAIRS: self.allowed_addresses.iter().map(pair).collect::<Vec<_>>(),
            "port_security_enabled": self.port_security_enabled,
            "dns_name": self.dns_name,
            "dns_assignment": dns::dns_assignment(self, network),
            "extra_dhcp_opts": [],
            "qos_policy_id": null,
            "binding:vnic_type": "normal",
        });
        if is_operator {
            let binding = self.binding.as_ref();
            let profile = note(self.notes.as_ref(), PROFILE).and_then(|text| serde_json::from_str(text).ok());
            attributes[HOST] = binding.map(|binding| binding.machine.as_str()).unwrap_or_default().into();
            attributes["binding:vif_type"] = vif_type(binding).into();
            attributes["binding:vif_details"] = json!({});
            attributes[PROFILE] = profile.unwrap_or_else(|| json!({}));
        }
        attributes
    }

    async fn load_related(call: &Call<'_>, items: &[Self]) -> Result<PortContext, Fault> {
        let networks = call.networks(items.iter().map(|port| port.network_id.as_str()).collect()).await?;
        Ok(PortContext { networks, nodes: call.api.nodes.living().await? })
    }

    async fn page(call: &Call<'_>, page_token: String) -> Result<Page<Self>, Fault> {
        let request = ListPortsRequest { page_token, ..ListPortsRequest::default() };
        let page = call.api.list_ports(call.context.request(request)).await?.into_inner();
        Ok((page.ports, page.next_page_token))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetPortRequest { project: String::new(), port: id };
        Ok(call.api.get_port(call.context.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, project: String, mut fields: Fields) -> Result<Self, Fault> {
        let network = fields.required_text("network_id")?;
        let node = fields.text(HOST)?.unwrap_or_default();
        let spec = Some(parse_spec(fields)?);
        let binding = tap_binding(node);
        let request = CreatePortRequest { project, network, spec, binding };
        match call.api.create_port(call.context.request(request.clone())).await.map_err(Fault::from) {
            // If the operator's chosen project cannot have ports in this network, fall back to the network's
            // project.
            Err(fault) if fault.has_status(StatusCode::NOT_FOUND) && call.context.is_operator() => {
                let request = CreatePortRequest { project: String::new(), ..request };
                Ok(call.api.create_port(call.context.request(request)).await?.into_inner())
            }
            created => Ok(created?.into_inner()),
        }
    }

    async fn update(call: &Call<'_>, id: String, mut fields: Fields) -> Result<Self, Fault> {
        let node = fields.text(HOST)?;
        let spec = parse_spec(fields)?;
        let request = UpdatePortRequest {
            project: String::new(),
            port: id.clone(),
            spec: Some(spec.clone()),
            expected_version: call.expected_version,
        };
        let updated = match call.api.update_port(call.context.request(request)).await.map_err(Fault::from) {
            Err(fault) if fault.has_status(StatusCode::CONFLICT) => {
                let current = Self::find(call, id.clone()).await?;
                if is_noop_update(&spec, &current) { current } else { return Err(fault) }
            }
            updated => updated?.into_inner(),
        };
        let bound_node =
            |port: &Self| port.binding.as_ref().map(|binding| binding.machine.clone()).unwrap_or_default();
        let Some(node) = node.filter(|node| *node != bound_node(&updated)) else { return Ok(updated) };
        let response = match tap_binding(node) {
            None => {
                let request = UnplugPortRequest { project: String::new(), port: id };
                call.api.unplug_port(call.context.request(request)).await?
            }
            binding => {
                let request = PlugPortRequest { project: String::new(), port: id, binding };
                call.api.plug_port(call.context.request(request)).await?
            }
        };
        Ok(response.into_inner())
    }

    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        let request =
            DeletePortRequest { port: id, expected_version: call.expected_version, ..Default::default() };
        call.api.delete_port(call.context.request(request)).await?;
        Ok(())
    }
}
