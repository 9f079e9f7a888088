//! `/routers`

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

pub(super) use self::interfaces::{connect, disconnect, route, unroute};
use super::{
    fault::Fault,
    fields::Fields,
    resource::{Call, Page, Resource},
    subnets::wanted_routes,
    views::{Common, ZONE, common, routes},
};

const OUTSIDE: &str = "external_gateway_info";

/// Reads what a client wants of a router.
fn wanted(mut fields: Fields) -> Result<RouterSpec, Fault> {
    let spec = RouterSpec {
        name: fields.text("name")?,
        description: fields.text("description")?,
        admin_state_up: fields.flag("admin_state_up")?,
        routes: wanted_routes(&mut fields, "routes")?,
        ..outside(&mut fields)?
    };
    let spec = RouterSpec { notes: fields.notes(&[])?, ..spec };
    fields.end().map(|()| spec)
}

/// Where the router is to lead. Null, or an object that names no network, stands for nowhere.
fn outside(fields: &mut Fields) -> Result<RouterSpec, Fault> {
    let Some(told) = fields.take(OUTSIDE) else { return Ok(RouterSpec::default()) };
    let mut told = Fields::new(OUTSIDE, if told.is_null() { json!({}) } else { told })?;
    let mut addresses = told.list("external_fixed_ips", "external_fixed_ip")?;
    let address = match addresses.first_mut() {
        // Its subnet is that which has the address.
        Some(wanted) => wanted.said("ip_address")?,
        None => None,
    };
    let spec = RouterSpec {
        external_network: Some(told.text("network_id")?.unwrap_or_default()),
        external_address: address,
        snat: told.flag("enable_snat")?,
        ..RouterSpec::default()
    };
    told.take("qos_policy_id");
    told.end().map(|()| spec)
}

/// The subnet that has an address.
fn subnet_of<'a>(subnets: &'a [Subnet], address: &str) -> Option<&'a str> {
    let address: IpAddr = address.parse().ok()?;
    let has = |subnet: &&Subnet| subnet.cidr.parse().is_ok_and(|cidr: IpNet| cidr.contains(&address));
    subnets.iter().find(has).map(|subnet| subnet.id.as_str())
}

impl Resource for Router {
    const ONE: &'static str = "router";
    const ALL: &'static str = "routers";
    const MISSING: &'static str = "RouterNotFound";
    /// The subnets of external networks, by the ids of these.
    type Around = BTreeMap<String, Vec<Subnet>>;

    fn common(&self) -> Common<'_> {
        common!(self)
    }

    fn own(&self, subnets: &Self::Around, _is_operator: bool) -> Value {
        let subnets = subnets.get(&self.external_network_id).map(Vec::as_slice).unwrap_or_default();
        let address = &self.external_address;
        let outside = json!({
            "network_id": self.external_network_id,
            "enable_snat": self.snat,
            "external_fixed_ips": [{ "subnet_id": subnet_of(subnets, address), "ip_address": address }],
        });
        json!({
            "name": self.name,
            "admin_state_up": self.admin_state_up,
            "status": "ACTIVE",
            OUTSIDE: if self.external_network_id.is_empty() { Value::Null } else { outside },
            "routes": routes(&self.routes),
            "distributed": true,
            "ha": false,
            "availability_zone_hints": [],
            "availability_zones": [ZONE],
            "flavor_id": null,
        })
    }

    async fn around(call: &Call<'_>, items: &[Self]) -> Result<Self::Around, Fault> {
        let mut subnets = Self::Around::new();
        let networks: BTreeSet<&str> =
            items.iter().map(|router| router.external_network_id.as_str()).collect();
        for network in networks.into_iter().filter(|id| !id.is_empty()) {
            let request = ListSubnetsRequest { network: network.to_owned(), ..ListSubnetsRequest::default() };
            let page = call.api.list_subnets(call.visit.request(request)).await?.into_inner();
            subnets.insert(network.to_owned(), page.subnets);
        }
        Ok(subnets)
    }

    async fn page(call: &Call<'_>, page_token: String) -> Result<Page<Self>, Fault> {
        let request = ListRoutersRequest { page_token, ..ListRoutersRequest::default() };
        let page = call.api.list_routers(call.visit.request(request)).await?.into_inner();
        Ok((page.routers, page.next_page_token))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetRouterRequest { project: String::new(), router: id };
        Ok(call.api.get_router(call.visit.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, project: String, fields: Fields) -> Result<Self, Fault> {
        let request = CreateRouterRequest { project, spec: Some(wanted(fields)?), subnets: Vec::new() };
        Ok(call.api.create_router(call.visit.request(request)).await?.into_inner())
    }

    async fn update(call: &Call<'_>, id: String, fields: Fields) -> Result<Self, Fault> {
        let request = UpdateRouterRequest {
            project: String::new(),
            router: id,
            spec: Some(wanted(fields)?),
            expected_version: call.expected,
        };
        Ok(call.api.update_router(call.visit.request(request)).await?.into_inner())
    }

    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        let request =
            DeleteRouterRequest { project: String::new(), router: id, expected_version: call.expected };
        call.api.delete_router(call.visit.request(request)).await?;
        Ok(())
    }
}
