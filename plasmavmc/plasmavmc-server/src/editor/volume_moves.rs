//! Detached volumes that go to another node. The destination is the volume's twin until it has all data.

use std::collections::BTreeSet;

use metadata_store::Version;
use uuid::Uuid;

use super::{Change, EditError, copies::ensure_is_at, transaction::Transaction};
use crate::{
    metadata::{
        keys::Kind,
        records::{DeletionRecord, VolumeRecord},
    },
    quota::gib,
};

/// Reserves capacity at a destination, and returns which one that is.
#[derive(Debug)]
pub(crate) struct BeginVolumeMove<'a> {
    pub(crate) id: Uuid,
    pub(crate) from: &'a str,
    /// Empty: any other node.
    pub(crate) to: &'a str,
}

impl Change for BeginVolumeMove<'_> {
    type Made = String;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<String, EditError> {
        let Self { id, from, to } = *self;
        let (version, record): (_, VolumeRecord) = transaction.object(Kind::Volume, id).await?;
        if let Some(instance) = record.instance {
            return Err(EditError::in_use(Kind::Volume, "instance", instance));
        }
        ensure_is_at(id, &record, from)?;
        let hosts = transaction.hosts.all().await?;
        if !to.is_empty() && !hosts.contains_key(to) {
            return Err(EditError::NoMachine { machine: to.to_owned() });
        }
        let among =
            hosts.keys().filter(|name| *name != from && (to.is_empty() || *name == to)).cloned().collect();
        let twin = transaction.room_for_copy(id, gib(record.size_bytes), &[among]).await?;
        if let Some(before) = record.twin.as_ref().filter(|before| **before != twin) {
            transaction.free([(before.clone(), vec![id])].into(), None).await?;
            transaction.order_deletion(id, before).await?;
        }
        transaction.replace(
            (Kind::Volume, id),
            version,
            &VolumeRecord { twin: Some(twin.clone()), copies: BTreeSet::new(), ..record },
        )?;
        Ok(twin)
    }
}

/// Has the volume be at its destination, or gives that up. Fails if anything has happened to the volume since the move began.
#[derive(Debug)]
pub(crate) struct EndVolumeMove {
    pub(crate) id: Uuid,
    pub(crate) begun: Version,
    pub(crate) has_arrived: bool,
}

impl Change for EndVolumeMove {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Self { id, begun, has_arrived } = *self;
        let (version, record): (_, VolumeRecord) = transaction.object(Kind::Volume, id).await?;
        let ends = record.machine.clone().zip(record.twin.clone()).filter(|_| version == begun);
        let (from, to) =
            ends.ok_or(EditError::Precondition("the volume was changed while it was copied; move it again"))?;
        let (stays, goes) = if has_arrived { (to, from) } else { (from, to) };
        transaction
            .put_deletion(id, &goes, &DeletionRecord { copied_since: (!has_arrived).then_some(begun.0) })
            .await?;
        transaction.free([(goes, vec![id])].into(), None).await?;
        transaction.replace(
            (Kind::Volume, id),
            version,
            &VolumeRecord { machine: Some(stays), twin: None, ..record },
        )
    }
}
