//! Runs programs in a guest through qemu-guest-agent, if it is installed.
//!
//! The agent's replies can be late, missing or meant for an earlier request. Each command therefore uses a
//! new connection, which starts with a `guest-sync` handshake.

use std::time::Duration;

use bytes::Bytes;
use qapi_spec::Command;
use time::OffsetDateTime;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::{
    Activity,
    error::HypervisorError,
    guest::Guest,
    guest_dir::{AGENT, FROZEN},
    qga::{
        GuestExec, GuestExecStatus, GuestFsfreezeFreeze, GuestFsfreezeThaw, GuestPing, GuestSetTime,
        GuestSync, ProcessStatus,
    },
    qmp::QueryChardev,
    wire::{self, LineSocket},
};

/// The timeout of one agent command. The agent stays responsive while programs run.
const AGENT_TIMEOUT: Duration = Duration::from_secs(15);
const CLOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// The initial and maximum interval between polls for a program's exit.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));
/// The agent captures up to 16 MiB each of stdout and stderr, and Base64 adds a third.
const LINE_BYTES_MAX: usize = 48 << 20;
/// As in shells, a program killed by a signal exits with this value plus the signal number.
const SIGNAL_EXIT_BASE: i64 = 128;

/// A program to run in a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Program {
    /// The program's path, followed by its arguments.
    pub(crate) argv: Vec<String>,
    pub(crate) input: Vec<u8>,
    pub(crate) timeout: Duration,
}

/// The exit code and output of a program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProgramOutput {
    pub(crate) exit_code: i32,
    pub(crate) output: Bytes,
    pub(crate) error_output: Bytes,
    /// True if the agent truncated stdout or stderr.
    pub(crate) is_truncated: bool,
}

impl Guest {
    /// Runs a program in the guest and waits for it to exit.
    pub(crate) async fn run(&self, program: &Program) -> Result<ProgramOutput, HypervisorError> {
        let start = Instant::now();
        let mut interval = POLL_INTERVAL.0;
        let mut argv = program.argv.iter().cloned();
        let input = &program.input;
        let exec = self.call_agent(GuestExec {
            path: argv.next().unwrap_or_default(),
            arg: argv.collect(),
            input_data: input.clone(),
            capture_output: true,
        });
        let pid = exec.await?.pid;
        loop {
            let status = self.call_agent(GuestExecStatus { pid }).await?;
            if status.exited {
                return Ok(to_program_output(status));
            }
            if start.elapsed() >= program.timeout {
                return Err(HypervisorError::ProgramTimeout(program.timeout));
            }
            sleep(interval).await;
            interval = (interval * 2).min(POLL_INTERVAL.1);
        }
    }

    /// Flushes and freezes the guest's file systems, if it has an agent.
    pub(crate) async fn freeze(&self) -> Result<(), HypervisorError> {
        if self.activity().await? == Activity::Running && self.call_agent(GuestPing {}).await.is_ok() {
            self.dir().set_mark(FROZEN, true)?;
            if let Err(error) = self.call_agent(GuestFsfreezeFreeze {}).await {
                warn!(guest = ?self.dir(), %error, "cannot freeze file systems; the copy is crash-consistent");
            }
        }
        Ok(())
    }

    /// Thaws the file systems, even if an earlier process froze them. If the agent does not respond, the next
    /// call retries.
    pub(crate) async fn thaw(&self) {
        if self.dir().has_mark(FROZEN).unwrap_or(true)
            && matches!(
                self.call_agent(GuestFsfreezeThaw {}).await,
                Ok(_) | Err(HypervisorError::AgentCommandFailed(..))
            )
        {
            drop(self.dir().set_mark(FROZEN, false));
        }
    }

