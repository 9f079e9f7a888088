//! The record of the SSH keys that an instance's guest accepts.

use std::{collections::BTreeMap, mem};

use plasmavmc_proto::v1::InstanceKeys;
use uuid::Uuid;

use super::{Change, EditError, Stored, attachments::ensure_not_rebuilding, transaction::Transaction};
use crate::{
    metadata::{
        keys::Kind,
        records::{InstanceRecord, KeyPairRecord},
    },
    spec::{self, KEY_PAIRS_MAX, LAUNCH_KEY, in_range},
};

/// Public keys by name.
type Keys = BTreeMap<String, String>;

/// Records an instance's keys, after the caller has given them to the guest.
#[derive(Debug)]
pub(crate) struct SetInstanceKeys<'a> {
    pub(crate) id: Uuid,
    pub(crate) keys: &'a InstanceKeys,
    /// The record that the caller has read.
    pub(crate) before: &'a InstanceRecord,
}

impl Change for SetInstanceKeys<'_> {
    type Output = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        transaction.require_restore_feature("changing an instance's SSH keys").await?;
        let (version, mut record) = transaction.instance(self.id).await?;
        ensure_not_rebuilding(&record)?;
        if record.first_boot != self.before.first_boot {
            return Err(EditError::Precondition("the instance's keys have changed meanwhile; try again"));
        }
        let keys = transaction.requested_keys(self.keys, &record.first_boot.keys).await?;
        transaction.replace_keys(self.id, &mut record, keys).await?;
        record.stamp = transaction.restamp(&record.stamp);
        transaction.replace((Kind::Instance, self.id), version, &record)?;
        Ok(record)
    }
}

impl Transaction<'_, '_> {
    /// Returns the public keys of key pairs. One that the project lacks is taken from `current`.
    pub(super) async fn public_keys(
        &mut self,
        key_pairs: &[String],
        current: &Keys,
    ) -> Result<Keys, EditError> {
        let mut keys = Keys::new();
        for id_or_name in key_pairs {
            let id = match (self.resolve_id(Kind::KeyPair, id_or_name).await, current.get(id_or_name)) {
                (Err(EditError::Missing { .. }), Some(key)) => {
                    keys.insert(id_or_name.clone(), key.clone());
                    continue;
                }
                (result, _) => result?,
            };
            let (_, KeyPairRecord { name, public_key, .. }) = self.object(Kind::KeyPair, id).await?;
            keys.insert(name, public_key);
        }
        Ok(keys)
    }

    pub(super) async fn requested_keys(
        &mut self,
        request: &InstanceKeys,
        current: &Keys,
    ) -> Result<Keys, EditError> {
        let names = request.key_pairs.iter().filter(|name| *name != LAUNCH_KEY);
        in_range("key_pairs", names.count(), 0..=KEY_PAIRS_MAX)?;
        let mut keys = self.public_keys(&request.key_pairs, current).await?;
        if !request.public_key.is_empty() {
            keys.insert(LAUNCH_KEY.to_owned(), spec::normalize_public_key(&request.public_key)?);
        }
        Ok(keys)
    }

    /// The instance's snapshots keep the earlier keys, which a restore brings back.
    pub(super) async fn replace_keys(
        &mut self,
        instance: Uuid,
        record: &mut InstanceRecord,
        keys: Keys,
    ) -> Result<(), EditError> {
        let earlier = mem::replace(&mut record.first_boot.keys, keys);
        self.require_project_unchanged();
        for Stored { id, version, record: mut snapshot, .. } in self.snapshots_of(instance).await? {
            if snapshot.keys.is_none() {
                snapshot.keys = Some(earlier.clone());
                self.replace((Kind::Snapshot, id), version, &snapshot)?;
            }
        }
        Ok(())
    }
}
