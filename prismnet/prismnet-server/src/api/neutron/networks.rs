//! `/networks`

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
    views::{Common, ZONE, common, said},
};
use crate::metadata::owners;

const KIND: &str = "provider:network_type";
const PHYSICAL: &str = "provider:physical_network";
const NUMBER: &str = "provider:segmentation_id";
/// What a network of the cloud's own is. Machines carry its packets to each other.
const OWN: &str = "vxlan";
/// What is there without the cloud, untagged and tagged.
const FLAT: &str = "flat";
const VLAN: &str = "vlan";

/// Reads what a client wants of a network.
fn wanted(mut fields: Fields) -> Result<NetworkSpec, Fault> {
    let (kind, number) = (fields.said(KIND)?, fields.number::<u32>(NUMBER, 0)?);
    match kind.as_deref() {
        None | Some(FLAT | VLAN) => {}
        Some(OWN) if number.is_none_or(|number| number == 0) => {}
        Some(OWN) => {
            return Err(Fault::value(
                NUMBER,
                "",
                "PrismNET assigns the segmentation ids of its overlay networks.",
            ));
        }
        Some(other) => {
            return Err(Fault::value(KIND, other, &format!("It has to be {OWN}, {FLAT} or {VLAN}.")));
        }
    }
    let spec = NetworkSpec {
        allowed_projects: None,
        nat: None,
        name: fields.text("name")?,
        description: fields.text("description")?,
        admin_state_up: fields.flag("admin_state_up")?,
        mtu: fields.number::<u32>("mtu", 0)?.filter(|mtu| *mtu != 0),
        shared: fields.flag("shared")?,
        external: fields.flag("router:external")?,
        physical_network: fields.text(PHYSICAL)?,
        vlan_id: number,
        port_security_enabled: fields.flag("port_security_enabled")?,
        dns_domain: fields.text("dns_domain")?,
        flow_records: None,
        notes: fields.notes(&[])?,
    };
    fields.end().map(|()| spec)
}

impl Call<'_> {
    /// Gives back the floating IPs of an external network, if nobody has any of them and nothing else is there. Returns whether it has.
    async fn clear_out(&self, network: &str) -> Result<bool, Fault> {
        let mut ports = self.all::<Port>().await?;
        ports.retain(|port| port.network_id == network);
        let mut floating_ips = self.all::<FloatingIp>().await?;
        floating_ips.retain(|floating_ip| floating_ip.external_network_id == network);
        let has_others = ports.iter().any(|port| port.device_owner != owners::FLOATING_IP);
        if has_others || floating_ips.iter().any(|floating_ip| !floating_ip.port_id.is_empty()) {
            return Ok(false);
        }
        let call = Call { api: self.api, visit: self.visit, expected: 0 };
        for floating_ip in floating_ips {
            FloatingIp::delete(&call, floating_ip.id).await?;
        }
        Ok(true)
    }
}

async fn remove(call: &Call<'_>, network: String) -> Result<(), Fault> {
    let request = DeleteNetworkRequest { project: String::new(), network, expected_version: call.expected };
    call.api.delete_network(call.visit.request(request)).await?;
    Ok(())
}

/// What kind of network it is, and its number there.
fn provided(network: &Network) -> (&'static str, Value) {
    match (network.physical_network.is_empty(), network.vlan_id) {
        (true, _) => (OWN, network.vni.into()),
        (false, 0) => (FLAT, Value::Null),
        (false, vlan) => (VLAN, vlan.into()),
    }
}

impl Resource for Network {
    const ONE: &'static str = "network";
    const ALL: &'static str = "networks";
    const MISSING: &'static str = "NetworkNotFound";
    type Around = ();

    fn common(&self) -> Common<'_> {
        common!(self)
    }

    fn own(&self, _around: &(), is_operator: bool) -> Value {
        let mut own = json!({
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
            let (kind, number) = provided(self);
            own[KIND] = kind.into();
            own[PHYSICAL] = said(&self.physical_network);
            own[NUMBER] = number;
        }
        own
    }

    async fn around(_call: &Call<'_>, _items: &[Self]) -> Result<(), Fault> {
        Ok(())
    }

    async fn page(call: &Call<'_>, page_token: String) -> Result<Page<Self>, Fault> {
        let request = ListNetworksRequest { page_token, ..ListNetworksRequest::default() };
        let page = call.api.list_networks(call.visit.request(request)).await?.into_inner();
        Ok((page.networks, page.next_page_token))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetNetworkRequest { project: String::new(), network: id };
        Ok(call.api.get_network(call.visit.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, project: String, fields: Fields) -> Result<Self, Fault> {
        let request = CreateNetworkRequest { project, spec: Some(wanted(fields)?), subnets: Vec::new() };
        Ok(call.api.create_network(call.visit.request(request)).await?.into_inner())
    }

    async fn update(call: &Call<'_>, id: String, fields: Fields) -> Result<Self, Fault> {
        let request = UpdateNetworkRequest {
            project: String::new(),
            network: id,
            spec: Some(wanted(fields)?),
            expected_version: call.expected,
        };
        Ok(call.api.update_network(call.visit.request(request)).await?.into_inner())
    }

    /// As in Neutron, floating IPs that nobody has go with their network.
    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        match remove(call, id.clone()).await {
            Err(fault) if fault.is(StatusCode::CONFLICT) => match call.clear_out(&id).await? {
                true => remove(call, id).await,
                false => Err(fault),
            },
            removed => removed,
        }
    }
}
