//! Stands in for uploads and nodes during a dry run, so that its later calls see the finished change.

use std::collections::BTreeMap;

use photon_records::Stamp;
use plasmavmc_proto::v1::{ImageFormat, ImageSpec};
use tonic::Status;
use uuid::Uuid;

use super::Api;
use crate::{
    editor::{Author, FinishRebuild, ForgetInterface, PurgeInstance, ReleaseVolume, Stored},
    metadata::records::{Format, ImageRecord, InstanceRecord},
};

/// The part of an import that a dry run cannot check.
pub(super) const IMAGE_DATA: &str = "the image's data and size";
/// The least that an image can take of quotas and disks.
const IMAGE_BYTES_MIN: u64 = 512;

impl Api {
    /// Adds an image without parts.
    pub(super) async fn add_stand_in_image(
        &self,
        project: String,
        author: Author,
        spec: ImageSpec,
    ) -> Result<Stored<ImageRecord>, Status> {
        let (format, disk_bytes) = match spec.format() {
            ImageFormat::Kernel => (Format::Kernel, 0),
            ImageFormat::Iso => (Format::Iso, IMAGE_BYTES_MIN),
            _ => (Format::Qcow2, IMAGE_BYTES_MIN),
        };
        let record = ImageRecord {
            name: spec.name,
            description: spec.description,
            format,
            stored_bytes: IMAGE_BYTES_MIN,
            disk_bytes,
            sha256: spec.sha256,
            parts: BTreeMap::new(),
            is_public: spec.is_public,
            memory_mib_min: spec.memory_mib_min,
            kernel_arguments: spec.kernel_arguments,
            tags: spec.tags.into_iter().collect(),
            is_gone: false,
            stamp: Stamp::default(),
        };
        Box::pin(self.add_image((project, author), Uuid::now_v7(), async { Ok(record) })).await
    }

    /// Commits the changes with which an instance's node would complete a deletion, a rebuild or a detachment.
    pub(super) async fn complete_as_node(&self, stored: &Stored<InstanceRecord>) -> Result<(), Status> {
        let Stored { project, record, .. } = stored;
        let id = stored.id;
        let author = Author { name: record.machine.clone(), is_operator: true };
        if record.is_going {
            self.networks.remove_all_ports(project, id, record).await?;
            self.editor.edit(project, &author, &PurgeInstance { id }).await?;
            return Ok(());
        }
        if let Some(rebuild) = &record.rebuild {
            let change = FinishRebuild { id, epoch: record.epoch, volume: rebuild.volume };
            Box::pin(self.editor.edit(project, &author, &change)).await?;
        }
        for &volume in &record.detaching {
            self.editor.edit(project, &author, &ReleaseVolume { id, volume }).await?;
        }
        for nic in &record.detaching_nics {
            self.networks.remove_port(project, id, nic).await?;
            self.editor.edit(project, &author, &ForgetInterface { id, port: nic.port }).await?;
        }
        Ok(())
    }
}
