//! `/subnets`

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
    views::{Common, common, routes, said},
};

const ANNOUNCED: &str = "ipv6_ra_mode";
const GIVEN: &str = "ipv6_address_mode";
const POOLS: &str = "allocation_pools";
/// How guests get addresses of IPv6, in Neutron's words.
const MODES: [(&str, Ipv6Mode); 3] = [
    ("dhcpv6-stateful", Ipv6Mode::Stateful),
    ("dhcpv6-stateless", Ipv6Mode::Stateless),
    ("slaac", Ipv6Mode::Slaac),
];

/// The networks of subnets, by their ids.
pub(super) type NetworksById = BTreeMap<String, Network>;

/// Reads what a client wants of a subnet. Its network is somewhere else.
fn wanted(mut fields: Fields) -> Result<SubnetSpec, Fault> {
    let cidr = fields.text("cidr")?.unwrap_or_default();
    let version = fields.number::<u8>("ip_version", 4)?;
    let found = if cidr.contains(':') { 6 } else { 4 };
    if let Some(version) = version.filter(|version| !cidr.is_empty() && *version != found) {
        return Err(Fault::value("ip_version", &version.to_string(), &format!("The subnet's is {found}.")));
    }
    let spec = SubnetSpec {
        name: fields.text("name")?,
        description: fields.text("description")?,
        cidr,
        gateway: fields.text("gateway_ip")?,
        allocation_ranges: ranges(&mut fields)?,
        dhcp: fields.flag("enable_dhcp")?,
        dns_servers: fields.texts("dns_nameservers")?.map(|texts| Texts { texts }),
        host_routes: wanted_routes(&mut fields, "host_routes")?,
        ipv6_mode: mode(&mut fields)?.into(),
        notes: fields.notes(&[])?,
    };
    fields.end().map(|()| spec)
}

fn ranges(fields: &mut Fields) -> Result<Option<AddressRanges>, Fault> {
    if fields.is_told(POOLS).is_err() {
        // Null asks for the usual ones, as nothing does.
        fields.take(POOLS);
        return Ok(None);
    }
    let mut ranges = Vec::new();
    for mut pool in fields.list(POOLS, "allocation_pool")? {
        ranges.push(AddressRange { first: pool.needed("start")?, last: pool.needed("end")? });
        pool.end()?;
    }
    Ok(Some(AddressRanges { ranges }))
}

/// Routes in a field; null stands for none.
pub(super) fn wanted_routes(fields: &mut Fields, name: &str) -> Result<Option<Routes>, Fault> {
    let Some(told) = fields.take(name) else { return Ok(None) };
    fields.set(name, told);
    let mut routes = Vec::new();
    for mut route in fields.list(name, "route")? {
        routes.push(Route { destination: route.needed("destination")?, next_hop: route.needed("nexthop")? });
        route.end()?;
    }
    Ok(Some(Routes { routes }))
}

/// Neutron has two fields for what is one thing here: what guests are told, and how they get what they were told.
fn mode(fields: &mut Fields) -> Result<Ipv6Mode, Fault> {
    let read = |name: &str, told: Option<String>| {
        let Some(told) = told else { return Ok(None) };
        let known = MODES.iter().find(|(word, _)| *word == told).map(|(_, mode)| *mode);
        let accepted = format!("It has to be one of: {}", MODES.map(|(word, _)| word).join(", "));
        known.map(Some).ok_or_else(|| Fault::value(name, &told, &accepted))
    };
    let (announced, given) = (fields.said(ANNOUNCED)?, fields.said(GIVEN)?);
    match (read(ANNOUNCED, announced)?, read(GIVEN, given)?) {
        (Some(announced), Some(given)) if announced != given => Err(Fault::invalid(format!(
            "Invalid input for operation: {ANNOUNCED} and {GIVEN} have to be the same."
        ))),
        (announced, given) => Ok(announced.or(given).unwrap_or_default()),
    }
}

