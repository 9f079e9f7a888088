//! Imports disks directly into volumes.
//!
//! A dry run checks the request and chooses a node, to which the call is forwarded. That node stages the
//! disks, publishes their files and then commits all records at once. An import reserves nothing in the
//! meantime, so an interrupted one needs no cleanup.

use std::{error::Error as _, time::Duration};

use futures::{
    FutureExt as _, Stream, StreamExt as _,
    future::ready,
    stream::{self, BoxStream},
};
use photon_runtime::{Action, advice::invalid_field, errors::chain};
use plasmavmc_proto::v1::{ImportDisksRequest, ImportDisksResponse, ImportSpec, imports_server::Imports};
use tokio::{runtime::Handle, time::timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use super::{
    Api, Caller,
    concurrency::CallKind,
    failure::may_have_happened,
    peers::{PeerCredentials, Route},
    wire,
};
use crate::{
    editor::{Author, CreateInstance, EditError, ImportVolume, Stored},
    images::{DiskUpload, files::run_blocking},
    metadata::{
        cleanups::Cleanup,
        records::{InstanceRecord, VolumeRecord},
    },
    quota::Quota,
    spec::{self, ImportedVolume},
    volumes::{StagedVolume, Volumes},
};

const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) type Messages = BoxStream<'static, Result<ImportDisksRequest, Status>>;

/// A validated import.
struct Import {
    project: String,
    author: Author,
    spec: ImportSpec,
    volumes: Vec<ImportedVolume>,
}

enum Imported {
    Instance(Box<Stored<InstanceRecord>>),
    Volume(Box<Stored<VolumeRecord>>),
}

#[tonic::async_trait]
impl Imports for Api {
    async fn import_disks(
        &self,
        request: Request<Streaming<ImportDisksRequest>>,
    ) -> Result<Response<ImportDisksResponse>, Status> {
        let credentials = PeerCredentials::from_request(&request);
        let caller = Caller::admit(&request, Action::Write)?;
        let mut messages = request.into_inner().boxed();
        let first = next_message(&mut messages).await?;
        let spec = first.spec.filter(|_| first.data.is_empty());
        let spec =
            spec.ok_or_else(|| invalid_field("spec", "the first message must have it, and no data"))?;
        self.run_import(&caller, credentials, spec, messages).boxed().await.map(Response::new)
    }
}

impl Api {
    /// Runs an import, whose data follows in `messages`.
    pub(super) async fn run_import(
        &self,
        caller: &Caller,
        credentials: PeerCredentials,
        spec: ImportSpec,
        messages: Messages,
    ) -> Result<ImportDisksResponse, Status> {
        let volumes = spec::imported_volumes(&spec).map_err(EditError::from)?;
        let instance_project = spec.instance.as_ref().map(|instance| instance.project.as_str());
        let volume_project = spec.volume.as_ref().map(|volume| volume.project.as_str());
        let project =
            self.projects.resolve(caller, instance_project.or(volume_project).unwrap_or_default()).await?;
        self.editor.features().require("importing disks").await?;
        let permit = self.concurrency.admit(CallKind::DiskImport, &project)?;
        let mut import = Box::new(Import { project, author: caller.author(), spec, volumes });
        self.choose_node(&mut import).boxed().await?;
        let storage = match self.route_to_node(&import.spec.node, credentials).await? {
            Route::Local(reconciler) => reconciler.volumes().clone(),
            Route::Remote(mut peer) => {
                let request = peer.request(forwarded_messages(import.spec, messages));
                let response = peer.imports.import_disks(request).await;
                return Ok(response.map_err(|status| peer.map_error(&status))?.into_inner());
            }
        };
        // Detached, so that a cancelled call does not leak ports.
        let mut import = self.detached.run("import check", self.clone().check_ports(import).boxed()).await?;
        let allowance = self.import_allowance(&import.project).await?;
        let cancellation = CancellationToken::new();
        let _cancel_on_drop = cancellation.clone().drop_guard();
        // A pool's file system can hang, and must not take a worker of the runtime with it.
        let upload = run_blocking(move || {
            let _permit = permit;
            let upload = Box::pin(import.receive(&storage, messages, allowance));
            let staged = Handle::current().block_on(cancellation.run_until_cancelled(upload));
            Ok(staged.map(|staged| (import, storage, staged)))
        });
        let uploaded = self.detached.until_shutdown(upload).await.transpose()?.flatten();
        let (import, storage, staged) = uploaded
            .ok_or_else(|| Status::unavailable("the server is shutting down; start the import again"))?;
        let completion = self.clone().complete_import(import, storage, staged?);
        let mut response = ImportDisksResponse::default();
        match self.detached.run("import completion", completion.boxed()).await? {
            Imported::Instance(stored) => {
                response.operation = Some(self.operation_response(*stored).await?.into_inner())
            }
            Imported::Volume(stored) => response.volume = Some(wire::volume(*stored)),
        }
        Ok(response)
    }

    /// Checks that the import could be committed now, and pins it to the node that it would get.
    async fn choose_node(&self, import: &mut Import) -> Result<(), EditError> {
        let Import { project, author, spec, volumes } = import;
        let Some(request) = &mut spec.instance else {
            let change = ImportVolume { volume: &volumes[0], node: &spec.node };
            spec.node = self.editor.dry_run(project, author, &change).await?.0;
            return Ok(());
        };
        if !spec.node.is_empty() {
            request.machine.clone_from(&spec.node);
        }
        let change = CreateInstance {
            id: Uuid::now_v7(),
            request,
            host_name: &request.name,
            nics: Vec::new(),
            backup: None,
            imported: volumes,
        };
        spec.node = self.editor.dry_run(project, author, &change).await?.record.machine;
        request.machine.clone_from(&spec.node);
        Ok(())
    }

