//! Builds this node's templates by booting each once. A project builds one at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, ErrorKind},
    panic::resume_unwind,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use metadata_store::Version;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};
use uuid::Uuid;

use super::{IDLE_TIMEOUT, Templates, guest_spec};
use crate::{
    editor::{EditError, RecordTemplateCopy},
    hypervisor::{Boot, TEMPLATE_DISK},
    images::{
        CachedImage,
        files::{create_private_dir, run_blocking},
    },
    metadata::records::{TemplateCopy, TemplateState},
    plan::{Plan, TemplateSource},
    reconciler::{backoff::Failure, job::NodeServices},
};

/// Interval between checks for idle templates to unload.
const UNLOAD_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before retrying a failed status write.
const REPORT_RETRY_DELAY: Duration = Duration::from_secs(2);
/// How long to wait for the cached records to reflect a status write.
const CACHE_SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// Concurrent builds on a node. The scheduler reserves no memory for them.
const BUILDS_MAX: usize = 4;

/// Builds missing templates and removes deleted ones.
#[derive(Clone)]
pub(in crate::reconciler) struct TemplateBuilder {
    services: Arc<NodeServices>,
    plans: watch::Receiver<Arc<Plan>>,
    /// The project whose template was built last.
    last_project: String,
    /// The project of each template that is being built.
    building: BTreeMap<Uuid, String>,
}

impl TemplateBuilder {
    pub(in crate::reconciler) fn new(services: Arc<NodeServices>, plans: watch::Receiver<Arc<Plan>>) -> Self {
        Self { services, plans, last_project: String::new(), building: BTreeMap::new() }
    }

    /// Runs until cancelled.
    pub(in crate::reconciler) async fn run(mut self) {
        // Until the records are loaded, every template would look deleted.
        drop(self.plans.wait_for(|plan| plan.version > Version::ABSENT).await);
        let mut previous: Option<BTreeSet<Uuid>> = None;
        let mut builds = JoinSet::new();
        loop {
            let plan = Arc::clone(&self.plans.borrow_and_update());
            let templates: BTreeSet<Uuid> =
                plan.templates.keys().chain(self.building.keys()).copied().collect();
            if previous.as_ref() != Some(&templates) {
                self.remove_deleted(&templates).await;
            }
            previous = Some(templates);
            if let Some((id, source)) = self.choose(&plan).await {
                self.building.insert(id, self.last_project.clone());
                let mut builder = self.clone();
                let source = source.clone();
                builds.spawn(async move {
                    builder.build(id, &source).await;
                    id
                });
                continue;
            }
            let plans = &mut self.plans;
            let templates = &self.services.templates;
            tokio::select! {
                changed = plans.changed() => if changed.is_err() { return },
                Some(finished) = builds.join_next() => match finished {
                    Ok(id) => drop(self.building.remove(&id)),
                    Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                    Err(_cancelled) => return,
                },
                () = templates.0.build_requested.notified() => {}
                () = sleep(UNLOAD_INTERVAL) => templates.unload_idle(),
            }
        }
    }

