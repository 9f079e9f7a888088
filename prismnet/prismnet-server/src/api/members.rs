//! Resolves how nodes reach a port or an address in a subnet, for load balancers and tunnels.
//!
//! All projects' load balancers use the same source addresses, so in a shared network a project may target
//! only its own ports.

use std::{net::IpAddr, time::Duration};

use metadata_store::Version;
use photon_records::read;
use photon_runtime::advice::Fix;
use prismnet_proto::v1::{MemberQuery, ResolvedMember};
use tonic::{Code, Status};
use uuid::Uuid;

use super::explanations::fix_to_proto;
use super::{Api, Caller, ResourceRef, explanations::parse_traffic};
use crate::{
    access::Access,
    editor::{AttachHosts, EditError, Stored},
    metadata::{
        keys::{self, Kind},
        records::{FixedAddress, NetworkRecord, OwnerRecord, PortRecord},
    },
    plan::hosts,
    spec,
    why::{Outcome, QueryEndpoint, ReachabilityQuery, TenantView, Traffic},
};

const QUERIES_MAX: usize = 1_000;
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the address of a LAN port whose guest has no lease, in 198.18.0.0/16 (RFC 2544). Its member is then
/// unhealthy, instead of being removed from its pool.
pub(super) fn placeholder_address(port: Uuid) -> IpAddr {
    let [.., high, low] = port.into_bytes();
    IpAddr::from([198, 18, high, low])
}

/// What to do about a member's network if the nodes are not attached to it yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attachment {
    Create,
    Skip,
}

impl Api {
    /// Waits up to [`APPLY_TIMEOUT`] for the nodes to apply a change.
    pub(super) async fn wait_until_applied(&self, version: Version) {
        // A timeout is harmless: a lagging node only fails its first health checks.
        drop(self.nodes.wait_for(version, APPLY_TIMEOUT).await);
    }

