//! Starts the guard of a guest, with all that both need. What is done here waits for disks and the kernel.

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

use super::{folder::Folder, protocol::GuardConfig};

/// The program that guards a guest, with its first arguments.
#[derive(Debug, Clone)]
pub(super) struct Guard {
    pub(super) program: PathBuf,
    pub(super) arguments: Vec<OsString>,
}

impl Guard {
    /// The one that belongs to this program, and is in the same folder. Where all programs are one file, that is the folder of the links to it.
    pub(super) fn find() -> io::Result<Self> {
        let link = env::args_os().next().map(PathBuf::from).filter(|link| link.is_absolute());
        let beside = |program: PathBuf| program.with_file_name("plasmavmc-guard");
        let program = match link.map(beside).filter(|guard| guard.exists()) {
            Some(guard) => guard,
            None => beside(env::current_exe()?),
        };
        match program.try_exists()? {
            true => Ok(Self { program, arguments: Vec::new() }),
            false => {
                Err(io::Error::new(io::ErrorKind::NotFound, format!("there is no {}", program.display())))
            }
        }
    }

    /// Starts a guest with its guard. `settle` gets the guard's number before it does anything.
    pub(super) fn start(
        &self,
        folder: &Folder,
        guest: Uuid,
        (config, files): (&GuardConfig, Vec<OwnedFd>),
        settle: impl FnOnce(u32),
    ) -> io::Result<()> {
        let (orders, mut giving) = io::pipe()?;
        let mut command = self.command(folder.path(), guest);
        command.stdin(Stdio::from(orders));
        let hand_over = move || -> io::Result<()> {
            files.iter().try_for_each(|file| fcntl_setfd(file, FdFlags::empty()))?;
            Ok(())
        };
        // SAFETY: between fork and exec only system calls are made, which neither allocate nor take a lock.
        unsafe { command.pre_exec(hand_over) };
        // When nobody has this any more, the runtime waits for the process to end, so that nothing is left of that.
        let guard = command.spawn()?;
        // Its files would be open here as long as this.
        drop(command);
        if let Some(number) = guard.id() {
            settle(number);
        }
        giving.write_all(&serde_json::to_vec(config)?)
    }

    fn command(&self, folder: &Path, guest: Uuid) -> Command {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).arg(guest.to_string()).current_dir(folder);
        // Secrets may be in the environment.
        command.env_clear().env("PATH", env::var_os("PATH").unwrap_or_default());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command
    }
}