    /// Corrects the guest's clock after a pause, if it has an agent.
    pub(crate) async fn set_clock(&self) {
        let time = i64::try_from(OffsetDateTime::now_utc().unix_timestamp_nanos()).ok();
        match timeout(CLOCK_TIMEOUT, self.call_agent(GuestSetTime { time })).await {
            Ok(Ok(_) | Err(HypervisorError::NoAgent)) => {}
            Ok(Err(error)) => warn!(guest = ?self.dir(), %error, "cannot set the guest's clock"),
            Err(_elapsed) => warn!(guest = ?self.dir(), "the guest agent did not confirm the new time"),
        }
    }

    async fn call_agent<C: Command>(&self, command: C) -> Result<C::Ok, HypervisorError> {
        let _guard = self.lock_agent().await;
        // QEMU reports whether the guest has opened its end of the channel.
        let chardevs = self.monitor().execute(QueryChardev {}).await?;
        if !chardevs.iter().any(|chardev| chardev.label == AGENT && chardev.frontend_open) {
            return Err(HypervisorError::NoAgent);
        }
        let request = async {
            let mut wire = LineSocket::new(self.dir().connect(AGENT).await?, LINE_BYTES_MAX);
            exchange(&mut wire, command, rand::random::<u32>().into()).await
        };
        timeout(AGENT_TIMEOUT, request).await.unwrap_or(Err(HypervisorError::NoAgent))
    }
}

/// Synchronizes with the agent, then sends a command and reads its reply.
async fn exchange<C: Command>(
    wire: &mut LineSocket,
    command: C,
    sync_id: i64,
) -> Result<C::Ok, HypervisorError> {
    wire.send(&wire::encode_command(GuestSync { id: sync_id })?, None).await?;
    // Skip stale replies, and errors caused by earlier, partly sent commands.
    while !matches!(wire::decode_reply::<GuestSync>(&wire.read_line().await?), Ok(Ok(reply)) if reply == sync_id)
    {
    }
    wire.send(&wire::encode_command(command)?, None).await?;
    wire::decode_reply::<C>(&wire.read_line().await?)?
        .map_err(|error| HypervisorError::AgentCommandFailed(C::NAME, error))
}

fn to_program_output(status: ProcessStatus) -> ProgramOutput {
    let code = status.exitcode.or_else(|| Some(SIGNAL_EXIT_BASE + status.signal?)).unwrap_or_default();
    let is_truncated = [status.out_truncated, status.err_truncated].contains(&Some(true));
    ProgramOutput {
        exit_code: i32::try_from(code).unwrap_or(i32::MAX),
        output: status.out_data.into(),
        error_output: status.err_data.into(),
        is_truncated,
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncWriteExt as _, net::UnixStream};

    use super::*;

    #[tokio::test]
    async fn stale_replies_are_skipped() {
        let (client, mut agent) = UnixStream::pair().unwrap();
        let reply =
            b"{\"return\": {\"pid\": 1}}\n{\"return\": 77}\n{\"return\": 78}\n{\"return\": {\"pid\": 9}}\n";
        agent.write_all(reply).await.unwrap();
        let run = GuestExec {
            path: "true".to_owned(),
            arg: Vec::new(),
            input_data: Vec::new(),
            capture_output: false,
        };
        let mut wire = LineSocket::new(client, LINE_BYTES_MAX);
        assert_eq!(exchange(&mut wire, run, 78).await.unwrap().pid, 9);
    }

    #[test]
    fn exit_code_follows_shell_convention() {
        for (reply, expected) in [
            (
                r#"{"exited": true, "exitcode": 3, "out-data": "aGFsbG8K", "out-truncated": true}"#,
                (3, "hallo\n", true),
            ),
            (r#"{"exited": true, "signal": 9, "out-truncated": false}"#, (137, "", false)),
        ] {
            let ProgramOutput { exit_code, output, is_truncated, .. } =
                to_program_output(serde_json::from_str(reply).unwrap());
            assert_eq!(
                (exit_code, output.as_ref(), is_truncated),
                (expected.0, expected.1.as_bytes(), expected.2)
            );
        }
    }
}
