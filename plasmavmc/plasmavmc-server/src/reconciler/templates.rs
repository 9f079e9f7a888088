//! Templates that this machine has: `templates/<id>/` has what a guest was that has booted here, and instances go on from there.
//!
//! Nobody waits for one. An instance whose template is not here boots as all others do, and its machine makes the template meanwhile ([`Nursery`]). On
//! the disk, a template takes no memory: it is read when an instance begins with it, and let go some time after the last one.

mod builder;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tokio::sync::{self, Notify, watch};
use uuid::Uuid;

pub(super) use self::builder::Nursery;
use crate::{
    hypervisor::{Boot, Disk, Format, GuestSpec, Hypervisor, TEMPLATE_DISK, Template},
    images::files::private_folder,
    plan::{Plan, TemplateSource},
};

/// A template stays in memory for so long after the last instance that has begun with it.
const STAYS: Duration = Duration::from_secs(600);

/// The templates of this machine. Clones are of the same.
#[derive(Debug, Clone)]
pub(super) struct Templates(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    folder: PathBuf,
    hypervisor: Hypervisor,
    plans: watch::Receiver<Arc<Plan>>,
    /// Who holds it reads one.
    turn: sync::Mutex<()>,
    known: Mutex<Known>,
    /// Somebody has asked for one that is not there.
    asked: Notify,
}

#[derive(Debug, Default)]
struct Known {
    /// Those in memory, and when they were needed last.
    loaded: BTreeMap<Uuid, (Arc<Template>, Instant)>,
    /// Those that were needed, and were not there.
    missing: BTreeSet<Uuid>,
    /// The guest of each template that is being built.
    booting: BTreeMap<Uuid, Uuid>,
    /// The templates that the disks of instances are copied from, until the instances are started.
    begun: BTreeMap<Uuid, Arc<Template>>,
    /// Instances that have booted, although they have templates.
    booted: BTreeSet<Uuid>,
}

impl Templates {
    pub(super) fn open(
        data_dir: &Path,
        hypervisor: Hypervisor,
        plans: watch::Receiver<Arc<Plan>>,
    ) -> io::Result<Self> {
        let folder = data_dir.join("templates");
        private_folder(&folder)?;
        let (turn, known, asked) = (sync::Mutex::default(), Mutex::default(), Notify::new());
        Ok(Self(Arc::new(Parts { folder, hypervisor, plans, turn, known, asked })))
    }

    /// A template, if this machine has it. If not, it will.
    pub(super) async fn at_hand(&self, id: Uuid) -> Option<Arc<Template>> {
        let _turn = self.0.turn.lock().await;
        if let Some((template, used)) = self.known().loaded.get_mut(&id) {
            *used = Instant::now();
            return Some(Arc::clone(template));
        }
        let mold = self.0.plans.borrow().templates.get(&id).cloned()?;
        let template = self.0.hypervisor.template(&order(&mold, None), &self.place(id)).await;
        let template =
            template.inspect_err(|error| tracing::warn!(template = %id, %error, "a template cannot be read"));
        let Ok(Some(template)) = template else {
            self.known().missing.insert(id);
            self.0.asked.notify_one();
            return None;
        };
        let template = Arc::new(template);
        self.known().loaded.insert(id, (Arc::clone(&template), Instant::now()));
        Some(template)
    }

    /// Notes that the disk of an instance, which is about to be started, is that of a template.
    pub(super) fn begin(&self, instance: Uuid, template: Arc<Template>) {
        self.known().begun.insert(instance, template);
    }

    /// What a new instance goes on from, if this machine has that.
    pub(super) async fn take(&self, instance: Uuid, template: Uuid) -> Option<Arc<Template>> {
        let begun = self.known().begun.remove(&instance);
        match begun {
            Some(begun) => Some(begun),
            // If it has a disk, the instance would have that by now.
            None => self.at_hand(template).await.filter(|template| !template.has_disk()),
        }
    }

    /// An instance could not go on from a template. It may be of no use any more, and is looked at again.
    pub(super) fn doubt(&self, template: Uuid) {
        self.known().loaded.remove(&template);
    }

    /// Notes whether an instance has booted that would have begun with a template.
    pub(super) fn note_boot(&self, instance: Uuid, has_booted: bool) {
        let mut known = self.known();
        known.booted.remove(&instance);
        known.booted.extend(has_booted.then_some(instance));
    }

    pub(super) fn has_booted(&self, instance: Uuid) -> bool {
        self.known().booted.contains(&instance)
    }

    /// Whether this is no instance's guest, but one that becomes a template.
    pub(super) fn is_booting(&self, guest: Uuid) -> bool {
        self.known().booting.values().any(|booting| *booting == guest)
    }

    /// The instance is gone.
    pub(super) fn forget(&self, instance: Uuid) {
        let mut known = self.known();
        known.begun.remove(&instance);
        known.booted.remove(&instance);
    }

    fn place(&self, id: Uuid) -> PathBuf {
        self.0.folder.join(id.to_string())
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        // Every change is whole.
        self.0.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How the guest of a template is started. Without its files, it says what the guest would be like.
fn order(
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
        migration: None,
        has_vhost: false,
    }
}
