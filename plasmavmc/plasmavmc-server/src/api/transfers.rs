//! Long calls that read disks. The node that has the disks answers, with a stream of progress.

use futures::{
    FutureExt as _, StreamExt as _,
    future::ready,
    stream::{self, BoxStream},
};
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    CaptureImageRequest, CreateBackupRequest, ExportVolumeRequest, ImageSpec, MoveVolumeRequest,
    TransferUpdate, transfers_server::Transfers,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use super::{
    Api, Caller,
    peers::{Peer, PeerCredentials, Seat},
};
use crate::{
    editor::{EditError, Stored},
    metadata::{
        keys::Kind,
        records::{InstanceRecord, VolumeRecord},
    },
};

const UPDATES_QUEUED: usize = 2;

type Updates = BoxStream<'static, Result<TransferUpdate, Status>>;

/// Does work for as long as its caller listens. The last update has the id that it returns.
fn run<F: Future<Output = Result<Uuid, Status>> + Send + 'static>(
    work: impl FnOnce(mpsc::Sender<TransferUpdate>) -> F,
) -> Response<Updates> {
    let (sender, receiver) = mpsc::channel(UPDATES_QUEUED);
    let work = Box::pin(work(sender.clone()));
    let finish = async move {
        drop(
            sender
                .send(TransferUpdate { result_id: work.await?.to_string(), ..TransferUpdate::default() })
                .await,
        );
        Ok(())
    };
    let failure = stream::once(finish).filter_map(|finished| ready(finished.err().map(Err)));
    Response::new(stream::select(ReceiverStream::new(receiver).map(Ok), failure).boxed())
}

/// Reports progress, unless the caller is behind.
fn progress(updates: mpsc::Sender<TransferUpdate>) -> impl Fn(u64, u64) {
    move |done_bytes, total_bytes| {
        drop(updates.try_send(TransferUpdate { done_bytes, total_bytes, ..TransferUpdate::default() }))
    }
}

fn forwarded(
    answered: Result<Response<Streaming<TransferUpdate>>, Status>,
    peer: &Peer,
) -> Result<Response<Updates>, Status> {
    Ok(Response::new(answered.map_err(|status| peer.refusal(&status))?.into_inner().boxed()))
}

fn location(volume: &VolumeRecord) -> Result<&str, EditError> {
    volume.machine.as_deref().ok_or(EditError::Precondition("the volume has no data on any node yet"))
}

#[tonic::async_trait]
impl Transfers for Api {
    type CreateBackupStream = Updates;
    type ExportVolumeStream = Updates;
    type CaptureImageStream = Updates;
    type MoveVolumeStream = Updates;

    async fn create_backup(
        &self,
        request: Request<CreateBackupRequest>,
    ) -> Result<Response<Updates>, Status> {
        let (papers, caller) = (PeerCredentials::of(&request), Caller::admit(&request, Action::Write)?);
        let wanted = request.into_inner();
        let instance: Stored<InstanceRecord> =
            self.get(&caller, &wanted.project, (Kind::Instance, &wanted.instance)).await?;
        match self.node(&instance.record.machine, papers).await? {
            Seat::Here(reconciler) => Ok(run(|updates| async move {
                reconciler
                    .back_up((&instance.project, instance.id), &wanted.target, None, &progress(updates))
                    .await
            })),
            Seat::There(mut peer) => {
                forwarded(peer.transfers.create_backup(peer.request(wanted)).await, &peer)
            }
        }
    }

    async fn export_volume(
        &self,
        request: Request<ExportVolumeRequest>,
    ) -> Result<Response<Updates>, Status> {
        let (papers, caller) = (PeerCredentials::of(&request), Caller::admit(&request, Action::Write)?);
        let wanted = request.into_inner();
        let volume: Stored<VolumeRecord> =
            self.get(&caller, &wanted.project, (Kind::Volume, &wanted.volume)).await?;
        match self.node(location(&volume.record)?, papers).await? {
            Seat::Here(reconciler) => {
                Ok(run(
                    |updates| async move { reconciler.export(&volume, &updates).await.map(|()| volume.id) },
                ))
            }
            Seat::There(mut peer) => {
                forwarded(peer.transfers.export_volume(peer.request(wanted)).await, &peer)
            }
        }
    }

    async fn capture_image(
        &self,
        request: Request<CaptureImageRequest>,
    ) -> Result<Response<Updates>, Status> {
        let (papers, caller) = (PeerCredentials::of(&request), Caller::admit(&request, Action::Write)?);
        let wanted = request.into_inner();
        let instance: Stored<InstanceRecord> =
            self.get(&caller, &wanted.project, (Kind::Instance, &wanted.instance)).await?;
        match self.node(&instance.record.machine, papers).await? {
            Seat::Here(reconciler) => {
                let spec =
                    ImageSpec { name: wanted.name, description: wanted.description, ..ImageSpec::default() };
                self.ensure_is_wanted(&instance.project, &spec).await?;
                let (api, id) = (self.clone(), Uuid::now_v7());
                Ok(run(|updates| async move {
                    let errands = api.errands.clone();
                    let capture = async move {
                        let report = progress(updates.clone());
                        let record = tokio::select! {
                            record = reconciler.capture(&instance, (id, &spec), &report) => record,
                            () = updates.closed() => Err(Status::cancelled("the image's receiver has stopped")),
                        };
                        api.add_image(
                            (instance.project, caller.author()),
                            id,
                            record.inspect_err(|_| api.forget_image(id))?,
                        )
                        .await
                        .map(|_| id)
                    };
                    errands.run("image capture", capture.boxed()).await
                }))
            }
            Seat::There(mut peer) => {
                forwarded(peer.transfers.capture_image(peer.request(wanted)).await, &peer)
            }
        }
    }

    async fn move_volume(&self, request: Request<MoveVolumeRequest>) -> Result<Response<Updates>, Status> {
        let (papers, caller) = (PeerCredentials::of(&request), Caller::admit(&request, Action::Write)?);
        let wanted = request.into_inner();
        let volume: Stored<VolumeRecord> =
            self.get(&caller, &wanted.project, (Kind::Volume, &wanted.volume)).await?;
        match self.node(location(&volume.record)?, papers).await? {
            Seat::Here(reconciler) => Ok(run(|updates| async move {
                reconciler.move_volume(&volume, &wanted.machine, &progress(updates)).await.map(|()| volume.id)
            })),
            Seat::There(mut peer) => forwarded(peer.transfers.move_volume(peer.request(wanted)).await, &peer),
        }
    }
}
