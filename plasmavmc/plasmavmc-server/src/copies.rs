//! Copies of volumes that are at two machines: those that others have here, and the ways to those that this machine has elsewhere.
//!
//! The machine of an instance writes to both files, by [QEMU's own parts](crate::hypervisor); this decides who may. A copy is opened for one
//! machine with a key that nobody has had before, and the records say who that is: an instance has a number that rises whenever it is put
//! elsewhere, so a machine that does not know yet that it has lost one gets to none of its copies.

mod files;
mod retention;
mod transfer;
mod tunnels;

use std::{collections::BTreeSet, io, net::IpAddr, sync::Arc};

use metadata_store::Version;
use photon_runtime::errors::chain;
use tokio::sync::Mutex;
use tonic::Status;
use uuid::Uuid;

use self::files::Files;
pub(crate) use self::{
    retention::Released,
    tunnels::{Tunnels, hex},
};
use crate::{
    editor::{EditError, Editor, Stored},
    hypervisor::{Disk, Hypervisor},
    metadata::{
        keys::Kind,
        records::{InstanceRecord, VolumeRecord},
    },
    volumes::{VolumeError, Volumes},
};

/// The copies that other machines have here. Clones are of the same.
#[derive(Debug, Clone)]
pub(crate) struct Copies {
    files: Files,
    /// Where others reach them, if that is not where they ask.
    pub(crate) address: Option<IpAddr>,
    hypervisor: Hypervisor,
    /// Who holds it opens or closes one.
    turn: Arc<Mutex<()>>,
}

/// Who wants to write to the copy of a volume.
#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) volume: Uuid,
    pub(crate) instance: Uuid,
    pub(crate) epoch: u64,
    pub(crate) machine: String,
    /// In hexadecimal digits.
    pub(crate) key: String,
    /// Whatever there is is of no use.
    pub(crate) is_new: bool,
    /// But for its snapshots, which were just sent.
    pub(crate) keeps_snapshots: bool,
}

impl Copies {
    pub(crate) fn new(
        (machine, address): (Arc<str>, Option<IpAddr>),
        editor: Editor,
        hypervisor: Hypervisor,
        volumes: Volumes,
    ) -> Self {
        let files = Files { machine, editor, volumes };
        Self { files, address, hypervisor, turn: Arc::default() }
    }

    /// Lets a machine write to the copy of a volume, and nobody else any more. Returns at which port.
    pub(crate) async fn open(&self, writer: &Writer) -> Result<u16, Status> {
        let _alone = self.turn.lock().await;
        let (size_bytes, version) = self.admit(writer).await?;
        self.hypervisor.end_export(writer.volume).await?;
        if writer.is_new && !writer.keeps_snapshots {
            self.files.dispose(writer.volume).await?;
            self.files.volumes.begin_copy(writer.volume, version.0)?;
        }
        let disk = self.ready(writer, size_bytes).await.map_err(|error| {
            Status::unavailable(format!("the copy cannot be made ready: {}", chain(&error)))
        })?;
        Ok(self.hypervisor.export(&disk, &writer.key).await?)
    }

    /// Ends whoever writes to a copy here. On return, nobody does, and nobody begins who has lost the volume.
    pub(crate) async fn close(&self, volume: Uuid) -> io::Result<()> {
        let _alone = self.turn.lock().await;
        self.hypervisor.end_export(volume).await
    }

    /// Deletes the files of a volume if that was ordered.
    pub(crate) async fn discard(&self, volume: Uuid) -> Result<(), Status> {
        let _alone = self.turn.lock().await;
        self.files.discard(volume, self.hypervisor.end_export(volume)).await
    }

    /// Lists for operators the volumes that have files here, and of which nobody knows why, beside those that are `known`.
    pub(crate) async fn unknown(&self, known: &BTreeSet<Uuid>) -> Result<BTreeSet<Uuid>, Status> {
        let unknown = self.files.unknown(known).await?;
        self.files.publish(&unknown).await?;
        Ok(unknown)
    }

    /// Restores or deletes files that were kept for backups.
    pub(crate) async fn review_trash(&self, released: &mut Released) -> Result<(), Status> {
        let _alone = self.turn.lock().await;
        self.files.review_trash(self.files.volumes.space()?, released).await
    }

    /// Makes sure that somebody may write to a copy, by what the store says now. Returns how large that is, and the version of its record.
    async fn admit(&self, writer: &Writer) -> Result<(u64, Version), Status> {
        let Writer { volume, instance, epoch, machine, is_new, .. } = writer;
        let Files { machine: own, editor, .. } = &self.files;
        let home = editor.home(*instance).await.map_err(EditError::from)?;
        let project =
            home.ok_or_else(|| Status::failed_precondition("there is no such instance any more"))?;
        let owner: Stored<InstanceRecord> = editor.get(Kind::Instance, &project, *instance).await?;
        let stored: Stored<VolumeRecord> = editor.get(Kind::Volume, &project, *volume).await?;
        let (owner, record) = (owner.record, stored.record);
        if (&owner.machine, owner.epoch, record.instance) != (machine, *epoch, Some(*instance))
            || record.machine.as_ref() != Some(machine)
        {
            let why = format!("volume {volume} belongs to another node than {machine} by now");
            return Err(Status::failed_precondition(why));
        }
        if record.twin.as_deref() != Some(&**own) {
            let why = format!("volume {volume} has no copy at node {own}");
            return Err(Status::failed_precondition(why));
        }
        match (record.copies.contains(&**own), is_new) {
            (true, true) => {
                Err(Status::failed_precondition("the copy is an active replica, and would be lost"))
            }
            (false, false) => Err(Status::failed_precondition("the copy is incomplete")),
            (true, false) | (false, true) => Ok((record.size_bytes, stored.version)),
        }
    }

    /// The file of a copy. It has all data in itself, whatever the volume is made of.
    async fn ready(&self, writer: &Writer, size_bytes: u64) -> Result<Disk, VolumeError> {
        let volumes = &self.files.volumes;
        if (!writer.is_new || writer.keeps_snapshots) && !volumes.has(writer.volume)? {
            return Err(io::Error::from(io::ErrorKind::NotFound).into());
        }
        volumes.ready(writer.volume, size_bytes, None).await
    }
}
