//! API handlers for instances. They change the desired state, which the instances' nodes then reconcile.

use std::error::Error as _;

use futures::{FutureExt as _, future::join_all};
use metadata_store::Version;
use photon_records::{
    CommitError, Listed,
    declarations::{current_mark, dry_run},
};
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    AttachVolumeRequest, CreateInstanceRequest, DeleteInstanceRequest, DetachVolumeRequest,
    GetInstanceRequest, Instance, ListInstancesRequest, ListInstancesResponse, MoveInstanceRequest, MoveMode,
    Operation, PauseInstanceRequest, RebuildInstanceRequest, RestartInstanceRequest, RestoreSnapshotRequest,
    ResumeInstanceRequest, StartInstanceRequest, StopInstanceRequest, UpdateInstanceKeysRequest,
    UpdateInstanceRequest, instances_server::Instances,
};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller, ResourceRef, wire};
use crate::{
    backups::BackupSource,
    editor::{
        AttachVolume, Author, Change, CreateInstance, Created, DeleteInstance, DetachVolume, EditError,
        Editor, LaunchPlan, MoveInstance, PowerAction, RebuildInstance, RestoreSnapshot, SetPower, Stored,
        UpdateInstance,
    },
    metadata::{
        cleanups::Cleanup,
        keys::Kind,
        records::{InstanceRecord, NicRecord, VolumeRecord},
    },
    spec::ImportedVolume,
};

/// Attempts to create an instance whose generated name is taken by a concurrent request.
const NAME_ATTEMPTS_MAX: u32 = 10;

impl Api {
    /// Creates an instance with its ports, or neither.
    pub(super) async fn create(
        &self,
        (project, author): (String, Author),
        request: CreateInstanceRequest,
        backup: Option<&BackupSource>,
        imported: Vec<ImportedVolume>,
    ) -> Result<Stored<InstanceRecord>, Status> {
        for attempt in 0..NAME_ATTEMPTS_MAX {
            let name = match self.editor.plan_launch(&project, &request).await? {
                LaunchPlan::Existing(created) => return self.load_instance(&project, created.instance).await,
                LaunchPlan::New(name) => name,
            };
            let original = backup.filter(|backup| backup.is_original).map(|backup| &backup.manifest);
            let name = original.map_or(&*name, |manifest| &manifest.name);
            let change = CreateInstance {
                id: original.map_or_else(Uuid::now_v7, |manifest| manifest.instance),
                request: &request,
                host_name: name,
                nics: Vec::new(),
                backup,
                imported: &imported,
            };
            // Only a first attempt takes over from another process, so that two cannot keep undoing each other.
            let subject = if attempt == 0 { format!("instance {name}") } else { String::new() };
            let task = Cleanup::UnusedPorts { instance: change.id };
            let launch = |editor| self.launch_with_ports(editor, &project, &author, change);
            let result = if request.has_no_interface {
                launch(self.editor.clone()).await
            } else {
                self.undoing_failure(&project, &subject, task, launch).await
            };
            let status = match result {
                Ok((Created { instance: id, record, is_new: true }, version)) => {
                    return Ok(Stored { project, id, version, record });
                }
                Ok((created, _)) => return self.load_instance(&project, created.instance).await,
                Err(status) => status,
            };
            match status.source().and_then(|source| source.downcast_ref()) {
                Some(EditError::Exists { kind: Kind::Instance, .. })
                    if request.name.is_empty() && original.is_none() => {}
                Some(EditError::Commit(CommitError::Contended)) if attempt == 0 => {}
                _ => return Err(status),
            }
        }
        Err(EditError::Commit(CommitError::Contended).into())
    }

    async fn launch_with_ports(
        &self,
        editor: Editor,
        project: &str,
        author: &Author,
        mut change: CreateInstance<'_>,
    ) -> Result<(Created, Version), Status> {
        let CreateInstance { id, request, host_name, .. } = change;
        change.nics = match change.backup.filter(|_| !request.has_no_interface) {
            Some(backup) => {
                let ports = &backup.manifest.ports;
                self.networks.recreate_ports(project, id, host_name, &request.interfaces, ports).await?
            }
            None => self.create_ports(project, (id, host_name), request).await?,
        };
        Ok(editor.launch(project, author, &change).await?)
    }

    async fn load_instance(&self, project: &str, id: Uuid) -> Result<Stored<InstanceRecord>, Status> {
        Ok(self.editor.get(Kind::Instance, project, id).await?)
    }

