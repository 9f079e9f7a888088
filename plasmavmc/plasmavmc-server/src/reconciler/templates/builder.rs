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

use super::{STAYS, Templates, order};
use crate::{
    editor::{EditError, NoteTemplate},
    hypervisor::{Boot, TEMPLATE_DISK},
    images::{
        Cached,
        files::{apart, private_folder},
    },
    metadata::records::{TemplateCopy, TemplateState},
    plan::{Plan, TemplateSource},
    reconciler::{backoff::Failure, job::Tools},
};

/// Between two looks for templates that nobody has needed for some time.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// After the store has not taken what was to be said.
const SAY_AGAIN: Duration = Duration::from_secs(2);
/// How long the machine's copy of the records may take to have what was just written.
const KNOWN_WITHIN: Duration = Duration::from_secs(10);
/// Concurrent builds on a node. The scheduler reserves no memory for them.
const BUILDS_MAX: usize = 4;

/// Makes templates.
#[derive(Clone)]
pub(in crate::reconciler) struct Nursery {
    tools: Arc<Tools>,
    plans: watch::Receiver<Arc<Plan>>,
    /// The project whose template was built last.
    last_project: String,
    /// The project of each template that is being built.
    building: BTreeMap<Uuid, String>,
}

impl Nursery {
    pub(in crate::reconciler) fn new(tools: Arc<Tools>, plans: watch::Receiver<Arc<Plan>>) -> Self {
        Self { tools, plans, last_project: String::new(), building: BTreeMap::new() }
    }

    /// Goes on for as long as it is polled.
    pub(in crate::reconciler) async fn run(mut self) {
        // Before that, it would take all templates for deleted.
        drop(self.plans.wait_for(|plan| plan.version > Version::ABSENT).await);
        let mut before: Option<BTreeSet<Uuid>> = None;
        let mut builds = JoinSet::new();
        loop {
            let plan = Arc::clone(&self.plans.borrow_and_update());
            let templates: BTreeSet<Uuid> =
                plan.templates.keys().chain(self.building.keys()).copied().collect();
            if before.as_ref() != Some(&templates) {
                self.clear(&templates).await;
            }
            before = Some(templates);
            if let Some((id, source)) = self.choose(&plan).await {
                self.building.insert(id, self.last_project.clone());
                let mut builder = self.clone();
                let source = source.clone();
                builds.spawn(async move {
                    builder.make(id, &source).await;
                    id
                });
                continue;
            }
            let (plans, templates) = (&mut self.plans, &self.tools.templates);
            tokio::select! {
                changed = plans.changed() => if changed.is_err() { return },
                Some(finished) = builds.join_next() => match finished {
                    Ok(id) => drop(self.building.remove(&id)),
                    Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                    Err(_cancelled) => return,
                },
                () = templates.0.asked.notified() => {}
                () = sleep(LOOK_EVERY) => templates.let_go(),
            }
        }
    }

