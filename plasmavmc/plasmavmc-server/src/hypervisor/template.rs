//! Templates: guests that were booted and then saved, so that clones can resume from them.
//!
//! A template is a directory with the guest's memory, device state and disk. Only a guest with the same
//! command line and QEMU binary can resume from it, which the template's compatibility key checks.

use std::{
    env,
    fs::{self, File},
    io::{self, Read as _, Write as _},
    os::{fd::AsRawFd as _, unix::fs::MetadataExt as _},
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use futures::StreamExt as _;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use uuid::Uuid;

use super::{
    Disk, Guest, GuestSpec, Hypervisor, HypervisorError, Program,
    arguments::{Files, arguments},
    clone::{PROGRAM, WAIT_SCRIPT},
    commands::QueryMigration,
    console::Console,
    guest_dir::{CLONE, read_json, write_json},
    memory::{self, Memory},
    monitor::Monitor,
    qmp::{
        Migrate, MigrateIncoming, MigrateSetCapabilities, MigrationCapabilityStatus, QueryStatus, RunState,
    },
    record::{PciSlots, Record},
};

/// The files in a template's directory. The compatibility key is written last.
const MEMORY: &str = "memory";
const STATE: &str = "state";
pub(crate) const DISK: &str = "disk.qcow2";
const COMPATIBILITY_KEY: &str = "template.json";
/// Under emulation, large systems take minutes to boot.
const BOOT_TIMEOUT: Duration = Duration::from_secs(1_200);
/// The guest agent starts soon after the ready text appears.
const AGENT_TIMEOUT: Duration = Duration::from_secs(120);
const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);
const AGENT_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Saving or loading device state takes only milliseconds.
const STATE_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Device state includes the ROMs and 16 MiB of video memory.
const STATE_BYTES_MAX: u64 = 128 << 20;

/// A loaded template, from which clones are started.
#[derive(Debug)]
pub(crate) struct Template {
    memory: File,
    state: File,
    /// The guest's disk, if it had one.
    disk: Option<File>,
    compatibility_key: Vec<String>,
}

impl Template {
    /// Opens the disk, of which each clone gets a copy.
    pub(crate) fn disk(&self) -> io::Result<Option<File>> {
        self.disk.as_ref().map(reopen).transpose()
    }

    pub(crate) fn has_disk(&self) -> bool {
        self.disk.is_some()
    }

    pub(super) fn memory(&self) -> io::Result<Memory> {
        Ok(Memory { file: self.memory.try_clone()?, is_template: false })
    }

    pub(super) fn state(&self) -> io::Result<File> {
        reopen(&self.state)
    }

    /// Returns the spec without the devices that the template lacks, which are hot-plugged later.
    pub(super) fn base_spec(&self, spec: &GuestSpec) -> GuestSpec {
        let disks = spec.disks.iter().take(usize::from(self.has_disk())).cloned().collect();
        GuestSpec { disks, nics: Vec::new(), seed: None, cdrom: None, has_balloon: false, ..spec.clone() }
    }
}

