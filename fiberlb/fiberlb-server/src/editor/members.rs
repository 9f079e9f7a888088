//! Creates, updates and deletes pool members.

use std::net::SocketAddr;

use fiberlb_proto::v1::MemberSpec;
use metadata_store::Version;
use photon_records::validation::validate_text;
use uuid::Uuid;

use super::{
    Change, EditError, MemberKey,
    transaction::{Transaction, check_version},
};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{MemberRecord, PoolRecord},
    },
    spec,
};

/// Creates a member.
#[derive(Debug)]
pub(crate) struct CreateMember<'a> {
    pub(crate) pool: Uuid,
    pub(crate) spec: &'a MemberSpec,
}

impl Change for CreateMember<'_> {
    type Output = (SocketAddr, MemberRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, record): (_, PoolRecord) = transaction.object(Kind::Pool, self.pool).await?;
        transaction.ensure_pool_not_deleting(self.pool, &record)?;
        transaction
            .records
            .require_unchanged(keys::object(Kind::Pool, transaction.project, self.pool), version);
        let balancer = record.balancer;
        let (address, record) = transaction.add_member(self.pool, self.spec).await?;
        transaction.ensure_no_loop(balancer, self.pool, address, &record).await?;
        let key = keys::member(transaction.project, self.pool, address);
        match transaction.records.read::<MemberRecord>(&key).await? {
            Some(_) => Err(EditError::MemberExists { address }),
            None => Ok((address, record)),
        }
    }
}

/// Changes a member.
#[derive(Debug)]
pub(crate) struct UpdateMember<'a> {
    pub(crate) slot: MemberKey,
    pub(crate) spec: &'a MemberSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateMember<'_> {
    type Output = MemberRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, previous) = read_member(transaction, &self.slot, self.expected).await?;
        let stamp = transaction.restamp(&previous.stamp);
        let (address, mut record) =
            spec::member(self.spec, Some((self.slot.address, previous.clone())), transaction.privileges)?;
        transaction.restrict_monitor(address, &previous, &mut record).await?;
        transaction.ensure_monitor_allowed(self.spec, &record, transaction.privileges).await?;
        let record = MemberRecord { stamp, ..record };
        let key = keys::member(transaction.project, self.slot.pool, self.slot.address);
        transaction.records.replace(key, version, &record)?;
        Ok(record)
    }
}

/// Drains a member for a deployment, or ends that.
#[derive(Debug)]
pub(crate) struct SetMemberDrain<'a> {
    pub(crate) slot: MemberKey,
    pub(crate) drained_by: &'a str,
    pub(crate) expected: Version,
}

impl Change for SetMemberDrain<'_> {
    type Output = MemberRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        if !self.drained_by.is_empty() {
            Box::pin(transaction.editor.release_gate.require("draining a member for a deployment")).await?;
        }
        let (version, mut record) = read_member(transaction, &self.slot, self.expected).await?;
        record.drained_by = validate_text("drained_by", self.drained_by)?;
        record.stamp = transaction.restamp(&record.stamp);
        let key = keys::member(transaction.project, self.slot.pool, self.slot.address);
        transaction.records.replace(key, version, &record)?;
        Ok(record)
    }
}

/// Deletes a member.
#[derive(Debug)]
pub(crate) struct DeleteMember {
    pub(crate) slot: MemberKey,
    pub(crate) expected: Version,
}

impl Change for DeleteMember {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record) = read_member(transaction, &self.slot, self.expected).await?;
        if let Some(host) = &record.host {
            let user = format!("{host}; drain it, or remove {host}:{}", self.slot.address.port());
            return Err(EditError::InUse { kind: Kind::Member, by: "host name".to_owned(), user, fix: None });
        }
        if let Some(group) = record.guest.and_then(|guest| guest.group) {
            return Err(EditError::InUse {
                kind: Kind::Member,
                by: "group".to_owned(),
                user: format!("{group}; drain it, or remove the group"),
                fix: None,
            });
        }
        transaction.usage.release(Kind::Member, 1);
        let key = keys::member(transaction.project, self.slot.pool, self.slot.address);
        transaction.records.delete(key, version);
        Ok(())
    }
}

/// Reads a member and checks that it has the expected version.
async fn read_member(
    transaction: &mut Transaction<'_, '_>,
    slot: &MemberKey,
    expected: Version,
) -> Result<(Version, MemberRecord), EditError> {
    let stored =
        transaction.records.read(&keys::member(transaction.project, slot.pool, slot.address)).await?;
    let missing = || EditError::NotFound { kind: Kind::Member, named: slot.address.to_string() };
    let (version, record) = stored.ok_or_else(missing)?;
    check_version(expected, version)?;
    Ok((version, record))
}