    /// Creates and deletes the instance's ports, to report a wrong network or a used address before the
    /// upload.
    async fn check_ports(self, import: Box<Import>) -> Result<Box<Import>, Status> {
        if let Some(request) = &import.spec.instance {
            let instance = Uuid::now_v7();
            let subject = format!("instance {}", request.name);
            let create = |_editor| self.create_ports(&import.project, (instance, &request.name), request);
            self.undoing_failure(&import.project, &subject, Cleanup::UnusedPorts { instance }, create)
                .await?;
        }
        Ok(import)
    }

    /// Returns the project's unused volume quota in bytes, plus a margin for the tables of image formats.
    async fn import_allowance(&self, project: &str) -> Result<u64, EditError> {
        let (used_gib, limit_gib) = self.editor.quota_usage(project).await?.usage_and_limit(Quota::VolumeGib);
        Ok(limit_gib.saturating_sub(used_gib).saturating_mul((1 << 30) + (32 << 20)))
    }

    /// Commits an import, or deletes its files if it certainly has no records.
    async fn complete_import(
        self,
        import: Box<Import>,
        storage: Volumes,
        staged: Vec<StagedVolume>,
    ) -> Result<Imported, Status> {
        let result = self.commit_import(&import, &storage, staged).boxed().await;
        let is_uncertain = |status: &Status| {
            status.source().and_then(|source| source.downcast_ref()).is_some_and(may_have_happened)
        };
        if result.as_ref().is_err_and(|status| !is_uncertain(status))
            && matches!(self.editor.owning_project(import.volumes[0].id).await, Ok(None))
        {
            for volume in &import.volumes {
                if let Err(error) = storage.delete(volume.id).await {
                    tracing::warn!(volume = %volume.id, error = %chain(&error), "a failed import left an orphan");
                }
            }
        }
        result
    }

    async fn commit_import(
        &self,
        import: &Import,
        storage: &Volumes,
        staged: Vec<StagedVolume>,
    ) -> Result<Imported, Status> {
        let Import { project, author, spec, volumes } = import;
        for (volume, staged) in volumes.iter().zip(staged) {
            storage.commit(staged).await?;
            storage.grow(volume.id, volume.record.size_bytes).await?;
        }
        if let Some(request) = &spec.instance {
            let owner = (project.clone(), author.clone());
            let creation = self.create(owner, request.clone(), None, volumes.clone());
            return Ok(Imported::Instance(Box::new(creation.boxed().await?)));
        }
        let volume = &volumes[0];
        let ((_, record), version) =
            self.editor.edit(project, author, &ImportVolume { volume, node: &spec.node }).await?;
        Ok(Imported::Volume(Box::new(Stored { project: project.clone(), id: volume.id, version, record })))
    }
}

impl Import {
    /// Stages all disks, and sets the volumes' final sizes and node. `allowance` limits both the uploaded
    /// bytes and the total size.
    async fn receive(
        &mut self,
        storage: &Volumes,
        mut messages: Messages,
        mut allowance: u64,
    ) -> Result<Vec<StagedVolume>, Status> {
        let mut uploads = Vec::new();
        for (volume, disk) in self.volumes.iter().zip(&self.spec.disks) {
            let staged =
                storage.in_pool(&volume.record.pool).stage(volume.id, volume.record.size_bytes).await?;
            uploads.push(DiskUpload::new(disk.clone(), staged)?);
        }
        let mut upload_allowance = allowance;
        loop {
            let ImportDisksRequest { disk, offset, data, is_last, .. } = next_message(&mut messages).await?;
            if !data.is_empty() {
                let unknown = || invalid_field("disk", format!("the import has no disk {disk}"));
                let upload = uploads.get_mut(disk as usize).ok_or_else(unknown)?;
                upload.write(offset, &data, &mut upload_allowance).await?;
            }
            if is_last {
                break;
            }
        }
        let mut finished = Vec::new();
        for (volume, upload) in self.volumes.iter_mut().zip(uploads) {
            let (staged, size_bytes) = upload.finish(&mut allowance).await?;
            volume.record.size_bytes = size_bytes.max(volume.record.size_bytes);
            volume.record.machine = Some(self.spec.node.clone());
            finished.push(staged);
        }
        Ok(finished)
    }
}

/// Returns the messages for the chosen node. After an error, the stream ends without `is_last`.
fn forwarded_messages(spec: ImportSpec, messages: Messages) -> impl Stream<Item = ImportDisksRequest> + Send {
    let first = ImportDisksRequest { spec: Some(spec), ..ImportDisksRequest::default() };
    stream::iter([first]).chain(messages.scan((), |(), message| ready(message.ok())))
}

async fn next_message(messages: &mut Messages) -> Result<ImportDisksRequest, Status> {
    let stalled =
        |_elapsed| Status::deadline_exceeded(format!("no message for {} s", IDLE_TIMEOUT.as_secs()));
    let message = timeout(IDLE_TIMEOUT, messages.next()).await.map_err(stalled)?.transpose()?;
    message.ok_or_else(|| Status::invalid_argument("the upload ended before its last message"))
}
