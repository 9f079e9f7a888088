//! Finds how nodes reach a port or an address in a subnet, for load balancers and tunnels.
//!
//! All projects' load balancers send from the same addresses. So in a shared network, a project reaches only its own ports this way.

use std::{net::IpAddr, time::Duration};

use metadata_store::Version;
use photon_records::read;
use prismnet_proto::v1::{MemberQuery, ResolvedMember};
use tonic::{Code, Status};
use uuid::Uuid;

use super::{Api, Caller, Place, explanations::traffic};
use crate::{
    access::Access,
    editor::{AttachHosts, EditError, Stored},
    metadata::{
        keys::{self, Kind},
        records::{NetworkRecord, OwnerRecord, PortRecord},
    },
    plan::hosts,
    spec,
    why::{End, Outcome, Question, TenantView, Traffic},
};

const QUERIES_MAX: usize = 1_000;
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);

impl Api {
    /// Gives the nodes a moment to apply a change.
    pub(super) async fn until_applied(&self, version: Version) {
        // A node that is late fails its first health checks, and nothing else.
        drop(self.machines.wait_for(version, APPLY_TIMEOUT).await);
    }

    pub(super) async fn resolve_all(
        &self,
        caller: &Caller,
        queries: &[MemberQuery],
    ) -> Result<Vec<ResolvedMember>, Status> {
        spec::at_most("members", queries, QUERIES_MAX).map_err(EditError::from)?;
        let sight = match queries.iter().any(|query| query.protocol != 0) {
            true => Some(self.sight(caller, caller.project().to_owned()).await?),
            false => None,
        };
        let mut access = Access::default();
        if queries.iter().any(|query| query.port.is_empty() && query.subnet.is_empty()) {
            let (version, state) = self.editor.access().await.map_err(EditError::from)?;
            // Without a stored policy, load balancers from before an upgrade keep their members.
            if version != Version::ABSENT {
                access = Access::new(&state);
            }
        }
        let mut members = Vec::new();
        for query in queries {
            members.push(match self.resolve(caller, query, &access).await {
                Ok(member) => match sight.as_ref().zip(traffic(query.protocol, query.protocol_port).ok()) {
                    Some((sight, traffic)) => ResolvedMember {
                        blocked_by: self.blocker(sight, &member, traffic).await?.unwrap_or_default(),
                        ..member
                    },
                    None => member,
                },
                Err(status) if matches!(status.code(), Code::NotFound | Code::InvalidArgument) => {
                    ResolvedMember {
                        error: status.message().to_owned(),
                        is_missing: status.code() == Code::NotFound,
                        ..ResolvedMember::default()
                    }
                }
                Err(status) => return Err(status),
            });
        }
        Ok(members)
    }

    async fn resolve(
        &self,
        caller: &Caller,
        query: &MemberQuery,
        access: &Access,
    ) -> Result<ResolvedMember, Status> {
        if !query.port.is_empty() {
            return self
                .resolve_port(
                    &self.find(caller, "", Kind::Port, &query.port).await?,
                    caller,
                    query.address.parse().ok(),
                )
                .await;
        }
        let address = spec::address("address", &query.address).map_err(EditError::from)?;
        if query.subnet.is_empty() {
            return self.resolve_outside(caller, address, access).await;
        }
        let subnet = self.subnet(caller, "", &query.subnet).await?;
        if !subnet.record.cidr.contains(&address) {
            return Err(Status::not_found(format!(
                "{address} is not in subnet {}, which is {}",
                query.subnet, subnet.record.cidr
            )));
        }
        let network: Stored<NetworkRecord> =
            self.anywhere(Kind::Network, &subnet.project, subnet.record.network).await?;
        if network.record.physical.is_some() {
            return self.resolve_outside(caller, address, &Access::default()).await;
        }
        if !network.record.is_open() {
            return self.attached(caller, &network, subnet.id, address).await;
        }
        let own = self.holder(subnet.id, address).await?.filter(|owner| caller.sees(&owner.project));
        let OwnerRecord { project, id } = own.ok_or_else(|| {
            Status::invalid_argument(format!("no port of the project has {address} in that shared network"))
        })?;
        self.resolve_port(&Place { project, id }, caller, Some(address)).await
    }

