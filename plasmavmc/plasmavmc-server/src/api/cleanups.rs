//! Keeps PrismNET's ports and the images' objects in line with PlasmaVMC's records.

use std::{slice, sync::Arc, time::Duration};

use photon_records::{Cleaner, Pending, declarations::dry_run, resources};
use photon_runtime::Context;
use tokio::time::sleep;
use tonic::Status;
use uuid::Uuid;

use super::Api;
use crate::{
    editor::{EditError, Editor, Stored},
    metadata::{
        cleanups::Cleanup,
        keys::{self, Kind},
        records::InstanceRecord,
    },
};

/// How often all ports are given their holders, which those from an earlier release or its backups lack.
const HOLDERS_INTERVAL: Duration = Duration::from_secs(3_600);
const HOLDERS_RETRY_INTERVAL: Duration = Duration::from_secs(10);

impl Cleaner<Cleanup> for Api {
    async fn clean(&self, project: &str, task: &Cleanup) -> Result<(), Status> {
        if dry_run::is_active() {
            return Ok(());
        }
        match *task {
            Cleanup::UnusedPorts { instance } => self.remove_unused_ports(project, instance).await,
            Cleanup::PortHolders { instance } => match self.find_instance(project, instance).await? {
                Some(stored) => self.networks.set_holders(slice::from_ref(&stored)).await,
                None => Ok(()),
            },
            Cleanup::ImageData { image } => {
                let has_record = self.editor.owning_project(image).await.map_err(EditError::from)?.is_some();
                if !has_record {
                    self.images.delete(image).await?;
                }
                Ok(())
            }
        }
    }
}

impl Api {
    pub(crate) fn start_cleanups(&self, context: &Context) {
        let api = self.clone();
        let notice = context.health.notice("cleanup");
        context.spawn_watcher("cleanup", async move { api.editor.cleanups().run(&api, notice).await });
        context.spawn_watcher("port holders", self.clone().maintain_holders());
        let store = self.editor.store().clone();
        let changes = self.changed_projects.clone().run(store, &[keys::GROUPS, keys::INSTANCES]);
        context.spawn_watcher("group changes", changes);
    }

    /// Runs a creation that `task` undoes, unless the creation commits a change with the editor that it is given.
    /// `subject` names the new resource, so that a repeated request need not wait for that.
    pub(super) async fn undoing_failure<T, F>(
        &self,
        project: &str,
        subject: &str,
        task: Cleanup,
        create: impl FnOnce(Editor) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let cleanups = self.editor.cleanups();
        let pending: Arc<Pending<Cleanup>> =
            Box::pin(cleanups.begin(self, project, subject, task)).await?.into();
        let result = Box::pin(create(self.editor.completing(Arc::clone(&pending)))).await;
        if let Some(pending) = Arc::into_inner(pending) {
            let failure = result.as_ref().err().map(Status::code);
            Box::pin(cleanups.end(self, pending, failure)).await;
        }
        result
    }

    async fn find_instance(
        &self,
        project: &str,
        id: Uuid,
    ) -> Result<Option<Stored<InstanceRecord>>, EditError> {
        match self.editor.get(Kind::Instance, project, id).await {
            Err(EditError::Missing { .. }) => Ok(None),
            result => result.map(Some),
        }
    }

    /// The order of the reads matters. A port that the first one finds belongs either to a creation that the
    /// second one finds, or to one that has ended before the third.
    async fn remove_unused_ports(&self, project: &str, instance: Uuid) -> Result<(), Status> {
        let ports = self.networks.ports_of(project, instance).await?;
        let task = Cleanup::UnusedPorts { instance };
        if self.editor.cleanups().is_running(project, &task).await.map_err(EditError::from)? {
            return Err(Status::unavailable("another request is adding a port to the instance"));
        }
        let stored = self.find_instance(project, instance).await?;
        let is_used = |id: &str| {
            stored.iter().flat_map(|stored| stored.record.all_nics()).any(|nic| nic.port.to_string() == id)
        };
        for port in ports.iter().filter(|port| !is_used(&port.id)) {
            self.networks.discard(port).await?;
        }
        Ok(())
    }

    async fn maintain_holders(self) {
        self.editor.store().opened().await;
        self.editor.owners_gate().opened().await;
        loop {
            let result = self.set_all_holders().await;
            if let Err(status) = &result {
                tracing::debug!(error = status.message(), "could not tell PrismNET the holders of ports");
            }
            sleep(if result.is_ok() { HOLDERS_INTERVAL } else { HOLDERS_RETRY_INTERVAL }).await;
        }
    }

    async fn set_all_holders(&self) -> Result<(), Status> {
        let instances = resources(self.editor.store(), keys::INSTANCES).await.map_err(EditError::from)?;
        self.networks.set_holders(&instances).await
    }
}
