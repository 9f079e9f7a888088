//! Neutron's `/subnets` endpoints.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::StatusCode;
use prismnet_proto::v1::{
    AddressRange, AddressRanges, CreateSubnetRequest, DeleteSubnetRequest, GetSubnetRequest, Ipv6Mode,
    ListSubnetsRequest, Network, Route, Routes, Subnet, SubnetSpec, Texts, UpdateSubnetRequest,
    subnets_server::Subnets as _,
};
use serde_json::{Value, json};

use super::{
    fault::Fault,
    fields::Fields,
    ports,
    resource::{Call, Page, Resource},
    views::{Common, common, null_if_empty, routes},
};

const RA_MODE: &str = "ipv6_ra_mode";
const ADDRESS_MODE: &str = "ipv6_address_mode";
const POOLS: &str = "allocation_pools";
/// Neutron's names for the IPv6 addressing modes.
const MODES: [(&str, Ipv6Mode); 3] = [
    ("dhcpv6-stateful", Ipv6Mode::Stateful),
    ("dhcpv6-stateless", Ipv6Mode::Stateless),
    ("slaac", Ipv6Mode::Slaac),
];

pub(super) type NetworksById = BTreeMap<String, Network>;

/// Parses a subnet's attributes. The caller handles the network.
fn parse_spec(mut fields: Fields) -> Result<SubnetSpec, Fault> {
    let cidr = fields.text("cidr")?.unwrap_or_default();
    let version = fields.number::<u8>("ip_version", 4)?;
    let cidr_version = if cidr.contains(':') { 6 } else { 4 };
    if let Some(version) = version.filter(|version| !cidr.is_empty() && *version != cidr_version) {
        return Err(Fault::invalid_value(
            "ip_version",
            &version.to_string(),
            &format!("The CIDR has IP version {cidr_version}."),
        ));
    }
    let spec = SubnetSpec {
        routed: None,
        name: fields.text("name")?,
        description: fields.text("description")?,
        cidr,
        gateway: fields.text("gateway_ip")?,
        allocation_ranges: parse_allocation_pools(&mut fields)?,
        dhcp: fields.flag("enable_dhcp")?,
        dns_servers: fields.texts("dns_nameservers")?.map(|texts| Texts { texts }),
        host_routes: parse_routes(&mut fields, "host_routes")?,
        ipv6_mode: parse_ipv6_mode(&mut fields)?.into(),
        notes: fields.notes(&[])?,
    };
    fields.end().map(|()| spec)
}

fn parse_allocation_pools(fields: &mut Fields) -> Result<Option<AddressRanges>, Fault> {
    if fields.ensure_present(POOLS).is_err() {
        // `null` selects the default pools, like an omitted field.
        fields.take(POOLS);
        return Ok(None);
    }
    let mut ranges = Vec::new();
    for mut pool in fields.list(POOLS, "allocation_pool")? {
        ranges.push(AddressRange { first: pool.required_text("start")?, last: pool.required_text("end")? });
        pool.end()?;
    }
    Ok(Some(AddressRanges { ranges }))
}

/// Parses the routes in the field `name`. Treats `null` as an empty list.
pub(super) fn parse_routes(fields: &mut Fields, name: &str) -> Result<Option<Routes>, Fault> {
    let Some(value) = fields.take(name) else { return Ok(None) };
    fields.set(name, value);
    let mut routes = Vec::new();
    for mut route in fields.list(name, "route")? {
        routes.push(Route {
            destination: route.required_text("destination")?,
            next_hop: route.required_text("nexthop")?,
        });
        route.end()?;
    }
    Ok(Some(Routes { routes }))
}

/// Merges Neutron's router advertisement mode and address mode into PrismNET's single mode. They must agree
/// if both are set.
fn parse_ipv6_mode(fields: &mut Fields) -> Result<Ipv6Mode, Fault> {
    let read = |name: &str, value: Option<String>| {
        let Some(value) = value else { return Ok(None) };
        let parsed = MODES.iter().find(|(label, _)| *label == value).map(|(_, mode)| *mode);
        let accepted = format!("It has to be one of: {}", MODES.map(|(label, _)| label).join(", "));
        parsed.map(Some).ok_or_else(|| Fault::invalid_value(name, &value, &accepted))
    };
    let ra_mode = fields.non_empty_text(RA_MODE)?;
    let address_mode = fields.non_empty_text(ADDRESS_MODE)?;
    match (read(RA_MODE, ra_mode)?, read(ADDRESS_MODE, address_mode)?) {
        (Some(ra_mode), Some(address_mode)) if ra_mode != address_mode => Err(Fault::invalid(format!(
            "Invalid input for operation: {RA_MODE} and {ADDRESS_MODE} have to be the same."
        ))),
        (ra_mode, address_mode) => Ok(ra_mode.or(address_mode).unwrap_or_default()),
    }
}

