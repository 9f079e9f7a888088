//! Runs this node's guests, each as a QEMU process.
//!
//! Guests outlive this process. Each has a guard, a small supervisor (`plasmavmc-guard`), and a directory
//! through which a new process adopts it: `guests/<id>` holds its launch configuration, sockets and console
//! log.
//!
//! # Invariants
//! - A guest never runs twice on a node, because its guard holds an exclusive lock.
//! - Each guest process runs as a separate user that owns no files and receives all it needs as open
//!   descriptors. It cannot change user or start programs, and is [confined](crate::confinement).
//! - Output from a guest process is untrusted, and is read with size and time limits.

mod accelerator;
mod adopt;
mod agent;
mod arguments;
mod backup_view;
mod bitmaps;
mod capabilities;
mod catch_up;
mod cdrom;
mod clone;
mod commands;
mod console;
mod counters;
mod deleted_disks;
mod devices;
mod error;
#[cfg(test)]
mod examples;
mod exports;
mod files;
mod guest;
mod guest_dir;
mod guest_spec;
mod kvm;
mod launch;
#[path = "guard/lease.rs"]
mod lease;
mod leased;
mod limits;
mod liveness;
mod machine_types;
mod memory;
mod migration;
mod mirrors;
mod monitor;
mod peripherals;
#[path = "guard/protocol.rs"]
mod protocol;
mod qemu_json;
mod qga;
mod qmp;
mod record;
mod replica_sockets;
mod replica_watch;
mod snapshots;
#[path = "guard/supervise.rs"]
mod supervise;
mod template;
mod throttle;
mod tpm;
mod trial;
mod users;
#[path = "guard/watchdog.rs"]
mod watchdog;
mod windows;
mod wire;

