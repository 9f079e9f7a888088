//! Clones an instance. Its node reads the disks from a temporary snapshot and feeds them to an import, which
//! chooses the clone's node and creates everything in one commit.

use std::mem;

use futures::{FutureExt as _, StreamExt as _, future::try_join};
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    CloneInstanceRequest, CreateInstanceRequest, ImportDisk, ImportDisksRequest, ImportSpec,
    clones_server::Clones,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{
    Api, Caller,
    peers::{PeerCredentials, Route},
    transfers::{Updates, progress, relay_response, stream_transfer},
    wire,
};
use crate::{
    editor::{EditError, Stored},
    hardware::Firmware,
    metadata::{
        keys::Kind,
        records::{Format, InstanceRecord},
    },
    networks::SavedPort,
    plan::Instance,
    progress::Progress,
    reconciler::{Reconciler, TemporarySnapshot},
    spec,
};

const CHUNKS_QUEUED: usize = 2;

#[tonic::async_trait]
impl Clones for Api {
    type CloneInstanceStream = Updates;

    async fn clone_instance(
        &self,
        request: Request<CloneInstanceRequest>,
    ) -> Result<Response<Updates>, Status> {
        let credentials = PeerCredentials::from_request(&request);
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let source: Stored<InstanceRecord> =
            self.get(&caller, &request.project, (Kind::Instance, &request.instance)).await?;
        let import_credentials = credentials.for_new_call();
        let reconciler = match self.route_to_node(&source.record.machine, credentials).await? {
            Route::Local(reconciler) => reconciler,
            Route::Remote(mut peer) => {
                return relay_response(peer.clones.clone_instance(peer.request(request)).await, &peer);
            }
        };
        let mut clone =
            CreateInstanceRequest { project: source.project.clone(), ..request.clone.unwrap_or_default() };
        spec::validate_host_name(&clone.name).map_err(EditError::from)?;
        self.copy_interfaces(&source, &mut clone).await?;
        let api = self.clone();
        Ok(stream_transfer(|updates| async move {
            let snapshot = reconciler.take_snapshot(&source.project, source.id).await?;
            let (spec, volumes) = import_spec(&snapshot.instance, clone)?;
            let (sender, chunks) = mpsc::channel(CHUNKS_QUEUED);
            let import = api.run_import(
                &caller,
                import_credentials,
                spec,
                ReceiverStream::new(chunks).map(Ok).boxed(),
            );
            let report = progress(updates);
            let send = send_disks(&reconciler, &snapshot, &volumes, sender, &report);
            let (response, ()) = try_join(import.boxed(), send.boxed()).await?;
            let id = response.operation.and_then(|operation| operation.instance_id.parse().ok());
            id.ok_or_else(|| Status::internal("the import returned no instance"))
        }))
    }
}

impl Api {
    /// Puts a clone that names no interfaces in the source's networks and security groups.
    async fn copy_interfaces(
        &self,
        source: &Stored<InstanceRecord>,
        clone: &mut CreateInstanceRequest,
    ) -> Result<(), Status> {
        if clone.has_no_interface || !clone.interfaces.is_empty() {
            return Ok(());
        }
        let ports = self.networks.save_ports(&source.project, &source.record.nics).await;
        clone.interfaces = ports.iter().map(SavedPort::similar_interface).collect::<Result<_, _>>()?;
        clone.has_no_interface = clone.interfaces.is_empty();
        Ok(())
    }
}

/// Returns the import that creates the clone, and the source's volume for each of its disks.
fn import_spec(
    source: &Instance,
    mut clone: CreateInstanceRequest,
) -> Result<(ImportSpec, Vec<Uuid>), EditError> {
    let record = source.record();
    let image = record.image.and_then(|image| source.images.get(&image));
    if image.is_some_and(|image| image.format == Format::Kernel) {
        return Err(EditError::Precondition(
            "the instance boots a kernel image; launch another one from that",
        ));
    }
    let source_hardware = record.hardware.clone().unwrap_or_default();
    let hardware = spec::merge_hardware(clone.hardware.as_ref(), source_hardware.clone())?;
    let keeps_variables =
        hardware.firmware == source_hardware.firmware && hardware.firmware != Firmware::Bios;
    let variables = record.firmware_volume().filter(|_| keeps_variables);
    let ids: Vec<Uuid> = record.visible_disks().map(|disk| disk.volume).chain(variables).collect();
    let mut disks = Vec::new();
    for id in &ids {
        let missing = || EditError::Missing { kind: Kind::Volume, id_or_name: id.to_string() };
        let volume = source.volumes.get(id).ok_or_else(missing)?;
        let mut size_bytes = volume.size_bytes;
        if disks.is_empty() {
            size_bytes = size_bytes.max(mem::take(&mut clone.disk_bytes));
            if clone.pool.is_empty() {
                clone.pool.clone_from(&volume.pool);
            }
        }
        let description = if volume.name.is_empty() { &volume.description } else { &volume.name }.clone();
        disks.push(ImportDisk {
            size_bytes,
            description,
            is_uefi_variables: Some(*id) == variables,
            volume_id: id.to_string(),
            ..ImportDisk::default()
        });
    }
    let instance = CreateInstanceRequest {
        cpus: if clone.cpus == 0 { record.cpus } else { clone.cpus },
        memory_mib: if clone.memory_mib == 0 { record.memory_mib } else { clone.memory_mib },
        hardware: Some(wire::hardware(hardware)),
        disk_iops: clone.disk_iops.or(Some(record.io_limits.iops)),
        disk_mibps: clone.disk_mibps.or(Some(record.io_limits.mib_per_s)),
        shutdown_timeout_s: clone.shutdown_timeout_s.or(Some(record.lifecycle.shutdown_timeout_s)),
        ..clone
    };
    Ok((ImportSpec { instance: Some(instance), disks, ..ImportSpec::default() }, ids))
}

/// Sends the volumes' data. If the import ends first, it has the error.
async fn send_disks(
    reconciler: &Reconciler,
    snapshot: &TemporarySnapshot,
    volumes: &[Uuid],
    sender: mpsc::Sender<ImportDisksRequest>,
    progress: Progress<'_>,
) -> Result<(), Status> {
    let sizes = volumes.iter().filter_map(|id| snapshot.instance.volumes.get(id));
    let total_bytes = sizes.map(|volume| volume.size_bytes).sum();
    let mut done_bytes = 0;
    for (index, id) in (0..).zip(volumes) {
        let mut disk = reconciler.volumes().read(*id, Some(snapshot.id)).await?;
        for offset in disk.offsets() {
            // A chunk of zeros is sent without data, which keeps the import alive.
            let data = disk.read(offset).await?.unwrap_or_default();
            let chunk = ImportDisksRequest { disk: index, offset, data, ..ImportDisksRequest::default() };
            if sender.send(chunk).await.is_err() {
                return Ok(());
            }
            progress(done_bytes + offset, total_bytes);
        }
        done_bytes += disk.size_bytes;
    }
    reconciler.release_snapshot(snapshot).await?;
    drop(sender.send(ImportDisksRequest { is_last: true, ..ImportDisksRequest::default() }).await);
    Ok(())
}