    /// Chooses the next template to build. Projects take turns, because the guest controls how long its boot
    /// lasts.
    async fn choose<'a>(&mut self, plan: &'a Plan) -> Option<(Uuid, &'a TemplateSource)> {
        if self.building.len() >= BUILDS_MAX {
            return None;
        }
        let mut oldest = BTreeMap::new();
        for (id, source) in &plan.templates {
            if !self.building.contains_key(id) && self.needs_build(*id, source) {
                // A failed lookup affects only the order.
                let project =
                    self.services.editor.owning_project(*id).await.ok().flatten().unwrap_or_default();
                oldest.entry(project).or_insert((*id, source));
            }
        }
        oldest.retain(|project, _| !self.building.values().any(|busy| busy == project));
        round_robin(oldest, &mut self.last_project)
    }

    fn templates(&self) -> &Templates {
        &self.services.templates
    }

    /// Returns whether a template must be built. A failed build is not retried: the user can create another
    /// template.
    fn needs_build(&self, id: Uuid, source: &TemplateSource) -> bool {
        match source.template.copies.get(&self.services.node).map(|copy| copy.state) {
            Some(TemplateState::Wanted) => true,
            Some(TemplateState::Failed) => false,
            Some(TemplateState::Ready) | None => self.templates().state().missing.contains(&id),
        }
    }

    async fn build(&mut self, id: Uuid, source: &TemplateSource) {
        self.templates().state().missing.remove(&id);
        // An earlier process may have built the template without reporting it.
        let exists = self.templates().load(id).await.is_some();
        self.templates().state().missing.remove(&id);
        if !exists {
            self.report_state(id, TemplateState::Wanted, String::new()).await;
        }
        let result = if exists { Ok(()) } else { self.boot(id, source).await };
        self.templates().state().booting.remove(&id);
        match result {
            Ok(()) => self.report_state(id, TemplateState::Ready, String::new()).await,
            Err(Failure { reason, .. }) => {
                tracing::warn!(template = %id, why = %reason, "could not build a template");
                self.report_state(id, TemplateState::Failed, reason).await;
            }
        }
    }

    /// Boots a template's guest and saves its state, replacing any earlier build.
    async fn boot(&self, id: Uuid, source: &TemplateSource) -> Result<(), Failure> {
        let services = &self.services;
        let dir = self.templates().template_dir(id);
        let TemplateSource { template, image } = source;
        let staging_dir = dir.with_extension("new");
        remove_dir_if_exists(staging_dir.clone()).await?;
        create_private_dir(&staging_dir)?;
        let cached = services.images.ensure_cached(template.image, image, &|_percent: u8| {}).await?;
        let disk = match image.disk_bytes {
            0 => None,
            bytes => {
                Some(services.volumes.create_overlay(staging_dir.join(TEMPLATE_DISK), bytes, &cached).await?)
            }
        };
        let CachedImage { kernel, initrd, .. } = cached;
        let arguments = image.kernel_arguments.clone();
        let boot = kernel.map_or(Boot::Disk, |kernel| Boot::Kernel { kernel, initrd, arguments });
        let spec = guest_spec(source, Some((boot, disk)));
        self.templates().state().booting.insert(id, spec.id);
        tracing::info!(template = %id, guest = %spec.id, "booting a template");
        let mut plans = self.plans.clone();
        let deleted = async move { drop(plans.wait_for(|plan| !plan.templates.contains_key(&id)).await) };
        services.hypervisor.build_template(&spec, &template.ready_text, &staging_dir, deleted).await?;
        // Prevent reads of the earlier build while it is replaced.
        let _guard = self.templates().0.files_lock.lock().await;
        remove_dir_if_exists(dir.clone()).await?;
        Ok(run_blocking(move || fs::rename(staging_dir, dir)).await?)
    }

    /// Reports this node's build state, retrying until the store accepts it, and waits for the cached records
    /// to catch up.
    async fn report_state(&mut self, id: Uuid, state: TemplateState, error: String) {
        let copy = TemplateCopy { state, error };
        let version = loop {
            match self.write_state(id, &copy).await {
                Ok(version) => break version,
                Err(error) => {
                    tracing::warn!(template = %id, %error, "could not report a template's progress");
                    sleep(REPORT_RETRY_DELAY).await;
                }
            }
        };
        drop(timeout(CACHE_SYNC_TIMEOUT, self.plans.wait_for(|plan| plan.version >= version)).await);
    }

    /// Writes the build state. Returns the version to wait for, or `Version::ABSENT` if nothing changed.
    async fn write_state(&self, id: Uuid, copy: &TemplateCopy) -> Result<Version, EditError> {
        let editor = &self.services.editor;
        // The template may have been deleted.
        let Some(project) = editor.owning_project(id).await? else { return Ok(Version::ABSENT) };
        let change = RecordTemplateCopy { id, node: &self.services.node, copy: copy.clone() };
        let (has_changed, version) = editor.edit(&project, &self.services.author, &change).await?;
        Ok(if has_changed { version } else { Version::ABSENT })
    }

    /// Removes the local files of deleted templates. Instances that resumed from them have their own disks
    /// and memory pages.
    async fn remove_deleted(&self, templates: &BTreeSet<Uuid>) {
        self.templates().state().loaded.retain(|id, _| templates.contains(id));
        let dir = self.templates().0.dir.clone();
        let retained = templates.clone();
        let in_progress: Vec<_> = self.building.keys().map(|id| format!("{id}.new")).collect();
        let cleanup = run_blocking(move || {
            for entry in fs::read_dir(dir)? {
                let path = entry?.path();
                let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
                let is_in_progress = in_progress.iter().any(|dir| dir == name);
                if !is_in_progress && !name.parse().is_ok_and(|id: Uuid| retained.contains(&id)) {
                    fs::remove_dir_all(path)?;
                }
            }
            Ok(())
        });
        if let Err(error) = cleanup.await {
            tracing::warn!(%error, "could not remove a deleted template's files");
        }
    }
}

impl Templates {
    /// Unloads templates that have not been used recently.
    fn unload_idle(&self) {
        self.state().loaded.retain(|_, (_, last_used)| last_used.elapsed() < IDLE_TIMEOUT);
    }
}

async fn remove_dir_if_exists(dir: PathBuf) -> io::Result<()> {
    run_blocking(move || match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    })
    .await
}

/// Takes the candidate whose key follows `last`, wrapping around.
fn round_robin<T>(candidates: BTreeMap<String, T>, last: &mut String) -> Option<T> {
    let (key, candidate) = candidates.into_iter().min_by_key(|(key, _)| *key <= *last)?;
    *last = key;
    Some(candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn projects_take_turns() {
        let candidates = BTreeMap::from([("lab".to_owned(), 1), ("shop".to_owned(), 2)]);
        let mut last = String::new();
        let order = [(); 3].map(|()| round_robin(candidates.clone(), &mut last).unwrap());
        assert_eq!(order, [1, 2, 1]);
    }
}
