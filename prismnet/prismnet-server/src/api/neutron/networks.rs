//! Neutron's `/networks` endpoints.

use axum::http::StatusCode;
use prismnet_proto::v1::{
    CreateNetworkRequest, DeleteNetworkRequest, FloatingIp, GetNetworkRequest, ListNetworksRequest, Network,
    NetworkSpec, Port, UpdateNetworkRequest, networks_server::Networks as _,
};
use serde_json::{Value, json};

use super::{
    fault::Fault,
    fields::Fields,
    resource::{Call, Page, Resource},
    views::{Common, ZONE, common, null_if_empty},
};
use crate::metadata::owners;

const NETWORK_TYPE: &str = "provider:network_type";
const PHYSICAL_NETWORK: &str = "provider:physical_network";
const SEGMENTATION_ID: &str = "provider:segmentation_id";
/// The type of overlay networks.
const VXLAN: &str = "vxlan";
/// The types of physical networks, untagged and tagged.
const FLAT: &str = "flat";
const VLAN: &str = "vlan";

fn parse_spec(mut fields: Fields) -> Result<NetworkSpec, Fault> {
    let network_type = fields.non_empty_text(NETWORK_TYPE)?;
    let segmentation_id = fields.number::<u32>(SEGMENTATION_ID, 0)?;
    match network_type.as_deref() {
        None | Some(FLAT | VLAN) => {}
        Some(VXLAN) if segmentation_id.is_none_or(|segmentation_id| segmentation_id == 0) => {}
        Some(VXLAN) => {
            return Err(Fault::invalid_value(
                SEGMENTATION_ID,
                "",
                "PrismNET assigns the segmentation ids of its overlay networks.",
            ));
        }
        Some(other) => {
            return Err(Fault::invalid_value(
                NETWORK_TYPE,
                other,
                &format!("It has to be {VXLAN}, {FLAT} or {VLAN}."),
            ));
        }
    }
    let spec = NetworkSpec {
        lan_interfaces: None,
        allowed_projects: None,
        nat: None,
        name: fields.text("name")?,
        description: fields.text("description")?,
        admin_state_up: fields.flag("admin_state_up")?,
        mtu: fields.number::<u32>("mtu", 0)?.filter(|mtu| *mtu != 0),
        shared: fields.flag("shared")?,
        external: fields.flag("router:external")?,
        physical_network: fields.text(PHYSICAL_NETWORK)?,
        vlan_id: segmentation_id,
        port_security_enabled: fields.flag("port_security_enabled")?,
        dns_domain: fields.text("dns_domain")?,
        flow_records: None,
        notes: fields.notes(&[])?,
    };
    fields.end().map(|()| spec)
}

impl Call<'_> {
    /// Deletes an external network's floating IPs if none is associated and the network has no other ports.
    /// Returns whether it did.
    async fn release_unused_floating_ips(&self, network: &str) -> Result<bool, Fault> {
        let mut ports = self.list_all::<Port>().await?;
        ports.retain(|port| port.network_id == network);
        let mut floating_ips = self.list_all::<FloatingIp>().await?;
        floating_ips.retain(|floating_ip| floating_ip.external_network_id == network);
        let has_other_ports = ports.iter().any(|port| port.device_owner != owners::FLOATING_IP);
        if has_other_ports || floating_ips.iter().any(|floating_ip| !floating_ip.port_id.is_empty()) {
            return Ok(false);
        }
        let call = Call { api: self.api, context: self.context, expected_version: 0 };
        for floating_ip in floating_ips {
            FloatingIp::delete(&call, floating_ip.id).await?;
        }
        Ok(true)
    }
}

async fn remove(call: &Call<'_>, network: String) -> Result<(), Fault> {
    let request =
        DeleteNetworkRequest { project: String::new(), network, expected_version: call.expected_version };
    call.api.delete_network(call.context.request(request)).await?;
    Ok(())
}

/// Returns the network type and segmentation ID.
fn provider_attributes(network: &Network) -> (&'static str, Value) {
    match (network.physical_network.is_empty(), network.vlan_id) {
        (true, _) => (VXLAN, network.vni.into()),
        (false, 0) => (FLAT, Value::Null),
        (false, vlan) => (VLAN, vlan.into()),
    }
}

impl Resource for Network {
    const SINGULAR: &'static str = "network";
    const PLURAL: &'static str = "networks";
    const NOT_FOUND: &'static str = "NetworkNotFound";
    type Related = ();

    fn common(&self) -> Common<'_> {
        common!(self)
    }

    fn attributes(&self, _related: &(), is_operator: bool) -> Value {
        let mut attributes = json!({
            "name": self.name,
            "admin_state_up": self.admin_state_up,
            "status": "ACTIVE",
            "subnets": self.subnet_ids,
            "shared": self.shared,
            "router:external": self.external,
            "mtu": self.mtu,
            "port_security_enabled": self.port_security_enabled,
            "dns_domain": self.dns_domain,
            "availability_zone_hints": [],
            "availability_zones": [ZONE],
            "ipv4_address_scope": null,
            "ipv6_address_scope": null,
            "is_default": false,
            "qos_policy_id": null,
        });
        if is_operator {
            let (network_type, segmentation_id) = provider_attributes(self);
            attributes[NETWORK_TYPE] = network_type.into();
            attributes[PHYSICAL_NETWORK] = null_if_empty(&self.physical_network);
            attributes[SEGMENTATION_ID] = segmentation_id;
        }
        attributes
    }

    async fn load_related(_call: &Call<'_>, _items: &[Self]) -> Result<(), Fault> {
        Ok(())
    }

    async fn page(call: &Call<'_>, page_token: String) -> Result<Page<Self>, Fault> {
        let request = ListNetworksRequest { page_token, ..ListNetworksRequest::default() };
        let page = call.api.list_networks(call.context.request(request)).await?.into_inner();
        Ok((page.networks, page.next_page_token))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetNetworkRequest { project: String::new(), network: id };
        Ok(call.api.get_network(call.context.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, project: String, fields: Fields) -> Result<Self, Fault> {
        let request = CreateNetworkRequest { project, spec: Some(parse_spec(fields)?), subnets: Vec::new() };
        Ok(call.api.create_network(call.context.request(request)).await?.into_inner())
    }

    async fn update(call: &Call<'_>, id: String, fields: Fields) -> Result<Self, Fault> {
        let request = UpdateNetworkRequest {
            project: String::new(),
            network: id,
            spec: Some(parse_spec(fields)?),
            expected_version: call.expected_version,
        };
        Ok(call.api.update_network(call.context.request(request)).await?.into_inner())
    }

    /// As in Neutron, unassociated floating IPs are deleted with their network.
    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        match remove(call, id.clone()).await {
            Err(fault) if fault.has_status(StatusCode::CONFLICT) => {
                match call.release_unused_floating_ips(&id).await? {
                    true => remove(call, id).await,
                    false => Err(fault),
                }
            }
            result => result,
        }
    }
}
