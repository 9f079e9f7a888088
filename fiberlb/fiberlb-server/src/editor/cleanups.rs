//! Keeps other services in line with FiberLB's records: the ports of load balancers, and the groups that pools
//! follow.

use std::{collections::BTreeSet, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use metadata_store::{Entity, Version};
use photon_records::{Cleaner, resources};
use photon_runtime::Context;
use tokio::time::sleep;
use tonic::Status;
use uuid::Uuid;

use super::{Author, DeleteCertificate, EditError, Editor, Stored, transaction::Transaction};
use crate::metadata::{
    cleanups::Cleanup,
    keys::{self, Kind},
    networks::GroupRecord,
    records::{BalancerRecord, CertificateRecord, PoolRecord},
    sites::SITE_CERTIFICATE,
};

/// How often all references are reported, which those from an earlier release or its backups never were.
const REFERENCES_INTERVAL: Duration = Duration::from_secs(3_600);
const REFERENCES_RETRY_INTERVAL: Duration = Duration::from_secs(10);

impl Cleaner<Cleanup> for Editor {
    async fn clean(&self, project: &str, task: &Cleanup) -> Result<(), Status> {
        match *task {
            Cleanup::Vip { balancer } => {
                match self.find::<BalancerRecord>(Kind::Balancer, project, balancer).await? {
                    Some(_exists) => Ok(()),
                    None => self.cloud.delete_vip(project, balancer).await,
                }
            }
            Cleanup::VipHolder { balancer } => {
                let stored = self.find(Kind::Balancer, project, balancer).await?;
                self.cloud.set_vip_holders(stored.as_slice()).await
            }
            Cleanup::GroupUser { pool, group } => {
                let stored = self.find::<PoolRecord>(Kind::Pool, project, pool).await?;
                let user =
                    stored.filter(|pool| pool.record.groups.iter().any(|followed| followed.id == group));
                let name = user.as_ref().map(|pool| pool.record.name.as_str());
                self.cloud.set_group_user(project, group, pool, name).await
            }
            Cleanup::SiteCertificate { certificate } => {
                self.delete_site_certificate(project, certificate).await
            }
        }
    }
}

impl Editor {
    pub(crate) fn start_cleanups(&self, context: &Context) {
        let editor = self.clone();
        let notice = context.health.notice("cleanup");
        context.spawn_watcher("cleanup", async move { editor.cleanups.run(&editor, notice).await });
        context.spawn_watcher("references", self.clone().maintain_references());
    }

    /// Boxed, because a change may perform tasks in turn.
    fn delete_certificate<'a>(&'a self, project: &'a str, id: Uuid) -> BoxFuture<'a, Result<(), EditError>> {
        let author = Author { name: "service fiberlb".to_owned(), is_operator: false };
        let change = DeleteCertificate { id, expected: Version::ABSENT };
        async move { self.edit(project, &author, &change).await.map(drop) }.boxed()
    }

    async fn find<E: Entity>(
        &self,
        kind: Kind,
        project: &str,
        id: Uuid,
    ) -> Result<Option<Stored<E>>, EditError> {
        match self.object(kind, project, id).await {
            Err(EditError::NotFound { .. }) => Ok(None),
            result => result.map(Some),
        }
    }

    async fn delete_site_certificate(&self, project: &str, id: Uuid) -> Result<(), Status> {
        let stored = self.find::<CertificateRecord>(Kind::Certificate, project, id).await?;
        if stored.is_none_or(|stored| stored.record.description != SITE_CERTIFICATE) {
            return Ok(());
        }
        match self.delete_certificate(project, id).await {
            Ok(()) | Err(EditError::InUse { .. } | EditError::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn maintain_references(self) {
        self.store().opened().await;
        self.owners_gate.opened().await;
        loop {
            let result = self.report_references().await;
            if let Err(status) = &result {
                tracing::debug!(error = status.message(), "could not report references to other services");
            }
            sleep(if result.is_ok() { REFERENCES_INTERVAL } else { REFERENCES_RETRY_INTERVAL }).await;
        }
    }

    async fn report_references(&self) -> Result<(), Status> {
        let balancers = resources(self.store(), keys::BALANCERS).await.map_err(EditError::from)?;
        self.cloud.set_vip_holders(&balancers).await?;
        for pool in resources::<PoolRecord>(self.store(), keys::POOLS).await.map_err(EditError::from)? {
            for group in &pool.record.groups {
                self.clean(&pool.project, &Cleanup::GroupUser { pool: pool.id, group: group.id }).await?;
            }
        }
        Ok(())
    }
}

impl Transaction<'_, '_> {
    /// Stores a task with this commit. It is attempted before the change returns.
    pub(super) fn schedule(&mut self, subject: &str, task: Cleanup) -> Result<(), EditError> {
        let scheduled = self.editor.cleanups.schedule(self.records, self.project, subject, task)?;
        self.scheduled.push(scheduled);
        Ok(())
    }

    /// Schedules a report for each group that a pool follows or has followed.
    pub(super) fn report_groups<'g>(
        &mut self,
        pool: Uuid,
        groups: impl IntoIterator<Item = &'g GroupRecord>,
    ) -> Result<(), EditError> {
        let ids: BTreeSet<Uuid> = groups.into_iter().map(|group| group.id).collect();
        ids.into_iter().try_for_each(|group| self.schedule("", Cleanup::GroupUser { pool, group }))
    }
}
