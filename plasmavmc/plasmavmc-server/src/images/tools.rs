//! Runs programs on files that nobody trusts.
//!
//! A program gets a file as its stdin and another one as its stdout, and opens no others: it runs as a user that owns nothing, without the
//! process's environment, and within limits of memory, of time, and of what it writes. QEMU's tools, which want names, get those that Linux
//! has for open files.

use std::{
    env,
    fs::{File, Permissions},
    io::{self, ErrorKind},
    os::unix::{
        fs::{PermissionsExt as _, fchown},
        process::ExitStatusExt as _,
    },
    process::{ExitStatus, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use nix::{
    libc::SIGXFSZ,
    sys::resource::{Resource, getrlimit, rlim_t, setrlimit},
    unistd::geteuid,
};
use tokio::{io::AsyncReadExt as _, process::Command, time::timeout};

/// What QEMU's tools call their stdin and stdout.
pub(crate) const STDIN: &str = "/proc/self/fd/0";
pub(crate) const STDOUT: &str = "/proc/self/fd/1";
pub(crate) const QEMU_IMG: &str = "qemu-img";
/// Users below those of guests that nobody has: each run is one of them, so that none can look into another. All of them are in one group.
const USERS: std::ops::Range<u32> = 1_899_000_000..1_899_001_000;
pub(crate) const GROUP: u32 = USERS.start;
const MEMORY_BYTES_MAX: u64 = 1 << 30;
/// Stack of each thread. `qemu-img` starts up to 64 on a slow disk, and their stacks count as memory.
const STACK_BYTES: u64 = 2 << 20;
/// Whoever complains more than that is ended.
const WORDS_BYTES_MAX: u64 = 16 << 10;

/// A run of a program.
#[derive(Debug)]
pub(crate) struct Tool<'a> {
    pub(crate) program: &'static str,
    pub(crate) arguments: &'a [&'a str],
    pub(crate) input: Option<&'a File>,
    pub(crate) output: Option<&'a File>,
    /// How long a file it may write.
    pub(crate) output_bytes_max: u64,
    /// How long it may take.
    pub(crate) patience: Duration,
}

