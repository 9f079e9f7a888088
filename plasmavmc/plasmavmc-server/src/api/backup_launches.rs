//! Launches an instance from a backup: the deleted original, or a copy.

use std::{collections::BTreeMap, mem};

use plasmavmc_proto::v1::{CreateInstanceRequest, RestoreReport};
use tonic::Status;

use super::{Api, Caller};
use crate::{
    backups::{BackupSource, Description, Manifest, access_keys, differences},
    editor::{EditError, Stored},
    metadata::{
        keys::Kind,
        records::{InstanceRecord, VolumeRecord},
    },
    networks::SavedPort,
};

impl Api {
    /// Reads the backup that a new instance is restored from, and fills the request's size from it.
    pub(super) async fn backup_to_restore(
        &self,
        caller: &Caller,
        project: &str,
        request: &mut CreateInstanceRequest,
    ) -> Result<Box<BackupSource>, Status> {
        let repository = self.backups.open(&request.backup_target).await?;
        let scope = self.backup_scope(caller, "").await?;
        let mut manifest = repository.find(&scope, &request.backup).await?;
        let copy_reason = self.copy_reason(project, request, &manifest).await?;
        let is_original = copy_reason.is_none();
        let mut notes = Vec::new();
        let saved = match manifest.settings.take() {
            None => {
                notes.push("the backup is older than the saving of settings and user data".to_owned());
                Description::default()
            }
            Some(settings) if !is_original => settings.without_secrets(),
            Some(settings) => {
                let keys = self.backups.sealing_keys().ok();
                let (saved, has_secrets) = settings.open(project, manifest.instance, keys.as_ref());
                if !has_secrets {
                    notes.push(
                        "it lacks its user data and project file, for want of the sealing key".to_owned(),
                    );
                }
                saved
            }
        };
        notes.extend(
            copy_reason.map(|reason| format!("it is a copy without the saved user data, as {reason}")),
        );
        if manifest.project == project && manifest.has_saved_ports() && request.interfaces.is_empty() {
            request.has_no_interface |= manifest.ports.is_empty();
        }
        let ports = mem::take(&mut manifest.ports);
        if manifest.project == project && !request.has_no_interface {
            manifest.ports = self.ports_to_restore(project, &ports, is_original, &mut notes).await?;
        }
        for (requested, saved) in
            [(&mut request.cpus, manifest.cpus), (&mut request.memory_mib, manifest.memory_mib)]
        {
            *requested = if *requested == 0 { saved } else { *requested };
        }
        Ok(Box::new(BackupSource { manifest, saved, is_original, notes }))
    }

    /// Returns why the new instance cannot be the one in the backup.
    async fn copy_reason(
        &self,
        project: &str,
        request: &CreateInstanceRequest,
        manifest: &Manifest,
    ) -> Result<Option<&'static str>, EditError> {
        if manifest.project != project {
            return Ok(Some("it is in another project"));
        }
        if !request.name.is_empty() && !request.name.eq_ignore_ascii_case(&manifest.name) {
            return Ok(Some("it has another name"));
        }
        // cloud-init would ignore them for an instance that it knows.
        if !request.user_data.is_empty() || !request.key_pairs.is_empty() {
            return Ok(Some("it gets new user data or keys"));
        }
        // It would also leave the new interfaces without a configuration.
        if !manifest.has_saved_ports() && !request.has_no_interface {
            return Ok(Some("the backup is older than the saving of MAC addresses"));
        }
        if self.editor.owning_project(manifest.instance).await?.is_some() {
            return Ok(Some("the original exists"));
        }
        match self.editor.resolve_id(Kind::Instance, project, &manifest.name).await {
            Err(EditError::Missing { .. }) => Ok(None),
            result => result.map(|_other| Some("another instance has its name")),
        }
    }

    /// If a network or security group is gone, a copy gets the defaults of a launch.
    async fn ports_to_restore(
        &self,
        project: &str,
        saved: &[SavedPort],
        is_original: bool,
        notes: &mut Vec<String>,
    ) -> Result<Vec<SavedPort>, Status> {
        let known_notes = notes.len();
        let ports = self.networks.restorable_ports(project, saved, notes).await?;
        let ports = ports.into_iter().map(SavedPort::unprivileged);
        if !is_original {
            return Ok(ports.filter(|_| notes.len() == known_notes).map(SavedPort::for_copy).collect());
        }
        let mut ports: Vec<_> = ports.map(SavedPort::for_original).collect();
        if ports.is_empty() {
            ports.extend(saved.first().map(|port| port.clone().for_original().for_network("")));
        }
        Ok(ports)
    }

    /// Completes the ports of an instance that was launched from a backup, and lists the differences.
    pub(super) async fn finish_restore(
        &self,
        backup: &BackupSource,
        Stored { project, record, .. }: &Stored<InstanceRecord>,
    ) -> RestoreReport {
        let mut notes = backup.notes.clone();
        self.networks.finish_ports(project, &backup.manifest.ports, &record.nics, &mut notes).await;
        let comparison = async {
            let mut volumes = BTreeMap::new();
            for disk in record.visible_disks() {
                let volume: Stored<VolumeRecord> =
                    self.editor.get(Kind::Volume, project, disk.volume).await?;
                volumes.insert(volume.id, volume.record);
            }
            let mut notes = differences(&backup.saved, Some(record), &volumes);
            if let Some(saved) =
                backup.saved.instance.as_ref().filter(|_| backup.manifest.project == *project)
            {
                notes.extend(self.editor.deleted_keys(project, saved).await?);
            }
            Ok::<_, EditError>(notes)
        };
        match comparison.await {
            Ok(differences) => notes.extend(differences),
            Err(error) => notes.push(format!("its settings could not be compared with the backup: {error}")),
        }
        RestoreReport { notes, access_keys: access_keys(record) }
    }
}
