//! Reads and writes this node's disks for the backups of a whole cloud.

mod described;
mod lost;

use std::{collections::BTreeMap, time::Duration};

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream::BoxStream};
use photon_runtime::{Action, advice::invalid_field, errors::chain};
use plasmavmc_proto::v1::{
    ArchivedDisk, FindDisksRequest, FindDisksResponse, ImportDisk, ReadDisksRequest, ReadDisksResponse,
    RestoreDisksRequest, RestoreOutcome, RestoreSpec, disk_archives_server::DiskArchives,
};
use tokio::{runtime::Handle, sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use super::{Api, Caller};
use crate::{
    editor::EditError,
    images::{DiskUpload, files::run_blocking},
    metadata::{keys, records::HostRecord},
    reconciler::Reconciler,
    spec::{DISKS_MAX, InvalidField, in_range, quoted, validate_text},
    volumes::{StagedVolume, Volumes},
};

const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
const PARTS_QUEUED: usize = 2;
const VOLUMES_MAX: usize = 1_000;

type Messages = Streaming<RestoreDisksRequest>;

/// A file that a restore writes.
struct NewDisk {
    id: Uuid,
    pool: String,
    source: ArchivedDisk,
}

/// Complete files that are not visible yet.
struct StagedDisks(Vec<(NewDisk, StagedVolume)>);

#[tonic::async_trait]
impl DiskArchives for Api {
    type ReadDisksStream = BoxStream<'static, Result<ReadDisksResponse, Status>>;

    async fn read_disks(
        &self,
        request: Request<ReadDisksRequest>,
    ) -> Result<Response<Self::ReadDisksStream>, Status> {
        Caller::admit_operator(&request, Action::Admin)?;
        let request = request.into_inner();
        let id = parse_id(&request.id)?;
        validate_text("series", &request.series).map_err(EditError::from)?;
        let reconciler = self.local_node()?.clone();
        let (sender, receiver) = mpsc::channel(PARTS_QUEUED);
        self.detached.spawn("disk read", async move {
            let result = tokio::select! {
                result = reconciler.read_disks(id, &request, &sender).boxed() => result,
                () = sender.closed() => return,
            };
            if let Err(status) = result {
                drop(sender.send(Err(status)).await);
            }
        });
        let responses = ReceiverStream::new(receiver).map_ok(|part| ReadDisksResponse { part: Some(part) });
        Ok(Response::new(responses.boxed()))
    }

    async fn find_disks(
        &self,
        request: Request<FindDisksRequest>,
    ) -> Result<Response<FindDisksResponse>, Status> {
        Caller::admit_operator(&request, Action::Admin)?;
        let ids = request.into_inner().volumes;
        in_range("volumes", ids.len(), 0..=VOLUMES_MAX).map_err(EditError::from)?;
        let node = self.local_node()?;
        let host =
            photon_records::read::<HostRecord>(self.editor.store(), &keys::host(node.node_name())).await;
        host.map_err(EditError::from)?
            .ok_or_else(|| Status::unavailable("the node has not registered yet"))?;
        let volumes = node.volumes();
        let deleted = volumes.deleted_ids()?;
        let mut response = FindDisksResponse::default();
        for volume in ids {
            let id = parse_id(&volume)?;
            if volumes.is_lost(id)? && !deleted.contains(&id) {
                response.absent.push(volume);
            } else if volumes.exists(id)?
                && let Err(error) = volumes.size_bytes(id).await
            {
                response.unusable.insert(volume, chain(&error).to_string());
            }
        }
        Ok(Response::new(response))
    }

    async fn check_restore(&self, request: Request<RestoreSpec>) -> Result<Response<RestoreOutcome>, Status> {
        let caller = Caller::admit_operator(&request, Action::Admin)?;
        let plan = self.plan_restore(&caller, request.get_ref(), "").boxed().await?;
        Ok(Response::new(plan.outcome))
    }

    async fn restore_disks(&self, request: Request<Messages>) -> Result<Response<RestoreOutcome>, Status> {
        let caller = Caller::admit_operator(&request, Action::Admin)?;
        let mut messages = request.into_inner();
        let spec = next_message(&mut messages).await?.spec;
        let spec = spec.ok_or_else(|| invalid_field("spec", "the first message must have it"))?;
        // The UEFI variables are one more.
        in_range("disks", spec.disks.len(), 0..=DISKS_MAX + 1).map_err(EditError::from)?;
        let outcome = if spec.description.is_empty() {
            self.restore_lost(caller.author(), spec, messages).boxed().await
        } else {
            self.restore_described(&caller, spec, messages).boxed().await
        };
        outcome.map(Response::new)
    }
}

impl Api {
    fn local_node(&self) -> Result<&Reconciler, Status> {
        self.reconciler.as_ref().ok_or_else(|| Status::failed_precondition("this process runs no instances"))
    }

    async fn stage_disks(&self, disks: Vec<NewDisk>, messages: Messages) -> Result<StagedDisks, Status> {
        let volumes = self.local_node()?.volumes().clone();
        let cancellation = CancellationToken::new();
        let _cancel_on_drop = cancellation.clone().drop_guard();
        // A pool's file system can hang, and must not take a worker of the runtime with it.
        let upload = run_blocking(move || {
            let upload = Box::pin(StagedDisks::receive(&volumes, disks, messages));
            Ok(Handle::current().block_on(cancellation.run_until_cancelled(upload)))
        });
        let result = self.detached.until_shutdown(upload).await.transpose()?.flatten();
        result.unwrap_or_else(|| Err(Status::unavailable("the server is shutting down; try again")))
    }
}

impl StagedDisks {
    async fn receive(volumes: &Volumes, disks: Vec<NewDisk>, mut messages: Messages) -> Result<Self, Status> {
        // The disks' sizes limit the data, and are already charged or checked.
        let mut allowance = u64::MAX;
        let mut uploads = BTreeMap::new();
        for disk in disks {
            let size_bytes = disk.source.size_bytes;
            let staged = volumes.in_pool(&disk.pool).stage(disk.id, size_bytes).await?;
            let upload = DiskUpload::new(ImportDisk { size_bytes, ..ImportDisk::default() }, staged)?;
            uploads.insert(disk.source.volume.clone(), (disk, upload));
        }
        loop {
            let RestoreDisksRequest { volume, chunk, is_last, .. } = next_message(&mut messages).await?;
            if let Some(chunk) = chunk.filter(|chunk| !chunk.data.is_empty()) {
                let (_, upload) = uploads.get_mut(&volume).ok_or_else(|| unknown_disk(&volume))?;
                upload.write(chunk.offset, &chunk.data, &mut allowance).await?;
            }
            if is_last {
                break;
            }
        }
        let mut staged = Vec::new();
        for (disk, upload) in uploads.into_values() {
            staged.push((disk, upload.finish(&mut allowance).await?.0));
        }
        Ok(Self(staged))
    }

    /// Gives the files their names. Never replaces an existing one.
    async fn publish(self, volumes: &Volumes) -> Result<(), Status> {
        for (disk, staged) in self.0 {
            if !disk.source.tpm_state.is_empty() && !volumes.exists(disk.id)? {
                volumes.put_tpm_state(disk.id, &disk.source.tpm_state)?;
            }
            volumes.commit(staged).await?;
        }
        Ok(())
    }
}

async fn next_message(messages: &mut Messages) -> Result<RestoreDisksRequest, Status> {
    let stalled =
        |_elapsed| Status::deadline_exceeded(format!("no message for {} s", IDLE_TIMEOUT.as_secs()));
    let message = timeout(IDLE_TIMEOUT, messages.message()).await.map_err(stalled)??;
    message.ok_or_else(|| Status::invalid_argument("the upload ended before its last message"))
}

fn parse_id(text: &str) -> Result<Uuid, EditError> {
    text.parse().map_err(|_error| InvalidField::new("id", quoted(text), "a UUID").into())
}

fn unknown_disk(volume: &str) -> EditError {
    InvalidField::new("volume", quoted(volume), "one of the disks that are restored").into()
}
