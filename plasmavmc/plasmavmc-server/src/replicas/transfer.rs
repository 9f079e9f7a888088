//! Sends a volume and its snapshots to another node. Each snapshot is sent as a diff against the previous
//! one, so they also share clusters at the destination.

use std::future::pending;

use plasmavmc_proto::v1::ReceiveVolumeRequest;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use uuid::Uuid;

use super::{Copies, Tunnels};
use crate::{
    editor::Stored,
    metadata::{keys::Kind, records::VolumeRecord},
    progress::Progress,
    volumes::NbdDisk,
};

/// The qcow2 cluster size.
const BLOCK_BYTES: usize = 64 << 10;
const BLOCKS_QUEUED: usize = 32;

impl Copies {
    /// Sends a volume's snapshots to its replica node, followed by its current content if `include_current`
    /// is set.
    pub(crate) async fn send(
        &self,
        tunnels: &Tunnels,
        (id, replica_node): (Uuid, &str),
        include_current: bool,
        progress: Progress<'_>,
    ) -> Result<(), Status> {
        let volumes = &self.files.volumes;
        let (sender, receiver) = mpsc::channel(BLOCKS_QUEUED);
        let produce = async move {
            let send = async |message| {
                if sender.send(message).await.is_err() {
                    // The RPC has finished, so let `try_join!` report its error.
                    pending::<()>().await;
                }
            };
            send(ReceiveVolumeRequest {
                volume_id: id.to_string(),
                machine: self.files.node.to_string(),
                ..Default::default()
            })
            .await;
            let states: Vec<_> = volumes
                .snapshots(id)
                .await?
                .into_iter()
                .map(Some)
                .chain(include_current.then_some(None))
                .collect();
            let mut previous: Option<NbdDisk> = None;
            for (index, snapshot) in (0..).zip(&states) {
                let mut disk = volumes.read(id, *snapshot).await?;
                for offset in disk.offsets() {
                    let old = match previous.as_mut().filter(|previous| offset < previous.size_bytes) {
                        Some(previous) => previous.read(offset).await?,
                        None => None,
                    };
                    for (block_offset, data) in changed_blocks(old, disk.read(offset).await?) {
                        send(ReceiveVolumeRequest {
                            offset: offset + block_offset,
                            data,
                            ..Default::default()
                        })
                        .await;
                    }
                    progress(index * disk.size_bytes + offset, states.len() as u64 * disk.size_bytes);
                }
                send(ReceiveVolumeRequest {
                    snapshot_id: snapshot.map(String::from).unwrap_or_default(),
                    ..Default::default()
                })
                .await;
                previous = Some(disk);
            }
            send(ReceiveVolumeRequest { is_complete: true, ..Default::default() }).await;
            Ok(())
        };
        let mut client = tunnels.client(replica_node).await?;
        tokio::try_join!(produce, client.receive_volume(ReceiverStream::new(receiver))).map(drop)
    }

    /// The receiving side of [`Self::send`]. Local files are replaced only after the whole volume has
    /// arrived.
    pub(crate) async fn receive(
        &self,
        id: Uuid,
        source_node: &str,
        mut messages: Streaming<ReceiveVolumeRequest>,
    ) -> Result<(), Status> {
        let volumes = &self.files.volumes;
        let initial = self.expected_volume(id, source_node).await?;
        let mut staged = volumes.in_pool(&initial.record.pool).stage(id, initial.record.size_bytes).await?;
        while let Some(message) = messages.message().await? {
            if !message.data.is_empty() {
                staged.write(message.offset, &message.data).await?;
            } else if let Ok(snapshot) = message.snapshot_id.parse() {
                staged.snapshot(snapshot).await?;
            } else if message.is_complete {
                let _guard = self.files.locks.lock(id).await;
                if self.expected_volume(id, source_node).await?.version != initial.version {
                    break;
                }
                self.hypervisor.stop_export(id).await?;
                self.files.dispose(id).await?;
                volumes.mark_replica(id, initial.version.0)?;
                return Ok(volumes.commit(staged).await?);
            }
        }
        Err(Status::aborted("the volume transfer was incomplete, or the volume changed during it"))
    }

    /// Returns the volume's record, if this node is its replica target and the replica is not yet active.
    async fn expected_volume(&self, id: Uuid, source_node: &str) -> Result<Stored<VolumeRecord>, Status> {
        let stored: Stored<VolumeRecord> = self.files.editor.find(Kind::Volume, id).await?;
        let VolumeRecord { machine: node, twin: replica_node, copies, .. } = &stored.record;
        let is_expected = node.as_deref() == Some(source_node)
            && replica_node.as_deref() == Some(&*self.files.node)
            && copies.is_empty();
        if is_expected {
            Ok(stored)
        } else {
            Err(Status::aborted(format!("volume {id} is not expected here")))
        }
    }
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