    /// Creates the ports of a new instance.
    pub(super) async fn create_ports(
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

    /// Commits a change to an instance and returns the operation that tracks it.
    async fn submit_change(
        &self,
        caller: &Caller,
        ResourceRef { project, id }: ResourceRef,
        change: &impl Change<Output = InstanceRecord>,
    ) -> Result<Response<Operation>, Status> {
        let (record, version) = self.editor.edit(&project, &caller.author(), change).await?;
        let stored = match self.editor.get::<InstanceRecord>(Kind::Instance, &project, id).await {
            // A no-op change leaves the record at its earlier version, so prefer the stored one.
            Ok(current) if current.record == record => current,
            _ => Stored { project, id, version, record },
        };
        self.operation_response(stored).await
    }

    async fn set_power(
        &self,
        caller: &Caller,
        (project, instance): (&str, &str),
        action: PowerAction,
    ) -> Result<Response<Operation>, Status> {
        let target = self.find(caller, project, Kind::Instance, instance).await?;
        let change = SetPower { id: target.id, action };
        self.submit_change(caller, target, &change).await
    }

    /// Returns the requested time for a shutdown, or else the instance's own.
    async fn shutdown_timeout_s(&self, target: &ResourceRef, requested: Option<u32>) -> Result<u32, Status> {
        match requested {
            Some(timeout_s) => Ok(timeout_s),
            None => {
                Ok(self.load_instance(&target.project, target.id).await?.record.lifecycle.shutdown_timeout_s)
            }
        }
    }

    /// Builds the response for an instance, including its disk sizes.
    pub(super) async fn describe_instance(
        &self,
        stored: Stored<InstanceRecord>,
    ) -> Result<Response<Instance>, Status> {
        let observation = self.guests.observe().await.map_err(EditError::from)?;
        let disks = stored.record.visible_disks();
        let volumes = disks.map(|disk| self.editor.get(Kind::Volume, &stored.project, disk.volume));
        let volumes: Vec<Result<Stored<VolumeRecord>, EditError>> = join_all(volumes).await;
        let status = observation.instance_status(stored.id, &stored.record);
        let mut instance = wire::instance(stored, status);
        for (attachment, volume) in instance.volumes.iter_mut().zip(volumes) {
            // The volume may have just been deleted.
            attachment.size_bytes = volume.map_or(0, |volume| volume.record.size_bytes);
        }
        self.networks.add_lan_addresses(std::slice::from_mut(&mut instance)).await;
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
        // Opening a backup repository may create its bucket.
        if !request.backup.is_empty() && dry_run::is_active() {
            return Err(Status::unimplemented("a launch from a backup has no dry run"));
        }
        let mut backup = None;
        if !request.backup.is_empty() {
            backup = Some(self.backup_to_restore(&caller, &project, &mut request).boxed().await?);
        }
        let api = self.clone();
        let owner = (project, caller.author());
        // Run detached, so that a cancelled call does not leak ports.
        let creation = async move {
            let stored = api.create(owner, request, backup.as_deref(), Vec::new()).await?;
            let Some(backup) = backup else { return Ok((stored, None)) };
            let report = api.finish_restore(&backup, &stored).boxed().await;
            Ok((stored, Some(report)))
        };
        let (stored, restore) = self.detached.run("instance creation", creation.boxed()).await?;
        Ok(self.operation_response(stored).await?.map(|operation| Operation { restore, ..operation }))
    }

    async fn get_instance(&self, request: Request<GetInstanceRequest>) -> Result<Response<Instance>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetInstanceRequest { project, instance, checks_references } = request.into_inner();
        let stored = self.get(&caller, &project, (Kind::Instance, &instance)).await?;
        let broken_references =
            if checks_references { self.networks.broken_references(&stored).await } else { Vec::new() };
        let response = self.describe_instance(stored).await?;
        Ok(response.map(|instance| Instance { broken_references, ..instance }))
    }

