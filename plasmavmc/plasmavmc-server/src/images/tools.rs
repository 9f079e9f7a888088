//! Runs external programs on untrusted files in a sandbox.
//!
//! A program receives one file as stdin and another as stdout, and needs no others. It is confined, as a user that
//! owns nothing, with a cleared environment and limits on memory, time and output size. QEMU's tools require
//! paths, so they are given `/proc/self/fd` links.

use std::{
    env,
    fs::{File, Permissions},
    io::{self, ErrorKind},
    os::unix::{
        fs::{PermissionsExt as _, fchown},
        process::{CommandExt as _, ExitStatusExt as _},
    },
    path::Path,
    process::{self, ExitStatus, Stdio},
    sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use nix::{
    libc::SIGXFSZ,
    sys::resource::{Resource, getrlimit, rlim_t, setrlimit},
    unistd::{Gid, Uid, geteuid},
};
use tokio::{io::AsyncReadExt as _, process::Command, time::timeout};

use crate::confinement::{Confinement, Identity, find_program};

/// The paths by which QEMU's tools open their stdin and stdout.
pub(crate) const STDIN: &str = "/proc/self/fd/0";
pub(crate) const STDOUT: &str = "/proc/self/fd/1";
pub(crate) const QEMU_IMG: &str = "qemu-img";
/// An unused UID range below the guests'. Runs rotate through it, so that they cannot inspect each other. All
/// share one group.
const USERS: std::ops::Range<u32> = 1_899_000_000..1_899_001_000;
pub(crate) const GROUP: u32 = USERS.start;
const MEMORY_BYTES_MAX: u64 = 1 << 30;
/// Stack of each thread. `qemu-img` starts up to 64 on a slow disk, and their stacks count as memory.
const STACK_BYTES: u64 = 2 << 20;
/// The limit on captured stderr. The pipe is then closed, which normally kills a program that writes more.
const STDERR_BYTES_MAX: u64 = 16 << 10;

/// One sandboxed invocation of a program.
#[derive(Debug)]
pub(crate) struct Tool<'a> {
    pub(crate) program: &'static str,
    pub(crate) arguments: &'a [&'a str],
    pub(crate) input: Option<&'a File>,
    pub(crate) output: Option<&'a File>,
    /// The maximum size of a file that the program may write.
    pub(crate) output_bytes_max: u64,
    pub(crate) time_limit: Duration,
}