    /// Chooses the next template. Projects take turns, because a boot lasts as long as its guest wants.
    async fn choose<'a>(&mut self, plan: &'a Plan) -> Option<(Uuid, &'a TemplateSource)> {
        if self.building.len() >= BUILDS_MAX {
            return None;
        }
        let mut oldest = BTreeMap::new();
        for (id, source) in &plan.templates {
            if !self.building.contains_key(id) && self.is_next(*id, source) {
                // A failed lookup affects only the order.
                let project = self.tools.editor.home(*id).await.ok().flatten().unwrap_or_default();
                oldest.entry(project).or_insert((*id, source));
            }
        }
        oldest.retain(|project, _| !self.building.values().any(|busy| busy == project));
        round_robin(oldest, &mut self.last_project)
    }

    fn templates(&self) -> &Templates {
        &self.tools.templates
    }

    /// Whether a template is to be made. One that has failed is not tried again: another one can be.
    fn is_next(&self, id: Uuid, mold: &TemplateSource) -> bool {
        match mold.template.copies.get(&self.tools.machine).map(|copy| copy.state) {
            Some(TemplateState::Wanted) => true,
            Some(TemplateState::Failed) => false,
            Some(TemplateState::Ready) | None => self.templates().known().missing.contains(&id),
        }
    }

    async fn make(&mut self, id: Uuid, mold: &TemplateSource) {
        self.templates().known().missing.remove(&id);
        // An earlier process may have made it, and not said so.
        let is_there = self.templates().at_hand(id).await.is_some();
        self.templates().known().missing.remove(&id);
        if !is_there {
            self.say(id, TemplateState::Wanted, String::new()).await;
        }
        let made = if is_there { Ok(()) } else { self.boot(id, mold).await };
        self.templates().known().booting.remove(&id);
        match made {
            Ok(()) => self.say(id, TemplateState::Ready, String::new()).await,
            Err(Failure { why, .. }) => {
                tracing::warn!(template = %id, %why, "a template could not be made");
                self.say(id, TemplateState::Failed, why).await;
            }
        }
    }

    /// Boots a template's guest, and puts what that is then where the last one was.
    async fn boot(&self, id: Uuid, mold: &TemplateSource) -> Result<(), Failure> {
        let (tools, place) = (&self.tools, self.templates().place(id));
        let TemplateSource { template, image } = mold;
        let new = place.with_extension("new");
        remove(new.clone()).await?;
        private_folder(&new)?;
        let cached = tools.images.ready(template.image, image, &|_percent: u8| {}).await?;
        let disk = match image.disk_bytes {
            0 => None,
            bytes => Some(tools.volumes.layer(new.join(TEMPLATE_DISK), bytes, &cached).await?),
        };
        let Cached { kernel, initrd, .. } = cached;
        let arguments = image.kernel_arguments.clone();
        let boot = kernel.map_or(Boot::Disk, |kernel| Boot::Kernel { kernel, initrd, arguments });
        let order = order(mold, Some((boot, disk)));
        self.templates().known().booting.insert(id, order.id);
        tracing::info!(template = %id, guest = %order.id, "a template boots");
        let mut plans = self.plans.clone();
        let deleted = async move { drop(plans.wait_for(|plan| !plan.templates.contains_key(&id)).await) };
        tools.hypervisor.make_template(&order, &template.ready_text, &new, deleted).await?;
        // Nobody reads the last one meanwhile.
        let _turn = self.templates().0.turn.lock().await;
        remove(place.clone()).await?;
        Ok(apart(move || fs::rename(new, place)).await?)
    }

    /// Says how far the machine is with a template, until the store has taken that and the machine knows it.
    async fn say(&mut self, id: Uuid, state: TemplateState, error: String) {
        let copy = TemplateCopy { state, error };
        let version = loop {
            match self.note(id, &copy).await {
                Ok(version) => break version,
                Err(error) => {
                    tracing::warn!(template = %id, %error, "could not report a template's progress");
                    sleep(SAY_AGAIN).await;
                }
            }
        };
        drop(timeout(KNOWN_WITHIN, self.plans.wait_for(|plan| plan.version >= version)).await);
    }

    /// Returns the version that the machine's copy of the records has after that.
    async fn note(&self, id: Uuid, copy: &TemplateCopy) -> Result<Version, EditError> {
        let editor = &self.tools.editor;
        // Somebody may have deleted it.
        let Some(project) = editor.home(id).await? else { return Ok(Version::ABSENT) };
        let change = NoteTemplate { id, machine: &self.tools.machine, copy: copy.clone() };
        let (has_changed, version) = editor.edit(&project, &self.tools.author, &change).await?;
        Ok(if has_changed { version } else { Version::ABSENT })
    }

    /// Deletes what is here of templates that are not there any more. Instances that have begun with them have their own disks and pages.
    async fn clear(&self, templates: &BTreeSet<Uuid>) {
        self.templates().known().loaded.retain(|id, _| templates.contains(id));
        let (folder, stay) = (self.templates().0.folder.clone(), templates.clone());
        let in_progress: Vec<_> = self.building.keys().map(|id| format!("{id}.new")).collect();
        let cleared = apart(move || {
            for entry in fs::read_dir(folder)? {
                let path = entry?.path();
                let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
                let is_in_progress = in_progress.iter().any(|folder| folder == name);
                if !is_in_progress && !name.parse().is_ok_and(|id: Uuid| stay.contains(&id)) {
                    fs::remove_dir_all(path)?;
                }
            }
            Ok(())
        });
        if let Err(error) = cleared.await {
            tracing::warn!(%error, "could not remove a deleted template's files");
        }
    }
}

impl Templates {
    /// Takes those out of memory that nobody has needed for some time.
    fn let_go(&self) {
        self.known().loaded.retain(|_, (_, used)| used.elapsed() < STAYS);
    }
}

async fn remove(folder: PathBuf) -> io::Result<()> {
    apart(move || match fs::remove_dir_all(folder) {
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
