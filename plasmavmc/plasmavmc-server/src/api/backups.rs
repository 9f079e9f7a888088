//! API handlers for backups, their schedules and their targets.

use photon_runtime::Action;
use plasmavmc_proto::v1::{self, backups_server::Backups};
use tonic::{Request, Response, Status};

use super::{Api, Caller, ResourceRef, wire};
use crate::{
    backups::{LOCAL, Manifest},
    editor::ScheduleBackups,
    metadata::{backups::TargetRecord, keys::Kind},
};

impl Api {
    /// Returns the key prefix of the backups that the caller may see: one project's, or empty for all.
    pub(super) async fn backup_scope(&self, caller: &Caller, project: &str) -> Result<String, Status> {
        Ok(self.projects.scope(caller, project).await?.map(|id| id + "/").unwrap_or_default())
    }
}

fn backup_to_proto(manifest: Manifest) -> v1::Backup {
    v1::Backup {
        id: manifest.id.to_string(),
        project_id: manifest.project,
        instance_id: manifest.instance.to_string(),
        instance_name: manifest.name,
        size_bytes: manifest.disks.iter().map(|disk| disk.size_bytes).sum(),
        read_bytes: manifest.read_bytes,
        transferred_bytes: manifest.transferred_bytes,
        is_scheduled: manifest.is_scheduled,
        created_unix_ms: wire::to_i64(manifest.created_unix_ms),
    }
}

#[tonic::async_trait]
impl Backups for Api {
    async fn list_backups(
        &self,
        request: Request<v1::ListBackupsRequest>,
    ) -> Result<Response<v1::ListBackupsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let v1::ListBackupsRequest { project, target, instance, backup } = request.into_inner();
        let scope = self.backup_scope(&caller, &project).await?;
        let repository = self.backups.open(&target).await?;
        let manifests = if backup.is_empty() {
            repository.manifests(&scope).await?
        } else {
            vec![repository.find(&scope, &backup).await?]
        };
        let matches_instance = |backup: &v1::Backup| {
            instance.is_empty()
                || [&backup.instance_id, &backup.instance_name].contains(&&instance.to_ascii_lowercase())
        };
        Ok(Response::new(v1::ListBackupsResponse {
            backups: manifests.into_iter().map(backup_to_proto).filter(matches_instance).collect(),
        }))
    }

    async fn delete_backup(
        &self,
        request: Request<v1::DeleteBackupRequest>,
    ) -> Result<Response<v1::DeleteBackupResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let v1::DeleteBackupRequest { project, target, backup } = request.into_inner();
        let scope = self.backup_scope(&caller, &project).await?;
        let repository = self.backups.open(&target).await?;
        let manifest = repository.find(&scope, &backup).await?;
        let deletion = async move {
            repository.delete(&manifest.key()).await?;
            repository.prune(&manifest.project, manifest.instance).await
        };
        self.detached.run("backup deletion", Box::pin(deletion)).await?;
        Ok(Response::new(v1::DeleteBackupResponse {}))
    }

    async fn schedule_backups(
        &self,
        request: Request<v1::ScheduleBackupsRequest>,
    ) -> Result<Response<v1::ScheduleBackupsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let v1::ScheduleBackupsRequest { project, instance, schedule } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Instance, &instance).await?;
        if let Some(schedule) = &schedule {
            self.backups.open(&schedule.target).await?;
        }
        self.editor.edit(&project, &caller.author(), &ScheduleBackups { id, schedule }).await?;
        Ok(Response::new(v1::ScheduleBackupsResponse {}))
    }

    async fn put_backup_target(
        &self,
        request: Request<v1::BackupTarget>,
    ) -> Result<Response<v1::PutBackupTargetResponse>, Status> {
        Caller::admit_operator(&request, Action::Admin)?;
        let v1::BackupTarget { name, endpoint, region, bucket, prefix, access_key, secret_key, ca_pem } =
            request.into_inner();
        let record = TargetRecord {
            endpoint,
            region,
            bucket,
            prefix,
            access_key,
            ca_pem,
            sealed_secret_key: String::new(),
        };
        self.backups.put(&name, record, &secret_key).await?;
        Ok(Response::new(v1::PutBackupTargetResponse {}))
    }

    async fn list_backup_targets(
        &self,
        request: Request<v1::ListBackupTargetsRequest>,
    ) -> Result<Response<v1::ListBackupTargetsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let target_to_proto = |(name, record)| {
            let TargetRecord { endpoint, region, bucket, prefix, access_key, .. } =
                if caller.sees_all() { record } else { TargetRecord::default() };
            v1::BackupTarget {
                name,
                endpoint,
                region,
                bucket,
                prefix,
                access_key,
                ..v1::BackupTarget::default()
            }
        };
        let targets =
            [(LOCAL.to_owned(), TargetRecord::default())].into_iter().chain(self.backups.all().await?);
        Ok(Response::new(v1::ListBackupTargetsResponse { targets: targets.map(target_to_proto).collect() }))
    }

    async fn delete_backup_target(
        &self,
        request: Request<v1::DeleteBackupTargetRequest>,
    ) -> Result<Response<v1::DeleteBackupTargetResponse>, Status> {
        Caller::admit_operator(&request, Action::Admin)?;
        self.backups.delete(&request.get_ref().name).await?;
        Ok(Response::new(v1::DeleteBackupTargetResponse {}))
    }
}
