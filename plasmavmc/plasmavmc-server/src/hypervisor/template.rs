//! Templates: guests that have booted and were stopped then, for others to go on from.
//!
//! A template is a folder with what its guest has had in memory, what its devices were, and what it has written to its disk. Only guests that are
//! started in the same way can go on from it, by the same QEMU: its marks say what that is.

use std::{
    env,
    fs::{self, File},
    io,
    os::{fd::AsRawFd as _, unix::fs::MetadataExt as _},
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use futures::StreamExt as _;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};
use uuid::Uuid;

use super::{
    Disk, Guest, GuestSpec, Hypervisor, HypervisorError, Program,
    arguments::{Files, arguments},
    clone::{PROGRAM, WAIT},
    commands::Migration,
    console::Console,
    folder::{CLONE, read, write},
    memory::{self, Memory},
    monitor::Monitor,
    qmp::{
        Getfd, Migrate, MigrateIncoming, MigrateSetCapabilities, MigrationCapabilityStatus, QueryStatus,
        RunState,
    },
    record::{Record, Seats},
};

/// What is in the folder of a template. The last one is written when the others are there.
const MEMORY: &str = "memory";
const STATE: &str = "state";
pub(crate) const DISK: &str = "disk.qcow2";
const MARKS: &str = "template.json";
/// Where processors are emulated, large systems take minutes to boot.
const READY_WITHIN: Duration = Duration::from_secs(1_200);
/// The agent is there soon after a system has said that it is ready.
const AGENT_WITHIN: Duration = Duration::from_secs(120);
const PREPARED_WITHIN: Duration = Duration::from_secs(60);
const ASK_EVERY: Duration = Duration::from_millis(500);
/// Between two looks at what takes some thousandths of a second.
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// What guests go on from.
#[derive(Debug)]
pub(crate) struct Template {
    memory: File,
    state: File,
    /// What its guest has written, if it has had a disk.
    disk: Option<File>,
    marks: Vec<String>,
}

impl Template {
    /// A copy of this is the disk of a guest that goes on from here.
    pub(crate) fn disk(&self) -> io::Result<Option<File>> {
        self.disk.as_ref().map(reopen).transpose()
    }

    pub(crate) fn has_disk(&self) -> bool {
        self.disk.is_some()
    }

    pub(super) fn memory(&self) -> io::Result<Memory> {
        Ok(Memory { file: self.memory.try_clone()?, is_given: false })
    }

    pub(super) fn state(&self) -> io::Result<File> {
        reopen(&self.state)
    }

    /// An order without what is plugged in later: the template's guest had none of it.
    pub(super) fn bare(&self, order: &GuestSpec) -> GuestSpec {
        let disks = order.disks.iter().take(usize::from(self.has_disk())).cloned().collect();
        GuestSpec { disks, nics: Vec::new(), seed: None, cdrom: None, ..order.clone() }
    }
}

