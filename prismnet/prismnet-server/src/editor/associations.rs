//! Associates floating IPs with a port's fixed IP and with the router that carries their traffic.
//!
//! An association records a dependency on both the port and the router, and rewrites the project's record. A
//! concurrent deletion of either therefore conflicts and is retried.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use metadata_store::Version;
use photon_runtime::advice::FixKind;
use prismnet_proto::v1::FloatingIpSpec;
use uuid::Uuid;

use super::{
    EditError,
    port_claims::ensure_unmanaged,
    read::{list_resources, parse_keys},
    transaction::Transaction,
};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{FixedAddress, FloatingIpRecord, PortRecord, RouterRecord, TargetRecord},
    },
    spec::{self, InvalidField, name_or_id},
};

/// A floating IP's ID, version and record.
type StoredFloatingIp = (Uuid, Version, FloatingIpRecord);

impl Transaction<'_, '_> {
    /// Sets, changes or clears a floating IP's target according to `spec`.
    pub(super) async fn update_association(
        &mut self,
        id: Uuid,
        spec: &FloatingIpSpec,
        record: &mut FloatingIpRecord,
    ) -> Result<(), EditError> {
        let field = "fixed_address";
        let requested =
            spec::parse_optional_address(field, spec.fixed_address.as_deref().unwrap_or_default())?;
        let before = record.target;
        let port = match (spec.port.as_deref(), before) {
            (None, Some(before)) if requested.is_some() => Some(before.port),
            (None, _) if requested.is_none() => return Ok(()),
            (None | Some(""), _) => None,
            (Some(name_or_id), _) => Some(self.resolve_id(Kind::Port, name_or_id).await?),
        };
        record.target = match (port, requested) {
            (Some(port), requested) => Some(self.resolve_target(id, record, port, requested).await?),
            (None, Some(requested)) => {
                return Err(InvalidField::new(field, requested, "nothing without port").into());
            }
            (None, None) => None,
        };
        self.update_target_dependencies(id, before, record.target)
    }

    /// Moves a floating IP's dependencies to its new port and router.
    pub(super) fn update_target_dependencies(
        &mut self,
        id: Uuid,
        before: Option<TargetRecord>,
        after: Option<TargetRecord>,
    ) -> Result<(), EditError> {
        if before != after {
            self.usage.mark_dirty();
        }
        self.update_dependencies((Kind::FloatingIp, id), &dependencies(before), &dependencies(after))
    }

    /// Selects the port's fixed IP for a floating IP, and a router that connects the two.
    async fn resolve_target(
        &mut self,
        id: Uuid,
        record: &FloatingIpRecord,
        port: Uuid,
        requested: Option<IpAddr>,
    ) -> Result<TargetRecord, EditError> {
        let (version, port_record): (_, PortRecord) = self.object(Kind::Port, port).await?;
        ensure_unmanaged(&port_record)?;
        self.guard_own(Kind::Port, port, version);
        let fixed_ip = select_fixed_ip(&port_record, record.address, requested)?;
        for (other, _, floating_ip) in self.dependent_floating_ips(port).await? {
            let is_same = floating_ip.target.is_some_and(|target| target.address == fixed_ip.address);
            if other != id && is_same && floating_ip.network == record.network {
                return Err(EditError::in_use(Kind::Port, Kind::FloatingIp.display_name(), other));
            }
        }
        let prefix = keys::kind_prefix(Kind::Router, Some(self.project));
        let mut routers = list_resources::<RouterRecord>(self.records.store(), &prefix).await?;
        routers.retain(|router| {
            let gateway = router.record.outside.as_ref();
            let has_gateway = gateway.is_some_and(|gateway| gateway.network == record.network);
            has_gateway && router.record.interfaces.contains_key(&fixed_ip.subnet)
        });
        let Some(router) = routers.first() else {
            let network = self.network(record.network, |network| network.is_external).await?;
            let accepted = format!(
                "a port in a subnet that one of the project's routers connects with the external network {}; connect it first",
                name_or_id(&network.record.name, network.id)
            );
            let error = InvalidField::new("port", name_or_id(&port_record.name, port), accepted);
            let fix =
                FixKind::CreateGateway.fix().with("network", name_or_id(&network.record.name, network.id));
            return Err(error.with_fix(fix).into());
        };
        self.guard(Kind::Router, router);
        Ok(TargetRecord { port, address: fixed_ip.address, router: router.id })
    }

