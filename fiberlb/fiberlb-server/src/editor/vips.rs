//! Virtual IPs of load balancers in subnets. The PrismNET port is created before the load balancer and
//! deleted after it.
//!
//! Both services keep aliases unique, so a load balancer never receives another one's traffic, even if a
//! crash leaks a port.

use fiberlb_proto::v1::{LoadBalancerSpec, Notes};
use photon_records::UseRecord;
use prismnet_proto::v1::CreateVipRequest;
use tonic::Code;
use uuid::Uuid;

use super::{AddressError, EditError, Editor, transaction::Transaction};
use crate::{
    cloud::random_alias,
    metadata::{
        keys::{self, Kind},
        records::BalancerRecord,
    },
    spec::{self, InvalidField, quoted},
};

const ATTEMPTS_MAX: usize = 64;

impl Transaction<'_, '_> {
    /// Returns the subnet that an Octavia client named in `field`. If PrismNET does not know it, it remains
    /// only a note.
    pub(super) fn subnet_from_notes(&self, notes: Option<&Notes>, field: &str) -> Option<String> {
        let note = notes?.others.iter().find(|note| note.name == field && !note.value.is_empty())?;
        (self.allows_duplicate_names && self.cloud.has_networks()).then(|| note.value.clone())
    }

    /// Creates the VIP if `spec` requests one in a subnet, and returns the new load balancer's id and record.
    pub(super) async fn create_vip_in_subnet(
        &mut self,
        spec: &LoadBalancerSpec,
    ) -> Result<Option<(Uuid, BalancerRecord)>, EditError> {
        let subnet = match (spec.vip_subnet.as_str(), spec.address_pool.as_str()) {
            ("", "") => self.subnet_from_notes(spec.notes.as_ref(), "vip_subnet_id"),
            ("", _) => None,
            (subnet, "") => Some(subnet.to_owned()),
            (_, pool) => {
                return Err(InvalidField::new(
                    "address_pool",
                    quoted(pool),
                    "no value together with vip_subnet",
                )
                .into());
            }
        };
        let Some(subnet) = subnet else { return Ok(None) };
        // A project may choose any address in its subnet.
        let record = spec::balancer(spec, None, spec::Privileges { is_operator: true, ..self.privileges })?;
        let id = *self.vip.get_or_init(Uuid::now_v7);
        for _ in 0..ATTEMPTS_MAX {
            let alias = random_alias();
            if self.records.peek::<UseRecord>(&keys::alias(alias)).await?.is_some() {
                continue;
            }
            let request = CreateVipRequest {
                project: self.project.to_owned(),
                load_balancer_id: id.to_string(),
                subnet: subnet.clone(),
                address: spec.vip_address().to_owned(),
                alias: alias.to_string(),
            };
            let (alias, vip) = match self.cloud.create_vip(request).await {
                Err(status) if status.code() == Code::Aborted => continue,
                Err(status) if status.code() == Code::NotFound && spec.vip_subnet.is_empty() => {
                    return Ok(None);
                }
                result => result?,
            };
            self.records.create(keys::alias(alias), &UseRecord::default())?;
            return Ok(Some((id, BalancerRecord { address: Some(alias), vip: Some(vip), ..record })));
        }
        Err(AddressError::NoFreeAlias.into())
    }
}

impl Editor {
    /// Deletes the port of a load balancer that was deleted or whose creation failed.
    pub(super) async fn release_vip(&self, project: &str, balancer: Uuid) {
        if let Err(EditError::NotFound { .. }) =
            self.object::<BalancerRecord>(Kind::Balancer, project, balancer).await
            && self.cloud.has_networks()
            && let Err(status) = self.cloud.delete_vip(project, balancer).await
        {
            tracing::warn!(port = %balancer, error = status.message(), "could not delete a load balancer's port; remove it with photon net port delete");
        }
    }
}
