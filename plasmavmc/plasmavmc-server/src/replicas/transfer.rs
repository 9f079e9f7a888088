//! Sends a volume and its snapshots to another node. Each snapshot is sent as a diff against the previous
//! one, so they also share clusters at the destination.

use plasmavmc_proto::v1::ReceiveVolumeRequest;
use tokio::{
    sync::mpsc,
    task::{JoinError, JoinSet},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use uuid::Uuid;

use super::{Copies, Tunnels};
use crate::{
    editor::Stored,
    metadata::{keys::Kind, records::VolumeRecord},
    progress::Progress,
    volumes::{NbdDisk, ReplicaState, StagedVolume, Volumes},
};

/// The qcow2 cluster size.
const BLOCK_BYTES: usize = 64 << 10;
const BLOCKS_QUEUED: usize = 32;
/// The space that must stay free beside a replica in sync, in addition to that for a second copy of its data.
const SPARE_BYTES: u64 = 64 << 20;
/// The free space is checked again after this many blocks.
const BLOCKS_PER_SPACE_CHECK: u64 = 256;

/// A transfer to a volume's replica node. Dropping it before [`Self::finish`] changes nothing there.
#[derive(Debug)]
pub(crate) struct VolumeSender {
    id: Uuid,
    volumes: Volumes,
    messages: mpsc::Sender<ReceiveVolumeRequest>,
    call: JoinSet<Result<(), Status>>,
    /// The state that was sent last.
    previous: Option<NbdDisk>,
}

impl VolumeSender {
    /// Sends snapshots in this order. `None` stands for the current content, which no guest may be using.
    pub(crate) async fn send_states(
        &mut self,
        states: &[Option<Uuid>],
        progress: Progress<'_>,
    ) -> Result<(), Status> {
        for (index, snapshot) in (0..).zip(states) {
            let mut disk = self.volumes.read(self.id, *snapshot).await?;
            for offset in disk.offsets() {
                let old = match self.previous.as_mut().filter(|previous| offset < previous.size_bytes) {
                    Some(previous) => previous.read(offset).await?,
                    None => None,
                };
                for (block_offset, data) in changed_blocks(old, disk.read(offset).await?) {
                    let offset = offset + block_offset;
                    self.send(ReceiveVolumeRequest { offset, data, ..Default::default() }).await?;
                }
                progress(index * disk.size_bytes + offset, states.len() as u64 * disk.size_bytes);
            }
            let snapshot_id = snapshot.map(String::from).unwrap_or_default();
            self.send(ReceiveVolumeRequest { snapshot_id, ..Default::default() }).await?;
            self.previous = Some(disk);
        }
        Ok(())
    }

    /// Fails if the other node has given up.
    pub(crate) fn check(&mut self) -> Result<(), Status> {
        self.call.try_join_next().map_or(Ok(()), |outcome| Err(early_end(Some(outcome))))
    }

    /// Replaces the other node's file, which must not be a replica in sync.
    pub(crate) async fn finish(mut self) -> Result<(), Status> {
        self.send(ReceiveVolumeRequest { is_complete: true, ..Default::default() }).await?;
        drop(self.messages);
        match self.call.join_next().await {
            Some(Ok(result)) => result,
            outcome => Err(early_end(outcome)),
        }
    }

    async fn send(&mut self, message: ReceiveVolumeRequest) -> Result<(), Status> {
        tokio::select! {
            biased;
            outcome = self.call.join_next() => Err(early_end(outcome)),
            Ok(()) = self.messages.send(message) => Ok(()),
        }
    }
}

/// Returns why the call has ended before the transfer.
fn early_end(outcome: Option<Result<Result<(), Status>, JoinError>>) -> Status {
    match outcome {
        Some(Ok(Err(status))) => status,
        _ => Status::aborted("the volume transfer ended early"),
    }
}

impl Copies {
    /// Starts a transfer to a volume's replica node.
    pub(crate) async fn sender(
        &self,
        tunnels: &Tunnels,
        id: Uuid,
        replica_node: &str,
    ) -> Result<VolumeSender, Status> {
        let mut client = tunnels.client(replica_node).await?;
        let (messages, receiver) = mpsc::channel(BLOCKS_QUEUED);
        let mut call = JoinSet::new();
        call.spawn(async move { client.receive_volume(ReceiverStream::new(receiver)).await.map(drop) });
        let mut sender =
            VolumeSender { id, volumes: self.files.volumes.clone(), messages, call, previous: None };
        let machine = self.files.node.to_string();
        sender
            .send(ReceiveVolumeRequest { volume_id: id.to_string(), machine, ..Default::default() })
            .await?;
        Ok(sender)
    }

    /// Sends a detached volume with all its snapshots.
    pub(crate) async fn send(
        &self,
        tunnels: &Tunnels,
        id: Uuid,
        replica_node: &str,
        progress: Progress<'_>,
    ) -> Result<(), Status> {
        let snapshots = self.files.volumes.snapshots(id).await?;
        let states: Vec<_> = snapshots.into_iter().map(Some).chain([None]).collect();
        let mut sender = self.sender(tunnels, id, replica_node).await?;
        sender.send_states(&states, progress).await?;
        sender.finish().await
    }

    /// The receiving side of a [`VolumeSender`]. Local files are replaced only after the whole volume has
    /// arrived, so a replica can stay in sync until then.
    pub(crate) async fn receive(
        &self,
        id: Uuid,
        source_node: &str,
        mut messages: Streaming<ReceiveVolumeRequest>,
    ) -> Result<(), Status> {
        let initial = self.expected_volume(id, source_node).await?;
        let volumes = self.files.volumes.in_pool(&initial.record.pool);
        let has_replica_in_sync = !initial.record.copies.is_empty();
        let mut staged = volumes.stage(id, initial.record.size_bytes).await?;
        let mut blocks: u64 = 0;
        while let Some(message) = messages.message().await? {
            if !message.data.is_empty() {
                if has_replica_in_sync && blocks.is_multiple_of(BLOCKS_PER_SPACE_CHECK) {
                    check_space_beside(&volumes, id)?;
                }
                blocks += 1;
                staged.write(message.offset, &message.data).await?;
            } else if let Ok(snapshot) = message.snapshot_id.parse() {
                staged.snapshot(snapshot).await?;
            } else if message.is_complete {
                return Box::pin(self.install(&initial, staged, source_node)).await;
            }
        }
        Err(Status::aborted("the volume transfer was incomplete"))
    }

    /// Makes a received file the volume's. `initial` is the record at the start of the transfer.
    async fn install(
        &self,
        initial: &Stored<VolumeRecord>,
        mut staged: StagedVolume,
        source_node: &str,
    ) -> Result<(), Status> {
        let id = initial.id;
        let volumes = &self.files.volumes;
        staged.file().await?;
        let _guard = self.files.locks.lock(id).await;
        let current = self.expected_volume(id, source_node).await?;
        // Of an attached volume, only snapshots are sent, and those never change.
        let is_attached = initial.record.instance.is_some();
        let is_unchanged = if is_attached {
            current.record.instance == initial.record.instance
        } else {
            current.version == initial.version
        };
        if !is_unchanged || !current.record.copies.is_empty() {
            return Err(Status::aborted("the volume changed during its transfer"));
        }
        self.hypervisor.stop_export(id).await?;
        if !initial.record.copies.is_empty() {
            self.files.keep_as_previous(id).await?;
        }
        self.files.dispose(id).await?;
        let state =
            ReplicaState { start_version: initial.version.0, sync_id: None, is_incomplete: is_attached };
        volumes.set_replica_state(id, state).await?;
        Ok(volumes.commit(staged).await?)
    }

    /// Returns the volume's record, if this node is its replica target.
    async fn expected_volume(&self, id: Uuid, source_node: &str) -> Result<Stored<VolumeRecord>, Status> {
        let stored: Stored<VolumeRecord> = self.files.editor.find(Kind::Volume, id).await?;
        let VolumeRecord { machine: node, twin: replica_node, .. } = &stored.record;
        if node.as_deref() == Some(source_node) && replica_node.as_deref() == Some(&*self.files.node) {
            Ok(stored)
        } else {
            Err(Status::aborted(format!("volume {id} is not expected here")))
        }
    }
}

/// Fails unless a replica's data fits on its drive once more, so that its replacement can be completed.
fn check_space_beside(volumes: &Volumes, id: Uuid) -> Result<(), Status> {
    let (free_bytes, _) = volumes.space()?;
    if free_bytes < volumes.allocated_bytes(id)?.saturating_add(SPARE_BYTES) {
        return Err(Status::unavailable("the replica's drive has too little free space for its snapshots"));
    }
    Ok(())
}

/// Returns the blocks that differ between two versions of a chunk, with their offsets. `None` stands for
/// zeros.
fn changed_blocks(old: Option<Vec<u8>>, new: Option<Vec<u8>>) -> Vec<(u64, Vec<u8>)> {
    let length = new.as_ref().or(old.as_ref()).map_or(0, Vec::len);
    let old = old.unwrap_or_else(|| vec![0; length]);
    let new = new.unwrap_or_else(|| vec![0; length]);
    let mut old = old.chunks(BLOCK_BYTES);
    let blocks = (0..).step_by(BLOCK_BYTES).zip(new.chunks(BLOCK_BYTES));
    blocks
        .filter(|(_, block)| old.next() != Some(block))
        .map(|(block_offset, block)| (block_offset, block.to_vec()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diff_contains_only_changed_or_zeroed_blocks() {
        let data = [vec![0; BLOCK_BYTES], vec![1; 512]].concat();
        assert_eq!(changed_blocks(None, Some(data.clone())), [(65_536, vec![1; 512])]);
        assert_eq!(changed_blocks(Some(data.clone()), None), [(65_536, vec![0; 512])]);
        assert_eq!(changed_blocks(Some(data.clone()), Some(data)), []);
    }
}
