//! Runs shell scripts as root, on this computer or through the operator's `ssh`.

use std::{borrow::Cow, fmt, fs::File, process::Stdio};

use anyhow::{Context as _, Result, bail};
use photon_runtime::advice::shell_quote;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, copy, sink},
    process::Command,
};

/// All else comes from the operator's configuration. In batch mode, `ssh` refuses an unknown host key
/// unless `StrictHostKeyChecking` allows it.
const SSH_OPTIONS: [&str; 7] = [
    "BatchMode=yes",
    "ConnectTimeout=15",
    "ServerAliveInterval=5",
    "ServerAliveCountMax=6",
    "ClearAllForwardings=yes",
    "RemoteCommand=none",
    "RequestTTY=no",
];
/// The exit status of `ssh` for its own errors.
const SSH_FAILED: i32 = 255;
/// Runs its arguments as root.
const AS_ROOT: &str =
    r#"PATH=$PATH:/usr/sbin:/sbin; [ "$(id -u)" = 0 ] || set -- sudo -n -- "$@"; exec "$@""#;
const STDOUT_BYTES_MAX: u64 = 16 << 20;
const STDERR_BYTES_MAX: u64 = 64 << 10;

/// Where scripts run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Shell {
    Local,
    /// At a destination of `ssh`, such as `ada@10.0.0.2`.
    Ssh(String),
}

/// The standard input of a script.
pub(super) enum Input {
    None,
    Bytes(Vec<u8>),
    File(File),
}

/// SSH has failed, so the script may have run, or may still be running.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Disconnected(String);

impl Shell {
    /// Runs a script, which stops at its first error, and passes each line of its output to `on_line`.
    pub(super) async fn run(
        &self,
        script: &str,
        args: &[&str],
        input: Input,
        mut on_line: impl FnMut(&str),
    ) -> Result<()> {
        let (stdin, bytes) = match input {
            Input::None => (Stdio::null(), Vec::new()),
            Input::Bytes(bytes) => (Stdio::piped(), bytes),
            Input::File(file) => (file.into(), Vec::new()),
        };
        let mut command = self.command(script, args);
        command.stdin(stdin).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let program = command.as_std().get_program().display().to_string();
        let mut child = command.spawn().with_context(|| format!("{program} cannot be started"))?;
        let stdin = child.stdin.take();
        let stdout = child.stdout.take().context("the output is not connected")?;
        let mut stderr = child.stderr.take().context("the output is not connected")?;
        let write = async {
            if let Some(mut stdin) = stdin {
                // The exit status explains a script that does not read.
                stdin.write_all(&bytes).await.ok();
            }
        };
        let read_lines = async {
            let mut lines = BufReader::new(stdout.take(STDOUT_BYTES_MAX)).split(b'\n');
            while let Ok(Some(line)) = lines.next_segment().await {
                on_line(&String::from_utf8_lossy(&line));
            }
        };
        let read_errors = async {
            let mut errors = Vec::new();
            (&mut stderr).take(STDERR_BYTES_MAX).read_to_end(&mut errors).await.ok();
            copy(&mut stderr, &mut sink()).await.ok();
            errors
        };
        let ((), (), errors) = tokio::join!(write, read_lines, read_errors);
        let status = child.wait().await?;
        let message = explain(&String::from_utf8_lossy(&errors), self);
        let message = if message.is_empty() { format!("{program} failed ({status})") } else { message };
        match status.code() {
            Some(0) => Ok(()),
            None | Some(SSH_FAILED) if *self != Self::Local => Err(Disconnected(message).into()),
            _ => bail!(message),
        }
    }

    fn command(&self, script: &str, args: &[&str]) -> Command {
        let words = [&["sh", "-c", AS_ROOT, "sh", "sh", "-ec", script, "sh"], args].concat();
        let Self::Ssh(destination) = self else {
            let mut command = Command::new(words[0]);
            command.args(&words[1..]);
            return command;
        };
        let mut command = Command::new("ssh");
        command.args(SSH_OPTIONS.iter().flat_map(|option| ["-o", option]));
        let quoted: Vec<_> = words.into_iter().map(shell_quote).collect();
        command.args(["--", destination, &quoted.join(" ")]);
        command
    }
}

impl fmt::Display for Shell {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local => formatter.write_str("this host"),
            Self::Ssh(destination)
                if matches!(shell_quote(&destination.replace('@', "")), Cow::Borrowed(_)) =>
            {
                formatter.write_str(destination)
            }
            Self::Ssh(destination) => formatter.write_str(&shell_quote(destination)),
        }
    }
}

/// Turns a script's error output into one message, with the fix for the usual failures of `ssh` and `sudo`.
fn explain(stderr: &str, shell: &Shell) -> String {
    let stderr = stderr.trim();
    if stderr.contains("HOST IDENTIFICATION HAS CHANGED") {
        return format!("its SSH host key has changed; `ssh -- {shell}` shows how to remove the old one");
    }
    if stderr.contains("Host key verification failed") {
        return format!("its SSH host key is unknown; check and accept it with `ssh -- {shell}`");
    }
    let error = stderr.split_once("error: ").map_or(stderr, |(_, error)| error);
    let message = error.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    let fix = match shell {
        _ if !message.contains("sudo: ") => "",
        Shell::Local => "; run the command as root",
        Shell::Ssh(_) => "; log in as root, or as a user for whom sudo needs no password",
    };
    format!("{message}{fix}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destination_and_arguments_stay_single_words() {
        let text = "-oProxyCommand=a 'b' \"c\" $(d); e";
        let command = Shell::Ssh(text.to_owned()).command("true", &[text]);
        let args: Vec<_> = command.as_std().get_args().map(|arg| arg.to_str().unwrap()).collect();
        let [.., separator, destination, remote] = args[..] else { panic!("{args:?}") };

        let script = format!("set -- {remote}; shift 8; printf %s \"$#:$1\"");
        let printed = std::process::Command::new("sh").args(["-c", &script]).output().unwrap().stdout;

        assert_eq!([separator, destination], ["--", text]);
        assert_eq!(String::from_utf8(printed).unwrap(), format!("1:{text}"));
    }

    #[test]
    fn usual_failures_have_a_fix() {
        let shell = Shell::Ssh("m 2".to_owned());
        for (stderr, expected) in [
            ("Host key verification failed.\r\n", "accept it with `ssh -- 'm 2'`"),
            ("sudo: a password is required\n", "for whom sudo needs no password"),
            ("Welcome!\nerror: /usr is too full\n", "/usr is too full"),
        ] {
            assert!(explain(stderr, &shell).ends_with(expected), "{stderr}");
        }
    }
}
