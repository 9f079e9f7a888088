//! Instances: what is wanted of them. Their machines make it real.

use futures::{FutureExt as _, future::join_all};
use metadata_store::Version;
use photon_records::Listed;
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    AttachVolumeRequest, CreateInstanceRequest, DeleteInstanceRequest, DetachVolumeRequest,
    GetInstanceRequest, Instance, ListInstancesRequest, ListInstancesResponse, MoveInstanceRequest, MoveMode,
    Operation, PauseInstanceRequest, RestartInstanceRequest, RestoreSnapshotRequest, ResumeInstanceRequest,
    StartInstanceRequest, StopInstanceRequest, UpdateInstanceRequest, instances_server::Instances,
};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller, Place, failure::may_have_happened, wire};
use crate::{
    backups::Manifest,
    editor::{
        AttachVolume, Author, Change, CreateInstance, Created, DeleteInstance, DetachVolume, EditError,
        LaunchPlan, MoveInstance, PowerOrder, RestoreSnapshot, SetPower, Stored, UpdateInstance,
    },
    metadata::{
        keys::Kind,
        records::{InstanceRecord, NicRecord, VolumeRecord},
    },
};

/// How long a guest may take to switch itself off, unless its owner says otherwise.
const TIMEOUT_S: u32 = 60;
/// So often, another process may take the name first that was found for an instance.
const NAMES_MAX: u32 = 10;

