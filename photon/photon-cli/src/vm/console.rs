//! `photon vm log` and `photon vm console`: what an instance writes to its serial console, and what is typed there.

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
    operator::unless_ended,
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

use super::{Session, answer, convert};
use crate::{failure::Misuse, storage::parse_size};

/// Ctrl-], as in telnet and virsh.
const END: u8 = 0x1d;
/// So many times somebody may type before the first of it is sent.
const TYPED_AHEAD: usize = 64;

/// What of the log is shown.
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

/// Prints what an instance has written.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn log(Log { instance, follow, last }: Log, session: &Session) -> Result<()> {
    let request = ReadConsoleRequest {
        project: session.project(),
        instance: instance.clone(),
        last_bytes: last.unwrap_or_default(),
        follows: follow,
    };
    let failed = || format!("the log of instance {instance} cannot be read");
    let opened = session.client.consoles().read_console(Request::new(request)).await;
    let mut written = answer(opened, failed)?;
    let print = async {
        while let Some(more) = written.message().await.map_err(|status| convert::WORDS.explain(status))? {
            bytes(&more.data)?;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        printed = print => printed.with_context(failed),
        () = unread() => Ok(()),
    }
}

/// Waits until nobody reads what is printed, as when `grep --max-count 1` has found what it looks for.
async fn unread() {
    let stdout = io::stdout().as_fd().try_clone_to_owned().and_then(pipe::Sender::from_owned_fd_unchecked);
    // A file is read later.
    let Ok(stdout) = stdout else { return pending().await };
    while stdout.ready(Interest::ERROR).await.is_ok_and(|found| !found.is_error()) {}
}

/// The terminal passes on every key as it is until this is dropped.
struct Raw(Termios);

impl Raw {
    fn begin() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Self(before))
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        // A terminal that is gone needs no settings.
        // Nobody is left to be told.
        let _gone = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Connects the terminal with an instance's serial console until somebody types Ctrl-].
///
/// # Errors
/// When there is no terminal, and the call's status.
pub(super) async fn open(instance: &str, session: &Session) -> Result<()> {
    if !io::stdin().is_terminal() {
        let (log, exec) = (session.command(&["log", instance]), session.command(&["exec", instance]));
        let words = format!("a console needs a terminal; without one: {log}, or {exec} -- PROGRAM");
        return Err(Misuse(words).into());
    }
    let (sender, receiver) = mpsc::channel(TYPED_AHEAD);
    let (project, named) = (session.project(), instance.to_owned());
    let first = OpenConsoleRequest { project, instance: named, data: Vec::new() };
    let next = |mut typed: mpsc::Receiver<Vec<u8>>| async move {
        let data = typed.recv().await?;
        Some((OpenConsoleRequest { data, ..OpenConsoleRequest::default() }, typed))
    };
    let keys = stream::iter([first]).chain(stream::unfold(receiver, next));
    let failed = || format!("the console of instance {instance} is closed");
    let opened = session.client.consoles().open_console(Request::new(keys)).await;
    let mut screen = answer(opened, failed)?;
    remark(&format!("this is the console of {instance}; to leave it, type Ctrl-]"));
    let raw = Raw::begin().context("the terminal cannot be switched to raw mode")?;
    let (typing, has_left) = oneshot::channel::<()>();
    thread::spawn(move || {
        pass_on(io::stdin().lock(), &sender);
        drop(typing);
    });
    let show = async {
        while let Some(more) = screen.message().await.map_err(|status| convert::WORDS.explain(status))? {
            bytes(&more.data)?;
        }
        anyhow::Ok(())
    };
    let shown = unless_ended(async {
        tokio::select! {
            shown = show => shown,
            _ = has_left => Ok(()),
        }
    })
    .await;
    drop(raw);
    // What comes now begins on a line of its own.
    remark("");
    shown?.with_context(failed)
}

/// Sends what is typed, until that is Ctrl-] or nobody wants it any more.
fn pass_on(mut keys: impl io::Read, to: &mpsc::Sender<Vec<u8>>) {
    let mut read = [0; 1_024];
    while let Ok(count @ 1..) = keys.read(&mut read) {
        let typed = read.get(..count).unwrap_or_default();
        let text: Vec<u8> = typed.iter().copied().take_while(|key| *key != END).collect();
        let has_ended = text.len() < count;
        if to.blocking_send(text).is_err() || has_ended {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_typed_is_passed_on_until_somebody_leaves() {
        let (sender, mut receiver) = mpsc::channel(TYPED_AHEAD);
        pass_on(&b"ls\r\x03\x1dexit\r"[..], &sender);
        drop(sender);
        assert_eq!(receiver.blocking_recv().as_deref(), Some(&b"ls\r\x03"[..]));
        assert_eq!(receiver.blocking_recv(), None);
    }
}