    async fn list_instances(
        &self,
        request: Request<ListInstancesRequest>,
    ) -> Result<Response<ListInstancesResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListInstancesRequest { project, page_size, page_token, machine: node } = request.into_inner();
        let observation = self.guests.observe().await.map_err(EditError::from)?;
        if page_token.is_empty() && node.is_empty() {
            let scope = self.projects.scope(&caller, &project).await?;
            let page = self.lists.first_page(self.editor.store(), scope.as_deref(), page_size, &observation);
            let mut page = page.await?;
            self.networks.add_lan_addresses(&mut page.instances).await;
            return Ok(Response::new(page));
        }
        let is_on_node = |record: &InstanceRecord| node.is_empty() || record.machine == node;
        let page = (page_size, page_token.as_str());
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::Instance, &project), page, is_on_node).await?;
        let to_proto = |stored: Stored<InstanceRecord>| {
            let status = observation.instance_status(stored.id, &stored.record);
            wire::instance(stored, status)
        };
        let mut instances: Vec<_> = items.into_iter().map(to_proto).collect();
        self.networks.add_lan_addresses(&mut instances).await;
        Ok(Response::new(ListInstancesResponse { instances, next_page_token }))
    }

    async fn update_instance(
        &self,
        request: Request<UpdateInstanceRequest>,
    ) -> Result<Response<Instance>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let ResourceRef { project, id } =
            self.find(&caller, &request.project, Kind::Instance, &request.instance).await?;
        let change = UpdateInstance { id, request: &request };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        self.describe_instance(Stored { project, id, version, record }).await
    }

    async fn delete_instance(
        &self,
        request: Request<DeleteInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteInstanceRequest { project, instance, expected_version } = request.into_inner();
        let target = self.find(&caller, &project, Kind::Instance, &instance).await?;
        let change = DeleteInstance { id: target.id, expected: Version(expected_version) };
        self.submit_change(&caller, target, &change).await
    }

    async fn start_instance(
        &self,
        request: Request<StartInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let StartInstanceRequest { project, instance } = request.into_inner();
        self.set_power(&caller, (&project, &instance), PowerAction::Start).await
    }

    async fn stop_instance(
        &self,
        request: Request<StopInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let StopInstanceRequest { project, instance, patience_s: timeout_s } = request.into_inner();
        let target = self.find(&caller, &project, Kind::Instance, &instance).await?;
        let timeout_s = self.shutdown_timeout_s(&target, timeout_s).await?;
        let change = SetPower { id: target.id, action: PowerAction::Stop { timeout_s } };
        self.submit_change(&caller, target, &change).await
    }

    async fn restart_instance(
        &self,
        request: Request<RestartInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let RestartInstanceRequest { project, instance, patience_s: timeout_s } = request.into_inner();
        let target = self.find(&caller, &project, Kind::Instance, &instance).await?;
        let timeout_s = self.shutdown_timeout_s(&target, timeout_s).await?;
        let change = SetPower { id: target.id, action: PowerAction::Restart { timeout_s } };
        self.submit_change(&caller, target, &change).await
    }

    async fn pause_instance(
        &self,
        request: Request<PauseInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let PauseInstanceRequest { project, instance } = request.into_inner();
        self.set_power(&caller, (&project, &instance), PowerAction::Pause).await
    }

    async fn resume_instance(
        &self,
        request: Request<ResumeInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let ResumeInstanceRequest { project, instance } = request.into_inner();
        self.set_power(&caller, (&project, &instance), PowerAction::Resume).await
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
        let MoveInstanceRequest { project, instance, machine: node, patience_s: timeout_s, .. } =
            request.into_inner();
        let target = self.find(&caller, &project, Kind::Instance, &instance).await?;
        let node = Some(node.as_str()).filter(|node| !node.is_empty());
        let change = MoveInstance {
            id: target.id,
            node,
            mode,
            timeout_s: self.shutdown_timeout_s(&target, timeout_s).await?,
        };
        self.submit_change(&caller, target, &change).await
    }

    async fn attach_volume(
        &self,
        request: Request<AttachVolumeRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let AttachVolumeRequest { project, instance, volume, device } = request.into_inner();
        let target = self.find(&caller, &project, Kind::Instance, &instance).await?;
        let volume = self.editor.resolve_id(Kind::Volume, &target.project, &volume).await?;
        let change = AttachVolume { id: target.id, volume, device };
        self.submit_change(&caller, target, &change).await
    }

    async fn detach_volume(
        &self,
        request: Request<DetachVolumeRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DetachVolumeRequest { project, instance, volume } = request.into_inner();
        let target = self.find(&caller, &project, Kind::Instance, &instance).await?;
        let volume = self.editor.resolve_id(Kind::Volume, &target.project, &volume).await?;
        let change = DetachVolume { id: target.id, volume };
        self.submit_change(&caller, target, &change).await
    }

    async fn restore_snapshot(
        &self,
        request: Request<RestoreSnapshotRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let RestoreSnapshotRequest { project, instance, snapshot } = request.into_inner();
        let target = self.find(&caller, &project, Kind::Instance, &instance).await?;
        let snapshot = self.editor.resolve_id(Kind::Snapshot, &target.project, &snapshot).await?;
        let change = RestoreSnapshot { id: target.id, snapshot };
        self.submit_change(&caller, target, &change).await
    }

    async fn rebuild_instance(
        &self,
        request: Request<RebuildInstanceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let Stored::<InstanceRecord> { project, id, record, .. } =
            self.get(&caller, &request.project, (Kind::Instance, &request.instance)).await?;
        let node = &record.machine;
        // The node would delete the disk at some later time, when nobody expects it.
        if !self.guests.observe().await.map_err(EditError::from)?.is_node_up(node) {
            return Err(Status::failed_precondition(format!("the instance's node {node} is down")));
        }
        let change = RebuildInstance { id, request: &request, mark: current_mark() };
        self.submit_change(&caller, ResourceRef { project, id }, &change).boxed().await
    }

    async fn update_instance_keys(
        &self,
        request: Request<UpdateInstanceKeysRequest>,
    ) -> Result<Response<Instance>, Status> {
        self.update_keys(request).boxed().await
    }
}
