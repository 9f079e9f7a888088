//! Virtual IPs of load balancers in subnets. The PrismNET port is created before the load balancer and
//! deleted after it. Stored tasks delete it after a crash in between.
//!
//! Both services keep aliases unique, so a load balancer never receives another one's traffic meanwhile.

use fiberlb_proto::v1::{LoadBalancerSpec, Notes};
use photon_records::{Pending, UseRecord};
use prismnet_proto::v1::CreateVipRequest;
use tokio::sync::OnceCell;
use tonic::{Code, Status};
use uuid::Uuid;

use super::{AddressError, EditError, transaction::Transaction};
use crate::{
    cloud::random_alias,
    metadata::{cleanups::Cleanup, keys, records::BalancerRecord},
    spec::{self, InvalidField, quoted},
};

const ATTEMPTS_MAX: usize = 64;

/// The ID of a load balancer whose port is being created, with the record that undoes that.
pub(super) type PendingVip = OnceCell<(Uuid, Pending<Cleanup>)>;

/// Identifies the tasks that a new load balancer of the same name must wait for.
pub(super) fn subject(record: &BalancerRecord) -> String {
    if record.name.is_empty() { String::new() } else { format!("load balancer {}", record.name) }
}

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
        let editor = self.editor;
        let project = self.project;
        let subject = subject(&record);
        let begin = || async {
            let balancer = Uuid::now_v7();
            let pending = editor.cleanups.begin(editor, project, &subject, Cleanup::Vip { balancer }).await?;
            Ok::<_, Status>((balancer, pending))
        };
        self.cloud.ensure_networks()?;
        let (id, pending) = Box::pin(self.vip.get_or_try_init(begin)).await?;
        let id = *id;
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
            let (alias, vip) = match self.cloud.create_vip(request, &record.name).await {
                Err(status) if status.code() == Code::Aborted => continue,
                Err(status) if status.code() == Code::NotFound && spec.vip_subnet.is_empty() => {
                    return Ok(None);
                }
                result => result?,
            };
            self.records.create(keys::alias(alias), &UseRecord::default())?;
            pending.complete(self.records).await?;
            return Ok(Some((id, BalancerRecord { address: Some(alias), vip: Some(vip), ..record })));
        }
        Err(AddressError::NoFreeAlias.into())
    }
}
