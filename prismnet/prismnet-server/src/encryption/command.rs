//! Runs tools such as `ip`, `nft` and `wg` with a deadline.

use std::{env, io, path::PathBuf, process::Stdio, time::Duration};

use tokio::{io::AsyncWriteExt as _, process::Command, time::timeout};

const TIMEOUT: Duration = Duration::from_secs(10);
const MESSAGE_CHARS_MAX: usize = 200;

/// Returns the program's output. `arguments` is split at spaces, so it must contain no free text.
pub(crate) async fn run(program: &str, arguments: &str) -> io::Result<String> {
    run_with_input(program, arguments, "").await
}

/// Like [`run`], with standard input that fits into a pipe.
pub(crate) async fn run_with_input(program: &str, arguments: &str, input: &str) -> io::Result<String> {
    run_with_timeout(program, arguments, input, TIMEOUT).await
}

/// Like [`run_with_input`], for a program that can be slow.
pub(crate) async fn run_with_timeout(
    program: &str,
    arguments: &str,
    input: &str,
    limit: Duration,
) -> io::Result<String> {
    let mut child = Command::new(locate(program)?)
        .args(arguments.split_whitespace())
        // Messages are matched in the C locale, and LOG_LEVEL would make wireguard-go keep the pipes open.
        .env_clear()
        // wireguard-go outlives this process, like the eBPF program.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the program has failed already, its own message is more useful than a broken pipe.
        drop(stdin.write_all(input.as_bytes()).await);
    }
    let output = timeout(limit, child.wait_with_output())
        .await
        .map_err(|_elapsed| io::Error::new(io::ErrorKind::TimedOut, format!("{program} timed out")))??;
    let stdout = String::from_utf8_lossy(&output.stdout);
    if output.status.success() {
        return Ok(stdout.into_owned());
    }
    // wireguard-go logs to stdout. The stdout of `wg` may contain the private key.
    let log = if program == "wireguard-go" { stdout } else { String::from_utf8_lossy(&output.stderr) };
    let message: String = log.lines().next().unwrap_or("failed").chars().take(MESSAGE_CHARS_MAX).collect();
    Err(io::Error::other(format!("{program}: {message}")))
}

/// Treats a failure with this message as success.
pub(super) fn tolerate(result: io::Result<String>, message: &str) -> io::Result<()> {
    match result {
        Err(error) if !error.to_string().contains(message) => Err(error),
        _ => Ok(()),
    }
}

fn locate(program: &str) -> io::Result<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let dirs = env::split_paths(&path).chain(["/usr/sbin", "/sbin", "/usr/bin"].map(PathBuf::from));
    let file = dirs.map(|dir| dir.join(program)).find(|file| file.is_file());
    let package = match program {
        "ip" => "iproute2",
        "nft" => "nftables",
        "wg" => "wireguard-tools",
        other => other,
    };
    file.ok_or_else(|| io::Error::other(format!("{package} is not installed")))
}
