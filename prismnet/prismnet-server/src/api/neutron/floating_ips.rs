//! Neutron's `/floatingips` endpoints.

use axum::http::StatusCode;
use prismnet_proto::v1::{
    CreateFloatingIpRequest, DeleteFloatingIpRequest, FloatingIp, FloatingIpSpec, GetFloatingIpRequest,
    ListFloatingIpsRequest, UpdateFloatingIpRequest, floating_ips_server::FloatingIps as _,
};
use serde_json::{Value, json};
use tonic::Status;

use super::{
    fault::Fault,
    fields::Fields,
    resource::{Call, Page, Resource},
    views::{ACTIVE, Common, DOWN, common, null_if_empty},
};

fn parse_spec(mut fields: Fields) -> Result<FloatingIpSpec, Fault> {
    let spec = FloatingIpSpec {
        external_network: fields.text("floating_network_id")?.unwrap_or_default(),
        address: fields.text("floating_ip_address")?.unwrap_or_default(),
        port: fields.text("port_id")?,
        fixed_address: fields.non_empty_text("fixed_ip_address")?,
        description: fields.text("description")?,
        notes: fields.notes(&[])?,
        dns_name: None,
    };
    fields.end().map(|()| spec)
}

/// Converts an error. Neutron returns 404 if no router connects the port to the external network.
fn association_fault(status: Status) -> Fault {
    match Fault::from(status) {
        fault if fault.is_invalid_field("port") => {
            let message = "External network is not reachable from the port's subnet. Therefore, cannot associate the \
                         port with a Floating IP.";
            Fault(StatusCode::NOT_FOUND, "ExternalGatewayForFloatingIPNotFound", message.to_owned())
        }
        fault => fault,
    }
}

impl Resource for FloatingIp {
    const SINGULAR: &'static str = "floatingip";
    const PLURAL: &'static str = "floatingips";
    const NOT_FOUND: &'static str = "FloatingIPNotFound";
    type Related = ();

    fn common(&self) -> Common<'_> {
        common!(self)
    }

    fn attributes(&self, _related: &(), _is_operator: bool) -> Value {
        json!({
            "floating_network_id": self.external_network_id,
            "floating_ip_address": self.address,
            "port_id": null_if_empty(&self.port_id),
            "fixed_ip_address": null_if_empty(&self.fixed_address),
            "router_id": null_if_empty(&self.router_id),
            "status": if self.port_id.is_empty() { DOWN } else { ACTIVE },
            "dns_name": "",
            "dns_domain": "",
            "port_forwardings": [],
            "qos_policy_id": null,
        })
    }

    async fn load_related(_call: &Call<'_>, _items: &[Self]) -> Result<(), Fault> {
        Ok(())
    }

    async fn page(call: &Call<'_>, page_token: String) -> Result<Page<Self>, Fault> {
        let request = ListFloatingIpsRequest { page_token, ..ListFloatingIpsRequest::default() };
        let page = call.api.list_floating_ips(call.context.request(request)).await?.into_inner();
        Ok((page.floating_ips, page.next_page_token))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetFloatingIpRequest { project: String::new(), floating_ip: id };
        Ok(call.api.get_floating_ip(call.context.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, project: String, fields: Fields) -> Result<Self, Fault> {
        let request = CreateFloatingIpRequest { project, spec: Some(parse_spec(fields)?) };
        let created = call.api.create_floating_ip(call.context.request(request)).await;
        Ok(created.map_err(association_fault)?.into_inner())
    }

    async fn update(call: &Call<'_>, id: String, fields: Fields) -> Result<Self, Fault> {
        let mut spec = parse_spec(fields)?;
        // In Neutron, an empty update disassociates the floating IP.
        if spec == FloatingIpSpec::default() {
            spec.port = Some(String::new());
        }
        let request = UpdateFloatingIpRequest {
            project: String::new(),
            floating_ip: id,
            spec: Some(spec),
            expected_version: call.expected_version,
        };
        let updated = call.api.update_floating_ip(call.context.request(request)).await;
        Ok(updated.map_err(association_fault)?.into_inner())
    }

    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        let request = DeleteFloatingIpRequest {
            project: String::new(),
            floating_ip: id,
            expected_version: call.expected_version,
        };
        call.api.delete_floating_ip(call.context.request(request)).await?;
        Ok(())
    }
}