    /// A port at the `preferred` address if it has that, or else at its first one.
    pub(super) async fn resolve_port(
        &self,
        place: &Place,
        caller: &Caller,
        preferred: Option<IpAddr>,
    ) -> Result<ResolvedMember, Status> {
        let port = self.editor.object::<PortRecord>(Kind::Port, &place.project, place.id).await?.record;
        let own =
            port.addresses.iter().min_by_key(|own| (Some(own.address) != preferred, own.address.is_ipv6()));
        let own = own.ok_or_else(|| Status::invalid_argument("the port has no address"))?;
        let network = self.anywhere(Kind::Network, &place.project, port.network).await?;
        let found = self.attached(caller, &network, own.subnet, own.address).await?;
        Ok(ResolvedMember { port_id: place.id.to_string(), name: port.name, ..found })
    }

    /// An address that the nodes reach by their own routes, unless another project has it on the LAN.
    async fn resolve_outside(
        &self,
        caller: &Caller,
        address: IpAddr,
        access: &Access,
    ) -> Result<ResolvedMember, Status> {
        let mut is_allowed =
            !access.is_closed(address, true) || access.allows(caller.project(), address, None);
        for network in self.editor.physical_networks().await.map_err(EditError::from)? {
            for subnet in self.editor.of_network(network).await.map_err(EditError::from)? {
                let Some(owner) = self.holder(subnet, address).await? else { continue };
                // The project's own external address, which a node may reach by another interface.
                is_allowed |= !access.is_closed(address, false);
                if !caller.sees(&owner.project) {
                    return Err(Status::invalid_argument(format!("{address} belongs to another project")));
                }
            }
        }
        if !is_allowed {
            let fix = format!("photon net access allow {address}");
            return Err(Status::invalid_argument(format!(
                "{address} is closed to projects; an operator opens it with: {fix}"
            )));
        }
        Ok(ResolvedMember { address: address.to_string(), ..ResolvedMember::default() })
    }

    async fn holder(&self, subnet: Uuid, address: IpAddr) -> Result<Option<OwnerRecord>, EditError> {
        Ok(read(self.editor.store(), &keys::address(subnet, address)).await?.map(|(_, owner)| owner))
    }

    async fn attached(
        &self,
        caller: &Caller,
        network: &Stored<NetworkRecord>,
        subnet: Uuid,
        address: IpAddr,
    ) -> Result<ResolvedMember, Status> {
        if address.is_ipv6() || !photon_addresses::link::is_routable(address) {
            return Err(Status::invalid_argument(format!(
                "nodes reach guests only at routable IPv4 addresses, and not at {address}"
            )));
        }
        if !network.record.has_hosts {
            let ((), version) =
                self.editor.edit(&network.project, &caller.author(), &AttachHosts(network.id)).await?;
            self.until_applied(version).await;
        }
        let (address, subnet_id) = (address.to_string(), subnet.to_string());
        Ok(ResolvedMember {
            address,
            subnet_id,
            interface: hosts::interface(network.record.vni),
            ..ResolvedMember::default()
        })
    }

    /// What stops traffic from the nodes to a member, and the command that changes it.
    pub(super) async fn blocker(
        &self,
        sight: &TenantView,
        member: &ResolvedMember,
        traffic: Traffic,
    ) -> Result<Option<String>, EditError> {
        let Some((subnet, address)) = member.subnet_id.parse().ok().zip(member.address.parse().ok()) else {
            return Ok(None);
        };
        let Some(owner) = self.holder(subnet, address).await? else { return Ok(None) };
        let told = sight.why(&Question { from: End::Host, to: End::Port(owner.id), traffic }).ok();
        Ok(told.filter(|told| told.outcome == Outcome::Stopped).and_then(|told| {
            let why = &told.steps.last()?.message;
            Some(if told.remedy.is_empty() {
                why.clone()
            } else {
                format!("{why}; to change that: photon net {}", told.remedy.join(" "))
            })
        }))
    }
}
