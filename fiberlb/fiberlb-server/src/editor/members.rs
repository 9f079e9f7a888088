//! Changes of members.

use std::net::SocketAddr;

use fiberlb_proto::v1::MemberSpec;
use metadata_store::Version;
use uuid::Uuid;

use super::{
    Change, EditError, Seat,
    transaction::{Transaction, expect},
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
    type Made = (SocketAddr, MemberRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, record): (_, PoolRecord) = transaction.object(Kind::Pool, self.pool).await?;
        transaction.ensure_pool_stays(self.pool, &record)?;
        transaction.records.keep(keys::object(Kind::Pool, transaction.project, self.pool), version);
        let balancer = record.balancer;
        let (address, record) = transaction.add_member(self.pool, self.spec).await?;
        transaction.ensure_no_loop(balancer, self.pool, address, &record).await?;
        let key = keys::member(transaction.project, self.pool, address);
        match transaction.records.read::<MemberRecord>(&key).await? {
            Some(_) => Err(EditError::Seated { address }),
            None => Ok((address, record)),
        }
    }
}

/// Changes a member.
#[derive(Debug)]
pub(crate) struct UpdateMember<'a> {
    pub(crate) seat: Seat,
    pub(crate) spec: &'a MemberSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateMember<'_> {
    type Made = MemberRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, before) = member(transaction, &self.seat, self.expected).await?;
        let stamp = transaction.restamp(&before.stamp);
        let (address, mut record) =
            spec::member(self.spec, Some((self.seat.address, before.clone())), transaction.reach)?;
        transaction.restrict_monitor(address, &before, &mut record).await?;
        transaction.ensure_monitor_allowed(self.spec, &record).await?;
        let record = MemberRecord { stamp, ..record };
        let key = keys::member(transaction.project, self.seat.pool, self.seat.address);
        transaction.records.replace(key, version, &record)?;
        Ok(record)
    }
}

/// Deletes a member.
#[derive(Debug)]
pub(crate) struct DeleteMember {
    pub(crate) seat: Seat,
    pub(crate) expected: Version,
}

impl Change for DeleteMember {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record) = member(transaction, &self.seat, self.expected).await?;
        if let Some(host) = &record.host {
            let user = format!("{host}; drain it, or remove {host}:{}", self.seat.address.port());
            return Err(EditError::InUse { kind: Kind::Member, by: "host name".to_owned(), user });
        }
        if let Some(group) = record.guest.and_then(|guest| guest.group) {
            return Err(EditError::InUse {
                kind: Kind::Member,
                by: "group".to_owned(),
                user: format!("{group}; drain it, or remove the group"),
            });
        }
        transaction.held.lose(Kind::Member, 1);
        transaction
            .records
            .delete(keys::member(transaction.project, self.seat.pool, self.seat.address), version);
        Ok(())
    }
}

/// The member of a seat, at the version that is expected.
async fn member(
    transaction: &mut Transaction<'_, '_>,
    seat: &Seat,
    expected: Version,
) -> Result<(Version, MemberRecord), EditError> {
    let found = transaction.records.read(&keys::member(transaction.project, seat.pool, seat.address)).await?;
    let missing = || EditError::Missing { kind: Kind::Member, named: seat.address.to_string() };
    let (version, record) = found.ok_or_else(missing)?;
    expect(expected, version)?;
    Ok((version, record))
}
