//! Address pools: the addresses available to load balancers, and the nodes that may hold them.

use std::{net::IpAddr, ops::RangeInclusive};

use fiberlb_proto::v1::{
    self, CreateAddressPoolRequest, DeleteAddressPoolRequest, DeleteAddressPoolResponse,
    ListAddressPoolsRequest, ListAddressPoolsResponse, ListPublicAddressesRequest,
    ListPublicAddressesResponse, PublicAddress, UpdateAddressPoolRequest, address_pools_server::AddressPools,
};
use metadata_store::Version;
use photon_records::unix_ms;
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{Api, Caller};
use crate::{
    editor::EditError,
    metadata::{
        addresses::{AddressPool, Announcement},
        records::Stamp,
    },
    spec::{self, InvalidField, quoted},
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

/// Validates a request and builds the pool. The caller fills in the nodes if the request names none.
fn pool_from_request(request: &CreateAddressPoolRequest, stamp: Stamp) -> Result<AddressPool, InvalidField> {
    let first = parse_address("first_address", &request.first_address)?;
    let last = parse_address("last_address", &request.last_address)?;
    let announcement = parse_announcement(request.announcement)?;
    let interface = match (announcement, request.interface.as_str()) {
        (Announcement::Arp, interface) => validate_name("interface", interface, INTERFACE_BYTES)?,
        (Announcement::Bgp, "") => String::new(),
        (Announcement::Bgp, interface) => {
            let accepted = "nothing: addresses that are announced by BGP need no interface";
            return Err(InvalidField::new("interface", quoted(interface), accepted));
        }
    };
    let nodes = request.machines.clone();
    let pool = AddressPool { first, last, interface, machines: nodes, announcement, stamp };
    if first.is_ipv4() != last.is_ipv4() || first > last || pool.span() >= ADDRESSES_MAX {
        let accepted = format!("a range of at most {ADDRESSES_MAX} addresses starting at {first}");
        return Err(InvalidField::new("last_address", last, accepted));
    }
    Ok(pool)
}

fn pool_to_proto(name: String, pool: AddressPool, version: Version) -> v1::AddressPool {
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
    }
}

impl Api {
    /// Validates node names. Returns all live nodes if `names` is empty.
    async fn resolve_nodes(&self, names: Vec<String>) -> Result<Vec<String>, EditError> {
        if names.is_empty() {
            return Ok(self.nodes.living().await?.into_keys().collect());
        }
        let known_nodes = self.nodes.all().await?;
        match names.iter().find(|name| !known_nodes.contains_key(*name)) {
            Some(unknown) => {
                let accepted = "names of load balancer nodes; see photon node list --service lb";
                Err(InvalidField::new("machines", quoted(unknown), accepted).into())
            }
            None => Ok(names),
        }
    }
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
        // In a BGP pool, an empty list means all nodes, including those that join later.
        if pool.announcement == Announcement::Arp || !pool.machines.is_empty() {
            pool.machines = self.resolve_nodes(pool.machines).await?;
        }
        let version = self.editor.add_address_pool(&name, &pool).await?;
        Ok(Response::new(pool_to_proto(name, pool, version)))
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
        Caller::admit(&request, Action::Read)?;
        let (version, pools) = self.editor.address_pools().await.map_err(EditError::from)?;
        let pools = pools.pools.into_iter().map(|(name, pool)| pool_to_proto(name, pool, version));
        Ok(Response::new(ListAddressPoolsResponse { address_pools: pools.collect() }))
    }

    async fn update_address_pool(
        &self,
        request: Request<UpdateAddressPoolRequest>,
    ) -> Result<Response<v1::AddressPool>, Status> {
        let caller = Caller::admit_operator(&request, Action::Write)?;
        let UpdateAddressPoolRequest { name, machines: nodes } = request.into_inner();
        let has_explicit_nodes = !nodes.is_empty();
        let nodes = self.resolve_nodes(nodes).await?;
        let updated_by = caller.author().name;
        let change = |pool: &mut AddressPool| {
            pool.machines = match pool.announcement {
                Announcement::Bgp if !has_explicit_nodes => Vec::new(),
                _ => nodes.clone(),
            };
            pool.stamp.updated_unix_ms = unix_ms();
            pool.stamp.updated_by.clone_from(&updated_by);
        };
        self.editor.change_address_pool(&name, change).await?;
        let (version, mut pools) = self.editor.address_pools().await.map_err(EditError::from)?;
        let pool = pools.pools.remove(&name);
        let pool = pool.ok_or_else(|| Status::aborted("the address pool was deleted concurrently"))?;
        Ok(Response::new(pool_to_proto(name, pool, version)))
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