/// The same file, to be read from its beginning by somebody else.
fn reopen(file: &File) -> io::Result<File> {
    File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

impl Hypervisor {
    /// Boots a guest, and makes it a template in this folder, where its disk is already. On return, it does not run any more.
    /// The boot is abandoned when `cancelled` completes.
    pub(crate) async fn make_template(
        &self,
        order: &GuestSpec,
        ready_text: &str,
        folder: &Path,
        cancelled: impl Future<Output = ()>,
    ) -> Result<(), HypervisorError> {
        let memory = memory::blank(u64::from(order.memory_mib) << 20)?;
        let given = Memory { file: memory.try_clone()?, is_given: true };
        let made = async {
            let guest = self.begin(order, Some(given)).await?;
            let way = guest.folder().connect(CLONE).await?;
            tokio::select! {
                biased;
                ready = guest.prepare(ready_text) => ready?,
                () = cancelled => return Err(HypervisorError::Ended),
                _ending = guest.ended() => return Err(HypervisorError::Ended),
            }
            let kept = self.keep(&guest, memory, folder).await;
            // The guest has taken somebody to be there until it stood.
            drop(way);
            kept
        };
        let made = made.await;
        self.forget(order.id).await?;
        made
    }

    /// Stops a guest for good, and writes down what it is.
    pub(super) async fn keep(
        &self,
        guest: &Guest,
        memory: File,
        folder: &Path,
    ) -> Result<(), HypervisorError> {
        guest.pause().await?;
        guest.monitor().save(File::create(folder.join(STATE))?).await?;
        guest.switch_off().await?;
        let (marks, folder) = (self.marks(guest.order())?, folder.to_owned());
        let keep = move || -> io::Result<()> {
            memory::copy(&memory, &File::create(folder.join(MEMORY))?)?;
            write(&folder.join(MARKS), &marks)
        };
        Ok(spawn_blocking(keep).await.map_err(io::Error::from)??)
    }

    /// The template in a folder. `None`: there is none that such a guest could go on from.
    pub(crate) async fn template(&self, order: &GuestSpec, folder: &Path) -> io::Result<Option<Template>> {
        let (marks, folder) = (self.marks(order)?, folder.to_owned());
        let load = move || -> io::Result<Option<Template>> {
            if read::<Vec<String>>(&folder.join(MARKS))?.as_ref() != Some(&marks) {
                return Ok(None);
            }
            let kept = File::open(folder.join(MEMORY))?;
            let memory = memory::blank(kept.metadata()?.len())?;
            memory::copy(&kept, &memory)?;
            memory::seal(&memory)?;
            let disk = match File::open(folder.join(DISK)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                disk => Some(disk?),
            };
            Ok(Some(Template { memory, state: File::open(folder.join(STATE))?, disk, marks }))
        };
        spawn_blocking(load).await?
    }

    /// Whether a guest would be started as that of the template was.
    pub(super) fn fits(&self, bare: &GuestSpec, template: &Template) -> io::Result<bool> {
        Ok(self.marks(bare)? == template.marks)
    }

    /// All that guests have in common that go on from the same template: how QEMU is started, which program that is, and who waits there.
    fn marks(&self, order: &GuestSpec) -> io::Result<Vec<String>> {
        let nobody = Uuid::nil();
        let unnamed = |disk: &Disk| Disk { id: nobody, path: PathBuf::new(), base: None, ..disk.clone() };
        let disks = order.disks.iter().map(unnamed).collect();
        let order = GuestSpec { id: nobody, epoch: 0, name: String::new(), disks, ..order.clone() };
        let (board, seats) = (self.0.boards.choose(None), Seats::arrange(&Seats::default(), &order));
        let files = Files { disks: order.disks.iter().map(|_| (0, None)).collect(), ..Files::default() };
        let mut marks =
            arguments(&Record { order, board, seats, is_migrated_clone: false }, &self.0.accelerator, &files);
        marks.extend([fingerprint(&self.0.qemu)?, WAIT.to_owned()]);
        Ok(marks)
    }
}

/// Changes when a program is upgraded. In the Nix store, only the path may differ: all files have the same
/// modification time, and wrappers have the same size.
fn fingerprint(program: &Path) -> io::Result<String> {
    let path = fs::canonicalize(find(program))?;
    let metadata = fs::metadata(&path)?;
    Ok(format!("{} {} {}", path.display(), metadata.len(), metadata.mtime()))
}

/// Where a program is, as it is found when it is started.
pub(super) fn find(program: &Path) -> PathBuf {
    let folders = env::var_os("PATH").unwrap_or_default();
    let mut places = env::split_paths(&folders).map(|folder| folder.join(program));
    let is_named = program.components().nth(1).is_none();
    let found = if is_named { places.find(|place| place.is_file()) } else { None };
    found.unwrap_or_else(|| program.to_owned())
}

impl Guest {
    /// Waits until the guest is ready, and has the program wait there that every clone finds.
    async fn prepare(&self, ready_text: &str) -> Result<(), HypervisorError> {
        let mut patience = READY_WITHIN;
        if !ready_text.is_empty() {
            let said = timeout(patience, until_said(&self.console(), ready_text)).await;
            said.map_err(|_elapsed| HypervisorError::Mute(ready_text.to_owned(), patience))??;
            patience = AGENT_WITHIN;
        }
        timeout(patience, self.until_it_waits()).await.unwrap_or(Err(HypervisorError::NoAgent))
    }

    async fn until_it_waits(&self) -> Result<(), HypervisorError> {
        let wait = Program {
            words: ["/bin/sh", "-c", WAIT].map(str::to_owned).to_vec(),
            input: PROGRAM.to_vec(),
            timeout: PREPARED_WITHIN,
        };
        let ran = loop {
            match self.run(&wait).await {
                Err(HypervisorError::NoAgent) => sleep(ASK_EVERY).await,
                ran => break ran?,
            }
        };
        if ran.exit_code == 0 {
            return Ok(());
        }
        Err(HypervisorError::Unfit(String::from_utf8_lossy(&ran.error_output).trim().to_owned()))
    }
}

async fn until_said(console: &Console, text: &str) -> io::Result<()> {
    let mut pieces = pin!(console.read(0, true));
    let mut said = Vec::new();
    while let Some(piece) = pieces.next().await {
        said.extend(piece?);
        if said.windows(text.len()).any(|part| part == text.as_bytes()) {
            return Ok(());
        }
        // The rest may come with the next piece.
        said.drain(..said.len().saturating_sub(text.len()));
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

impl Monitor {
    /// Writes down what the devices of a guest are, which stands. Its memory is elsewhere.
    async fn save(&self, state: File) -> Result<(), HypervisorError> {
        let uri = self.lend_state(state).await?;
        self.ask(Migrate { uri }).await?;
        loop {
            match self.ask(Migration::look()).await?.end() {
                Some(Ok(())) => return Ok(()),
                Some(Err(why)) => return Err(HypervisorError::Unfit(why)),
                None => sleep(LOOK_EVERY).await,
            }
        }
    }

    /// Makes the devices of a guest that has not begun what they were. It stands then.
    pub(super) async fn load(&self, state: File) -> Result<(), HypervisorError> {
        let uri = self.lend_state(state).await?;
        self.ask(MigrateIncoming { uri }).await?;
        while self.ask(QueryStatus {}).await?.status == RunState::Inmigrate {
            sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    /// Gives QEMU a file for what devices are; returns what it calls that.
    async fn lend_state(&self, state: File) -> Result<String, HypervisorError> {
        let capabilities = vec![MigrationCapabilityStatus { capability: "x-ignore-shared", state: true }];
        self.ask(MigrateSetCapabilities { capabilities }).await?;
        self.hand(Getfd { fdname: STATE.to_owned() }, state.into()).await?;
        Ok(format!("fd:{STATE}"))
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::symlink, time::UNIX_EPOCH};

    use super::*;

    #[test]
    fn fingerprint_changes_when_only_the_link_target_does() {
        let store = tempfile::tempdir().unwrap();
        let link = store.path().join("qemu");
        let fingerprint_of = |version: &str| {
            let target = store.path().join(version);
            File::create(&target).unwrap().set_modified(UNIX_EPOCH).unwrap();
            symlink(&target, &link).unwrap();
            let result = fingerprint(&link).unwrap();
            fs::remove_file(&link).unwrap();
            result
        };

        let original = fingerprint_of("qemu-9.1");

        assert_eq!(fingerprint_of("qemu-9.1"), original);
        assert_ne!(fingerprint_of("qemu-9.2"), original);
    }
}