/// An error from running a sandboxed program.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ToolError {
    #[error("{0} is not installed on the node")]
    Missing(&'static str),
    /// Spawning or waiting for the process failed.
    #[error("{program} cannot be run")]
    Io { program: &'static str, source: io::Error },
    /// The program exited with a non-zero code or was killed by a signal.
    #[error("{program} says: {message}")]
    Failed { program: &'static str, code: Option<i32>, message: String },
    /// The disk is full, or the output limit was reached.
    #[error("{0} ran out of disk space")]
    NoSpace(&'static str),
    /// The program was killed at its time limit.
    #[error("{program} did not finish within {} s", time_limit.as_secs())]
    Timeout { program: &'static str, time_limit: Duration },
}

/// Returns a QEMU `json:` file name that opens stdin with the given driver and ignores any backing file.
pub(crate) fn stdin_as(driver: &str) -> String {
    format!(r#"json:{{"driver":"{driver}","file":{{"driver":"file","filename":"{STDIN}"}},"backing":null}}"#)
}

/// Makes a file accessible only to its owner and the tools' group.
pub(crate) fn grant_tool_access(file: &File) -> io::Result<()> {
    if geteuid().is_root() {
        fchown(file, None, Some(GROUP))?;
    }
    file.set_permissions(Permissions::from_mode(0o660))
}

impl Tool<'_> {
    /// Runs the program to completion. After an error, its output must be discarded.
    pub(crate) async fn run(&self) -> Result<(), ToolError> {
        let program = self.program;
        let io_error = |source: io::Error| match source.kind() {
            // The sandbox user may be denied access to some `PATH` directories.
            ErrorKind::NotFound | ErrorKind::PermissionDenied => ToolError::Missing(program),
            _ => ToolError::Io { program, source },
        };
        let mut child = self.command().and_then(|mut command| command.spawn()).map_err(io_error)?;
        let mut stderr_text = Vec::new();
        let completion = async {
            if let Some(stderr) = child.stderr.take() {
                stderr.take(STDERR_BYTES_MAX).read_to_end(&mut stderr_text).await?;
            }
            child.wait().await
        };
        let time_limit = self.time_limit;
        let status = timeout(time_limit, completion)
            .await
            .map_err(|_elapsed| ToolError::Timeout { program, time_limit })?;
        self.check_exit(status.map_err(io_error)?, &String::from_utf8_lossy(&stderr_text))
    }

    /// The command, for a caller that talks to the program while it runs.
    pub(crate) fn command(&self) -> io::Result<Command> {
        let stdio = |file: Option<&File>| match file {
            Some(file) => file.try_clone().map(Stdio::from),
            None => Ok(Stdio::null()),
        };
        let program = find_program(Path::new(self.program))?;
        let mut command = Command::new(&program);
        command
            .arg0(self.program)
            .args(self.arguments)
            .stdin(stdio(self.input)?)
            .stdout(stdio(self.output)?)
            .stderr(Stdio::piped());
        // Secrets may be in the environment.
        command.env_clear().env("LC_ALL", "C").env("PATH", env::var_os("PATH").unwrap_or_default());
        // glibc would reserve 64 MiB of the limited address space for each thread.
        command.env("MALLOC_ARENA_MAX", "1");
        command.current_dir("/").kill_on_drop(true);
        let confinement = confinement(&program, has_namespaces())?;
        let limits = [
            capped_limit(Resource::RLIMIT_AS, MEMORY_BYTES_MAX)?,
            capped_limit(Resource::RLIMIT_STACK, STACK_BYTES)?,
            capped_limit(Resource::RLIMIT_FSIZE, self.output_bytes_max)?,
            capped_limit(Resource::RLIMIT_CORE, 0)?,
        ];
        let apply_limits = move || {
            confinement.enter()?;
            Ok(limits.iter().try_for_each(|(resource, max)| setrlimit(*resource, *max, *max))?)
        };
        // SAFETY: between fork and exec only system calls are made, which neither allocate nor take a lock.
        unsafe { command.pre_exec(apply_limits) };
        Ok(command)
    }

    fn check_exit(&self, status: ExitStatus, stderr_text: &str) -> Result<(), ToolError> {
        let program = self.program;
        if status.success() {
            return Ok(());
        }
        // A program that does not handle `SIGXFSZ` is killed by it.
        if status.signal() == Some(SIGXFSZ)
            || stderr_text.contains("File too large")
            || stderr_text.contains("No space left")
        {
            return Err(ToolError::NoSpace(program));
        }
        let message = first_error_line(stderr_text).map_or_else(|| status.to_string(), str::to_owned);
        Err(ToolError::Failed { program, code: status.code(), message })
    }
}

/// Returns the first line of stderr, without the long `json:` file name.
pub(crate) fn first_error_line(stderr_text: &str) -> Option<&str> {
    let line = stderr_text.lines().map(str::trim).find(|line| !line.is_empty())?;
    Some(line.rsplit_once("}': ").map_or(line, |(_, reason)| reason))
}

/// Returns the given limit, capped at the current hard limit.
fn capped_limit(resource: Resource, max: u64) -> io::Result<(Resource, rlim_t)> {
    let (_, hard) = getrlimit(resource)?;
    Ok((resource, hard.min(max)))
}

fn confinement(program: &Path, uses_namespaces: bool) -> io::Result<Confinement> {
    let identity =
        || Identity { user: Uid::from_raw(next_user()), group: Gid::from_raw(GROUP), groups: Vec::new() };
    Confinement::new(program, geteuid().is_root().then(identity), uses_namespaces)
}

/// Whether tools work in namespaces of their own, which needs root outside a restricted container.
fn has_namespaces() -> bool {
    static RESULT: OnceLock<bool> = OnceLock::new();
    if let Some(result) = RESULT.get() {
        return *result;
    }
    let probe = || -> io::Result<ExitStatus> {
        let program = find_program(Path::new(QEMU_IMG))?;
        let confinement = confinement(&program, true)?;
        let mut command = process::Command::new(program);
        command.arg("--version").stdout(Stdio::null()).stderr(Stdio::null());
        // SAFETY: between fork and exec only system calls are made, which neither allocate nor take a lock.
        unsafe { command.pre_exec(move || confinement.enter()) };
        command.status()
    };
    match probe() {
        Ok(status) if status.success() => *RESULT.get_or_init(|| true),
        // The next run tries again.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::OutOfMemory | ErrorKind::WouldBlock
            ) =>
        {
            false
        }
        failure => {
            tracing::warn!(?failure, "tools share this node's network and file system");
            *RESULT.get_or_init(|| false)
        }
    }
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
        let mut input = tempfile::tempfile().unwrap();
        let mut output = tempfile::tempfile().unwrap();
        input.write_all(b"0123456789").unwrap();
        input.rewind().unwrap();
        let time_limit = Duration::from_secs(20);
        let input = Some(&input);
        let output_file = Some(&output);
        Tool { program, arguments, input, output: output_file, output_bytes_max, time_limit }.run().await?;
        let mut text = String::new();
        output.rewind().unwrap();
        output.read_to_string(&mut text).unwrap();
        Ok(text)
    }

    #[tokio::test]
    async fn program_gets_files_and_clean_environment() {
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
    #[ignore = "needs root"]
    async fn confined_program_has_no_network_and_sees_no_other_files() {
        let script = "tail -n +3 /proc/net/dev | cut -d: -f1 | grep -v 'tun\\|gre\\|sit\\|tnl\\|vti\\|erspan' | xargs
            for path in /etc/passwd /var /tmp /run /sys /old/usr /proc/1; do [ ! -e $path ] || echo $path; done
            if touch /file 2> /dev/null; then echo writable; fi
            if unshare --user true 2> /dev/null; then echo unshared; fi
            grep -E '^(Seccomp|NoNewPrivs):' /proc/self/status | xargs";
        let output = run("sh", &["-c", script], 1 << 20).await.unwrap();
        assert_eq!(output, "lo\nNoNewPrivs: 1 Seccomp: 2\n");
    }

    #[tokio::test]
    async fn failures_are_classified() {
        let failed = run("cat", &["/no/such/file"], 1 << 20).await.unwrap_err().to_string();
        assert_eq!(failed, "cat says: cat: /no/such/file: No such file or directory");
        let missing = run("no-such-program", &[], 1 << 20).await.unwrap_err();
        assert!(matches!(missing, ToolError::Missing("no-such-program")), "{missing:?}");
        let large = run("cat", &[], 5).await.unwrap_err();
        assert!(matches!(large, ToolError::NoSpace("cat")), "{large:?}");
    }

    #[test]
    fn error_line_omits_json_file_name() {
        let stderr_text =
            format!("\nqemu-img: Could not open '{}': Unsupported qcow2 version 0\n", stdin_as("qcow2"));
        assert_eq!(first_error_line(&stderr_text), Some("Unsupported qcow2 version 0"));
        assert_eq!(first_error_line(" \n"), None);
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
