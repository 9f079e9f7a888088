//! Creates, updates and deletes floating IPs.

use metadata_store::Version;
use prismnet_proto::v1::FloatingIpSpec;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        owners,
        records::{Annotations, FloatingIpRecord},
    },
    spec,
};

/// Allocates a floating IP in an external network, and associates it with a port if one is given.
#[derive(Debug)]
pub(crate) struct CreateFloatingIp<'a> {
    pub(crate) spec: &'a FloatingIpSpec,
}

impl Change for CreateFloatingIp<'_> {
    type Output = (Uuid, FloatingIpRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let requested = spec::parse_optional_address("address", &self.spec.address)?;
        let network = transaction.external_network(&self.spec.external_network).await?;
        let id = Uuid::now_v7();
        transaction.usage.allocate(Kind::FloatingIp, 1)?;
        let (port_id, address) =
            transaction.add_external_port(&network, (owners::FLOATING_IP, id), requested).await?;
        let initial = FloatingIpRecord {
            network: network.id,
            holder: port_id,
            address,
            target: None,
            dns_name: String::new(),
            dns_project: None,
            description: String::new(),
            stamp: transaction.stamp(),
            notes: Annotations::default(),
        };
        let mut record = spec::floating_ip(self.spec, initial)?;
        transaction.restrict_dns_name(self.spec, &mut record);
        transaction.update_association(id, self.spec, &mut record).await?;
        transaction.add(Kind::FloatingIp, id, &record)?;
        Ok((id, record))
    }
}

/// Updates a floating IP, including its association with a port.
#[derive(Debug)]
pub(crate) struct UpdateFloatingIp<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a FloatingIpSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateFloatingIp<'_> {
    type Output = FloatingIpRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, before): (_, FloatingIpRecord) =
            transaction.object_at_version(Kind::FloatingIp, self.id, self.expected).await?;
        spec::ensure_same_address(self.spec, &before)?;
        let stamp = transaction.restamp(&before.stamp);
        let mut record = FloatingIpRecord { stamp, ..spec::floating_ip(self.spec, before)? };
        transaction.restrict_dns_name(self.spec, &mut record);
        transaction.update_association(self.id, self.spec, &mut record).await?;
        let key = keys::object(Kind::FloatingIp, transaction.project, self.id);
        transaction.records.replace(key, version, &record)?;
        Ok(record)
    }
}

/// Releases a floating IP.
#[derive(Debug)]
pub(crate) struct DeleteFloatingIp {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteFloatingIp {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, FloatingIpRecord) =
            transaction.object_at_version(Kind::FloatingIp, self.id, self.expected).await?;
        transaction.update_target_dependencies(self.id, record.target, None)?;
        transaction.remove_managed_port(record.holder).await?;
        transaction.usage.release(Kind::FloatingIp, 1);
        transaction.remove(Kind::FloatingIp, self.id, version);
        Ok(())
    }
}

impl Transaction<'_, '_> {
    /// Confines a DNS name that a member has just set to the zones of the project.
    fn restrict_dns_name(&self, spec: &FloatingIpSpec, record: &mut FloatingIpRecord) {
        if let Some(name) = &spec.dns_name {
            let is_restricted = !self.author.is_operator && !name.is_empty();
            record.dns_project = is_restricted.then(|| self.project.to_owned());
        }
    }
}
