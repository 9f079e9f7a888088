//! Member restrictions: tenants cannot target nodes or other projects, and no load balancer can target
//! itself.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use fiberlb_proto::v1::MemberSpec;
use metadata_store::MetadataStore as _;
use prismnet_proto::v1::MemberQuery;
use uuid::Uuid;

use super::{EditError, transaction::Transaction};
use crate::{
    metadata::{
        addresses::{AddressPools, AddressRecord},
        keys::{self, Kind},
        records::{BalancerRecord, ListenerRecord, MemberRecord, NodeRecord, PortRecord},
    },
    spec::{InvalidField, Privileges},
};

impl Transaction<'_, '_> {
    async fn is_node(&mut self, address: IpAddr) -> Result<bool, EditError> {
        if self.node_addresses.is_none() {
            let mut nodes: BTreeSet<IpAddr> = photon_addresses::link::node_addresses();
            // A node has this one as soon as any guest there uses NAT.
            nodes.insert(prismnet_proto::hosts::NAT_HOST);
            let records = self.records.store().scan(keys::NODES, 0, None).await?.records;
            nodes.extend(
                records
                    .iter()
                    .filter_map(|record| record.decode().ok())
                    .flat_map(|node: NodeRecord| node.node_addresses),
            );
            self.node_addresses = Some(nodes);
        }
        Ok(address.is_loopback()
            || self.node_addresses.as_ref().is_some_and(|nodes| nodes.contains(&address)))
    }

    /// Checks that a user with `privileges` may send traffic to an address that is outside PrismNET's subnets.
    pub(super) async fn ensure_reachable(
        &mut self,
        field: &str,
        address: IpAddr,
        privileges: Privileges<'_>,
    ) -> Result<(), EditError> {
        if privileges.is_operator {
            return Ok(());
        }
        let pools: AddressPools = self.current(keys::ADDRESS_POOLS).await?.unwrap_or_default();
        let is_allowed = match pools.containing(address) {
            Some((pool, _)) => {
                let allocation = self.current::<AddressRecord>(&keys::address(pool, address)).await?;
                allocation.is_some_and(|record| {
                    record.project == self.project
                        && record.others.values().all(|other| other == self.project)
                })
            }
            None if self.is_node(address).await? => false,
            None if self.cloud.has_networks() => {
                let query = MemberQuery { address: address.to_string(), ..MemberQuery::default() };
                let refusal =
                    self.cloud.resolve(self.project, &[query]).await?.pop().unwrap_or_default().error;
                if !refusal.is_empty() {
                    let accepted = format!("an address that the project may reach, but {refusal}");
                    return Err(InvalidField::new(field, address, accepted).into());
                }
                true
            }
            None => true,
        };
        let forbidden = || {
            InvalidField::new(
                field,
                address,
                "an address that belongs neither to a node nor to another project",
            )
            .into()
        };
        is_allowed.then_some(()).ok_or_else(forbidden)
    }

    /// Checks that a user with `privileges` may use the member's monitor address, if `spec` sets one.
    pub(super) async fn ensure_monitor_allowed(
        &mut self,
        spec: &MemberSpec,
        member: &MemberRecord,
        privileges: Privileges<'_>,
    ) -> Result<(), EditError> {
        let Some(address) = member.monitor_address.filter(|_| spec.monitor_address.is_some()) else {
            return Ok(());
        };
        let Some(guest) = member.guest else {
            return self.ensure_reachable("monitor_address", address, privileges).await;
        };
        let query = MemberQuery {
            subnet: guest.subnet.to_string(),
            address: address.to_string(),
            ..MemberQuery::default()
        };
        match self
            .cloud
            .resolve(self.project, &[query])
            .await?
            .iter()
            .all(|resolution| resolution.error.is_empty())
        {
            true => Ok(()),
            false => Err(InvalidField::new(
                "monitor_address",
                address,
                "an address of the project in the member's subnet",
            )
            .into()),
        }
    }

    /// Restricts an operator's member when a project member redirects its health checks, which could
    /// otherwise reach any port of a node.
    pub(super) async fn restrict_monitor(
        &mut self,
        address: SocketAddr,
        previous: &MemberRecord,
        member: &mut MemberRecord,
    ) -> Result<(), EditError> {
        let target = member.check_address(address);
        let is_redirected = target != previous.check_address(address) && target != address;
        let is_external = member.guest.is_none() && !member.is_broken();
        if is_redirected && !self.privileges.is_operator && !member.is_restricted && is_external {
            for ip in BTreeSet::from([address.ip(), target.ip()]) {
                self.privileges.parse_member_address("monitor_address", &ip.to_string())?;
                self.ensure_reachable("monitor_address", ip, self.privileges).await?;
            }
            member.is_restricted = true;
        }
        Ok(())
    }

    /// Applies [`Self::ensure_no_loop`] to all members that this transaction has added.
    pub(super) async fn ensure_no_new_loops(&mut self, balancer: Uuid) -> Result<(), EditError> {
        for (pool, address, member) in std::mem::take(&mut self.new_members) {
            self.ensure_no_loop(balancer, pool, address, &member).await?;
        }
        Ok(())
    }

    /// Rejects a member that is a listener of its own pool. Longer loops are bounded by the project's
    /// connection limit.
    pub(super) async fn ensure_no_loop(
        &mut self,
        balancer: Uuid,
        pool: Uuid,
        address: SocketAddr,
        member: &MemberRecord,
    ) -> Result<(), EditError> {
        if self.is_loop(balancer, pool, address, member).await? {
            return Err(InvalidField::new(
                "address",
                address,
                "another server; this is the load balancer itself",
            )
            .into());
        }
        Ok(())
    }

    /// Rejects pointing a listener at a pool that already has this listener as a member.
    pub(super) async fn ensure_attached_pools_do_not_loop(&mut self) -> Result<(), EditError> {
        for (id, pool) in std::mem::take(&mut self.attached_pools) {
            let key = keys::object(Kind::Listener, self.project, id);
            let Some(listener) = self.current::<ListenerRecord>(&key).await? else { continue };
            for (address, _, member) in self.editor.members(self.project, pool).await? {
                if address.port() == listener.port
                    && self.is_loop(listener.balancer, pool, address, &member).await?
                {
                    let accepted =
                        format!("a pool without the member {address}, which is the listener itself");
                    return Err(InvalidField::new("pool", pool, accepted).into());
                }
            }
        }
        Ok(())
    }

    async fn is_loop(
        &mut self,
        balancer: Uuid,
        pool: Uuid,
        address: SocketAddr,
        member: &MemberRecord,
    ) -> Result<bool, EditError> {
        let Some(balancer_record) =
            self.current::<BalancerRecord>(&keys::object(Kind::Balancer, self.project, balancer)).await?
        else {
            return Ok(false);
        };
        let is_balancer_address = balancer_record.vip.map(|vip| vip.subnet)
            == member.guest.map(|guest| guest.subnet)
            && match balancer_record.client_address() {
                Some(vip) => vip == address.ip(),
                None => self.is_node(address.ip()).await?,
            };
        for transport in ["tcp", "udp"].into_iter().filter(|_| is_balancer_address) {
            if let Some(port) = self
                .current::<PortRecord>(&keys::port(balancer_record.address, transport, address.port()))
                .await?
                && let Some(listener) = self
                    .current::<ListenerRecord>(&keys::object(Kind::Listener, self.project, port.listener))
                    .await?
                && listener.pools().contains(&pool)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