use std::{
    collections::BTreeSet,
    fs, io,
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use nix::unistd::geteuid;
use photon_runtime::{Health, StartError};
use tokio::task::spawn_blocking;
use uuid::Uuid;

use self::{
    accelerator::Accelerator,
    files::OpenFiles,
    guest_dir::{DEPARTING, FROZEN, GuestDir},
    launch::Guard,
    limits::{Limits, ProcessLimits},
    machine_types::MachineTypes,
    memory::Memory,
    protocol::{GuardConfig, INCOMING},
    record::{PciSlots, Record},
    users::Users,
};
pub(crate) use self::{
    agent::{Program, ProgramOutput},
    backup_view::{BackupSeries, BackupView},
    catch_up::SYNC_IDS_MAX,
    cdrom::CdDrive,
    console::Console,
    counters::GuestProcess,
    error::HypervisorError,
    guest::{Activity, Guest},
    guest_spec::{Boot, Disk, Format, GuestSpec, Nic},
    lease::since_boot,
    leased::LeaseFile,
    liveness::StorageActivity,
    migration::{Layout, MigrationProgress},
    mirrors::{MirrorState, MirrorTarget},
    protocol::GuestExit,
    template::{DISK as TEMPLATE_DISK, Template},
    trial::Need,
};
use crate::{
    config::{Accelerate, NodeConfig},
    hardware::Capabilities,
};

/// How long a guard is given to record why its guest exited.
const GUARD_EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The `main` function of `plasmavmc-guard`, for use in a multi-call binary.
pub fn guard() -> ExitCode {
    supervise::guard_main()
}

/// Manages the node's guests. Clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Hypervisor(Arc<HypervisorInner>);

#[derive(Debug)]
struct HypervisorInner {
    qemu: PathBuf,
    machine_types: MachineTypes,
    capabilities: Capabilities,
    offers_sata_trim: bool,
    /// Why QEMU does not work in namespaces of its own on this node.
    confinement_failure: Option<String>,
    ovmf_dir: PathBuf,
    accelerator: Accelerator,
    guard: Guard,
    limits: Limits,
    users: Users,
    /// The parent of the guests' directories.
    guests_dir: PathBuf,
    /// The lease file read by the guards of leased guests.
    lease_path: PathBuf,
    /// The parent of the directories of active replica exports.
    exports_dir: PathBuf,
}

impl Hypervisor {
    /// Probes the node's capabilities, normally within half a second. If no guest could run here, the error
    /// explains what to fix.
    pub(crate) async fn probe(node: &NodeConfig, data_dir: &Path) -> Result<Self, StartError> {
        if !geteuid().is_root() {
            let reason = "virtual machines need root, as each one runs as a separate user; without [node], only the API is served";
            return Err(StartError::new(reason));
        }
        let (machine_types, accelerator) =
            tokio::join!(MachineTypes::probe(&node.qemu), select_accelerator(node.accelerator));
        let machine_types = machine_types?;
        let accelerator = accelerator?;
        tracing::info!(
            accelerator = accelerator.name,
            reason = accelerator.reason,
            "virtual machines can run here"
        );
        let guests_dir = data_dir.join("guests");
        fs::create_dir_all(data_dir)?;
        guest_dir::create_private_dir(&guests_dir)?;
        // Only the confinement is in question here.
        let emulated = Accelerator::emulated("");
        let (capabilities, confinement) =
            tokio::join!(capabilities::probe(node, &accelerator), trial::run(&node.qemu, &emulated, true));
        let (capabilities, qemu_micro) = capabilities?;
        Ok(Self(Arc::new(HypervisorInner {
            qemu: node.qemu.clone(),
            offers_sata_trim: peripherals::is_sata_trim_safe(capabilities.qemu_version, qemu_micro),
            confinement_failure: confinement.err().map(|error| error.to_string()),
            capabilities,
            ovmf_dir: node.ovmf_dir.clone(),
            machine_types,
            accelerator,
            guard: Guard::find()?,
            limits: Limits::detect(),
            users: Users::load(data_dir.join("users.json"), node.first_user)?,
            guests_dir,
            lease_path: leased::lease_path(data_dir),
            exports_dir: data_dir.join("exports"),
        })))
    }

    /// Returns the accelerator (`kvm` or `tcg`) and why it was chosen.
    pub(crate) fn accelerator(&self) -> (&'static str, &str) {
        (self.0.accelerator.name, &self.0.accelerator.reason)
    }

    /// Tells the operator if guests are emulated, unless the configuration asks for that.
    pub(crate) fn warn_of_emulation(&self, configured: Accelerate, health: &Health) {
        if let (Accelerate::Auto, ("tcg", reason)) = (configured, self.accelerator()) {
            health.notice("accelerator").warn(
                format!("instances are emulated and slow, as {reason}"),
                "enable KVM and restart plasmavmc, or set node.accelerator to kvm or tcg",
            );
        }
    }

    /// Tells the operator if guests share the node's network and file system.
    pub(crate) fn warn_of_missing_confinement(&self, health: &Health) {
        if let Some(failure) = &self.0.confinement_failure {
            health.notice("confinement").warn(
                format!("QEMU shares this node's network and file system, as it fails without them: {failure}"),
                "allow plasmavmc to create mount and network namespaces, keep QEMU's files under one prefix, and restart it",
            );
        }
    }

    /// Starts a guest. On return it is running, unless the spec starts it paused.
    pub(crate) async fn start(&self, spec: &GuestSpec) -> Result<Guest, HypervisorError> {
        self.start_with_memory(spec, None).await
    }

    /// Starts a guest, optionally with shared memory. Such a guest is marked as not yet usable.
    async fn start_with_memory(
        &self,
        spec: &GuestSpec,
        memory: Option<Memory>,
    ) -> Result<Guest, HypervisorError> {
        let dir = Arc::new(GuestDir::create(self.guest_path(spec.id))?);
        if dir.has_process()? {
            return Err(HypervisorError::AlreadyRunning);
        }
        dir.clear_last_exit()?;
        dir.clear_release()?;
        dir.set_quarantined(memory.is_some())?;
        let previous = dir.record()?;
        // The feature gate is closed for a moment after a reboot, which must not take the device away.
        let had_balloon = previous.as_ref().is_some_and(|previous| previous.order.has_balloon);
        // Windows reports no free pages, and discarding a clone's pages would change its template's file.
        let can_report =
            spec.hardware.as_ref().is_some_and(|hardware| !hardware.is_windows) && memory.is_none();
        let has_balloon = (spec.has_balloon || had_balloon) && can_report;
        let spec = &GuestSpec { has_vhost: self.can_use_vhost(spec), has_balloon, ..spec.clone() };
        let machine_type =
            self.0.machine_types.choose(previous.as_ref().map(|previous| previous.board.as_str()));
        let slots = PciSlots::arrange(&previous.map(|previous| previous.seats).unwrap_or_default(), spec);
        dir.set_mark(INCOMING, false)?;
        let record = Record {
            order: GuestSpec { seed: None, ..spec.clone() },
            board: machine_type,
            seats: slots,
            is_migrated_clone: false,
        };
        self.spawn(dir, spec.clone(), record, memory).await
    }

    /// Starts QEMU in a directory that has no running guest.
    async fn spawn(
        &self,
        dir: Arc<GuestDir>,
        spec: GuestSpec,
        record: Record,
        memory: Option<Memory>,
    ) -> Result<Guest, HypervisorError> {
        [DEPARTING, FROZEN].into_iter().try_for_each(|marker| dir.set_mark(marker, false))?;
        tpm::stop(&dir).await?;
        dir.write_record(&record)?;
        let inner = Arc::clone(&self.0);
        let task_dir = Arc::clone(&dir);
        let task_record = record.clone();
        let launched = spawn_blocking(move || inner.launch(&task_dir, &spec, &task_record, memory)).await;
        launched.map_err(io::Error::from)??;
        let connected = Guest::connect(Arc::clone(&dir), record, &self.0.limits).await;
        if connected.is_err() {
            dir.wait_then_kill(GUARD_EXIT_TIMEOUT).await?;
            tpm::stop(&dir).await?;
        }
        match connected {
            Err(HypervisorError::Exited) => match dir.last_exit()? {
                Some(GuestExit::Failed(reason)) => Err(HypervisorError::Start(reason)),
                _ => Err(HypervisorError::Exited),
            },
            connected => connected,
        }
    }

    /// Returns the IDs of all guests that have a directory or UID on this node, running or not.
    pub(crate) async fn guest_ids(&self) -> io::Result<BTreeSet<Uuid>> {
        let inner = Arc::clone(&self.0);
        let list_ids = move || -> io::Result<BTreeSet<Uuid>> {
            let mut ids = inner.users.guest_ids();
            for entry in fs::read_dir(&inner.guests_dir)? {
                ids.extend(entry?.file_name().to_str().and_then(|name| name.parse::<Uuid>().ok()));
            }
            Ok(ids)
        };
        spawn_blocking(list_ids).await?
    }

    /// Kills a guest, and removes its directory and UID.
    pub(crate) async fn remove_guest(&self, id: Uuid) -> io::Result<()> {
        if let Some(dir) = GuestDir::open(self.guest_path(id))? {
            dir.kill_processes().await?;
            tpm::stop(&dir).await?;
            fs::remove_dir_all(dir.path())?;
        }
        self.0.limits.remove(id);
        self.0.users.release(id)
    }

    /// Returns the UID that a guest runs as, which also owns its TAP devices.
    pub(crate) fn user(&self, id: Uuid) -> io::Result<u32> {
        self.0.users.get_or_assign(id)
    }

    fn guest_path(&self, id: Uuid) -> PathBuf {
        self.0.guests_dir.join(id.to_string())
    }
}

impl HypervisorInner {
    fn launch(
        &self,
        dir: &GuestDir,
        spec: &GuestSpec,
        record: &Record,
        memory: Option<Memory>,
    ) -> Result<(), HypervisorError> {
        let (mut descriptors, mut files) = OpenFiles::for_guest(dir, spec)?;
        files.exits_on_panic = self.capabilities.qemu_version >= (7, 1);
        files.uses_io_thread = qemu_json::is_io_thread_safe(self.capabilities.qemu_version);
        files.offers_sata_trim = self.offers_sata_trim;
        files.has_amd_cpu = self.capabilities.cpu_vendor.as_deref() == Some("AuthenticAMD");
        if let Some((code, _)) = spec.hardware.as_ref().and_then(|hardware| hardware.firmware.files()) {
            files.firmware = Some(descriptors.add(files::disk(&self.ovmf_dir.join(code), true)?));
        }
        files.tpm = self.start_tpm(dir, spec)?.map(|socket| descriptors.add(socket));
        if spec.has_vhost {
            files.vhosts = spec
                .nics
                .iter()
                .map(|_| files::vhost().map(|device| descriptors.add(device)))
                .collect::<Result<_, _>>()?;
        }
        files.shared = memory.map(|memory| descriptors.add_shared_memory(dir, memory)).transpose()?;
        let config = GuardConfig {
            program: self.qemu.clone(),
            arguments: arguments::arguments(record, &self.accelerator, &files),
            files: descriptors.0.iter().map(|file| file.as_raw_fd()).collect(),
            user: self.users.get_or_assign(spec.id)?,
            group: self.accelerator.group,
            lease: spec.is_leased.then(|| self.lease_path.clone()),
            uses_namespaces: self.confinement_failure.is_none(),
        };
        let apply_limits = |guard| self.limits.set(spec.id, guard, ProcessLimits::for_guest(spec));
        Ok(self.guard.start(dir, spec.id, (&config, descriptors.0), apply_limits)?)
    }
}

async fn select_accelerator(configured: Accelerate) -> Result<Accelerator, StartError> {
    match configured {
        Accelerate::Tcg => Ok(Accelerator::emulated("set in the configuration")),
        Accelerate::Auto => {
            Ok(spawn_blocking(Accelerator::probe_kvm).await?.unwrap_or_else(Accelerator::emulated))
        }
        // The device may appear later. After a configuration error, the process would not be restarted.
        Accelerate::Kvm => spawn_blocking(Accelerator::require_kvm)
            .await?
            .map_err(|reason| StartError::new(format!("node.accelerator is kvm, but {reason}"))),
    }
}

#[cfg(test)]
mod tests;
