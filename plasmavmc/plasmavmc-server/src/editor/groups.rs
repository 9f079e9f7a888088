//! Creating and deleting placement groups.

use metadata_store::Version;
use photon_records::{Holder, declarations::dry_run};
use plasmavmc_proto::v1::CreateGroupRequest;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{keys::Kind, records::GroupRecord},
    quota::Quota,
    spec,
};

/// Further users of a group are not listed. The listed ones already keep it from being deleted.
const USERS_MAX: usize = 200;

/// Creates an empty group.
#[derive(Debug)]
pub(crate) struct CreateGroup<'a> {
    pub(crate) request: &'a CreateGroupRequest,
}

impl Change for CreateGroup<'_> {
    type Output = (Uuid, GroupRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let record = GroupRecord { stamp: transaction.stamp(), ..spec::new_group(self.request)? };
        let id = Uuid::now_v7();
        transaction.usage.allocate(Quota::Groups, 1)?;
        transaction.rename(Kind::Group, id, "", &record.name).await?;
        transaction.add(Kind::Group, id, &record)?;
        Ok((id, record))
    }
}

/// Deletes a group, which must be empty.
#[derive(Debug)]
pub(crate) struct DeleteGroup {
    pub(crate) id: Uuid,
    /// Whether to delete it although pools follow it.
    pub(crate) is_forced: bool,
}

impl Change for DeleteGroup {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, GroupRecord) = transaction.object(Kind::Group, self.id).await?;
        if let Some(instance) = record.members.keys().next() {
            return Err(EditError::in_use(Kind::Group, "instance", instance));
        }
        if let Some(user) = record.users.first().filter(|_| !self.is_forced)
            && !dry_run::skips("whether a pool still follows the group")
        {
            return Err(user.refuse("the group").into());
        }
        transaction.remove_group(self.id, (version, &record)).await
    }
}

/// Adds, renames or removes a resource of another service that follows a group.
#[derive(Debug)]
pub(crate) struct SetGroupUser<'a> {
    pub(crate) id: Uuid,
    pub(crate) user: &'a Holder,
    pub(crate) is_used: bool,
}

impl Change for SetGroupUser<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut record): (_, GroupRecord) = transaction.object(Kind::Group, self.id).await?;
        record.users.retain(|user| user.id != self.user.id);
        if !self.is_used {
            transaction.use_disk_reserve();
        } else if record.users.len() < USERS_MAX {
            record.users.push(self.user.clone());
        }
        transaction.replace((Kind::Group, self.id), version, &record)
    }
}

impl Transaction<'_, '_> {
    pub(super) async fn remove_group(
        &mut self,
        id: Uuid,
        (version, record): (Version, &GroupRecord),
    ) -> Result<(), EditError> {
        self.usage.release(Quota::Groups, 1);
        self.rename(Kind::Group, id, &record.name, "").await?;
        self.remove(Kind::Group, id, version);
        Ok(())
    }
}
