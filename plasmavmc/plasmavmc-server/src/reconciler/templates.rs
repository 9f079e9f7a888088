//! This node's templates. `templates/<id>/` holds the saved state of a guest that booted on this node, from
//! which new instances resume.
//!
//! No instance waits for a template. If its template is missing, it boots normally while the node builds the
//! template in the background ([`TemplateBuilder`]). A template is loaded into memory when an instance needs
//! it, and unloaded some time after its last use.

mod builder;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{self, Notify, watch};
use uuid::Uuid;

pub(super) use self::builder::TemplateBuilder;
use crate::{
    hypervisor::{Boot, Disk, Format, GuestSpec, Hypervisor, TEMPLATE_DISK, Template},
    images::files::create_private_dir,
    plan::{Plan, TemplateSource},
};

/// How long a template stays in memory after its last use.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// This node's templates. Clones share state.
#[derive(Debug, Clone)]
pub(super) struct Templates(Arc<TemplatesInner>);

#[derive(Debug)]
struct TemplatesInner {
    dir: PathBuf,
    hypervisor: Hypervisor,
    plans: watch::Receiver<Arc<Plan>>,
    /// Held while a template's files are read or replaced.
    files_lock: sync::Mutex<()>,
    state: Mutex<CacheState>,
    /// Notified when a missing template is requested.
    build_requested: Notify,
}

#[derive(Debug, Default)]
struct CacheState {
    /// The templates in memory, with the time of their last use.
    loaded: BTreeMap<Uuid, (Arc<Template>, Instant)>,
    /// Templates that were requested but are not on this node.
    missing: BTreeSet<Uuid>,
    /// The guest of each template that is being built.
    booting: BTreeMap<Uuid, Uuid>,
    /// The template that each instance's disk was copied from, kept until the instance starts.
    reserved: BTreeMap<Uuid, Arc<Template>>,
    /// Instances that booted normally although they have a template.
    booted: BTreeSet<Uuid>,
}

impl Templates {
    pub(super) fn open(
        data_dir: &Path,
        hypervisor: Hypervisor,
        plans: watch::Receiver<Arc<Plan>>,
    ) -> io::Result<Self> {
        let dir = data_dir.join("templates");
        create_private_dir(&dir)?;
        let files_lock = sync::Mutex::default();
        let state = Mutex::default();
        let build_requested = Notify::new();
        Ok(Self(Arc::new(TemplatesInner { dir, hypervisor, plans, files_lock, state, build_requested })))
    }

    /// Returns a template, loading it if needed. If this node does not have it, requests a build and returns
    /// `None`.
    pub(super) async fn load(&self, id: Uuid) -> Option<Arc<Template>> {
        let _guard = self.0.files_lock.lock().await;
        if let Some((template, last_used)) = self.state().loaded.get_mut(&id) {
            *last_used = Instant::now();
            return Some(Arc::clone(template));
        }
        let source = self.0.plans.borrow().templates.get(&id).cloned()?;
        let template =
            self.0.hypervisor.load_template(&guest_spec(&source, None), &self.template_dir(id)).await;
        let template =
            template.inspect_err(|error| tracing::warn!(template = %id, %error, "a template cannot be read"));
        let Ok(Some(template)) = template else {
            self.state().missing.insert(id);
            self.0.build_requested.notify_one();
            return None;
        };
        let template = Arc::new(template);
        self.state().loaded.insert(id, (Arc::clone(&template), Instant::now()));
        Some(template)
    }

    /// Records that the disk of an instance that is about to start was copied from `template`.
    pub(super) fn reserve(&self, instance: Uuid, template: Arc<Template>) {
        self.state().reserved.insert(instance, template);
    }

    /// Returns the template that a new instance resumes from, if this node has it.
    pub(super) async fn take(&self, instance: Uuid, template: Uuid) -> Option<Arc<Template>> {
        let reserved = self.state().reserved.remove(&instance);
        match reserved {
            Some(reserved) => Some(reserved),
            // A template with a disk is usable only if the instance's disk was copied from it.
            None => self.load(template).await.filter(|template| !template.has_disk()),
        }
    }

    /// Unloads a template after an instance failed to resume from it, so that its next use validates it
    /// again.
    pub(super) fn invalidate(&self, template: Uuid) {
        self.state().loaded.remove(&template);
    }

    /// Records whether an instance booted normally instead of resuming from its template.
    pub(super) fn set_booted(&self, instance: Uuid, has_booted: bool) {
        let mut state = self.state();
        state.booted.remove(&instance);
        state.booted.extend(has_booted.then_some(instance));
    }

    pub(super) fn has_booted(&self, instance: Uuid) -> bool {
        self.state().booted.contains(&instance)
    }

    /// Returns whether `guest` belongs to a template build rather than to an instance.
    pub(super) fn is_booting(&self, guest: Uuid) -> bool {
        self.state().booting.values().any(|booting| *booting == guest)
    }

    /// Drops the state kept for a removed instance.
    pub(super) fn forget(&self, instance: Uuid) {
        let mut state = self.state();
        state.reserved.remove(&instance);
        state.booted.remove(&instance);
    }

    fn template_dir(&self, id: Uuid) -> PathBuf {
        self.0.dir.join(id.to_string())
    }

    fn state(&self) -> MutexGuard<'_, CacheState> {
        self.0.state.lock()
    }
}

/// Builds the spec of a template's guest. Without `files`, the spec has placeholder paths and only describes
/// the guest.
fn guest_spec(
    TemplateSource { template, image }: &TemplateSource,
    files: Option<(Boot, Option<Disk>)>,
) -> GuestSpec {
    let (boot, disk) = files.unwrap_or_else(|| {
        let arguments = image.kernel_arguments.clone();
        let kernel = Boot::Kernel { kernel: PathBuf::new(), initrd: None, arguments };
        let path = PathBuf::from(TEMPLATE_DISK);
        let disk = Disk { id: Uuid::nil(), path, format: Format::Qcow2, base: None, is_read_only: false };
        if image.disk_bytes == 0 { (kernel, None) } else { (Boot::Disk, Some(disk)) }
    });
    GuestSpec {
        id: Uuid::now_v7(),
        epoch: 1,
        generation: 0,
        restarts: 0,
        name: template.name.clone(),
        cpus: template.cpus,
        memory_mib: template.memory_mib,
        is_leased: false,
        begins_paused: false,
        boot,
        disks: disk.into_iter().collect(),
        nics: Vec::new(),
        seed: None,
        hardware: template.hardware.clone(),
        cdrom: None,
        driver_cdrom: None,
        migration: None,
        has_vhost: false,
        has_balloon: false,
    }
}
