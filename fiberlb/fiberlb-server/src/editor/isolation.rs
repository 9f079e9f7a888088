//! Member restrictions: tenants cannot target nodes or other projects, and no load balancer can target itself.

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
        records::{BalancerRecord, ListenerRecord, MachineRecord, MemberRecord, PortRecord},
    },
    spec::Invalid,
};

impl Transaction<'_, '_> {
    async fn is_node(&mut self, address: IpAddr) -> Result<bool, EditError> {
        if self.nodes.is_none() {
            let mut nodes: BTreeSet<IpAddr> = photon_addresses::link::node_addresses();
            // A node has this one as soon as any guest there uses NAT.
            nodes.insert(prismnet_proto::hosts::NAT_HOST);
            let machines = self.records.store().scan(keys::MACHINES, 0, None).await?.records;
            nodes.extend(
                machines
                    .iter()
                    .filter_map(|found| found.decode().ok())
                    .flat_map(|machine: MachineRecord| machine.node_addresses),
            );
            self.nodes = Some(nodes);
        }
        Ok(address.is_loopback() || self.nodes.as_ref().is_some_and(|nodes| nodes.contains(&address)))
    }

    /// Refuses an address outside the subnets that the author may not send to.
    pub(super) async fn ensure_reachable(&mut self, field: &str, address: IpAddr) -> Result<(), EditError> {
        if self.reach.is_operator {
            return Ok(());
        }
        let pools: AddressPools = self.current(keys::ADDRESS_POOLS).await?.unwrap_or_default();
        let is_allowed = match pools.of(address) {
            Some((pool, _)) => {
                self.current::<AddressRecord>(&keys::address(pool, address)).await?.is_some_and(|held| {
                    held.project == self.project && held.others.values().all(|other| other == self.project)
                })
            }
            None if self.is_node(address).await? => false,
            None if self.cloud.has_networks() => {
                let query = MemberQuery { address: address.to_string(), ..MemberQuery::default() };
                self.cloud.resolve(self.project, &[query]).await?.iter().all(|found| found.error.is_empty())
            }
            None => true,
        };
        let refusal = || {
            Invalid::new(field, address, "an address that belongs neither to a node nor to another project")
                .into()
        };
        is_allowed.then_some(()).ok_or_else(refusal)
    }

    /// The same for where a member is checked, if the change says that.
    pub(super) async fn ensure_monitor_allowed(
        &mut self,
        spec: &MemberSpec,
        member: &MemberRecord,
    ) -> Result<(), EditError> {
        let Some(address) = member.monitor_address.filter(|_| spec.monitor_address.is_some()) else {
            return Ok(());
        };
        let Some(guest) = member.guest else {
            return self.ensure_reachable("monitor_address", address).await;
        };
        let query = MemberQuery {
            subnet: guest.subnet.to_string(),
            address: address.to_string(),
            ..MemberQuery::default()
        };
        match self.cloud.resolve(self.project, &[query]).await?.iter().all(|found| found.error.is_empty()) {
            true => Ok(()),
            false => Err(Invalid::new(
                "monitor_address",
                address,
                "an address of the project in the member's subnet",
            )
            .into()),
        }
    }

    /// Restricts an operator's member when a project member redirects its health checks, which could otherwise reach any port of a node.
    pub(super) async fn restrict_monitor(
        &mut self,
        address: SocketAddr,
        before: &MemberRecord,
        member: &mut MemberRecord,
    ) -> Result<(), EditError> {
        let target = member.checked_at(address);
        let is_redirected = target != before.checked_at(address) && target != address;
        if is_redirected && !self.reach.is_operator && !member.is_restricted && member.guest.is_none() {
            for ip in BTreeSet::from([address.ip(), target.ip()]) {
                self.reach.send("monitor_address", &ip.to_string())?;
                self.ensure_reachable("monitor_address", ip).await?;
            }
            member.is_restricted = true;
        }
        Ok(())
    }

    /// Refuses a member that is a listener of its own pool. Longer loops end at the project's share of the connections.
    pub(super) async fn ensure_no_loop(
        &mut self,
        balancer: Uuid,
        pool: Uuid,
        address: SocketAddr,
        member: &MemberRecord,
    ) -> Result<(), EditError> {
        let Some(own) =
            self.current::<BalancerRecord>(&keys::object(Kind::Balancer, self.project, balancer)).await?
        else {
            return Ok(());
        };
        let is_own = own.vip.map(|vip| vip.subnet) == member.guest.map(|guest| guest.subnet)
            && match own.client_address() {
                Some(own) => own == address.ip(),
                None => self.is_node(address.ip()).await?,
            };
        for transport in ["tcp", "udp"].into_iter().filter(|_| is_own) {
            if let Some(port) =
                self.current::<PortRecord>(&keys::port(own.address, transport, address.port())).await?
                && let Some(listener) = self
                    .current::<ListenerRecord>(&keys::object(Kind::Listener, self.project, port.listener))
                    .await?
                && listener.pools().contains(&pool)
            {
                return Err(Invalid::new(
                    "address",
                    address,
                    "another server; this is the load balancer itself",
                )
                .into());
            }
        }
        Ok(())
    }
}
