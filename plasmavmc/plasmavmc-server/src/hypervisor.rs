//! Guests: virtual machines that run here, each as a process of QEMU's.
//!
//! A guest does not need this process. It has a guard, a small program that waits for it (`plasmavmc-guard`), and a folder, by which a new process
//! finds it again: `guests/<id>` has what it was started with, the sockets at which it listens, and what it has written to its console.
//!
//! # Invariants
//! - No guest runs twice here: its guard has a lock that only one of them can have.
//! - The process of a guest is a user of its own, which owns no file and gets to none: whatever it needs, it gets open. It cannot become another user
//!   or start a program.
//! - What a guest's process says is data, never more memory or time than it was given.

mod accelerator;
mod adopt;
mod agent;
mod arguments;
mod capabilities;
mod cdrom;
mod clone;
mod commands;
mod console;
mod devices;
mod error;
#[cfg(test)]
mod examples;
mod exports;
mod files;
mod folder;
mod guest;
mod guest_spec;
mod kvm;
mod launch;
#[path = "guard/lease.rs"]
mod lease;
mod leased;
mod limits;
mod machine_types;
mod memory;
mod migration;
mod mirrors;
mod monitor;
mod parts;
mod peripherals;
#[path = "guard/protocol.rs"]
mod protocol;
mod qga;
mod qmp;
mod record;
mod snapshots;
#[path = "guard/supervise.rs"]
mod supervise;
mod template;
mod tpm;
mod users;
#[path = "guard/watchdog.rs"]
mod watchdog;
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
use photon_runtime::{ConfigError, StartError};
use tokio::task::spawn_blocking;
use uuid::Uuid;

use self::{
    accelerator::Accelerator,
    files::Open,
    folder::{DEPARTING, FROZEN, Folder},
    launch::Guard,
    limits::{Limits, Share},
    machine_types::MachineTypes,
    memory::Memory,
    protocol::{GuardConfig, INCOMING},
    record::{Record, Seats},
    users::Users,
};
pub(crate) use self::{
    agent::{Outcome, Program},
    console::Console,
    error::HypervisorError,
    guest::{Activity, Guest},
    guest_spec::{Boot, Disk, Format, GuestSpec, Nic},
    lease::since_boot,
    migration::{Layout, MigrationProgress},
    mirrors::{MirrorState, MirrorTarget},
    protocol::GuestExit,
    template::{DISK as TEMPLATE_DISK, Template},
};
use crate::{
    config::{Accelerate, NodeConfig},
    hardware::Capabilities,
};

/// A guard whose guest has ended says so in much less time.
const SAYS_WHY_WITHIN: Duration = Duration::from_secs(2);

/// The whole `main` of `plasmavmc-guard`, for a program that has several in it.
#[must_use]
pub fn guard() -> ExitCode {
    supervise::stand()
}

/// The machine's guests. Clones are of the same.
#[derive(Debug, Clone)]
pub(crate) struct Hypervisor(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    qemu: PathBuf,
    boards: MachineTypes,
    capabilities: Capabilities,
    ovmf_dir: PathBuf,
    accelerator: Accelerator,
    guard: Guard,
    limits: Limits,
    users: Users,
    /// Where guests have their folders.
    folder: PathBuf,
    /// Until when guests may run that are leased.
    lease: PathBuf,
    /// Where copies of disks have their folders, while other machines write to them.
    exports: PathBuf,
}

impl Hypervisor {
    /// Finds out what this machine can do, in at most half a second.
    ///
    /// # Errors
    /// No guest could run here, and the message says what to do.
    pub(crate) async fn find(node: &NodeConfig, data_dir: &Path) -> Result<Self, StartError> {
        if !geteuid().is_root() {
            let why = "virtual machines need root, as each one runs as a user of its own; without [node], only the API is served";
            return Err(StartError::new(why));
        }
        let (boards, accelerator) =
            tokio::join!(MachineTypes::find(&node.qemu), accelerate(node.accelerator));
        let (boards, accelerator) = (boards?, accelerator?);
        tracing::info!(
            accelerator = accelerator.name,
            reason = accelerator.reason,
            "virtual machines can run here"
        );
        let folder = data_dir.join("guests");
        fs::create_dir_all(data_dir)?;
        folder::private(&folder)?;
        Ok(Self(Arc::new(Parts {
            qemu: node.qemu.clone(),
            capabilities: capabilities::probe(node, &accelerator).await?,
            ovmf_dir: node.ovmf_dir.clone(),
            boards,
            accelerator,
            guard: Guard::find()?,
            limits: Limits::find(),
            users: Users::find(data_dir.join("users.json"), node.first_user)?,
            folder,
            lease: leased::place(data_dir),
            exports: data_dir.join("exports"),
        })))
    }

    /// How processors are virtualized, `kvm` or `tcg`, and why so.
    pub(crate) fn accelerator(&self) -> (&'static str, &str) {
        (self.0.accelerator.name, &self.0.accelerator.reason)
    }

    /// Starts a guest. On return, its processors run, unless the order says otherwise.
    pub(crate) async fn start(&self, order: &GuestSpec) -> Result<Guest, HypervisorError> {
        self.begin(order, None).await
    }

