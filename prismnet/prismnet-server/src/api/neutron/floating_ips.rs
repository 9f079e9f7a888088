//! `/floatingips`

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
    views::{ACTIVE, Common, DOWN, common, said},
};

/// Reads what a client wants of a floating IP.
fn wanted(mut fields: Fields) -> Result<FloatingIpSpec, Fault> {
    let spec = FloatingIpSpec {
        external_network: fields.text("floating_network_id")?.unwrap_or_default(),
        address: fields.text("floating_ip_address")?.unwrap_or_default(),
        port: fields.text("port_id")?,
        fixed_address: fields.said("fixed_ip_address")?,
        description: fields.text("description")?,
        notes: fields.notes(&[])?,
        dns_name: None,
    };
    fields.end().map(|()| spec)
}

/// To Neutron, an external network is missing where no router connects a port with it.
fn unreachable(status: Status) -> Fault {
    match Fault::from(status) {
        fault if fault.is_about("port") => {
            let words = "External network is not reachable from the port's subnet. Therefore, cannot associate the \
                         port with a Floating IP.";
            Fault(StatusCode::NOT_FOUND, "ExternalGatewayForFloatingIPNotFound", words.to_owned())
        }
        fault => fault,
    }
}

impl Resource for FloatingIp {
    const ONE: &'static str = "floatingip";
    const ALL: &'static str = "floatingips";
    const MISSING: &'static str = "FloatingIPNotFound";
    type Around = ();

    fn common(&self) -> Common<'_> {
        common!(self)
    }

    fn own(&self, _around: &(), _is_operator: bool) -> Value {
        json!({
            "floating_network_id": self.external_network_id,
            "floating_ip_address": self.address,
            "port_id": said(&self.port_id),
            "fixed_ip_address": said(&self.fixed_address),
            "router_id": said(&self.router_id),
            "status": if self.port_id.is_empty() { DOWN } else { ACTIVE },
            "dns_name": "",
            "dns_domain": "",
            "port_forwardings": [],
            "qos_policy_id": null,
        })
    }

    async fn around(_call: &Call<'_>, _items: &[Self]) -> Result<(), Fault> {
        Ok(())
    }

    async fn page(call: &Call<'_>, page_token: String) -> Result<Page<Self>, Fault> {
        let request = ListFloatingIpsRequest { page_token, ..ListFloatingIpsRequest::default() };
        let page = call.api.list_floating_ips(call.visit.request(request)).await?.into_inner();
        Ok((page.floating_ips, page.next_page_token))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetFloatingIpRequest { project: String::new(), floating_ip: id };
        Ok(call.api.get_floating_ip(call.visit.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, project: String, fields: Fields) -> Result<Self, Fault> {
        let request = CreateFloatingIpRequest { project, spec: Some(wanted(fields)?) };
        let created = call.api.create_floating_ip(call.visit.request(request)).await;
        Ok(created.map_err(unreachable)?.into_inner())
    }

    async fn update(call: &Call<'_>, id: String, fields: Fields) -> Result<Self, Fault> {
        let mut spec = wanted(fields)?;
        // To Neutron, an empty update takes the address from its port.
        if spec == FloatingIpSpec::default() {
            spec.port = Some(String::new());
        }
        let request = UpdateFloatingIpRequest {
            project: String::new(),
            floating_ip: id,
            spec: Some(spec),
            expected_version: call.expected,
        };
        let updated = call.api.update_floating_ip(call.visit.request(request)).await;
        Ok(updated.map_err(unreachable)?.into_inner())
    }

    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        let request = DeleteFloatingIpRequest {
            project: String::new(),
            floating_ip: id,
            expected_version: call.expected,
        };
        call.api.delete_floating_ip(call.visit.request(request)).await?;
        Ok(())
    }
}