impl Call<'_> {
    /// Loads the networks with these IDs, omitting any that are no longer visible to the caller.
    pub(super) async fn networks(&self, ids: BTreeSet<&str>) -> Result<NetworksById, Fault> {
        let mut remaining = ids.iter();
        let networks = match (remaining.next(), remaining.next()) {
            (None, _) => Vec::new(),
            (Some(only), None) => match Network::find(self, (*only).to_owned()).await {
                Err(fault) if fault.has_status(StatusCode::NOT_FOUND) => Vec::new(),
                result => vec![result?],
            },
            _ => self.list_all::<Network>().await?,
        };
        Ok(networks.into_iter().map(|network| (network.id.clone(), network)).collect())
    }
}

async fn remove(call: &Call<'_>, subnet: String) -> Result<(), Fault> {
    let request =
        DeleteSubnetRequest { project: String::new(), subnet, expected_version: call.expected_version };
    call.api.delete_subnet(call.context.request(request)).await?;
    Ok(())
}

impl Resource for Subnet {
    const SINGULAR: &'static str = "subnet";
    const PLURAL: &'static str = "subnets";
    const NOT_FOUND: &'static str = "SubnetNotFound";
    type Related = NetworksById;

    fn common(&self) -> Common<'_> {
        common!(self)
    }

    fn attributes(&self, networks: &NetworksById, _is_operator: bool) -> Value {
        let network = networks.get(&self.network_id);
        let range = |range: &AddressRange| json!({ "start": range.first, "end": range.last });
        let mode = MODES.iter().find(|(_, mode)| *mode == self.ipv6_mode()).map(|(label, _)| *label);
        json!({
            "name": self.name,
            "network_id": self.network_id,
            "ip_version": if self.cidr.contains(':') { 6 } else { 4 },
            "cidr": self.cidr,
            "gateway_ip": null_if_empty(&self.gateway),
            POOLS: self.allocation_ranges.iter().map(range).collect::<Vec<_>>(),
            "enable_dhcp": self.dhcp,
            "dns_nameservers": self.dns_servers,
            "host_routes": routes(&self.host_routes),
            RA_MODE: mode,
            ADDRESS_MODE: mode,
            "shared": network.is_some_and(|network| network.shared),
            "router:external": network.is_some_and(|network| network.external),
            "segment_id": null,
            "service_types": [],
            "subnetpool_id": null,
        })
    }

    async fn load_related(call: &Call<'_>, items: &[Self]) -> Result<NetworksById, Fault> {
        call.networks(items.iter().map(|subnet| subnet.network_id.as_str()).collect()).await
    }

    async fn page(call: &Call<'_>, page_token: String) -> Result<Page<Self>, Fault> {
        let request = ListSubnetsRequest { page_token, ..ListSubnetsRequest::default() };
        let page = call.api.list_subnets(call.context.request(request)).await?.into_inner();
        Ok((page.subnets, page.next_page_token))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetSubnetRequest { project: String::new(), subnet: id };
        Ok(call.api.get_subnet(call.context.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, project: String, mut fields: Fields) -> Result<Self, Fault> {
        let network = fields.required_text("network_id")?;
        // A subnet belongs to its network's project, which may differ from the one that an operator's token
        // is scoped to.
        let is_operator_scope = call.context.is_operator() && project == call.context.project();
        let project = if is_operator_scope { String::new() } else { project };
        let request = CreateSubnetRequest { project, network, spec: Some(parse_spec(fields)?) };
        Ok(call.api.create_subnet(call.context.request(request)).await?.into_inner())
    }

    async fn update(call: &Call<'_>, id: String, fields: Fields) -> Result<Self, Fault> {
        let request = UpdateSubnetRequest {
            project: String::new(),
            subnet: id,
            spec: Some(parse_spec(fields)?),
            expected_version: call.expected_version,
        };
        Ok(call.api.update_subnet(call.context.request(request)).await?.into_inner())
    }

    /// As in Neutron, SLAAC addresses are released when their subnet is deleted.
    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        match remove(call, id.clone()).await {
            Err(fault) if fault.has_status(StatusCode::CONFLICT) => {
                let subnet = Self::find(call, id.clone()).await?;
                if !matches!(subnet.ipv6_mode(), Ipv6Mode::Slaac | Ipv6Mode::Stateless) {
                    return Err(fault);
                }
                ports::release_subnet_addresses(call, &subnet).await?;
                remove(call, id).await
            }
            result => result,
        }
    }
}
