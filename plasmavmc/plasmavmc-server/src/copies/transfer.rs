//! Sends a volume with its snapshots to another node: for each snapshot what differs from the one before, so they share clusters there too.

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

/// qcow2's cluster.
const BLOCK_BYTES: usize = 64 << 10;
const BLOCKS_QUEUED: usize = 32;

impl Copies {
    /// Sends a volume's snapshots to its twin, and with `is_whole` its present content.
    pub(crate) async fn send(
        &self,
        ways: &Tunnels,
        (id, twin): (Uuid, &str),
        is_whole: bool,
        progress: Progress<'_>,
    ) -> Result<(), Status> {
        let (volumes, (sender, receiver)) = (&self.files.volumes, mpsc::channel(BLOCKS_QUEUED));
        let produce = async move {
            let send = async |message| {
                if sender.send(message).await.is_err() {
                    // The call says why it has ended.
                    pending::<()>().await;
                }
            };
            send(ReceiveVolumeRequest {
                volume_id: id.to_string(),
                machine: self.files.machine.to_string(),
                ..Default::default()
            })
            .await;
            let states: Vec<_> =
                volumes.snapshots(id).await?.into_iter().map(Some).chain(is_whole.then_some(None)).collect();
            let mut previous: Option<NbdDisk> = None;
            for (index, snapshot) in (0..).zip(&states) {
                let mut disk = volumes.read(id, *snapshot).await?;
                for offset in disk.offsets() {
                    let before = match previous.as_mut().filter(|previous| offset < previous.size_bytes) {
                        Some(previous) => previous.read(offset).await?,
                        None => None,
                    };
                    for (at, data) in changed_blocks(before, disk.read(offset).await?) {
                        send(ReceiveVolumeRequest { offset: offset + at, data, ..Default::default() }).await;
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
        let mut client = ways.client(twin).await?;
        tokio::try_join!(produce, client.receive_volume(ReceiverStream::new(receiver))).map(drop)
    }

    /// The other side of [`Self::send`]. Nothing here changes unless all has arrived.
    pub(crate) async fn receive(
        &self,
        id: Uuid,
        from: &str,
        mut messages: Streaming<ReceiveVolumeRequest>,
    ) -> Result<(), Status> {
        let volumes = &self.files.volumes;
        let begun = self.expected(id, from).await?;
        let mut staged = volumes.stage(id, begun.record.size_bytes).await?;
        while let Some(message) = messages.message().await? {
            if !message.data.is_empty() {
                staged.write(message.offset, &message.data).await?;
            } else if let Ok(snapshot) = message.snapshot_id.parse() {
                staged.snapshot(snapshot).await?;
            } else if message.is_complete {
                let _alone = self.turn.lock().await;
                if self.expected(id, from).await?.version != begun.version {
                    break;
                }
                self.hypervisor.end_export(id).await?;
                self.files.dispose(id).await?;
                volumes.begin_copy(id, begun.version.0)?;
                return Ok(volumes.commit(staged).await?);
            }
        }
        Err(Status::aborted("the volume did not arrive whole, or was changed meanwhile"))
    }

    /// The record of a volume, if its copy belongs here and does not count yet.
    async fn expected(&self, id: Uuid, from: &str) -> Result<Stored<VolumeRecord>, Status> {
        let stored: Stored<VolumeRecord> = self.files.editor.find(Kind::Volume, id).await?;
        let VolumeRecord { machine, twin, copies, .. } = &stored.record;
        let is_expected = machine.as_deref() == Some(from)
            && twin.as_deref() == Some(&*self.files.machine)
            && copies.is_empty();
        if is_expected {
            Ok(stored)
        } else {
            Err(Status::aborted(format!("volume {id} is not expected here")))
        }
    }
}

/// The blocks in which a chunk differs from what it was, with their offsets. `None` stands for zeros.
fn changed_blocks(before: Option<Vec<u8>>, now: Option<Vec<u8>>) -> Vec<(u64, Vec<u8>)> {
    let length = now.as_ref().or(before.as_ref()).map_or(0, Vec::len);
    let [before, now] = [before, now].map(|data| data.unwrap_or_else(|| vec![0; length]));
    let mut before = before.chunks(BLOCK_BYTES);
    let blocks = (0..).step_by(BLOCK_BYTES).zip(now.chunks(BLOCK_BYTES));
    blocks.filter(|(_, block)| before.next() != Some(block)).map(|(at, block)| (at, block.to_vec())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_blocks_are_sent_and_erased_ones_too() {
        let data = [vec![0; BLOCK_BYTES], vec![1; 512]].concat();
        assert_eq!(changed_blocks(None, Some(data.clone())), [(65_536, vec![1; 512])]);
        assert_eq!(changed_blocks(Some(data.clone()), None), [(65_536, vec![0; 512])]);
        assert_eq!(changed_blocks(Some(data.clone()), Some(data)), []);
    }
}