impl Api {
    /// Creates an instance with its ports, or neither.
    async fn create(
        self,
        (project, author): (String, Author),
        request: CreateInstanceRequest,
        backup: Option<Manifest>,
    ) -> Result<Stored<InstanceRecord>, Status> {
        for _ in 0..NAMES_MAX {
            let name = match self.editor.prospect(&project, &request).await? {
                LaunchPlan::Made(made) => return self.load_instance(&project, made.instance).await,
                LaunchPlan::New(name) => name,
            };
            let id = Uuid::now_v7();
            let nics = self.ports(&project, (id, &name), &request).await?;
            let change = CreateInstance {
                id,
                request: &request,
                host_name: &name,
                nics: nics.clone(),
                backup: backup.as_ref(),
            };
            let made = self.editor.launch(&project, &author, &change).await;
            let needs_ports = match &made {
                Ok((made, _)) => made.is_new,
                // It may be there.
                Err(error) => may_have_happened(error),
            };
            if !needs_ports {
                self.forget_ports(&project, id, &nics).await;
            }
            match made {
                Ok((Created { record, is_new: true, .. }, version)) => {
                    return Ok(Stored { project, id, version, record });
                }
                Ok((made, _)) => return self.load_instance(&project, made.instance).await,
                Err(EditError::Exists { kind: Kind::Instance, .. }) if request.name.is_empty() => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(EditError::Contended.into())
    }

    /// What an earlier request has made.
    async fn load_instance(&self, project: &str, id: Uuid) -> Result<Stored<InstanceRecord>, Status> {
        Ok(self.editor.get(Kind::Instance, project, id).await?)
    }

    /// The ports of a new instance, by its id and name.
    async fn ports(
        &self,
        project: &str,
        (id, name): (Uuid, &str),
        request: &CreateInstanceRequest,
    ) -> Result<Vec<NicRecord>, Status> {
        match request.has_no_interface {
            true => Ok(Vec::new()),
            false => self.networks.create_ports(project, id, name, &request.interfaces).await,
        }
    }

    async fn forget_ports(&self, project: &str, instance: Uuid, nics: &[NicRecord]) {
        if let Err(status) = self.networks.delete_ports(project, nics).await {
            // A machine finds them later.
            tracing::warn!(%instance, why = status.message(), "could not remove the ports of a missing instance");
        }
    }

    /// Changes an instance, and tells of the way to that.
    async fn order(
        &self,
        caller: &Caller,
        Place { project, id }: Place,
        change: &impl Change<Made = InstanceRecord>,
    ) -> Result<Response<Operation>, Status> {
        let (record, version) = self.editor.edit(&project, &caller.author(), change).await?;
        let stored = match self.editor.get::<InstanceRecord>(Kind::Instance, &project, id).await {
            // What was so already has the version of an earlier change.
            Ok(now) if now.record == record => now,
            _ => Stored { project, id, version, record },
        };
        self.begun(stored).await
    }

    async fn set_power(
        &self,
        caller: &Caller,
        (project, instance): (&str, &str),
        order: PowerOrder,
    ) -> Result<Response<Operation>, Status> {
        let place = self.find(caller, project, Kind::Instance, instance).await?;
        let change = SetPower { id: place.id, order };
        self.order(caller, place, &change).await
    }

    /// An instance with the sizes of its disks.
    async fn whole(&self, stored: Stored<InstanceRecord>) -> Result<Response<Instance>, Status> {
        let sight = self.guests.sight().await.map_err(EditError::from)?;
        let disks = stored.record.visible_disks();
        let volumes = disks.map(|disk| self.editor.get(Kind::Volume, &stored.project, disk.volume));
        let volumes: Vec<Result<Stored<VolumeRecord>, EditError>> = join_all(volumes).await;
        let standing = sight.standing(stored.id, &stored.record);
        let mut instance = wire::instance(stored, standing);
        for (shown, volume) in instance.volumes.iter_mut().zip(volumes) {
            // One that was just deleted has none.
            shown.size_bytes = volume.map_or(0, |volume| volume.record.size_bytes);
        }
        Ok(Response::new(instance))
    }
}

#[tonic::async_trait]
impl Instances for Api {
    async fn create_instance(
        &self,
        request: Request<CreateInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let mut request = request.into_inner();
        let project = self.projects.resolve(&caller, &request.project).await?;
        let backup = self.backup_to_restore(&caller, &mut request).await?;
        // Whoever gives up while ports are made leaves none behind.
        let creation = self.clone().create((project, caller.author()), request, backup);
        let stored = self.errands.run("instance creation", creation.boxed()).await?;
        self.begun(stored).await
    }

    async fn get_instance(&self, request: Request<GetInstanceRequest>) -> Result<Response<Instance>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetInstanceRequest { project, instance } = request.into_inner();
        let stored = self.get(&caller, &project, (Kind::Instance, &instance)).await?;
        self.whole(stored).await
    }

    async fn list_instances(
        &self,
        request: Request<ListInstancesRequest>,
    ) -> Result<Response<ListInstancesResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListInstancesRequest { project, page_size, page_token, machine } = request.into_inner();
        let sight = self.guests.sight().await.map_err(EditError::from)?;
        let is_wanted = |record: &InstanceRecord| machine.is_empty() || record.machine == machine;
        let page = (page_size, page_token.as_str());
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::Instance, &project), page, is_wanted).await?;
        let shown = |stored: Stored<InstanceRecord>| {
            let standing = sight.standing(stored.id, &stored.record);
            wire::instance(stored, standing)
        };
        let instances = items.into_iter().map(shown).collect();
        Ok(Response::new(ListInstancesResponse { instances, next_page_token }))
    }

    async fn update_instance(
        &self,
        request: Request<UpdateInstanceRequest>,
    ) -> Result<Response<Instance>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let Place { project, id } =
            self.find(&caller, &request.project, Kind::Instance, &request.instance).await?;
        let change = UpdateInstance { id, request: &request };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        self.whole(Stored { project, id, version, record }).await
    }

    async fn delete_instance(
        &self,
        request: Request<DeleteInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteInstanceRequest { project, instance, expected_version } = request.into_inner();
        let place = self.find(&caller, &project, Kind::Instance, &instance).await?;
        let change = DeleteInstance { id: place.id, expected: Version(expected_version) };
        self.order(&caller, place, &change).await
    }

    async fn start_instance(
        &self,
        request: Request<StartInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let StartInstanceRequest { project, instance } = request.into_inner();
        self.set_power(&caller, (&project, &instance), PowerOrder::Start).await
    }

    async fn stop_instance(
        &self,
        request: Request<StopInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let StopInstanceRequest { project, instance, patience_s } = request.into_inner();
        let order = PowerOrder::Stop { patience_s: patience_s.unwrap_or(TIMEOUT_S) };
        self.set_power(&caller, (&project, &instance), order).await
    }

    async fn restart_instance(
        &self,
        request: Request<RestartInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let RestartInstanceRequest { project, instance, patience_s } = request.into_inner();
        let order = PowerOrder::Restart { patience_s: patience_s.unwrap_or(TIMEOUT_S) };
        self.set_power(&caller, (&project, &instance), order).await
    }

    async fn pause_instance(
        &self,
        request: Request<PauseInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let PauseInstanceRequest { project, instance } = request.into_inner();
        self.set_power(&caller, (&project, &instance), PowerOrder::Pause).await
    }

    async fn resume_instance(
        &self,
        request: Request<ResumeInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let ResumeInstanceRequest { project, instance } = request.into_inner();
        self.set_power(&caller, (&project, &instance), PowerOrder::Resume).await
    }

    async fn move_instance(
        &self,
        request: Request<MoveInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let mode = match request.get_ref().mode() {
            MoveMode::Unspecified if request.get_ref().patience_s.is_some() => MoveMode::Restart,
            mode => mode,
        };
        let MoveInstanceRequest { project, instance, machine, patience_s, .. } = request.into_inner();
        let place = self.find(&caller, &project, Kind::Instance, &instance).await?;
        let machine = Some(machine.as_str()).filter(|machine| !machine.is_empty());
        let change =
            MoveInstance { id: place.id, machine, mode, patience_s: patience_s.unwrap_or(TIMEOUT_S) };
        self.order(&caller, place, &change).await
    }

    async fn attach_volume(
        &self,
        request: Request<AttachVolumeRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let AttachVolumeRequest { project, instance, volume, device } = request.into_inner();
        let place = self.find(&caller, &project, Kind::Instance, &instance).await?;
        let volume = self.editor.id(Kind::Volume, &place.project, &volume).await?;
        let change = AttachVolume { id: place.id, volume, device };
        self.order(&caller, place, &change).await
    }

    async fn detach_volume(
        &self,
        request: Request<DetachVolumeRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DetachVolumeRequest { project, instance, volume } = request.into_inner();
        let place = self.find(&caller, &project, Kind::Instance, &instance).await?;
        let volume = self.editor.id(Kind::Volume, &place.project, &volume).await?;
        let change = DetachVolume { id: place.id, volume };
        self.order(&caller, place, &change).await
    }

    async fn restore_snapshot(
        &self,
        request: Request<RestoreSnapshotRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let RestoreSnapshotRequest { project, instance, snapshot } = request.into_inner();
        let place = self.find(&caller, &project, Kind::Instance, &instance).await?;
        let snapshot = self.editor.id(Kind::Snapshot, &place.project, &snapshot).await?;
        let change = RestoreSnapshot { id: place.id, snapshot };
        self.order(&caller, place, &change).await
    }
}
