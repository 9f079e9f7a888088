//! Starts a guest's guard process. These functions block.

use std::{
    env,
    ffi::OsString,
    io::{self, Write as _},
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    process::Stdio,
};

use rustix::io::{FdFlags, fcntl_setfd};
use tokio::process::Command;
use uuid::Uuid;

use super::{guest_dir::GuestDir, protocol::GuardConfig};

/// The guard executable and its leading arguments.
#[derive(Debug, Clone)]
pub(super) struct Guard {
    pub(super) program: PathBuf,
    pub(super) arguments: Vec<OsString>,
}

impl Guard {
    /// Finds `plasmavmc-guard` next to this executable or, for a multi-call binary, next to the link that it
    /// was invoked through.
    pub(super) fn find() -> io::Result<Self> {
        let link = env::args_os().next().map(PathBuf::from).filter(|link| link.is_absolute());
        let guard_next_to = |program: PathBuf| program.with_file_name("plasmavmc-guard");
        let program = match link.map(guard_next_to).filter(|guard| guard.exists()) {
            Some(guard) => guard,
            None => guard_next_to(env::current_exe()?),
        };
        match program.try_exists()? {
            true => Ok(Self { program, arguments: Vec::new() }),
            false => {
                Err(io::Error::new(io::ErrorKind::NotFound, format!("there is no {}", program.display())))
            }
        }
    }

    /// Starts a guest under a guard. `on_spawn` receives the guard's PID before the guard starts the guest.
    pub(super) fn start(
        &self,
        dir: &GuestDir,
        guest: Uuid,
        (config, files): (&GuardConfig, Vec<OwnedFd>),
        on_spawn: impl FnOnce(u32),
    ) -> io::Result<()> {
        let (config_reader, mut config_writer) = io::pipe()?;
        let mut command = self.command(dir.path(), guest);
        command.stdin(Stdio::from(config_reader));
        let clear_cloexec = move || -> io::Result<()> {
            files.iter().try_for_each(|file| fcntl_setfd(file, FdFlags::empty()))?;
            Ok(())
        };
        // SAFETY: between fork and exec only system calls are made, which neither allocate nor take a lock.
        unsafe { command.pre_exec(clear_cloexec) };
        // After the handle is dropped, tokio reaps the process in the background.
        let guard = command.spawn()?;
        // Close this process's copies of the guest's descriptors.
        drop(command);
        if let Some(pid) = guard.id() {
            on_spawn(pid);
        }
        config_writer.write_all(&serde_json::to_vec(config)?)
    }

    fn command(&self, dir: &Path, guest: Uuid) -> Command {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).arg(guest.to_string()).current_dir(dir);
        // Secrets may be in the environment.
        command.env_clear().env("PATH", env::var_os("PATH").unwrap_or_default());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command
    }
}
