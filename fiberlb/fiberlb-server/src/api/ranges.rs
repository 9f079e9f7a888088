//! Changes an address pool: checks that nodes can hold its addresses, and moves its load balancers.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use fiberlb_proto::v1::{AddressMove, ChangeAddressPoolRequest, ChangeAddressPoolResponse};
use futures::future::join_all;
use metadata_store::MetadataStore as _;
use photon_records::unix_ms;
use photon_runtime::errors::chain;
use tokio::time::Instant;
use tonic::Code;

use super::{
    Api, Caller,
    addresses::{parse_interface, parse_range, pool_to_proto},
};
use crate::{
    editor::{EditError, MoveBalancer, ReleaseAddresses, Stored},
    interfaces::InterfaceError,
    metadata::{
        addresses::AddressPool,
        keys::{self, Kind},
        records::BalancerRecord,
    },
    placement::Placement,
    published::{self, Targets},
    spec::{InvalidField, quoted},
    status::NodeRecords,
};

/// A call has ten seconds by default. After this time it starts no further move, and the caller repeats it.
const MOVE_TIME_LIMIT: Duration = Duration::from_secs(2);
/// How long after its start a call stops waiting for the new addresses and their DNS names.
const SERVE_TIME_LIMIT: Duration = Duration::from_secs(8);

/// Refuses a range or interface that no node can use, unless the pool was already broken in another way.
pub(super) fn ensure_placeable(
    name: &str,
    previous: Option<&AddressPool>,
    pool: &AddressPool,
    nodes: &NodeRecords,
) -> Result<(), EditError> {
    let has_new_range = previous.is_none_or(|previous| previous.range() != pool.range());
    let has_new_interface = previous.is_some_and(|previous| previous.interface != pool.interface);
    let was_placeable =
        previous.is_some_and(|previous| !Placement::of_pool(name, previous, nodes).capable.is_empty());
    let is_caused = |obstacle: &InterfaceError| match obstacle {
        _ if was_placeable => has_new_range || has_new_interface,
        InterfaceError::Missing(_) => has_new_interface,
        InterfaceError::NoSubnet(_) => has_new_range,
        InterfaceError::Down(_) | InterfaceError::Unusable(_) => false,
    };
    let placement = Placement::of_pool(name, pool, nodes);
    if !placement.capable.is_empty() || !placement.obstacles.keys().any(is_caused) {
        return Ok(());
    }
    let advice = "give a range in the nodes' subnet, or an interface that they have";
    Err(EditError::Service(Code::FailedPrecondition, format!("{}; {advice}", placement.shortage())))
}

fn ensure_no_node_address(
    previous: &AddressPool,
    pool: &AddressPool,
    nodes: &NodeRecords,
) -> Result<(), InvalidField> {
    for (name, node) in nodes {
        let mut addresses = node.node_addresses.range(pool.range());
        if let Some(address) =
            addresses.find(|address| !previous.contains(**address) && !node.addresses.contains(address))
        {
            let accepted = format!("a range without {address}, which is an address of node {name}");
            return Err(InvalidField::new("last_address", pool.last, accepted));
        }
    }
    Ok(())
}

impl Api {
    pub(super) async fn change_pool(
        &self,
        caller: &Caller,
        request: ChangeAddressPoolRequest,
    ) -> Result<ChangeAddressPoolResponse, EditError> {
        let started_at = Instant::now();
        let name = &request.name;
        let has_range = !request.first_address.is_empty() || !request.last_address.is_empty();
        let range =
            has_range.then(|| parse_range(&request.first_address, &request.last_address)).transpose()?;
        if let Some(node) = request.machines.first().filter(|_| request.all_machines) {
            return Err(
                InvalidField::new("machines", quoted(node), "no value together with all_machines").into()
            );
        }
        self.validate_nodes(&request.machines).await?;
        if has_range || request.all_machines || request.interface.is_some() {
            self.editor.release_gate.require("this change of an address pool").await?;
        }
        let nodes = self.nodes.living().await?;
        let updated_by = caller.author().name;
        let change = |pool: &mut AddressPool| -> Result<(), EditError> {
            let previous = pool.clone();
            (pool.first, pool.last) = range.unwrap_or((pool.first, pool.last));
            if let Some(interface) = &request.interface {
                pool.interface = parse_interface(pool.announcement, interface)?;
            }
            if request.all_machines || !request.machines.is_empty() {
                pool.machines.clone_from(&request.machines);
                pool.are_nodes_chosen = !request.all_machines;
            }
            pool.stamp.updated_unix_ms = unix_ms();
            pool.stamp.updated_by.clone_from(&updated_by);
            ensure_no_node_address(&previous, pool, &nodes)?;
            ensure_placeable(name, Some(&previous), pool, &nodes)
        };
        let (pool, version) = self.editor.change_address_pool(name, change).await?;

        let mut response = ChangeAddressPoolResponse::default();
        let mut moved = Vec::new();
        let balancers = self.balancers_at_retired_addresses(&pool, request.release_previous).await?;
        for (index, balancer) in balancers.into_iter().enumerate() {
            if index > 0 && started_at.elapsed() > MOVE_TIME_LIMIT {
                response.remaining += 1;
                continue;
            }
            let old = balancer.record.address;
            let label = if balancer.record.name.is_empty() {
                balancer.id.to_string()
            } else {
                balancer.record.name.clone()
            };
            match self
                .leave_retired_addresses(caller, &balancer, &pool, request.release_previous, &nodes)
                .await
            {
                Ok(record) => {
                    let Some((old, new)) = old.zip(record.address).filter(|(old, new)| old != new) else {
                        continue;
                    };
                    response.moves.push(AddressMove {
                        project_id: balancer.project,
                        load_balancer_id: balancer.id.to_string(),
                        load_balancer_name: label,
                        old_address: old.to_string(),
                        new_address: new.to_string(),
                        serves_old_address: record.previous_addresses.contains(&Some(old)),
                    });
                    moved.push(record);
                }
                Err(EditError::NotFound { .. }) => {}
                Err(error) => response
                    .warnings
                    .push(format!("load balancer {label} has not moved yet: {}", chain(&error))),
            }
        }
        if !moved.is_empty() {
            response.warnings.extend(self.stale_references(&pool, &moved).await?);
        }
        let waits = !request.no_wait && !photon_records::declarations::dry_run::is_active();
        if waits && !Placement::of_pool(name, &pool, &nodes).capable.is_empty() {
            response.warnings.extend(self.wait_until_moved(&moved, started_at + SERVE_TIME_LIMIT).await?);
        }
        response.address_pool = Some(pool_to_proto(name.clone(), pool, version, Some(&nodes)));
        Ok(response)
    }

