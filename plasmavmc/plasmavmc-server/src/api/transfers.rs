//! Long-running calls that read disks. The node that holds the disks handles the call and streams progress.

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
    peers::{Peer, PeerCredentials, Route},
};
use crate::{
    editor::{EditError, Stored},
    metadata::{
        keys::Kind,
        records::{InstanceRecord, VolumeRecord},
    },
};

const UPDATES_QUEUED: usize = 2;

pub(super) type Updates = BoxStream<'static, Result<TransferUpdate, Status>>;

/// Runs `work` until it finishes or the caller disconnects. The last update carries the resulting ID.
pub(super) fn stream_transfer<F: Future<Output = Result<Uuid, Status>> + Send + 'static>(
    work: impl FnOnce(mpsc::Sender<TransferUpdate>) -> F,
) -> Response<Updates> {
    let (sender, receiver) = mpsc::channel(UPDATES_QUEUED);
    let work = Box::pin(work(sender.clone()));
    let finish = async move {
        let result_id = work.await?.to_string();
        drop(sender.send(TransferUpdate { result_id, ..TransferUpdate::default() }).await);
        Ok(())
    };
    let failure = stream::once(finish).filter_map(|result| ready(result.err().map(Err)));
    Response::new(stream::select(ReceiverStream::new(receiver).map(Ok), failure).boxed())
}

/// Returns a progress callback, which drops updates while the queue is full.
pub(super) fn progress(updates: mpsc::Sender<TransferUpdate>) -> impl Fn(u64, u64) {
    move |done_bytes, total_bytes| {
        drop(updates.try_send(TransferUpdate { done_bytes, total_bytes, ..TransferUpdate::default() }))
    }
}

pub(super) fn relay_response(
    result: Result<Response<Streaming<TransferUpdate>>, Status>,
    peer: &Peer,
) -> Result<Response<Updates>, Status> {
    Ok(Response::new(result.map_err(|status| peer.map_error(&status))?.into_inner().boxed()))
}

fn volume_node(volume: &VolumeRecord) -> Result<&str, EditError> {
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
        let credentials = PeerCredentials::from_request(&request);
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let instance: Stored<InstanceRecord> =
            self.get(&caller, &request.project, (Kind::Instance, &request.instance)).await?;
        match self.route_to_node(&instance.record.machine, credentials).await? {
            Route::Local(reconciler) => Ok(stream_transfer(|updates| async move {
                reconciler
                    .back_up((&instance.project, instance.id), &request.target, None, &progress(updates))
                    .await
            })),
            Route::Remote(mut peer) => {
                relay_response(peer.transfers.create_backup(peer.request(request)).await, &peer)
            }
        }
    }

    async fn export_volume(
        &self,
        request: Request<ExportVolumeRequest>,
    ) -> Result<Response<Updates>, Status> {
        let credentials = PeerCredentials::from_request(&request);
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let volume: Stored<VolumeRecord> =
            self.get(&caller, &request.project, (Kind::Volume, &request.volume)).await?;
        match self.route_to_node(volume_node(&volume.record)?, credentials).await? {
            Route::Local(reconciler) => Ok(stream_transfer(|updates| async move {
                reconciler.export(&volume, &updates).await.map(|()| volume.id)
            })),
            Route::Remote(mut peer) => {
                relay_response(peer.transfers.export_volume(peer.request(request)).await, &peer)
            }
        }
    }

    async fn capture_image(
        &self,
        request: Request<CaptureImageRequest>,
    ) -> Result<Response<Updates>, Status> {
        let credentials = PeerCredentials::from_request(&request);
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let instance: Stored<InstanceRecord> =
            self.get(&caller, &request.project, (Kind::Instance, &request.instance)).await?;
        match self.route_to_node(&instance.record.machine, credentials).await? {
            Route::Local(reconciler) => {
                let spec = ImageSpec {
                    name: request.name,
                    description: request.description,
                    ..ImageSpec::default()
                };
                self.precheck_image(&instance.project, &spec).await?;
                let api = self.clone();
                let id = Uuid::now_v7();
                Ok(stream_transfer(|updates| async move {
                    let detached = api.detached.clone();
                    let capture = async move {
                        let report = progress(updates.clone());
                        let upload = async {
                            tokio::select! {
                                record = reconciler.capture(&instance, (id, &spec), &report) => record,
                                () = updates.closed() => Err(Status::cancelled("the image's receiver has stopped")),
                            }
                        };
                        api.add_image((instance.project.clone(), caller.author()), id, upload)
                            .await
                            .map(|_| id)
                    };
                    detached.run("image capture", capture.boxed()).await
                }))
            }
            Route::Remote(mut peer) => {
                relay_response(peer.transfers.capture_image(peer.request(request)).await, &peer)
            }
        }
    }

    async fn move_volume(&self, request: Request<MoveVolumeRequest>) -> Result<Response<Updates>, Status> {
        let credentials = PeerCredentials::from_request(&request);
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let volume: Stored<VolumeRecord> =
            self.get(&caller, &request.project, (Kind::Volume, &request.volume)).await?;
        match self.route_to_node(volume_node(&volume.record)?, credentials).await? {
            Route::Local(reconciler) => Ok(stream_transfer(|updates| async move {
                reconciler
                    .move_volume(&volume, &request.machine, &progress(updates))
                    .await
                    .map(|()| volume.id)
            })),
            Route::Remote(mut peer) => {
                relay_response(peer.transfers.move_volume(peer.request(request)).await, &peer)
            }
        }
    }
}