    /// Reads the floating IPs that depend on a port or router.
    async fn dependent_floating_ips(&mut self, id: Uuid) -> Result<Vec<StoredFloatingIp>, EditError> {
        let floating_ips =
            parse_keys(self.records.store(), &keys::uses_by_kind(id, Kind::FloatingIp), keys::id_of).await?;
        self.read_floating_ips(floating_ips).await
    }

    async fn read_floating_ips(&mut self, ids: Vec<Uuid>) -> Result<Vec<StoredFloatingIp>, EditError> {
        let mut floating_ips = Vec::new();
        for id in ids {
            let stored: Option<(Version, FloatingIpRecord)> =
                self.records.read(&keys::object(Kind::FloatingIp, self.project, id)).await?;
            // A missing record was deleted concurrently, so this commit will conflict and be retried.
            floating_ips.extend(stored.map(|(version, record)| (id, version, record)));
        }
        self.guard_usage();
        Ok(floating_ips)
    }

    /// Fails if a floating IP targets one of the addresses being removed from a port.
    pub(super) async fn ensure_no_floating_ips(
        &mut self,
        port: Uuid,
        addresses: &[IpAddr],
    ) -> Result<(), EditError> {
        if addresses.is_empty() {
            return Ok(());
        }
        let floating_ips = self.dependent_floating_ips(port).await?;
        let is_removed = |target: TargetRecord| addresses.contains(&target.address);
        match floating_ips.iter().find(|(_, _, floating_ip)| floating_ip.target.is_some_and(is_removed)) {
            Some((floating_ip, ..)) => {
                Err(EditError::in_use(Kind::Port, Kind::FloatingIp.display_name(), floating_ip))
            }
            None => Ok(()),
        }
    }

    /// Fails if a floating IP uses the router to reach an address in `cidr`.
    pub(super) async fn ensure_no_floating_ips_via(
        &mut self,
        router: Uuid,
        cidr: IpNet,
    ) -> Result<(), EditError> {
        let floating_ips = self.dependent_floating_ips(router).await?;
        let is_in_subnet = |target: TargetRecord| cidr.contains(&target.address);
        match floating_ips.iter().find(|(_, _, floating_ip)| floating_ip.target.is_some_and(is_in_subnet)) {
            Some((floating_ip, ..)) => {
                Err(EditError::in_use(Kind::Subnet, Kind::FloatingIp.display_name(), floating_ip))
            }
            None => Ok(()),
        }
    }

    /// Disassociates all floating IPs from a port, without releasing them.
    pub(super) async fn disassociate_floating_ips(&mut self, port: Uuid) -> Result<(), EditError> {
        let floating_ips = self.dependents(Kind::Port, port, Kind::FloatingIp).await?;
        for (id, version, before) in self.read_floating_ips(floating_ips).await? {
            self.update_target_dependencies(id, before.target, None)?;
            let stamp = self.restamp(&before.stamp);
            let record = FloatingIpRecord { target: None, stamp, ..before };
            self.records.replace(keys::object(Kind::FloatingIp, self.project, id), version, &record)?;
        }
        Ok(())
    }
}

fn dependencies(target: Option<TargetRecord>) -> BTreeSet<Uuid> {
    target.into_iter().flat_map(|target| [target.port, target.router]).collect()
}

/// Returns the port's requested address, or its first one in the floating IP's family.
fn select_fixed_ip(
    port: &PortRecord,
    floating: IpAddr,
    requested: Option<IpAddr>,
) -> Result<FixedAddress, InvalidField> {
    let mut candidates =
        port.addresses.iter().filter(|fixed_ip| fixed_ip.address.is_ipv4() == floating.is_ipv4());
    let selected =
        candidates.clone().find(|fixed_ip| requested.is_none_or(|requested| requested == fixed_ip.address));
    selected.copied().ok_or_else(|| {
        let accepted = match candidates.next() {
            Some(_) => "an address of the port, of the same family as the floating IP",
            None => "nothing, as the port has no address of the same family as the floating IP",
        };
        let value = requested.map_or_else(|| "the port's".to_owned(), |requested| requested.to_string());
        InvalidField::new("fixed_address", value, accepted)
    })
}