impl Call<'_> {
    /// The networks with these ids, but for those that the caller may not know of any more.
    pub(super) async fn networks(&self, ids: BTreeSet<&str>) -> Result<NetworksById, Fault> {
        let mut all = ids.iter();
        let networks = match (all.next(), all.next()) {
            (None, _) => Vec::new(),
            (Some(only), None) => match Network::find(self, (*only).to_owned()).await {
                Err(fault) if fault.is(StatusCode::NOT_FOUND) => Vec::new(),
                found => vec![found?],
            },
            _ => self.all::<Network>().await?,
        };
        Ok(networks.into_iter().map(|network| (network.id.clone(), network)).collect())
    }
}

async fn remove(call: &Call<'_>, subnet: String) -> Result<(), Fault> {
    let request = DeleteSubnetRequest { project: String::new(), subnet, expected_version: call.expected };
    call.api.delete_subnet(call.visit.request(request)).await?;
    Ok(())
}

impl Resource for Subnet {
    const ONE: &'static str = "subnet";
    const ALL: &'static str = "subnets";
    const MISSING: &'static str = "SubnetNotFound";
    type Around = NetworksById;

    fn common(&self) -> Common<'_> {
        common!(self)
    }

    fn own(&self, networks: &NetworksById, _is_operator: bool) -> Value {
        let network = networks.get(&self.network_id);
        let range = |range: &AddressRange| json!({ "start": range.first, "end": range.last });
        let mode = MODES.iter().find(|(_, mode)| *mode == self.ipv6_mode()).map(|(word, _)| *word);
        json!({
            "name": self.name,
            "network_id": self.network_id,
            "ip_version": if self.cidr.contains(':') { 6 } else { 4 },
            "cidr": self.cidr,
            "gateway_ip": said(&self.gateway),
            POOLS: self.allocation_ranges.iter().map(range).collect::<Vec<_>>(),
            "enable_dhcp": self.dhcp,
            "dns_nameservers": self.dns_servers,
            "host_routes": routes(&self.host_routes),
            ANNOUNCED: mode,
            GIVEN: mode,
            "shared": network.is_some_and(|network| network.shared),
            "router:external": network.is_some_and(|network| network.external),
            "segment_id": null,
            "service_types": [],
            "subnetpool_id": null,
        })
    }

    async fn around(call: &Call<'_>, items: &[Self]) -> Result<NetworksById, Fault> {
        call.networks(items.iter().map(|subnet| subnet.network_id.as_str()).collect()).await
    }

    async fn page(call: &Call<'_>, page_token: String) -> Result<Page<Self>, Fault> {
        let request = ListSubnetsRequest { page_token, ..ListSubnetsRequest::default() };
        let page = call.api.list_subnets(call.visit.request(request)).await?.into_inner();
        Ok((page.subnets, page.next_page_token))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetSubnetRequest { project: String::new(), subnet: id };
        Ok(call.api.get_subnet(call.visit.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, project: String, mut fields: Fields) -> Result<Self, Fault> {
        let network = fields.needed("network_id")?;
        // It belongs to the project of its network, which operators need not have chosen.
        let is_chosen = call.visit.is_operator() && project == call.visit.project();
        let project = if is_chosen { String::new() } else { project };
        let request = CreateSubnetRequest { project, network, spec: Some(wanted(fields)?) };
        Ok(call.api.create_subnet(call.visit.request(request)).await?.into_inner())
    }

    async fn update(call: &Call<'_>, id: String, fields: Fields) -> Result<Self, Fault> {
        let request = UpdateSubnetRequest {
            project: String::new(),
            subnet: id,
            spec: Some(wanted(fields)?),
            expected_version: call.expected,
        };
        Ok(call.api.update_subnet(call.visit.request(request)).await?.into_inner())
    }

    /// As in Neutron, addresses that guests have made themselves go with their subnet.
    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        match remove(call, id.clone()).await {
            Err(fault) if fault.is(StatusCode::CONFLICT) => {
                let subnet = Self::find(call, id.clone()).await?;
                if !matches!(subnet.ipv6_mode(), Ipv6Mode::Slaac | Ipv6Mode::Stateless) {
                    return Err(fault);
                }
                ports::clear_out(call, &subnet).await?;
                remove(call, id).await
            }
            removed => removed,
        }
    }
}