    async fn balancers_at_retired_addresses(
        &self,
        pool: &AddressPool,
        includes_previous: bool,
    ) -> Result<Vec<Stored<BalancerRecord>>, EditError> {
        let mut balancers = Vec::new();
        if pool.retired.is_empty() {
            return Ok(balancers);
        }
        let prefix = keys::all(Kind::Balancer, None);
        let mut stream = self.editor.store().stream_under(&prefix);
        while let Some(stored) = stream.try_next().await? {
            let record: BalancerRecord = stored.decode()?;
            let is_affected = record.bound_addresses().any(|address| {
                pool.retired.contains_key(&address) && (includes_previous || record.address == Some(address))
            });
            let Some(id) = keys::id_of(&stored.key).filter(|_| is_affected) else { continue };
            let project = keys::project_of(&stored.key).to_owned();
            balancers.push(Stored { project, id, version: stored.version, record });
        }
        Ok(balancers)
    }

    async fn leave_retired_addresses(
        &self,
        caller: &Caller,
        balancer: &Stored<BalancerRecord>,
        pool: &AddressPool,
        releases_previous: bool,
        nodes: &NodeRecords,
    ) -> Result<BalancerRecord, EditError> {
        let author = caller.author();
        let change = MoveBalancer::new(balancer.id, &balancer.record, nodes);
        let (mut record, _) = self.editor.edit(&balancer.project, &author, &change).await?;
        let is_retired =
            |address: &Option<IpAddr>| address.is_some_and(|old| pool.retired.contains_key(&old));
        if releases_previous {
            let addresses: Vec<_> = record.previous_addresses.extract_if(.., |old| is_retired(old)).collect();
            let change = ReleaseAddresses { id: balancer.id, address: record.address, previous: &addresses };
            self.editor.edit(&balancer.project, &author, &change).await?;
        }
        Ok(record)
    }

    /// Describes the members and routers that still send traffic to an old address.
    async fn stale_references(
        &self,
        pool: &AddressPool,
        moved: &[BalancerRecord],
    ) -> Result<BTreeSet<String>, EditError> {
        let mut warnings = BTreeSet::new();
        let (_, pools) = self.editor.address_pools().await?;
        for address in moved.iter().filter_map(|record| record.address) {
            if let Some(public) = pools.public.get(&address.to_string()) {
                warnings.insert(format!("the router must now forward {public} to {address}"));
            }
        }
        let Some(plan) = self.editor.local_plan() else { return Ok(warnings) };
        for (id, backends) in &plan.source.pools {
            for (address, _) in backends.members.iter().filter(|(_, member)| member.guest.is_none()) {
                if let Some(Some(new)) = pool.retired.get(&address.ip()) {
                    warnings
                        .insert(format!("pool {id} has the member {address}; replace it with one at {new}"));
                }
            }
        }
        Ok(warnings)
    }

    /// Waits until nodes hold the new addresses and DNS names have them. Describes what is still missing.
    async fn wait_until_moved(
        &self,
        moved: &[BalancerRecord],
        deadline: Instant,
    ) -> Result<BTreeSet<String>, EditError> {
        let time_left = || deadline.saturating_duration_since(Instant::now());
        let enabled = moved.iter().filter(|record| record.is_enabled);
        let expected: Vec<_> = enabled.filter_map(|record| Some((record.address?, record))).collect();
        let nodes = self
            .nodes
            .until(time_left(), |nodes| {
                expected.iter().all(|(address, _)| published::is_held(*address, nodes))
            })
            .await?;
        let (_, pools) = self.editor.address_pools().await?;
        let mut warnings = BTreeSet::new();
        let mut names = Vec::new();
        for (address, record) in expected {
            if !published::is_held(address, &nodes) {
                warnings.insert(format!("no node holds {address} yet"));
            } else if record.dns_names().next().is_some() {
                names.push(published::names_of(
                    record,
                    &Targets::behind_nat(&pools, record, &[address].into()),
                ));
            }
        }
        let waits =
            names.iter().map(|names| self.editor.cloud.dns.wait_until_served(names, false, time_left()));
        for name in join_all(waits).await.into_iter().flatten() {
            warnings.insert(format!("the DNS name {name} does not have its new address yet"));
        }
        Ok(warnings)
    }
}
