//! Neutron's `/routers` endpoints.

mod interfaces;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use prismnet_proto::v1::{
    CreateRouterRequest, DeleteRouterRequest, GetRouterRequest, ListRoutersRequest, ListSubnetsRequest,
    Router, RouterSpec, Subnet, UpdateRouterRequest, routers_server::Routers as _,
    subnets_server::Subnets as _,
};
use serde_json::{Value, json};

pub(super) use self::interfaces::{add_extra_routes, add_interface, remove_extra_routes, remove_interface};
use super::{
    fault::Fault,
    fields::Fields,
    resource::{Call, Page, Resource},
    subnets::parse_routes,
    views::{Common, ZONE, common, routes},
};

const GATEWAY_INFO: &str = "external_gateway_info";

fn parse_spec(mut fields: Fields) -> Result<RouterSpec, Fault> {
    let spec = RouterSpec {
        name: fields.text("name")?,
        description: fields.text("description")?,
        admin_state_up: fields.flag("admin_state_up")?,
        routes: parse_routes(&mut fields, "routes")?,
        ..parse_gateway_info(&mut fields)?
    };
    let spec = RouterSpec { notes: fields.notes(&[])?, ..spec };
    fields.end().map(|()| spec)
}

/// Parses the external gateway. `null` or an object without a network clears it.
fn parse_gateway_info(fields: &mut Fields) -> Result<RouterSpec, Fault> {
    let Some(gateway) = fields.take(GATEWAY_INFO) else { return Ok(RouterSpec::default()) };
    let mut gateway = Fields::new(GATEWAY_INFO, if gateway.is_null() { json!({}) } else { gateway })?;
    let mut addresses = gateway.list("external_fixed_ips", "external_fixed_ip")?;
    let address = match addresses.first_mut() {
        // `subnet_id` is ignored, because the address determines the subnet.
        Some(fixed_ip) => fixed_ip.non_empty_text("ip_address")?,
        None => None,
    };
    let spec = RouterSpec {
        external_network: Some(gateway.text("network_id")?.unwrap_or_default()),
        external_address: address,
        snat: gateway.flag("enable_snat")?,
        ..RouterSpec::default()
    };
    gateway.take("qos_policy_id");
    gateway.end().map(|()| spec)
}

/// Returns the ID of the subnet that contains `address`.
fn containing_subnet<'a>(subnets: &'a [Subnet], address: &str) -> Option<&'a str> {
    let address: IpAddr = address.parse().ok()?;
    let contains_address =
        |subnet: &&Subnet| subnet.cidr.parse().is_ok_and(|cidr: IpNet| cidr.contains(&address));
    subnets.iter().find(contains_address).map(|subnet| subnet.id.as_str())
}

impl Resource for Router {
    const SINGULAR: &'static str = "router";
    const PLURAL: &'static str = "routers";
    const NOT_FOUND: &'static str = "RouterNotFound";
    /// Subnets by external network ID.
    type Related = BTreeMap<String, Vec<Subnet>>;

    fn common(&self) -> Common<'_> {
        common!(self)
    }

    fn attributes(&self, subnets: &Self::Related, _is_operator: bool) -> Value {
        let subnets = subnets.get(&self.external_network_id).map(Vec::as_slice).unwrap_or_default();
        let address = &self.external_address;
        let gateway_info = json!({
            "network_id": self.external_network_id,
            "enable_snat": self.snat,
            "external_fixed_ips": [{ "subnet_id": containing_subnet(subnets, address), "ip_address": address }],
        });
        json!({
            "name": self.name,
            "admin_state_up": self.admin_state_up,
            "status": "ACTIVE",
            GATEWAY_INFO: if self.external_network_id.is_empty() { Value::Null } else { gateway_info },
            "routes": routes(&self.routes),
            "distributed": true,
            "ha": false,
            "availability_zone_hints": [],
            "availability_zones": [ZONE],
            "flavor_id": null,
        })
    }

    async fn load_related(call: &Call<'_>, items: &[Self]) -> Result<Self::Related, Fault> {
        let mut subnets = Self::Related::new();
        let networks: BTreeSet<&str> =
            items.iter().map(|router| router.external_network_id.as_str()).collect();
        for network in networks.into_iter().filter(|id| !id.is_empty()) {
            let request = ListSubnetsRequest { network: network.to_owned(), ..ListSubnetsRequest::default() };
            let page = call.api.list_subnets(call.context.request(request)).await?.into_inner();
            subnets.insert(network.to_owned(), page.subnets);
        }
        Ok(subnets)
    }

    async fn page(call: &Call<'_>, page_token: String) -> Result<Page<Self>, Fault> {
        let request = ListRoutersRequest { page_token, ..ListRoutersRequest::default() };
        let page = call.api.list_routers(call.context.request(request)).await?.into_inner();
        Ok((page.routers, page.next_page_token))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetRouterRequest { project: String::new(), router: id };
        Ok(call.api.get_router(call.context.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, project: String, fields: Fields) -> Result<Self, Fault> {
        let request = CreateRouterRequest { project, spec: Some(parse_spec(fields)?), subnets: Vec::new() };
        Ok(call.api.create_router(call.context.request(request)).await?.into_inner())
    }

    async fn update(call: &Call<'_>, id: String, fields: Fields) -> Result<Self, Fault> {
        let request = UpdateRouterRequest {
            project: String::new(),
            router: id,
            spec: Some(parse_spec(fields)?),
            expected_version: call.expected_version,
        };
        Ok(call.api.update_router(call.context.request(request)).await?.into_inner())
    }

    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        let request = DeleteRouterRequest {
            project: String::new(),
            router: id,
            expected_version: call.expected_version,
        };
        call.api.delete_router(call.context.request(request)).await?;
        Ok(())
    }
}