    /// The same for a guest that shares its memory. Nobody may have it yet.
    async fn begin(&self, order: &GuestSpec, memory: Option<Memory>) -> Result<Guest, HypervisorError> {
        let order = &GuestSpec { has_vhost: self.offers_vhost(order), ..order.clone() };
        let folder = Arc::new(Folder::make(self.place(order.id))?);
        if folder.is_inhabited()? {
            return Err(HypervisorError::Runs);
        }
        folder.forget_ending()?;
        folder.forget_release()?;
        folder.set_apart(memory.is_some())?;
        let before = folder.record()?;
        let board = self.0.boards.choose(before.as_ref().map(|before| before.board.as_str()));
        let seats = Seats::arrange(&before.map(|before| before.seats).unwrap_or_default(), order);
        folder.set_mark(INCOMING, false)?;
        let record = Record {
            order: GuestSpec { seed: None, ..order.clone() },
            board,
            seats,
            is_migrated_clone: false,
        };
        self.spawn(folder, order.clone(), record, memory).await
    }

    /// Starts QEMU in a folder where none runs.
    async fn spawn(
        &self,
        folder: Arc<Folder>,
        order: GuestSpec,
        record: Record,
        memory: Option<Memory>,
    ) -> Result<Guest, HypervisorError> {
        [DEPARTING, FROZEN].into_iter().try_for_each(|mark| folder.set_mark(mark, false))?;
        tpm::stop(&folder).await?;
        folder.write_record(&record)?;
        let (parts, place, shape) = (Arc::clone(&self.0), Arc::clone(&folder), record.clone());
        let launched = spawn_blocking(move || parts.launch(&place, &order, &shape, memory)).await;
        launched.map_err(io::Error::from)??;
        let met = Guest::meet(Arc::clone(&folder), record, &self.0.limits).await;
        if met.is_err() {
            folder.vacate(SAYS_WHY_WITHIN).await?;
            tpm::stop(&folder).await?;
        }
        match met {
            Err(HypervisorError::Ended) => match folder.ending()? {
                Some(GuestExit::Failed(why)) => Err(HypervisorError::Start(why)),
                _ => Err(HypervisorError::Ended),
            },
            met => met,
        }
    }

    /// Everything of which there is something here, whether it runs or not.
    pub(crate) async fn present(&self) -> io::Result<BTreeSet<Uuid>> {
        let parts = Arc::clone(&self.0);
        let present = move || -> io::Result<BTreeSet<Uuid>> {
            let mut present = parts.users.all();
            for entry in fs::read_dir(&parts.folder)? {
                present.extend(entry?.file_name().to_str().and_then(|name| name.parse::<Uuid>().ok()));
            }
            Ok(present)
        };
        spawn_blocking(present).await?
    }

    /// Forgets a guest: its folder, and its user. It does not run after this.
    pub(crate) async fn forget(&self, id: Uuid) -> io::Result<()> {
        if let Some(folder) = Folder::find(self.place(id))? {
            folder.clear().await?;
            tpm::stop(&folder).await?;
            fs::remove_dir_all(folder.path())?;
        }
        self.0.limits.lift(id);
        self.0.users.forget(id)
    }

    /// The user that a guest runs as, and that its devices of the network are for.
    pub(crate) fn user(&self, id: Uuid) -> io::Result<u32> {
        self.0.users.of(id)
    }

    fn place(&self, id: Uuid) -> PathBuf {
        self.0.folder.join(id.to_string())
    }
}

impl Parts {
    fn launch(
        &self,
        folder: &Folder,
        order: &GuestSpec,
        record: &Record,
        memory: Option<Memory>,
    ) -> Result<(), HypervisorError> {
        let (mut open, mut files) = Open::all(folder, order)?;
        files.exits_on_panic = self.capabilities.qemu_version >= (7, 1);
        if let Some((code, _)) = order.hardware.as_ref().and_then(|hardware| hardware.firmware.files()) {
            files.firmware = Some(open.add(files::disk(&self.ovmf_dir.join(code), true)?));
        }
        files.tpm = self.start_tpm(folder, order)?.map(|socket| open.add(socket));
        if order.has_vhost {
            files.vhosts = order
                .nics
                .iter()
                .map(|_| files::vhost().map(|device| open.add(device)))
                .collect::<Result<_, _>>()?;
        }
        files.shared = memory.map(|memory| open.share(folder, memory)).transpose()?;
        let config = GuardConfig {
            program: self.qemu.clone(),
            arguments: arguments::arguments(record, &self.accelerator, &files),
            files: open.0.iter().map(|file| file.as_raw_fd()).collect(),
            user: self.users.of(order.id)?,
            group: self.accelerator.group,
            lease: order.is_leased.then(|| self.lease.clone()),
        };
        let settle = |guard| self.limits.set(order.id, guard, Share::of(order));
        Ok(self.guard.start(folder, order.id, (&config, open.0), settle)?)
    }
}

async fn accelerate(wanted: Accelerate) -> Result<Accelerator, StartError> {
    if wanted == Accelerate::Tcg {
        return Ok(Accelerator::emulated("the configuration says so"));
    }
    match spawn_blocking(Accelerator::own).await? {
        Ok(own) => Ok(own),
        Err(why) if wanted == Accelerate::Auto => Ok(Accelerator::emulated(why)),
        Err(why) => {
            Err(ConfigError::invalid("node.accelerator", "kvm", format!("auto or tcg, as {why}")).into())
        }
    }
}

#[cfg(test)]
mod tests;
