//! The services for backups, their targets and their upkeep.

use photon_join_proto::cloud::{
    self, Empty, backup_target_requests_server::BackupTargetRequests, backup_targets_server::BackupTargets,
    backup_upkeep_server::BackupUpkeep, backups_server::Backups,
};
use photon_runtime::Action;
use tonic::{Request, Response};

use super::{Api, Reply};

#[tonic::async_trait]
impl Backups for Api {
    async fn get_backup_status(&self, request: Request<Empty>) -> Reply<cloud::BackupStatus> {
        self.authorize_operator(request, Action::Read)?;
        Ok(Response::new(self.control()?.backups.status().await?))
    }

    async fn get_backup_target(
        &self,
        request: Request<cloud::GetBackupTargetRequest>,
    ) -> Reply<cloud::BackupTarget> {
        let name = self.authorize_operator(request, Action::Admin)?.name;
        Ok(Response::new(self.control()?.backups.target(&name).await?))
    }

    async fn put_backup_target(&self, request: Request<cloud::BackupTarget>) -> Reply<Empty> {
        let request = self.authorize_operator(request, Action::Admin)?;
        self.control()?.backups.put_target(request).await?;
        Ok(Response::new(Empty {}))
    }

    async fn delete_backup_target(&self, request: Request<cloud::DeleteBackupTargetRequest>) -> Reply<Empty> {
        let request = self.authorize_operator(request, Action::Admin)?;
        self.control()?.backups.delete_target(&request.name).await?;
        Ok(Response::new(Empty {}))
    }

    async fn put_backup_schedule(&self, request: Request<cloud::PutBackupScheduleRequest>) -> Reply<Empty> {
        let request = self.authorize_operator(request, Action::Admin)?;
        self.control()?.backups.put_schedule(request).await?;
        Ok(Response::new(Empty {}))
    }

    async fn delete_backup_schedule(
        &self,
        request: Request<cloud::DeleteBackupScheduleRequest>,
    ) -> Reply<Empty> {
        let request = self.authorize_operator(request, Action::Admin)?;
        self.control()?.backups.delete_schedule(&request.name).await?;
        Ok(Response::new(Empty {}))
    }

    async fn begin_backup_run(&self, request: Request<cloud::BeginBackupRunRequest>) -> Reply<Empty> {
        let request = self.authorize_operator(request, Action::Admin)?;
        self.control()?.backups.begin_run(request).await?;
        Ok(Response::new(Empty {}))
    }

    async fn update_backup_run(&self, request: Request<cloud::UpdateBackupRunRequest>) -> Reply<Empty> {
        let request = self.authorize_operator(request, Action::Admin)?;
        self.control()?.backups.update_run(request).await?;
        Ok(Response::new(Empty {}))
    }
}

#[tonic::async_trait]
impl BackupUpkeep for Api {
    async fn set_backup_schedule_paused(
        &self,
        request: Request<cloud::SetBackupSchedulePausedRequest>,
    ) -> Reply<Empty> {
        let request = self.authorize_operator(request, Action::Admin)?;
        self.control()?.backups.set_paused(&request.name, request.paused).await?;
        Ok(Response::new(Empty {}))
    }

    async fn get_backup_check(
        &self,
        request: Request<cloud::GetBackupTargetRequest>,
    ) -> Reply<cloud::BackupCheck> {
        let name = self.authorize_operator(request, Action::Read)?.name;
        Ok(Response::new(self.control()?.backups.check(&name).await?))
    }

    async fn put_backup_check(&self, request: Request<cloud::BackupCheck>) -> Reply<Empty> {
        let request = self.authorize_operator(request, Action::Admin)?;
        self.control()?.backups.put_check(request).await?;
        Ok(Response::new(Empty {}))
    }
}

#[tonic::async_trait]
impl BackupTargets for Api {
    async fn add_backup_target(&self, request: Request<cloud::BackupTarget>) -> Reply<Empty> {
        let target = self.authorize_operator(request, Action::Admin)?;
        self.control()?.backups.add_target(target).await?;
        Ok(Response::new(Empty {}))
    }
}

#[tonic::async_trait]
impl BackupTargetRequests for Api {
    async fn take_target_request(&self, request: Request<Empty>) -> Reply<cloud::TargetRequest> {
        self.authorize_operator(request, Action::Admin)?;
        Ok(Response::new(self.control()?.backups.new_target.take()))
    }

    async fn finish_target_request(&self, request: Request<cloud::TargetResult>) -> Reply<Empty> {
        let result = self.authorize_operator(request, Action::Admin)?;
        self.control()?.backups.new_target.finish(result);
        Ok(Response::new(Empty {}))
    }
}
