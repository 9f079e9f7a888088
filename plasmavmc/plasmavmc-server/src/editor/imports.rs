//! Records for imported disks. They are written in one commit, after the data is complete on a node.

use parking_lot::Mutex;
use plasmavmc_placement::{PlacementRequest, Resources};
use uuid::Uuid;

use super::{Author, Change, EditError, Editor, disks::Disks, transaction::Transaction};
use crate::{
    hardware::Hardware,
    metadata::records::{DiskRecord, ReservedRecord, VolumeRecord},
    quota::gib,
    spec::ImportedVolume,
};

/// Creates a detached volume, reserves its space, and returns the node and the record.
#[derive(Debug)]
pub(crate) struct ImportVolume<'a> {
    pub(crate) volume: &'a ImportedVolume,
    /// Empty: any node.
    pub(crate) node: &'a str,
}

impl Change for ImportVolume<'_> {
    type Output = (String, VolumeRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        if self.volume.record.deletion_protection {
            transaction.require_lifecycle_feature("deletion protection").await?;
        }
        let (id, record) = transaction.add_volume_as(self.volume.id, self.volume.record.clone()).await?;
        let disk_gib = gib(record.size_bytes);
        let request = PlacementRequest {
            resources: Resources { disk_gib, ..Resources::default() },
            machine: Some(self.node).filter(|node| !node.is_empty()),
            ..PlacementRequest::default()
        };
        let add_reservation = |reserved: &mut ReservedRecord| {
            reserved.volumes.insert(id, disk_gib);
        };
        Ok((transaction.schedule(&request, add_reservation).await?, record))
    }
}

impl Transaction<'_, '_> {
    /// Puts imported volumes before a new instance's other disks.
    pub(super) async fn add_imported_volumes(
        &mut self,
        instance: Uuid,
        volumes: &[ImportedVolume],
        hardware: &mut Hardware,
        disks: &mut Disks,
    ) -> Result<(), EditError> {
        for (index, volume) in volumes.iter().enumerate() {
            let record = VolumeRecord { instance: Some(instance), ..volume.record.clone() };
            let (id, record) = self.add_volume_as(volume.id, record).await?;
            disks.records.insert(index, DiskRecord { volume: id, ends_with_instance: true });
            disks.new_gib.insert(id, gib(record.size_bytes));
            if volume.is_uefi_variables {
                hardware.firmware_volume = Some(id);
            }
        }
        Ok(())
    }
}

/// Computes a change, saves its result and aborts the transaction.
struct DryRun<'a, C: Change> {
    change: &'a C,
    output: Mutex<Option<C::Output>>,
}

impl<C: Change> Change for DryRun<'_, C> {
    type Output = C::Output;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<C::Output, EditError> {
        let output = self.change.decide(transaction).await?;
        *self.output.lock() = Some(output);
        Err(EditError::Precondition("a dry run commits nothing"))
    }
}

impl Editor {
    /// Returns the result that a change would have now, without committing it.
    pub(crate) async fn dry_run<C: Change>(
        &self,
        project: &str,
        author: &Author,
        change: &C,
    ) -> Result<C::Output, EditError> {
        let dry_run = DryRun { change, output: Mutex::new(None) };
        let result = Box::pin(self.edit(project, author, &dry_run)).await;
        result.map(|(output, _)| output).or_else(|error| dry_run.output.into_inner().ok_or(error))
    }
}
