//! Changes of security groups.

use metadata_store::Version;
use prismnet_proto::v1::{RuleSpec, SecurityGroupSpec};
use uuid::Uuid;

use super::{
    Change, EditError,
    transaction::{Transaction, USUAL_GROUP},
};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{GroupRecord, Notes, RemoteRecord, RuleRecord},
    },
    spec,
};

/// Creates a security group with its rules.
#[derive(Debug)]
pub(crate) struct CreateGroup<'a> {
    pub(crate) spec: &'a SecurityGroupSpec,
    pub(crate) rules: &'a [RuleSpec],
    /// Its ports may not send everything.
    pub(crate) without_egress: bool,
}

impl Change for CreateGroup<'_> {
    type Made = (Uuid, GroupRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let record = GroupRecord { stamp: transaction.stamp(), ..spec::group(self.spec, None)? };
        let id = transaction.add_group(&record).await?;
        let mut rules = match self.without_egress {
            true => Vec::new(),
            false => transaction.everything(true, RemoteRecord::Anybody).to_vec(),
        };
        rules.extend(transaction.read_rules(self.rules).await?);
        transaction.add_rules(id, rules).await?;
        Ok((id, record))
    }
}

/// Creates the security group of ports for which none is named, before there is any that needs it.
#[derive(Debug)]
pub(crate) struct CreateUsualGroup;

impl Change for CreateUsualGroup {
    type Made = (Uuid, GroupRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        transaction.add_usual_group().await
    }
}

/// Changes a security group, but not its rules.
#[derive(Debug)]
pub(crate) struct UpdateGroup<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a SecurityGroupSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateGroup<'_> {
    type Made = GroupRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, before): (_, GroupRecord) =
            transaction.expected(Kind::Group, self.id, self.expected).await?;
        let record = spec::group(self.spec, Some(before.clone()))?;
        let record = GroupRecord { stamp: transaction.restamp(&before.stamp), ..record };
        if transaction.is_neutrons && before.name == USUAL_GROUP && record.name != USUAL_GROUP {
            return Err(EditError::Conflict("the default security group cannot be renamed"));
        }
        transaction.rename(Kind::Group, self.id, &before.name, &record.name).await?;
        transaction.records.replace(
            keys::object(Kind::Group, transaction.project, self.id),
            version,
            &record,
        )?;
        Ok(record)
    }
}

/// Deletes a security group with its rules. No port may be in it, and no rule of another group may name it.
#[derive(Debug)]
pub(crate) struct DeleteGroup {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteGroup {
    /// Whether it is gone. What does not fit into one commit needs another one.
    type Made = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, record): (_, GroupRecord) =
            transaction.expected(Kind::Group, self.id, self.expected).await?;
        transaction.ensure_unused(Kind::Group, self.id).await?;
        if !transaction.remove_rules(self.id).await? {
            transaction.held.begin_to_lose(self.id);
            return Ok(false);
        }
        transaction.remove_group(self.id, (version, &record)).await?;
        Ok(true)
    }
}

impl Transaction<'_, '_> {
    async fn add_group(&mut self, record: &GroupRecord) -> Result<Uuid, EditError> {
        let id = Uuid::now_v7();
        self.held.gain(Kind::Group, 1)?;
        self.rename(Kind::Group, id, "", &record.name).await?;
        self.add(Kind::Group, id, record)?;
        Ok(id)
    }

    /// Takes away a group that has no rules any more.
    pub(super) async fn remove_group(
        &mut self,
        id: Uuid,
        (version, record): (Version, &GroupRecord),
    ) -> Result<(), EditError> {
        self.held.lose(Kind::Group, 1);
        self.held.has_lost(id);
        self.rename(Kind::Group, id, &record.name, "").await?;
        self.remove(Kind::Group, id, version);
        Ok(())
    }

    /// Rules that allow everything to or from somebody, of both families.
    fn everything(&self, is_egress: bool, remote: RemoteRecord) -> [RuleRecord; 2] {
        [false, true].map(|is_ipv6| RuleRecord {
            is_egress,
            is_ipv6,
            protocol: None,
            first_port: None,
            last_port: None,
            remote,
            description: String::new(),
            stamp: self.stamp(),
            notes: Notes::default(),
        })
    }

    /// The security group of ports for which none is named. The first one that needs it makes it.
    pub(super) async fn usual_group(&mut self) -> Result<Uuid, EditError> {
        let named = self.records.named(&keys::name(Kind::Group, self.project, USUAL_GROUP)).await?;
        match named.first() {
            Some(id) => Ok(*id),
            None => self.add_usual_group().await.map(|(id, _)| id),
        }
    }

    /// Its ports may send everything, and reach each other.
    async fn add_usual_group(&mut self) -> Result<(Uuid, GroupRecord), EditError> {
        let record = GroupRecord {
            name: USUAL_GROUP.to_owned(),
            description: "Ports for which no security group was named".to_owned(),
            stamp: self.stamp(),
            notes: Notes::default(),
        };
        let id = self.add_group(&record).await?;
        let (out, own) = (RemoteRecord::Anybody, RemoteRecord::Group(id));
        let rules = [self.everything(true, out), self.everything(false, own)].concat();
        self.add_rules(id, rules).await?;
        Ok((id, record))
    }

    /// Makes sure that there is a security group, and that it stays.
    pub(super) async fn keep_group(&mut self, id: Uuid) -> Result<(), EditError> {
        let key = keys::object(Kind::Group, self.project, id);
        // It may be one that this change makes.
        if self.records.keeps(&key) {
            return Ok(());
        }
        let (version, _): (_, GroupRecord) = self.object(Kind::Group, id).await?;
        self.held.ensure_stays(Kind::Group, id)?;
        self.depend_on_held();
        self.records.keep(key, version);
        Ok(())
    }
}
