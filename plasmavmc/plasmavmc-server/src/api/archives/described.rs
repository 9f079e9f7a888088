//! Restores one instance or detached volume from its description. Like an import, this reserves nothing
//! while the disks arrive, so an interrupted restore needs no cleanup.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::FutureExt as _;
use photon_runtime::{advice::invalid_field, errors::chain};
use plasmavmc_proto::v1::{RestoreOutcome, RestoreSpec};
use tokio::time::timeout;
use tonic::Status;
use uuid::Uuid;

use super::{Api, Caller, Messages, NewDisk, StagedDisks, parse_id, unknown_disk};
use crate::{
    api::failure::may_have_happened,
    backups::{Description, access_keys, restored_volume_id},
    editor::{Author, EditError, Editor, PowerAction, RestoreArchived, Restored, SetPower},
    metadata::{
        cleanups::Cleanup,
        keys::Kind,
        records::{InstanceRecord, Power, VolumeRecord},
    },
    networks::SavedPort,
    spec::ImportedVolume,
};

/// The time for a node to begin a shutdown and to report its end.
const SHUTDOWN_MARGIN: Duration = Duration::from_secs(10);

/// A restore that could be committed now.
pub(super) struct RestorePlan {
    change: RestoreArchived,
    /// The ports to create.
    ports: Vec<SavedPort>,
    keeps_volumes: bool,
    pub(super) outcome: RestoreOutcome,
}

impl Api {
    /// Checks a restore onto `node`, or onto any node if that is empty.
    pub(super) async fn plan_restore(
        &self,
        caller: &Caller,
        spec: &RestoreSpec,
        node: &str,
    ) -> Result<Box<RestorePlan>, Status> {
        let saved: Description =
            serde_json::from_str(&spec.description).map_err(|error| invalid_field("description", error))?;
        let is_copy = !spec.new_name.is_empty();
        let project = match spec.project_id.as_str() {
            "" => saved.project.clone(),
            _ if !is_copy => {
                return Err(invalid_field("project_id", "only a copy can be in another project"));
            }
            id => self.projects.resolve(caller, id).await?,
        };
        let author = &caller.author();
        let saved_id = parse_id(&spec.id)?;
        let existing = match saved.instance.as_ref().filter(|_| !is_copy) {
            Some(instance) => self.instance_to_replace(&project, saved_id, &instance.name).await?,
            None => None,
        };
        let replaces = existing.is_some();
        let mut notes = Vec::new();
        let mut ports = Vec::new();
        let mut taken_macs = BTreeSet::new();
        if replaces {
            taken_macs = self.networks.taken_macs(&project, &saved.ports).await?;
        } else if project != saved.project {
            ports = self.networks.ports_in_other_project(&project, &saved.ports, &mut notes).await?;
        } else {
            ports = self.networks.restorable_ports(&project, &saved.ports, &mut notes).await?;
        }
        if is_copy {
            ports = ports.into_iter().map(|port| port.for_copy().without_addresses()).collect();
        }
        if existing.is_some_and(|id| id != saved_id) {
            notes.push("it keeps the ID of the newer instance that has its name".to_owned());
        }
        let instance = saved.instance.as_ref().filter(|_| project == saved.project);
        if let Some(instance) = instance {
            notes.extend(self.editor.deleted_keys(&project, instance).await?);
        }
        let access_keys = instance.filter(|_| !is_copy).map(access_keys).unwrap_or_default();
        let mut change = RestoreArchived {
            id: existing.unwrap_or_else(|| if is_copy { Uuid::now_v7() } else { saved_id }),
            saved_id,
            volumes: new_volumes(&saved, spec, node)?,
            saved,
            new_name: spec.new_name.clone(),
            nics: Vec::new(),
            taken_macs,
            node: node.to_owned(),
            replaces,
        };
        let mut result = self.editor.dry_run(&project, author, &change).await;
        if let Err(error @ (EditError::Invalid(_) | EditError::Unschedulable(_))) = &result
            && change.volumes.values().any(|volume| !volume.record.pool.is_empty())
        {
            notes.push(format!("its disks are in the default pool: {error}"));
            change.volumes.values_mut().for_each(|volume| volume.record.pool.clear());
            result = self.editor.dry_run(&project, author, &change).await;
        }
        let Restored { node, notes: differences, keeps_volumes } = result?;
        notes.extend(differences);
        let outcome =
            RestoreOutcome { node, replaces, notes, operation: None, project_id: project, access_keys };
        Ok(Box::new(RestorePlan { change, ports, keeps_volumes, outcome }))
    }

    /// Returns the saved instance if it exists, or else the one that has its name.
    async fn instance_to_replace(
        &self,
        project: &str,
        id: Uuid,
        name: &str,
    ) -> Result<Option<Uuid>, EditError> {
        if self.editor.owning_project(id).await?.is_some() {
            return Ok(Some(id));
        }
        match self.editor.resolve_id(Kind::Instance, project, name).await {
            Err(EditError::Missing { .. }) => Ok(None),
            result => result.map(Some),
        }
    }