    pub(super) async fn resolve_all(
        &self,
        caller: &Caller,
        queries: &[MemberQuery],
        attachment: Attachment,
    ) -> Result<Vec<ResolvedMember>, Status> {
        spec::validate_len("members", queries, QUERIES_MAX).map_err(EditError::from)?;
        let view = match queries.iter().any(|query| query.protocol != 0) {
            true => Some(self.tenant_view(caller, caller.project().to_owned()).await?),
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
            members.push(match self.resolve(caller, query, &access, attachment).await {
                Ok(member) => {
                    match view.as_ref().zip(parse_traffic(query.protocol, query.protocol_port).ok()) {
                        Some((view, traffic)) => {
                            let blocker = self.find_blocker(view, caller.project(), &member, traffic).await?;
                            let (blocked_by, fix) = blocker.unwrap_or_default();
                            ResolvedMember { blocked_by, fix: fix.map(fix_to_proto), ..member }
                        }
                        None => member,
                    }
                }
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
        self.mark_own_listeners(caller, queries, &mut members).await?;
        Ok(members)
    }

    async fn resolve(
        &self,
        caller: &Caller,
        query: &MemberQuery,
        access: &Access,
        attachment: Attachment,
    ) -> Result<ResolvedMember, Status> {
        if !query.port.is_empty() {
            let port_ref = self.find(caller, "", Kind::Port, &query.port).await?;
            return self.resolve_port(&port_ref, caller, query.address.parse().ok(), attachment).await;
        }
        let address = spec::parse_address("address", &query.address).map_err(EditError::from)?;
        if query.subnet.is_empty() {
            return self.resolve_external(caller, address, access).await;
        }
        let subnet = self.find_subnet(caller, "", &query.subnet).await?;
        if !subnet.record.cidr.contains(&address) {
            return Err(Status::not_found(format!(
                "{address} is not in subnet {}, which is {}",
                query.subnet, subnet.record.cidr
            )));
        }
        let network: Stored<NetworkRecord> =
            self.get_from_any_project(Kind::Network, &subnet.project, subnet.record.network).await?;
        if network.record.physical.is_some() {
            return self.resolve_external(caller, address, &Access::default()).await;
        }
        if !network.record.is_open() {
            return self.resolve_in_overlay(caller, &network, subnet.id, address, attachment).await;
        }
        let visible_owner =
            self.address_owner(subnet.id, address).await?.filter(|owner| caller.sees(&owner.project));
        let OwnerRecord { project, id } = visible_owner.ok_or_else(|| {
            Status::invalid_argument(format!("no port of the project has {address} in that shared network"))
        })?;
        self.resolve_port(&ResourceRef { project, id }, caller, Some(address), attachment).await
    }

    /// Resolves a port to its `preferred` address if it has it, and otherwise to its first address, IPv4
    /// before IPv6.
    pub(super) async fn resolve_port(
        &self,
        port_ref: &ResourceRef,
        caller: &Caller,
        preferred: Option<IpAddr>,
        attachment: Attachment,
    ) -> Result<ResolvedMember, Status> {
        let port = self.editor.object::<PortRecord>(Kind::Port, &port_ref.project, port_ref.id).await?.record;
        let fixed_ip = port
            .addresses
            .iter()
            .min_by_key(|fixed_ip| (Some(fixed_ip.address) != preferred, fixed_ip.address.is_ipv6()));
        let network: Stored<NetworkRecord> =
            self.get_from_any_project(Kind::Network, &port_ref.project, port.network).await?;
        let placeholder = FixedAddress { subnet: network.id, address: placeholder_address(port_ref.id) };
        let fixed_ip = match network.record.lan {
            Some(_) => fixed_ip.filter(|fixed_ip| fixed_ip.address.is_ipv4()).unwrap_or(&placeholder),
            None => fixed_ip.ok_or_else(|| Status::invalid_argument("the port has no address"))?,
        };
        let member =
            self.resolve_in_overlay(caller, &network, fixed_ip.subnet, fixed_ip.address, attachment).await?;
        Ok(ResolvedMember {
            port_id: port_ref.id.to_string(),
            name: port.name,
            device_id: port.device_id,
            ..member
        })
    }

    /// Resolves an address that the nodes reach by their own routes. Rejects it if it is closed, or if
    /// another project owns it on a physical network.
    async fn resolve_external(
        &self,
        caller: &Caller,
        address: IpAddr,
        access: &Access,
    ) -> Result<ResolvedMember, Status> {
        let mut is_allowed =
            !access.is_closed(address, true) || access.allows(caller.project(), address, None);
        for network in self.editor.physical_networks().await.map_err(EditError::from)? {
            for subnet in self.editor.subnet_ids(network).await.map_err(EditError::from)? {
                let Some(owner) = self.address_owner(subnet, address).await? else { continue };
                // The project's own external address, which a node may reach by another interface.
                is_allowed |= !access.is_closed(address, false);
                if !caller.sees(&owner.project) {
                    return Err(Status::invalid_argument(format!("{address} belongs to another project")));
                }
            }
        }
        if !is_allowed {
            let fix = format!(
                "photon net access allow {address} --project {}",
                self.projects.name(caller.project())
            );
            return Err(Status::invalid_argument(format!(
                "{address} is closed to projects; an operator opens it with: {fix}"
            )));
        }
        Ok(ResolvedMember { address: address.to_string(), ..ResolvedMember::default() })
    }

    async fn address_owner(&self, subnet: Uuid, address: IpAddr) -> Result<Option<OwnerRecord>, EditError> {
        let entry = read(self.editor.store(), &keys::address(subnet, address)).await?;
        Ok(entry.map(|(_, owner)| owner))
    }

    /// Resolves an address in an overlay network.
    async fn resolve_in_overlay(
        &self,
        caller: &Caller,
        network: &Stored<NetworkRecord>,
        subnet: Uuid,
        address: IpAddr,
        attachment: Attachment,
    ) -> Result<ResolvedMember, Status> {
        if address.is_ipv6() || !photon_addresses::link::is_routable(address) {
            return Err(Status::invalid_argument(format!(
                "nodes reach guests only at routable IPv4 addresses, and not at {address}"
            )));
        }
        if !network.record.has_hosts && attachment == Attachment::Create {
            let ((), version) =
                self.editor.edit(&network.project, &caller.author(), &AttachHosts(network.id)).await?;
            self.wait_until_applied(version).await;
        }
        let address = address.to_string();
        let subnet_id = subnet.to_string();
        Ok(ResolvedMember {
            address,
            subnet_id,
            interface: hosts::interface_index(network.record.vni),
            ..ResolvedMember::default()
        })
    }

    /// If traffic from the nodes to a member is blocked, returns a message with the cause, and its fix.
    pub(super) async fn find_blocker(
        &self,
        view: &TenantView,
        project: &str,
        member: &ResolvedMember,
        traffic: Traffic,
    ) -> Result<Option<(String, Option<Fix>)>, EditError> {
        let Some((subnet, address)) = member.subnet_id.parse().ok().zip(member.address.parse().ok()) else {
            return Ok(None);
        };
        let Some(owner) = self.address_owner(subnet, address).await? else { return Ok(None) };
        let diagnosis = view
            .diagnose(&ReachabilityQuery {
                from: QueryEndpoint::Host,
                to: QueryEndpoint::Port(owner.id),
                traffic,
            })
            .ok();
        Ok(diagnosis.filter(|diagnosis| diagnosis.outcome == Outcome::Stopped).and_then(|diagnosis| {
            let cause = &diagnosis.steps.last()?.message;
            let message = match &diagnosis.fix {
                Some(fix) => {
                    format!("{cause}; to change that: {fix} --project {}", self.projects.name(project))
                }
                None => cause.clone(),
            };
            Some((message, diagnosis.fix))
        }))
    }
}