/// Opens the same file with an independent offset.
fn reopen(file: &File) -> io::Result<File> {
    File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

impl Hypervisor {
    /// Boots a guest and saves it as a template in `dir`, which already contains its disk. The guest is
    /// stopped on return. The boot is abandoned when `cancelled` completes.
    pub(crate) async fn build_template(
        &self,
        spec: &GuestSpec,
        ready_text: &str,
        dir: &Path,
        cancelled: impl Future<Output = ()>,
    ) -> Result<(), HypervisorError> {
        let memory = memory::create_memfd(u64::from(spec.memory_mib) << 20)?;
        let shared = Memory { file: memory.try_clone()?, is_template: true };
        let build = async {
            let guest = self.start_with_memory(spec, Some(shared)).await?;
            let clone_channel = guest.dir().connect(CLONE).await?;
            tokio::select! {
                biased;
                ready = guest.prepare_for_cloning(ready_text) => ready?,
                () = cancelled => return Err(HypervisorError::Exited),
                _exit = guest.wait_for_exit() => return Err(HypervisorError::Exited),
            }
            let saved = self.save_template(&guest, memory, dir).await;
            // Keep the channel open until the guest is saved, so that its state records a connected peer.
            drop(clone_channel);
            saved
        };
        let result = build.await;
        self.remove_guest(spec.id).await?;
        result
    }

    /// Stops a guest and saves its memory and device state.
    pub(super) async fn save_template(
        &self,
        guest: &Guest,
        memory: File,
        dir: &Path,
    ) -> Result<(), HypervisorError> {
        guest.pause().await?;
        guest.monitor().save_device_state(File::create(dir.join(STATE))?).await?;
        guest.power_off().await?;
        let compatibility_key = self.compatibility_key(guest.spec())?;
        let dir = dir.to_owned();
        let write_files = move || -> io::Result<()> {
            memory::copy_sparse(&memory, &File::create(dir.join(MEMORY))?)?;
            write_json(&dir.join(COMPATIBILITY_KEY), &compatibility_key)
        };
        Ok(spawn_blocking(write_files).await.map_err(io::Error::from)??)
    }

    /// Loads the template in `dir`. Returns `None` if it is missing or incompatible with the spec.
    pub(crate) async fn load_template(&self, spec: &GuestSpec, dir: &Path) -> io::Result<Option<Template>> {
        let compatibility_key = self.compatibility_key(spec)?;
        let dir = dir.to_owned();
        let load = move || -> io::Result<Option<Template>> {
            if read_json::<Vec<String>>(&dir.join(COMPATIBILITY_KEY))?.as_ref() != Some(&compatibility_key) {
                return Ok(None);
            }
            let saved = File::open(dir.join(MEMORY))?;
            let memory = memory::create_memfd(saved.metadata()?.len())?;
            memory::copy_sparse(&saved, &memory)?;
            memory::seal(&memory)?;
            let disk = match File::open(dir.join(DISK)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                disk => Some(disk?),
            };
            Ok(Some(Template { memory, state: File::open(dir.join(STATE))?, disk, compatibility_key }))
        };
        spawn_blocking(load).await?
    }

    /// Whether a guest with this spec can resume from the template.
    pub(super) fn is_compatible(&self, base_spec: &GuestSpec, template: &Template) -> io::Result<bool> {
        Ok(self.compatibility_key(base_spec)? == template.compatibility_key)
    }

    /// Returns the values that a clone must share with its template: QEMU's arguments, its binary's
    /// fingerprint, and the wait script.
    fn compatibility_key(&self, spec: &GuestSpec) -> io::Result<Vec<String>> {
        let nil_id = Uuid::nil();
        let anonymize = |disk: &Disk| Disk { id: nil_id, path: PathBuf::new(), base: None, ..disk.clone() };
        let disks = spec.disks.iter().map(anonymize).collect();
        let spec = GuestSpec { id: nil_id, epoch: 0, name: String::new(), disks, ..spec.clone() };
        let machine_type = self.0.machine_types.choose(None);
        let slots = PciSlots::arrange(&PciSlots::default(), &spec);
        let files = Files { disks: spec.disks.iter().map(|_| (0, None)).collect(), ..Files::default() };
        let mut compatibility_key = arguments(
            &Record { order: spec, board: machine_type, seats: slots, is_migrated_clone: false },
            &self.0.accelerator,
            &files,
        );
        compatibility_key.extend([fingerprint(&self.0.qemu)?, WAIT_SCRIPT.to_owned()]);
        Ok(compatibility_key)
    }
}

/// Changes when a program is upgraded. In the Nix store, only the path may differ: all files have the same
/// modification time, and wrappers have the same size.
fn fingerprint(program: &Path) -> io::Result<String> {
    let path = fs::canonicalize(resolve_program(program))?;
    let metadata = fs::metadata(&path)?;
    Ok(format!("{} {} {}", path.display(), metadata.len(), metadata.mtime()))
}

/// Resolves a bare program name through `PATH`. Returns the input if that fails or does not apply.
pub(super) fn resolve_program(program: &Path) -> PathBuf {
    let search_path = env::var_os("PATH").unwrap_or_default();
    let mut candidates = env::split_paths(&search_path).map(|dir| dir.join(program));
    let is_bare_name = program.components().nth(1).is_none();
    let found = if is_bare_name { candidates.find(|candidate| candidate.is_file()) } else { None };
    found.unwrap_or_else(|| program.to_owned())
}

impl Guest {
    /// Waits until the guest is ready, then starts the script that will initialize each clone.
    async fn prepare_for_cloning(&self, ready_text: &str) -> Result<(), HypervisorError> {
        let mut time_limit = BOOT_TIMEOUT;
        if !ready_text.is_empty() {
            let result = timeout(time_limit, wait_for_console_text(&self.console(), ready_text)).await;
            result.map_err(|_elapsed| HypervisorError::ReadyTimeout(ready_text.to_owned(), time_limit))??;
            time_limit = AGENT_TIMEOUT;
        }
        timeout(time_limit, self.start_wait_script()).await.unwrap_or(Err(HypervisorError::NoAgent))
    }

    async fn start_wait_script(&self) -> Result<(), HypervisorError> {
        let script = Program {
            argv: ["/bin/sh", "-c", WAIT_SCRIPT].map(str::to_owned).to_vec(),
            input: PROGRAM.to_vec(),
            timeout: PREPARE_TIMEOUT,
        };
        let output = loop {
            match self.run(&script).await {
                Err(HypervisorError::NoAgent) => sleep(AGENT_RETRY_INTERVAL).await,
                output => break output?,
            }
        };
        if output.exit_code == 0 {
            return Ok(());
        }
        Err(HypervisorError::NotCloneable(String::from_utf8_lossy(&output.error_output).trim().to_owned()))
    }
}

async fn wait_for_console_text(console: &Console, text: &str) -> io::Result<()> {
    let mut chunks = pin!(console.read(0, true));
    let mut output = Vec::new();
    while let Some(chunk) = chunks.next().await {
        output.extend(chunk?);
        if output.windows(text.len()).any(|window| window == text.as_bytes()) {
            return Ok(());
        }
        // Keep the tail, because a match may span two chunks.
        output.drain(..output.len().saturating_sub(text.len()));
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

impl Monitor {
    /// Saves a paused guest's device state, without its shared memory.
    async fn save_device_state(&self, mut file: File) -> Result<(), HypervisorError> {
        let (uri, socket) = self.open_state_socket().await?;
        self.execute(Migrate { uri }).await?;
        let receive = async move {
            let mut state = Vec::new();
            let mut limited = socket.take(STATE_BYTES_MAX);
            limited.read_to_end(&mut state).await?;
            if limited.limit() == 0 {
                return Err(HypervisorError::NotCloneable("its device state is too large".to_owned()));
            }
            Ok(state)
        };
        let (state, ()) = tokio::try_join!(receive, self.wait_until_saved())?;
        Ok(spawn_blocking(move || file.write_all(&state)).await.map_err(io::Error::from)??)
    }

    async fn wait_until_saved(&self) -> Result<(), HypervisorError> {
        loop {
            match self.execute(QueryMigration::new()).await?.outcome() {
                Some(Ok(())) => return Ok(()),
                Some(Err(reason)) => return Err(HypervisorError::NotCloneable(reason)),
                None => sleep(STATE_POLL_INTERVAL).await,
            }
        }
    }

    /// Loads device state into a guest that has not started yet, leaving it paused.
    pub(super) async fn load_device_state(&self, mut file: File) -> Result<(), HypervisorError> {
        let read = move || {
            let mut state = Vec::new();
            file.read_to_end(&mut state).map(|_bytes| state)
        };
        let state = spawn_blocking(read).await.map_err(io::Error::from)??;
        let (uri, mut socket) = self.open_state_socket().await?;
        self.execute(MigrateIncoming { uri }).await?;
        let send = async move {
            // QEMU exits if it rejects the state, and the wait reports that.
            drop(socket.write_all(&state).await);
            drop(socket);
            Ok(())
        };
        tokio::try_join!(send, self.wait_until_loaded()).map(drop)
    }

    async fn wait_until_loaded(&self) -> Result<(), HypervisorError> {
        while self.execute(QueryStatus {}).await?.status == RunState::Inmigrate {
            sleep(STATE_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns a migration URI and its socket. QEMU 9.1 deprecates files in `fd:`, and 7.2 has no `file:`.
    async fn open_state_socket(&self) -> Result<(String, UnixStream), HypervisorError> {
        let capabilities = vec![MigrationCapabilityStatus { capability: "x-ignore-shared", state: true }];
        self.execute(MigrateSetCapabilities { capabilities }).await?;
        Ok((format!("fd:{STATE}"), self.socket(STATE).await?))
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