    pub(super) async fn restore_described(
        &self,
        caller: &Caller,
        spec: RestoreSpec,
        messages: Messages,
    ) -> Result<RestoreOutcome, Status> {
        let plan = self.plan_restore(caller, &spec, self.local_node()?.node_name()).boxed().await?;
        if plan.change.replaces && !spec.may_replace {
            return Err(Status::already_exists("the instance exists"));
        }
        let mut disks = Vec::new();
        for source in spec.disks {
            let volume = plan.change.volumes.get(&parse_id(&source.volume)?);
            if let Some(volume) = volume.filter(|_| source.size_bytes > 0) {
                disks.push(NewDisk { id: volume.id, pool: volume.record.pool.clone(), source });
            }
        }
        let staged = self.stage_disks(disks, messages).await?;
        let completion = self.clone().complete_restore(caller.author(), plan, staged);
        self.detached.run("restore completion", completion.boxed()).await
    }

    async fn complete_restore(
        self,
        author: Author,
        mut plan: Box<RestorePlan>,
        staged: StagedDisks,
    ) -> Result<RestoreOutcome, Status> {
        let project = plan.outcome.project_id.clone();
        let id = plan.change.id;
        let has_ports = !plan.ports.is_empty();
        let has_stopped = plan.keeps_volumes && self.shut_down(&project, &author, id).boxed().await?;
        let restore = async |editor: Editor| {
            self.restore_ports(&mut plan).await?;
            if let Err(status) = staged.publish(self.local_node()?.volumes()).await {
                self.discard_restore(&plan.change).await?;
                return Err(status);
            }
            if let Err(error) = editor.edit(&project, &author, &plan.change).await {
                if !may_have_happened(&error) {
                    self.discard_restore(&plan.change).await?;
                }
                return Err(error.into());
            }
            Ok(())
        };
        let result = if has_ports {
            let subject = format!("the restore of instance {id}");
            self.undoing_failure(&project, &subject, Cleanup::UnusedPorts { instance: id }, restore).await
        } else {
            restore(self.editor.clone()).await
        };
        if has_stopped
            && let Err(error) =
                self.editor.edit(&project, &author, &SetPower { id, action: PowerAction::Start }).await
        {
            plan.outcome.notes.push(format!("it is off, because it could not be started again: {error}"));
        }
        result?;
        self.networks.finish_ports(&project, &plan.ports, &plan.change.nics, &mut plan.outcome.notes).await;
        if plan.change.saved.instance.is_some() {
            let stored = self.editor.get(Kind::Instance, &project, id).await?;
            plan.outcome.operation = Some(self.operation_response(stored).await?.into_inner());
        }
        Ok(plan.outcome)
    }

    /// Lets a guest write its volumes. Returns whether it was running. The restore powers off one that takes longer.
    async fn shut_down(&self, project: &str, author: &Author, id: Uuid) -> Result<bool, Status> {
        let record = self.editor.get::<InstanceRecord>(Kind::Instance, project, id).await?.record;
        if record.power == Power::Off {
            return Ok(false);
        }
        let timeout_s = record.lifecycle.shutdown_timeout_s;
        let mut changes = self.guests.changes();
        let stop = SetPower { id, action: PowerAction::Stop { timeout_s } };
        let (record, _) = self.editor.edit(project, author, &stop).await?;
        let stopped = async {
            while let Ok(observation) = self.guests.observe().await
                && observation.instance_status(id, &record).generation < record.generation
                && changes.changed().await.is_ok()
            {}
        };
        timeout(Duration::from_secs(timeout_s.into()) + SHUTDOWN_MARGIN, stopped).await.ok();
        Ok(true)
    }

    async fn restore_ports(&self, plan: &mut RestorePlan) -> Result<(), Status> {
        let RestorePlan { change, ports, outcome, .. } = plan;
        let Some(saved) = change.saved.instance.as_ref().filter(|_| !ports.is_empty()) else { return Ok(()) };
        let name = if change.new_name.is_empty() { &saved.first_boot.host_name } else { &change.new_name };
        change.nics = self.networks.recreate_ports(&outcome.project_id, change.id, name, &[], ports).await?;
        Ok(())
    }

    /// Deletes the files of a restore that certainly has no records.
    async fn discard_restore(&self, change: &RestoreArchived) -> Result<(), Status> {
        for volume in change.volumes.values() {
            if !matches!(self.editor.owning_project(volume.id).await, Ok(None)) {
                return Ok(());
            }
            if let Err(error) = self.local_node()?.volumes().delete(volume.id).await {
                tracing::warn!(volume = %volume.id, error = %chain(&error), "a failed restore left an orphan");
            }
        }
        Ok(())
    }
}

/// Returns a new volume for each disk, by its ID in the backup.
fn new_volumes(
    saved: &Description,
    spec: &RestoreSpec,
    node: &str,
) -> Result<BTreeMap<Uuid, ImportedVolume>, EditError> {
    let mut volumes = BTreeMap::<Uuid, ImportedVolume>::new();
    for disk in &spec.disks {
        let original = parse_id(&disk.volume)?;
        let record = saved.volumes.get(&original).ok_or_else(|| unknown_disk(&disk.volume))?.clone();
        let mut record = VolumeRecord {
            machine: None,
            instance: None,
            former_replicas: BTreeSet::new(),
            ..record.with_empty_replica(None)
        };
        if disk.size_bytes > 0 {
            record.machine = Some(node.to_owned());
            record.size_bytes = record.size_bytes.max(disk.size_bytes);
            record.image = None;
            record.backup = None;
        }
        let id = restored_volume_id(original);
        volumes.insert(original, ImportedVolume { id, record, is_uefi_variables: false, is_copy: true });
    }
    Ok(volumes)
}
