//! Address pools: which addresses load balancers may get, and on which machines.

use std::{net::IpAddr, ops::RangeInclusive};

use fiberlb_proto::v1::{
    self, CreateAddressPoolRequest, DeleteAddressPoolRequest, DeleteAddressPoolResponse,
    ListAddressPoolsRequest, ListAddressPoolsResponse, UpdateAddressPoolRequest,
    address_pools_server::AddressPools,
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
    spec::{Invalid, quoted},
};

const NAME_BYTES: RangeInclusive<usize> = 1..=63;
/// What Linux takes (`IFNAMSIZ`).
const INTERFACE_BYTES: RangeInclusive<usize> = 1..=15;
const ADDRESSES_MAX: u128 = 65_536;

fn named(field: &str, text: &str, bytes: RangeInclusive<usize>) -> Result<String, Invalid> {
    let is_char = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    if bytes.contains(&text.len()) && text.bytes().all(is_char) {
        return Ok(text.to_owned());
    }
    let accepted = format!("1 to {} letters, digits, '.', '_' and '-'", bytes.end());
    Err(Invalid::new(field, quoted(text), accepted))
}

fn address(field: &str, text: &str) -> Result<IpAddr, Invalid> {
    let is_one =
        |address: &IpAddr| !address.is_unspecified() && !address.is_multicast() && !address.is_loopback();
    let address = text.parse().ok().map(|address: IpAddr| address.to_canonical()).filter(is_one);
    address.ok_or_else(|| Invalid::new(field, quoted(text), "an IP address, such as 10.0.0.200"))
}

fn announcement(wanted: i32) -> Result<Announcement, Invalid> {
    match v1::AddressAnnouncement::try_from(wanted) {
        Ok(v1::AddressAnnouncement::Unspecified | v1::AddressAnnouncement::Arp) => Ok(Announcement::Arp),
        Ok(v1::AddressAnnouncement::Bgp) => Ok(Announcement::Bgp),
        Err(_) => Err(Invalid::new("announcement", wanted, "ARP or BGP")),
    }
}

/// Checks what is asked for; the machines are filled in where none are named.
fn pool(request: &CreateAddressPoolRequest, stamp: Stamp) -> Result<AddressPool, Invalid> {
    let first = address("first_address", &request.first_address)?;
    let last = address("last_address", &request.last_address)?;
    let announcement = announcement(request.announcement)?;
    let interface = match (announcement, request.interface.as_str()) {
        (Announcement::Arp, interface) => named("interface", interface, INTERFACE_BYTES)?,
        (Announcement::Bgp, "") => String::new(),
        (Announcement::Bgp, interface) => {
            let accepted = "nothing: addresses that are announced by BGP need no interface";
            return Err(Invalid::new("interface", quoted(interface), accepted));
        }
    };
    let machines = request.machines.clone();
    let pool = AddressPool { first, last, interface, machines, announcement, stamp };
    if first.is_ipv4() != last.is_ipv4() || first > last || pool.span() >= ADDRESSES_MAX {
        let accepted = format!("a range of at most {ADDRESSES_MAX} addresses starting at {first}");
        return Err(Invalid::new("last_address", last, accepted));
    }
    Ok(pool)
}

fn shown(name: String, pool: AddressPool, version: Version) -> v1::AddressPool {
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
    /// Those that are named, or else all that live.
    async fn holders(&self, named: Vec<String>) -> Result<Vec<String>, EditError> {
        if named.is_empty() {
            return Ok(self.machines.living().await?.into_keys().collect());
        }
        let known = self.machines.all().await?;
        match named.iter().find(|name| !known.contains_key(*name)) {
            Some(unknown) => {
                let accepted = "names of load balancer nodes; see photon lb machine list";
                Err(Invalid::new("machines", quoted(unknown), accepted).into())
            }
            None => Ok(named),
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
        let name = named("name", &request.name, NAME_BYTES).map_err(EditError::from)?;
        let mut pool = pool(&request, stamp).map_err(EditError::from)?;
        // Without names, BGP is for all machines that there will ever be.
        if pool.announcement == Announcement::Arp || !pool.machines.is_empty() {
            pool.machines = self.holders(pool.machines).await?;
        }
        let version = self.editor.add_address_pool(&name, &pool).await?;
        Ok(Response::new(shown(name, pool, version)))
    }

    async fn list_address_pools(
        &self,
        request: Request<ListAddressPoolsRequest>,
    ) -> Result<Response<ListAddressPoolsResponse>, Status> {
        Caller::admit(&request, Action::Read)?;
        let (version, pools) = self.editor.address_pools().await.map_err(EditError::from)?;
        let pools = pools.pools.into_iter().map(|(name, pool)| shown(name, pool, version));
        Ok(Response::new(ListAddressPoolsResponse { address_pools: pools.collect() }))
    }

    async fn update_address_pool(
        &self,
        request: Request<UpdateAddressPoolRequest>,
    ) -> Result<Response<v1::AddressPool>, Status> {
        let caller = Caller::admit_operator(&request, Action::Write)?;
        let UpdateAddressPoolRequest { name, machines } = request.into_inner();
        let are_named = !machines.is_empty();
        let (machines, updated_by) = (self.holders(machines).await?, caller.author().name);
        let change = |pool: &mut AddressPool| {
            pool.machines = match pool.announcement {
                Announcement::Bgp if !are_named => Vec::new(),
                _ => machines.clone(),
            };
            pool.stamp.updated_unix_ms = unix_ms();
            pool.stamp.updated_by.clone_from(&updated_by);
        };
        self.editor.change_address_pool(&name, change).await?;
        let (version, mut pools) = self.editor.address_pools().await.map_err(EditError::from)?;
        let pool = pools.pools.remove(&name);
        let pool = pool.ok_or_else(|| Status::aborted("the address pool was deleted concurrently"))?;
        Ok(Response::new(shown(name, pool, version)))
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
