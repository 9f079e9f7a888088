//! Runs programs in a guest through qemu-guest-agent, if it is installed.
//!
//! The agent's replies can be late, missing or meant for an earlier request. Each command therefore uses a
//! new connection, which starts with a `guest-sync` handshake.
//!
//! A program may have started as soon as `guest-exec` is being sent. Every later failure is
//! [`HypervisorError::OutcomeUnknown`], after which no caller may run the program again.

#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use photon_runtime::errors::chain;
use qapi_spec::Command;
use time::OffsetDateTime;
use tokio::{
    net::UnixStream,
    sync::MutexGuard,
    time::{Instant, sleep, timeout},
};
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
/// Extra time for each MiB of a program's input. An emulated guest needs about two seconds.
const INPUT_TIMEOUT_PER_MIB: Duration = Duration::from_secs(5);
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
    /// Runs a program in the guest, at most once, and waits for it to exit.
    pub(crate) async fn run(&self, program: &Program) -> Result<ProgramOutput, HypervisorError> {
        run_program(|| self.connect_agent(), program).await
    }

    /// Flushes and freezes the guest's file systems, if it has an agent.
    pub(crate) async fn freeze(&self) -> Result<(), HypervisorError> {
        if self.activity().await? == Activity::Running && self.call_agent(GuestPing {}).await.is_ok() {
            self.dir().set_mark(FROZEN, true)?;
            if let Err(error) = self.call_agent(GuestFsfreezeFreeze {}).await {
                let error = chain(&error);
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
            Ok(Err(error)) if is_hardware_clock_error(&error) => {}
            Ok(Err(error)) => {
                warn!(guest = ?self.dir(), error = %chain(&error), "cannot set the guest's clock")
            }
            Err(_elapsed) => warn!(guest = ?self.dir(), "the guest agent did not confirm the new time"),
        }
    }

    async fn call_agent<C: Command>(&self, command: C) -> Result<C::Ok, HypervisorError> {
        self.connect_agent().await?.call(command, AGENT_TIMEOUT).await
    }

    async fn connect_agent(&self) -> Result<Connection<'_>, HypervisorError> {
        let guard = self.lock_agent().await;
        // QEMU reports whether the guest has opened its end of the channel.
        let chardevs = self.monitor().execute(QueryChardev {}).await?;
        if !chardevs.iter().any(|chardev| chardev.label == AGENT && chardev.frontend_open) {
            return Err(HypervisorError::NoAgent);
        }
        let socket = timeout(AGENT_TIMEOUT, self.dir().connect(AGENT)).await;
        let socket = socket.map_err(|_elapsed| HypervisorError::NoAgent)??;
        Connection::synchronize(socket, guard).await
    }
}

/// A connection for one command, to an agent that has just answered.
struct Connection<'a> {
    wire: LineSocket,
    _guard: MutexGuard<'a, ()>,
}

impl<'a> Connection<'a> {
    async fn synchronize(socket: UnixStream, guard: MutexGuard<'a, ()>) -> Result<Self, HypervisorError> {
        let mut wire = LineSocket::new(socket, LINE_BYTES_MAX);
        let id = i64::from(rand::random::<u32>());
        let handshake = async {
            wire.send(&wire::encode_command(GuestSync { id })?, None).await?;
            // Skip stale replies, and errors caused by earlier, partly sent commands.
            loop {
                let reply = wire::decode_reply::<GuestSync>(&wire.read_line().await?);
                if matches!(reply, Ok(Ok(reply)) if reply == id) {
                    return Ok(());
                }
            }
        };
        timeout(AGENT_TIMEOUT, handshake).await.unwrap_or(Err(HypervisorError::NoAgent))?;
        Ok(Self { wire, _guard: guard })
    }

    async fn call<C: Command>(mut self, command: C, time_limit: Duration) -> Result<C::Ok, HypervisorError> {
        let exchange = async {
            self.wire.send(&wire::encode_command(command)?, None).await?;
            let reply = wire::decode_reply::<C>(&self.wire.read_line().await?)?;
            reply.map_err(|error| HypervisorError::AgentCommandFailed(C::NAME, error))
        };
        timeout(time_limit, exchange).await.unwrap_or(Err(HypervisorError::NoAgent))
    }
}

async fn run_program<'a, F>(
    connect: impl Fn() -> F,
    program: &Program,
) -> Result<ProgramOutput, HypervisorError>
where
    F: Future<Output = Result<Connection<'a>, HypervisorError>>,
{
    let start = Instant::now();
    let mut argv = program.argv.iter().cloned();
    let command = GuestExec {
        path: argv.next().unwrap_or_default(),
        arg: argv.collect(),
        input_data: program.input.clone(),
        capture_output: true,
    };
    let input_mib = u32::try_from(program.input.len() >> 20).unwrap_or(u32::MAX);
    let time_limit = AGENT_TIMEOUT + INPUT_TIMEOUT_PER_MIB * input_mib;
    let pid = match connect().await?.call(command, time_limit).await {
        Ok(process) => process.pid,
        Err(refusal @ HypervisorError::AgentCommandFailed(..)) => return Err(refusal),
        Err(cause) => return Err(unknown_outcome(cause)),
    };
    let mut interval = POLL_INTERVAL.0;
    loop {
        let connection = connect().await.map_err(unknown_outcome)?;
        let status =
            connection.call(GuestExecStatus { pid }, AGENT_TIMEOUT).await.map_err(unknown_outcome)?;
        if status.exited {
            return Ok(to_program_output(status));
        }
        if start.elapsed() >= program.timeout {
            return Err(unknown_outcome(HypervisorError::ProgramTimeout(program.timeout)));
        }
        sleep(interval).await;
        interval = (interval * 2).min(POLL_INTERVAL.1);
    }
}

fn unknown_outcome(cause: HypervisorError) -> HypervisorError {
    let cause = if matches!(cause, HypervisorError::NoAgent) { HypervisorError::AgentLost } else { cause };
    HypervisorError::OutcomeUnknown(Box::new(cause))
}

/// Whether the agent has set the system clock, and only `hwclock` has failed. Debian 13 does not install it.
fn is_hardware_clock_error(error: &HypervisorError) -> bool {
    matches!(error, HypervisorError::AgentCommandFailed(_, error) if error.desc.contains("set hardware clock"))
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
