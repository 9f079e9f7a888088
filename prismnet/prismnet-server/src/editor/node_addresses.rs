//! Checks the settings that publish guests through the nodes' own connectivity: forwarded ports and routed
//! IPv6 subnets. Only operators make them, so the checks may scan all projects.

use metadata_store::{Entity, Record, Scan};
use photon_records::scan_all;
use prismnet_ebpf::FORWARDED_PORTS_MAX;
use uuid::Uuid;

use super::{EditError, Stored, transaction::Transaction};
use crate::{
    ipam,
    metadata::{
        keys::{self, Kind},
        records::{NetworkRecord, PortRecord, SubnetRecord},
    },
    spec::{InvalidField, name_or_id},
};

impl Transaction<'_, '_> {
    /// Lists the resources of one kind in all projects, except `id`.
    pub(super) async fn others<E: Entity>(&self, kind: Kind, id: Uuid) -> Result<Vec<Stored<E>>, EditError> {
        let scan = Scan::under(keys::kind_prefix(kind, None));
        let mut all =
            scan_all(self.records.store(), &scan, |record: &Record| Stored::<E>::read(record)).await?;
        all.retain(|other| other.id != id);
        Ok(all)
    }

    /// Checks a port's new forwards. Editors may only remove some.
    pub(super) async fn check_forwards(
        &self,
        id: Uuid,
        (before, after): (&PortRecord, &PortRecord),
        network: &NetworkRecord,
    ) -> Result<(), EditError> {
        let Some(added) = after.forwards.iter().find(|forward| !before.forwards.contains(forward)) else {
            return Ok(());
        };
        let invalid = |accepted: &str| Err(InvalidField::new("forwards", added, accepted).into());
        if !self.author.is_operator {
            return invalid("no others; only operators forward a node's ports");
        }
        if !network.has_nat || !after.addresses.iter().any(|fixed| fixed.address.is_ipv4()) {
            return invalid("none, unless the port has an IPv4 address in a network with NAT");
        }
        let mut count: usize = after.forwards.iter().map(|forward| forward.ports().len()).sum();
        for other in self.others::<PortRecord>(Kind::Port, id).await? {
            for taken in &other.record.forwards {
                count += taken.ports().len();
                if let Some(forward) = after.forwards.iter().find(|forward| forward.overlaps(*taken)) {
                    let accepted =
                        format!("other ports; {taken} leads to {}", name_or_id(&other.record.name, other.id));
                    return Err(InvalidField::new("forwards", forward, accepted).into());
                }
            }
        }
        if count > FORWARDED_PORTS_MAX {
            return invalid(&format!("at most {FORWARDED_PORTS_MAX} forwarded ports in the cloud"));
        }
        Ok(())
    }

    /// Checks a subnet that becomes routed. Projects choose their own prefixes, and could hijack any address.
    pub(super) async fn check_routed(&self, id: Uuid, subnet: &SubnetRecord) -> Result<(), EditError> {
        if !self.author.is_operator {
            return Err(InvalidField::new("routed", true, "false; only operators may set true").into());
        }
        let others = self.others::<SubnetRecord>(Kind::Subnet, id).await?;
        match others
            .iter()
            .find(|other| other.record.is_routed && ipam::overlap(other.record.cidr, subnet.cidr))
        {
            Some(other) => Err(EditError::Overlaps { cidr: subnet.cidr, other: other.record.cidr }),
            None => Ok(()),
        }
    }
}
