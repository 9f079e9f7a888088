//! Address pools: the addresses available to load balancers, and the nodes that may hold them.

use std::{net::IpAddr, ops::RangeInclusive};

use fiberlb_proto::v1::{
    self, ChangeAddressPoolRequest, ChangeAddressPoolResponse, CreateAddressPoolRequest,
    DeleteAddressPoolRequest, DeleteAddressPoolResponse, ListAddressPoolsRequest, ListAddressPoolsResponse,
    ListPublicAddressesRequest, ListPublicAddressesResponse, PublicAddress, UpdateAddressPoolRequest,
    address_pools_server::AddressPools,
};
use metadata_store::Version;
use photon_records::unix_ms;
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{Api, Caller, ranges::ensure_placeable};
use crate::{
    editor::EditError,
    metadata::{
        addresses::{AddressPool, Announcement},
        records::Stamp,
    },
    placement::Placement,
    spec::{self, InvalidField, quoted},
    status::NodeRecords,
};

const NAME_BYTES: RangeInclusive<usize> = 1..=63;
/// Linux's limit on interface names (`IFNAMSIZ`).
const INTERFACE_BYTES: RangeInclusive<usize> = 1..=15;
const ADDRESSES_MAX: u128 = 65_536;

fn validate_name(field: &str, text: &str, bytes: RangeInclusive<usize>) -> Result<String, InvalidField> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    if bytes.contains(&text.len()) && text.bytes().all(is_allowed) {
        return Ok(text.to_owned());
    }
    let accepted = format!("1 to {} letters, digits, '.', '_' and '-'", bytes.end());
    Err(InvalidField::new(field, quoted(text), accepted))
}

fn parse_address(field: &str, text: &str) -> Result<IpAddr, InvalidField> {
    let is_usable =
        |address: &IpAddr| !address.is_unspecified() && !address.is_multicast() && !address.is_loopback();
    let address = text.parse().ok().map(|address: IpAddr| address.to_canonical()).filter(is_usable);
    address.ok_or_else(|| InvalidField::new(field, quoted(text), "an IP address, such as 10.0.0.200"))
}

fn parse_announcement(value: i32) -> Result<Announcement, InvalidField> {
    match v1::AddressAnnouncement::try_from(value) {
        Ok(v1::AddressAnnouncement::Unspecified | v1::AddressAnnouncement::Arp) => Ok(Announcement::Arp),
        Ok(v1::AddressAnnouncement::Bgp) => Ok(Announcement::Bgp),
        Err(_) => Err(InvalidField::new("announcement", value, "ARP or BGP")),
    }
}

pub(super) fn parse_range(first: &str, last: &str) -> Result<(IpAddr, IpAddr), InvalidField> {
    let first = parse_address("first_address", first)?;
    let last = parse_address("last_address", last)?;
    if first.is_ipv4() != last.is_ipv4()
        || first > last
        || AddressPool::new(first, last).span() >= ADDRESSES_MAX
    {
        let accepted = format!("a range of at most {ADDRESSES_MAX} addresses starting at {first}");
        return Err(InvalidField::new("last_address", last, accepted));
    }
    Ok((first, last))
}

pub(super) fn parse_interface(announcement: Announcement, name: &str) -> Result<String, InvalidField> {
    match announcement {
        _ if name.is_empty() => Ok(String::new()),
        Announcement::Arp => validate_name("interface", name, INTERFACE_BYTES),
        Announcement::Bgp => {
            let accepted = "nothing: addresses that are announced by BGP need no interface";
            Err(InvalidField::new("interface", quoted(name), accepted))
        }
    }
}

fn pool_from_request(request: &CreateAddressPoolRequest, stamp: Stamp) -> Result<AddressPool, InvalidField> {
    let (first, last) = parse_range(&request.first_address, &request.last_address)?;
    let announcement = parse_announcement(request.announcement)?;
    let interface = parse_interface(announcement, &request.interface)?;
    Ok(AddressPool { interface, announcement, stamp, ..AddressPool::new(first, last) })
}

/// A new pool may take over an address that a node has besides its main one, such as a manual virtual IP.
fn ensure_no_main_address(pool: &AddressPool, nodes: &NodeRecords) -> Result<(), InvalidField> {
    for (name, node) in nodes {
        if let Some(address) = node.public_address.filter(|address| pool.contains(*address)) {
            let accepted = format!("a range without {address}, which is the address of node {name}");
            return Err(InvalidField::new("last_address", pool.last, accepted));
        }
    }
    Ok(())
}

/// With the live `nodes`, which only operators may see, the result has the pool's problems.
pub(super) fn pool_to_proto(
    name: String,
    pool: AddressPool,
    version: Version,
    nodes: Option<&NodeRecords>,
) -> v1::AddressPool {
    let placement = nodes.map(|nodes| Placement::of_pool(&name, &pool, nodes));
    let problem = placement.filter(|placement| placement.lacks_failover(&pool));
    v1::AddressPool {
        name,
        first_address: pool.first.to_string(),
        last_address: pool.last.to_string(),
        interface: pool.interface,
        machines: pool.machines,
        version: version.0,
        announcement: match pool.announcement {
            Announcement::Arp => v1::AddressAnnouncement::Arp.into(),
            Announcement::Bgp => v1::AddressAnnouncement::Bgp.into(),
        },
        problems: problem
            .iter()
            .map(|problem| format!("{}; {}", problem.shortage(), problem.fix()))
            .collect(),
    }
}

