//! Creates, updates and deletes security groups.

use metadata_store::Version;
use prismnet_proto::v1::{RuleSpec, SecurityGroupSpec};
use uuid::Uuid;

use super::{
    Change, EditError,
    transaction::{DEFAULT_GROUP, Transaction},
};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{Annotations, GroupRecord, RemoteRecord, RuleRecord},
    },
    spec,
};

/// Creates a security group with its rules.
#[derive(Debug)]
pub(crate) struct CreateGroup<'a> {
    pub(crate) spec: &'a SecurityGroupSpec,
    pub(crate) rules: &'a [RuleSpec],
    /// Omits the default rules that allow all egress.
    pub(crate) without_egress: bool,
}

impl Change for CreateGroup<'_> {
    type Output = (Uuid, GroupRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let record = GroupRecord { stamp: transaction.stamp(), ..spec::group(self.spec, None)? };
        let id = transaction.add_group(&record).await?;
        let mut rules = match self.without_egress {
            true => Vec::new(),
            false => transaction.allow_all_rules(true, RemoteRecord::Anybody).to_vec(),
        };
        rules.extend(transaction.resolve_rules(self.rules).await?);
        transaction.add_rules(id, rules).await?;
        Ok((id, record))
    }
}

/// Creates the project's `default` security group before any port needs it.
#[derive(Debug)]
pub(crate) struct CreateDefaultGroup;

impl Change for CreateDefaultGroup {
    type Output = (Uuid, GroupRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        transaction.add_default_group().await
    }
}

/// Updates a security group's attributes, but not its rules.
#[derive(Debug)]
pub(crate) struct UpdateGroup<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a SecurityGroupSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateGroup<'_> {
    type Output = GroupRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, before): (_, GroupRecord) =
            transaction.object_at_version(Kind::Group, self.id, self.expected).await?;
        let record = spec::group(self.spec, Some(before.clone()))?;
        let record = GroupRecord { stamp: transaction.restamp(&before.stamp), ..record };
        if transaction.has_neutron_semantics && before.name == DEFAULT_GROUP && record.name != DEFAULT_GROUP {
            return Err(EditError::Conflict("the default security group cannot be renamed"));
        }
        transaction.rename(Kind::Group, self.id, &before.name, &record.name).await?;
        let key = keys::object(Kind::Group, transaction.project, self.id);
        transaction.records.replace(key, version, &record)?;
        Ok(record)
    }
}

/// Deletes a security group with its rules. Fails if a port or another group's rule references it.
#[derive(Debug)]
pub(crate) struct DeleteGroup {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteGroup {
    /// Whether the deletion is complete. If not, the caller repeats it for the rules that did not fit in this
    /// commit.
    type Output = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, record): (_, GroupRecord) =
            transaction.object_at_version(Kind::Group, self.id, self.expected).await?;
        transaction.ensure_unused(Kind::Group, self.id).await?;
        if !transaction.remove_rules(self.id).await? {
            transaction.usage.begin_deletion(self.id);
            return Ok(false);
        }
        transaction.remove_group(self.id, (version, &record)).await?;
        Ok(true)
    }
}

impl Transaction<'_, '_> {
    async fn add_group(&mut self, record: &GroupRecord) -> Result<Uuid, EditError> {
        let id = Uuid::now_v7();
        self.usage.allocate(Kind::Group, 1)?;
        self.rename(Kind::Group, id, "", &record.name).await?;
        self.add(Kind::Group, id, record)?;
        Ok(id)
    }

    /// Deletes a group whose rules are already removed.
    pub(super) async fn remove_group(
        &mut self,
        id: Uuid,
        (version, record): (Version, &GroupRecord),
    ) -> Result<(), EditError> {
        self.usage.release(Kind::Group, 1);
        self.usage.finish_deletion(id);
        self.rename(Kind::Group, id, &record.name, "").await?;
        self.remove(Kind::Group, id, version);
        Ok(())
    }

    /// Returns an IPv4 and an IPv6 rule that allow all traffic to or from `remote`.
    fn allow_all_rules(&self, is_egress: bool, remote: RemoteRecord) -> [RuleRecord; 2] {
        [false, true].map(|is_ipv6| RuleRecord {
            is_egress,
            is_ipv6,
            protocol: None,
            first_port: None,
            last_port: None,
            remote,
            description: String::new(),
            stamp: self.stamp(),
            notes: Annotations::default(),
        })
    }

    /// Returns the ID of the project's `default` group, creating the group on first use.
    pub(super) async fn default_group(&mut self) -> Result<Uuid, EditError> {
        let ids = self.records.named(&keys::name(Kind::Group, self.project, DEFAULT_GROUP)).await?;
        match ids.first() {
            Some(id) => Ok(*id),
            None => self.add_default_group().await.map(|(id, _)| id),
        }
    }

    /// Creates the `default` group, which allows all egress and all traffic between its ports.
    async fn add_default_group(&mut self) -> Result<(Uuid, GroupRecord), EditError> {
        let record = GroupRecord {
            name: DEFAULT_GROUP.to_owned(),
            description: "Ports for which no security group was named".to_owned(),
            stamp: self.stamp(),
            notes: Annotations::default(),
        };
        let id = self.add_group(&record).await?;
        let egress = self.allow_all_rules(true, RemoteRecord::Anybody);
        let ingress = self.allow_all_rules(false, RemoteRecord::Group(id));
        let rules = [egress, ingress].concat();
        self.add_rules(id, rules).await?;
        Ok((id, record))
    }

    /// Checks that a security group exists and is not being deleted, and makes the commit conditional on
    /// that.
    pub(super) async fn guard_group(&mut self, id: Uuid) -> Result<(), EditError> {
        let key = keys::object(Kind::Group, self.project, id);
        // This transaction may have created or guarded the group already.
        if self.records.has_version_check(&key) {
            return Ok(());
        }
        let (version, _): (_, GroupRecord) = self.object(Kind::Group, id).await?;
        self.usage.ensure_not_deleting(Kind::Group, id)?;
        self.guard_usage();
        self.records.require_unchanged(key, version);
        Ok(())
    }
}
