//! `photon vm logs` and `photon vm console`: reads an instance's serial console output, or attaches to it
//! interactively.

use std::{
    future::pending,
    io::{self, IsTerminal as _},
    os::fd::AsFd as _,
    thread,
};

use anyhow::{Context as _, Result};
use clap::Args;
use futures::{StreamExt as _, stream};
use photon_runtime::{
    operator::cancel_on_signal,
    output::{bytes, remark},
};
use plasmavmc_proto::v1::{OpenConsoleRequest, ReadConsoleRequest};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::{
    io::Interest,
    net::unix::pipe,
    sync::{mpsc, oneshot},
};
use tonic::Request;

use super::{Session, check_response, errors};
use crate::{failure::Misuse, storage::parse_size, terminal::Filter};

/// Ctrl-], as in telnet and virsh.
const DETACH_KEY: u8 = 0x1d;
/// Maximum number of input chunks waiting to be sent.
const INPUT_QUEUE_CAPACITY: usize = 64;

/// Arguments of `photon vm logs`.
#[derive(Debug, Args)]
pub(super) struct Log {
    /// Instance name or ID.
    instance: String,
    /// Stream new output until interrupted.
    #[arg(long, short)]
    follow: bool,
    /// Start this far from the end, e.g. 4K. Default: the whole log.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    last: Option<u64>,
}

/// Prints an instance's serial console log.
pub(super) async fn log(Log { instance, follow, last }: Log, session: &Session) -> Result<()> {
    let request = ReadConsoleRequest {
        project: session.project(),
        instance: instance.clone(),
        last_bytes: last.unwrap_or_default(),
        follows: follow,
    };
    let error_context = || format!("the log of instance {instance} cannot be read");
    let response = session.client.consoles().read_console(Request::new(request)).await;
    let mut output = check_response(response, error_context)?;
    let mut filter = Filter::for_stdout();
    let print = async {
        while let Some(chunk) =
            output.message().await.map_err(|status| errors::TRANSLATION.explain(status))?
        {
            filter.print(&chunk.data)?;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        result = print => result.with_context(error_context),
        () = stdout_closed() => Ok(()),
    }
}

/// Waits until the reader of stdout closes the pipe, as `grep --max-count 1` does after its first match.
async fn stdout_closed() {
    let stdout = io::stdout().as_fd().try_clone_to_owned().and_then(pipe::Sender::from_owned_fd_unchecked);
    // A regular file cannot be polled, and has no reader that could disconnect.
    let Ok(stdout) = stdout else { return pending().await };
    while stdout.ready(Interest::ERROR).await.is_ok_and(|readiness| !readiness.is_error()) {}
}

/// Keeps the terminal in raw mode, and restores the saved settings on drop.
struct RawModeGuard(Termios);

impl RawModeGuard {
    fn enable() -> io::Result<Self> {
        let saved_settings = tcgetattr(io::stdin())?;
        let mut raw = saved_settings.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Self(saved_settings))
    }
}

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        // Ignore errors: a closed terminal needs no settings and could not show a message.
        let _result = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Attaches the terminal to an instance's serial console until the user presses Ctrl-]. Fails if stdin is not
/// a terminal.
pub(super) async fn open(instance: &str, session: &Session) -> Result<()> {
    if !io::stdin().is_terminal() {
        let log = session.command(&["logs", instance]);
        let exec = session.command(&["exec", instance]);
        let message = format!("a console needs a terminal; without one: {log}, or {exec} -- PROGRAM");
        return Err(Misuse(message).into());
    }
    let (sender, receiver) = mpsc::channel(INPUT_QUEUE_CAPACITY);
    let project = session.project();
    let instance_name = instance.to_owned();
    let first = OpenConsoleRequest { project, instance: instance_name, data: Vec::new() };
    let next_request = |mut input: mpsc::Receiver<Vec<u8>>| async move {
        let data = input.recv().await?;
        Some((OpenConsoleRequest { data, ..OpenConsoleRequest::default() }, input))
    };
    let requests = stream::iter([first]).chain(stream::unfold(receiver, next_request));
    let error_context = || format!("the console of instance {instance} is closed");
    let response = session.client.consoles().open_console(Request::new(requests)).await;
    let mut output = check_response(response, error_context)?;
    remark(&format!("this is the console of {instance}; to leave it, type Ctrl-]"));
    let raw_mode = RawModeGuard::enable().context("the terminal cannot be switched to raw mode")?;
    let (detach_tx, detach_rx) = oneshot::channel::<()>();
    thread::spawn(move || {
        forward_input(io::stdin().lock(), &sender);
        drop(detach_tx);
    });
    let show = async {
        while let Some(chunk) =
            output.message().await.map_err(|status| errors::TRANSLATION.explain(status))?
        {
            bytes(&chunk.data)?;
        }
        anyhow::Ok(())
    };
    let result = cancel_on_signal(async {
        tokio::select! {
            result = show => result,
            _ = detach_rx => Ok(()),
        }
    })
    .await;
    drop(raw_mode);
    // Start any further output on a new line.
    remark("");
    result?.with_context(error_context)
}

/// Forwards input until Ctrl-], EOF, or the channel closes.
fn forward_input(mut input: impl io::Read, sender: &mpsc::Sender<Vec<u8>>) {
    let mut buffer = [0; 1_024];
    while let Ok(count @ 1..) = input.read(&mut buffer) {
        let chunk = buffer.get(..count).unwrap_or_default();
        let text: Vec<u8> = chunk.iter().copied().take_while(|key| *key != DETACH_KEY).collect();
        let is_detached = text.len() < count;
        if sender.blocking_send(text).is_err() || is_detached {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_is_forwarded_until_detach_key() {
        let (sender, mut receiver) = mpsc::channel(INPUT_QUEUE_CAPACITY);
        forward_input(&b"ls\r\x03\x1dexit\r"[..], &sender);
        drop(sender);
        assert_eq!(receiver.blocking_recv().as_deref(), Some(&b"ls\r\x03"[..]));
        assert_eq!(receiver.blocking_recv(), None);
    }
}