impl Api {
    pub(super) async fn validate_nodes(&self, names: &[String]) -> Result<(), EditError> {
        let known_nodes = self.nodes.all().await?;
        let Some(unknown) = names.iter().find(|name| !known_nodes.contains_key(*name)) else { return Ok(()) };
        let accepted = "names of load balancer nodes; see photon node list --service lb";
        Err(InvalidField::new("machines", quoted(unknown), accepted).into())
    }

    /// Whether all nodes are known to understand an ARP pool without a list of nodes.
    async fn can_follow_joins(&self) -> bool {
        self.editor.release_gate.require("a pool that follows joins").await.is_ok()
    }
}

/// Gives a pool the nodes that a request names, or else all nodes.
fn set_nodes(pool: &mut AddressPool, names: &[String], can_follow_joins: bool, live_nodes: &NodeRecords) {
    pool.are_nodes_chosen = !names.is_empty();
    pool.machines = if pool.are_nodes_chosen || can_follow_joins || pool.announcement == Announcement::Bgp {
        names.to_vec()
    } else {
        live_nodes.keys().cloned().collect()
    };
}

#[tonic::async_trait]
impl AddressPools for Api {
    async fn create_address_pool(
        &self,
        request: Request<CreateAddressPoolRequest>,
    ) -> Result<Response<v1::AddressPool>, Status> {
        let caller = Caller::admit_operator(&request, Action::Write)?;
        let request = request.into_inner();
        let now = unix_ms();
        let stamp = Stamp { created_unix_ms: now, updated_unix_ms: now, updated_by: caller.author().name };
        let name = validate_name("name", &request.name, NAME_BYTES).map_err(EditError::from)?;
        let mut pool = pool_from_request(&request, stamp).map_err(EditError::from)?;
        self.validate_nodes(&request.machines).await?;
        let nodes = self.nodes.living().await.map_err(EditError::from)?;
        ensure_no_main_address(&pool, &nodes).map_err(EditError::from)?;
        set_nodes(&mut pool, &request.machines, self.can_follow_joins().await, &nodes);
        if pool.announcement == Announcement::Arp && pool.interface.is_empty() {
            self.editor.release_gate.require("an address pool without an interface name").await?;
        }
        ensure_placeable(&name, None, &pool, &nodes)?;
        let version = self.editor.add_address_pool(&name, &pool).await?;
        Ok(Response::new(pool_to_proto(name, pool, version, Some(&nodes))))
    }

    async fn set_public_address(
        &self,
        request: Request<PublicAddress>,
    ) -> Result<Response<PublicAddress>, Status> {
        Caller::admit_operator(&request, Action::Admin)?;
        let entry = spec::public_address(request.get_ref()).map_err(EditError::from)?;
        self.editor.release_gate.require("a public address").await?;
        self.editor.set_public_address(&entry.address, &entry.target).await?;
        Ok(Response::new(entry))
    }

    async fn list_public_addresses(
        &self,
        request: Request<ListPublicAddressesRequest>,
    ) -> Result<Response<ListPublicAddressesResponse>, Status> {
        Caller::admit(&request, Action::Read)?;
        let (_, pools) = self.editor.address_pools().await.map_err(EditError::from)?;
        let entries = pools.public.into_iter().map(|(address, target)| PublicAddress { address, target });
        Ok(Response::new(ListPublicAddressesResponse { public_addresses: entries.collect() }))
    }

    async fn list_address_pools(
        &self,
        request: Request<ListAddressPoolsRequest>,
    ) -> Result<Response<ListAddressPoolsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let (version, pools) = self.editor.address_pools().await.map_err(EditError::from)?;
        let nodes = self.nodes.living().await.ok().filter(|_| caller.is_operator());
        let pools =
            pools.pools.into_iter().map(|(name, pool)| pool_to_proto(name, pool, version, nodes.as_ref()));
        Ok(Response::new(ListAddressPoolsResponse { address_pools: pools.collect() }))
    }

    async fn update_address_pool(
        &self,
        request: Request<UpdateAddressPoolRequest>,
    ) -> Result<Response<v1::AddressPool>, Status> {
        let caller = Caller::admit_operator(&request, Action::Write)?;
        let UpdateAddressPoolRequest { name, machines: names } = request.into_inner();
        self.validate_nodes(&names).await?;
        let nodes = self.nodes.living().await.map_err(EditError::from)?;
        let can_follow_joins = self.can_follow_joins().await;
        let updated_by = caller.author().name;
        let change = |pool: &mut AddressPool| {
            let follows_joins = can_follow_joins || pool.machines.is_empty();
            set_nodes(pool, &names, follows_joins, &nodes);
            pool.stamp.updated_unix_ms = unix_ms();
            pool.stamp.updated_by.clone_from(&updated_by);
            Ok(())
        };
        let (pool, version) = self.editor.change_address_pool(&name, change).await?;
        Ok(Response::new(pool_to_proto(name, pool, version, Some(&nodes))))
    }

    async fn change_address_pool(
        &self,
        request: Request<ChangeAddressPoolRequest>,
    ) -> Result<Response<ChangeAddressPoolResponse>, Status> {
        let caller = Caller::admit_operator(&request, Action::Write)?;
        Ok(Response::new(Box::pin(self.change_pool(&caller, request.into_inner())).await?))
    }

    async fn delete_address_pool(
        &self,
        request: Request<DeleteAddressPoolRequest>,
    ) -> Result<Response<DeleteAddressPoolResponse>, Status> {
        Caller::admit_operator(&request, Action::Write)?;
        let version = self.editor.delete_address_pool(&request.into_inner().name).await?;
        Ok(Response::new(DeleteAddressPoolResponse { version: version.0 }))
    }
}
