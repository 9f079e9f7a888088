//! Addresses of load balancers in subnets. The port in PrismNET comes before the load balancer, and goes after it.
//!
//! Both services give out an alias once. So a load balancer never gets the clients of another one, even if a crash leaves a port behind.

use fiberlb_proto::v1::{LoadBalancerSpec, Notes};
use prismnet_proto::v1::CreateVipRequest;
use tonic::Code;
use uuid::Uuid;

use super::{AddressError, EditError, Editor, transaction::Transaction};
use crate::{
    cloud::random_alias,
    metadata::{
        keys::{self, Kind},
        records::{BalancerRecord, UseRecord},
    },
    spec::{self, Invalid, quoted},
};

const ATTEMPTS_MAX: usize = 64;

impl Transaction<'_, '_> {
    /// A subnet that a client of Octavia's API has named. It may be none of PrismNET's, and is only noted then.
    pub(super) fn noted_subnet(&self, notes: Option<&Notes>, field: &str) -> Option<String> {
        let note = notes?.others.iter().find(|note| note.name == field && !note.value.is_empty())?;
        (self.shares_names && self.cloud.has_networks()).then(|| note.value.clone())
    }

    /// A new load balancer with its id, if it is to have an address in a subnet.
    pub(super) async fn in_subnet(
        &mut self,
        spec: &LoadBalancerSpec,
    ) -> Result<Option<(Uuid, BalancerRecord)>, EditError> {
        let subnet = match (spec.vip_subnet.as_str(), spec.address_pool.as_str()) {
            ("", "") => self.noted_subnet(spec.notes.as_ref(), "vip_subnet_id"),
            ("", _) => None,
            (subnet, "") => Some(subnet.to_owned()),
            (_, pool) => {
                return Err(
                    Invalid::new("address_pool", quoted(pool), "no value together with vip_subnet").into()
                );
            }
        };
        let Some(subnet) = subnet else { return Ok(None) };
        // The project chooses any address there.
        let record = spec::balancer(spec, None, spec::Reach { is_operator: true, ..self.reach })?;
        let id = *self.vip.get_or_init(Uuid::now_v7);
        for _ in 0..ATTEMPTS_MAX {
            let alias = random_alias();
            if self.records.look::<UseRecord>(&keys::alias(alias)).await?.is_some() {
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
                created => created?,
            };
            self.records.create(keys::alias(alias), &UseRecord {})?;
            return Ok(Some((id, BalancerRecord { address: Some(alias), vip: Some(vip), ..record })));
        }
        Err(AddressError::NoneLeft("of aliases".to_owned()).into())
    }
}

impl Editor {
    /// Deletes the port of a load balancer that was deleted, or not created after all.
    pub(super) async fn release_vip(&self, project: &str, balancer: Uuid) {
        if let Err(EditError::Missing { .. }) =
            self.object::<BalancerRecord>(Kind::Balancer, project, balancer).await
            && self.cloud.has_networks()
            && let Err(status) = self.cloud.delete_vip(project, balancer).await
        {
            tracing::warn!(port = %balancer, error = status.message(), "a load balancer's port is left; remove it with photon net port delete");
        }
    }
}