/// Why a program did not do what it should.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ToolError {
    /// Somebody has to install it.
    #[error("{0} is not installed where this was tried")]
    Missing(&'static str),
    /// The machine does not let it run.
    #[error("{program} cannot be run")]
    Unable { program: &'static str, source: io::Error },
    /// It has ended with a code that means a failure, or by a signal.
    #[error("{program} says: {words}")]
    Failed { program: &'static str, code: Option<i32>, words: String },
    /// There is no room for what it writes.
    #[error("{0} ran out of disk space")]
    NoRoom(&'static str),
    /// It was ended.
    #[error("{program} did not finish within {} s", patience.as_secs())]
    Slow { program: &'static str, patience: Duration },
}

/// What QEMU's tools call an image that is their stdin: one of this format, which goes on from no other file whatever it says.
pub(crate) fn stdin_as(driver: &str) -> String {
    format!(r#"json:{{"driver":"{driver}","file":{{"driver":"file","filename":"{STDIN}"}},"backing":null}}"#)
}

/// Lets tools open a file that they get. Nobody else may, but for its owner.
pub(crate) fn lend(file: &File) -> io::Result<()> {
    if geteuid().is_root() {
        fchown(file, None, Some(GROUP))?;
    }
    file.set_permissions(Permissions::from_mode(0o660))
}

impl Tool<'_> {
    /// Runs it to its end.
    ///
    /// # Errors
    /// It has not done what it should. What it was writing is of no use then.
    pub(crate) async fn run(&self) -> Result<(), ToolError> {
        let program = self.program;
        let unable = |source: io::Error| match source.kind() {
            // The user of tools may not look into each folder of PATH.
            ErrorKind::NotFound | ErrorKind::PermissionDenied => ToolError::Missing(program),
            _ => ToolError::Unable { program, source },
        };
        let mut child = self.command().and_then(|mut command| command.spawn()).map_err(unable)?;
        let mut words = Vec::new();
        let end = async {
            if let Some(stderr) = child.stderr.take() {
                stderr.take(WORDS_BYTES_MAX).read_to_end(&mut words).await?;
            }
            child.wait().await
        };
        let patience = self.patience;
        let ended = timeout(patience, end).await.map_err(|_elapsed| ToolError::Slow { program, patience })?;
        self.judge(ended.map_err(unable)?, &String::from_utf8_lossy(&words))
    }

    /// The command, for a caller that talks to the program while it runs.
    pub(crate) fn command(&self) -> io::Result<Command> {
        let stdio = |file: Option<&File>| match file {
            Some(file) => file.try_clone().map(Stdio::from),
            None => Ok(Stdio::null()),
        };
        let mut command = Command::new(self.program);
        command
            .args(self.arguments)
            .stdin(stdio(self.input)?)
            .stdout(stdio(self.output)?)
            .stderr(Stdio::piped());
        // Secrets may be in the environment.
        command.env_clear().env("LC_ALL", "C").env("PATH", env::var_os("PATH").unwrap_or_default());
        // glibc would reserve 64 MiB of the limited address space for each thread.
        command.env("MALLOC_ARENA_MAX", "1");
        command.current_dir("/").kill_on_drop(true);
        if geteuid().is_root() {
            command.uid(next_user()).gid(GROUP);
        }
        let limits = [
            lowered(Resource::RLIMIT_AS, MEMORY_BYTES_MAX)?,
            lowered(Resource::RLIMIT_STACK, STACK_BYTES)?,
            lowered(Resource::RLIMIT_FSIZE, self.output_bytes_max)?,
            lowered(Resource::RLIMIT_CORE, 0)?,
        ];
        let limit = move || {
            limits
                .iter()
                .try_for_each(|(resource, most)| setrlimit(*resource, *most, *most))
                .map_err(io::Error::from)
        };
        // SAFETY: between fork and exec only system calls are made, which neither allocate nor take a lock.
        unsafe { command.pre_exec(limit) };
        Ok(command)
    }

    fn judge(&self, ended: ExitStatus, words: &str) -> Result<(), ToolError> {
        let program = self.program;
        if ended.success() {
            return Ok(());
        }
        // Who does not look is ended by the signal.
        if ended.signal() == Some(SIGXFSZ)
            || words.contains("File too large")
            || words.contains("No space left")
        {
            return Err(ToolError::NoRoom(program));
        }
        let words = told(words).map_or_else(|| ended.to_string(), str::to_owned);
        Err(ToolError::Failed { program, code: ended.code(), words })
    }
}

/// The first thing that a program complains about, without the long name that it has for its stdin.
pub(crate) fn told(words: &str) -> Option<&str> {
    let line = words.lines().map(str::trim).find(|line| !line.is_empty())?;
    Some(line.rsplit_once("}': ").map_or(line, |(_, why)| why))
}

/// A limit, or the lower one that there is already.
fn lowered(resource: Resource, most: u64) -> io::Result<(Resource, rlim_t)> {
    let (_, hard) = getrlimit(resource)?;
    Ok((resource, hard.min(most)))
}

fn next_user() -> u32 {
    static RUNS: AtomicU32 = AtomicU32::new(0);
    USERS.start + RUNS.fetch_add(1, Ordering::Relaxed) % (USERS.end - USERS.start)
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Seek as _, Write as _};

    use super::*;

    async fn run(
        program: &'static str,
        arguments: &[&str],
        output_bytes_max: u64,
    ) -> Result<String, ToolError> {
        let (mut input, mut output) = (tempfile::tempfile().unwrap(), tempfile::tempfile().unwrap());
        input.write_all(b"0123456789").unwrap();
        input.rewind().unwrap();
        let patience = Duration::from_secs(20);
        let (input, written) = (Some(&input), Some(&output));
        Tool { program, arguments, input, output: written, output_bytes_max, patience }.run().await?;
        let mut text = String::new();
        output.rewind().unwrap();
        output.read_to_string(&mut text).unwrap();
        Ok(text)
    }

    #[tokio::test]
    async fn program_has_two_files_and_no_secrets() {
        assert_eq!(run("cat", &[], 1 << 20).await.unwrap(), "0123456789");
        let environment = run("env", &[], 1 << 20).await.unwrap();
        assert!(
            environment
                .lines()
                .all(|line| line.starts_with("PATH=") || ["LC_ALL=C", "MALLOC_ARENA_MAX=1"].contains(&line)),
            "{environment}"
        );
    }

    #[tokio::test]
    async fn program_that_fails_is_quoted() {
        let failed = run("cat", &["/no/such/file"], 1 << 20).await.unwrap_err().to_string();
        assert_eq!(failed, "cat says: cat: /no/such/file: No such file or directory");
        let missing = run("no-such-program", &[], 1 << 20).await.unwrap_err();
        assert!(matches!(missing, ToolError::Missing("no-such-program")), "{missing:?}");
        let large = run("cat", &[], 5).await.unwrap_err();
        assert!(matches!(large, ToolError::NoRoom("cat")), "{large:?}");
    }

    #[test]
    fn long_names_are_left_out() {
        let words =
            format!("\nqemu-img: Could not open '{}': Unsupported qcow2 version 0\n", stdin_as("qcow2"));
        assert_eq!(told(&words), Some("Unsupported qcow2 version 0"));
        assert_eq!(told(" \n"), None);
    }

    #[tokio::test]
    #[ignore = "needs python3"]
    async fn many_threads_fit_into_the_memory_limit() {
        let script = "import threading as t\nall = t.Barrier(65)\n\
                      for _ in range(64): t.Thread(target=lambda: (bytearray(4096), all.wait()), daemon=True).start()\n\
                      print(len(bytes(512 << 20)) >> 20)\nall.wait()";
        assert_eq!(run("python3", &["-c", script], 1 << 20).await.unwrap(), "512\n");
    }
}
