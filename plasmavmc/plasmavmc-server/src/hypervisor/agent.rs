//! Runs programs in a guest, by the agent that it may have (qemu-guest-agent).
//!
//! What the agent says comes late, or never, or to somebody who has asked before. So each question has a connection of its own, which begins with a
//! number that the agent has to repeat.

use std::time::Duration;

use bytes::Bytes;
use qapi_spec::Command;
use time::OffsetDateTime;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::{
    Activity,
    error::HypervisorError,
    folder::{AGENT, FROZEN},
    guest::Guest,
    qga::{
        GuestExec, GuestExecStatus, GuestFsfreezeFreeze, GuestFsfreezeThaw, GuestPing, GuestSetTime,
        GuestSync, ProcessStatus,
    },
    qmp::QueryChardev,
    wire::{self, Wire},
};

/// How long the agent may take to answer. It does so while programs run.
const ANSWERS_WITHIN: Duration = Duration::from_secs(15);
const CLOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two questions whether a program has ended: at first, and at most.
const PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));
/// The agent keeps 16 MiB of what a program writes, and as much of what it complains about. Here they are longer by a third.
const LINE_BYTES_MAX: usize = 48 << 20;
/// As shells say it of a program that was ended by a signal.
const BY_SIGNAL: i64 = 128;

/// A program that is to run in a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Program {
    /// Its name, and its arguments.
    pub(crate) words: Vec<String>,
    pub(crate) input: Vec<u8>,
    /// How long it may take.
    pub(crate) timeout: Duration,
}

/// What has become of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) exit_code: i32,
    pub(crate) output: Bytes,
    pub(crate) error_output: Bytes,
    /// It has written more than is here.
    pub(crate) is_cut: bool,
}

impl Guest {
    /// Runs a program in the guest, and waits until it has ended.
    pub(crate) async fn run(&self, program: &Program) -> Result<Outcome, HypervisorError> {
        let (begin, mut pause) = (Instant::now(), PAUSE.0);
        let (mut words, input) = (program.words.iter().cloned(), &program.input);
        let started = self.ask_agent(GuestExec {
            path: words.next().unwrap_or_default(),
            arg: words.collect(),
            input_data: input.clone(),
            capture_output: true,
        });
        let pid = started.await?.pid;
        loop {
            let status = self.ask_agent(GuestExecStatus { pid }).await?;
            if status.exited {
                return Ok(outcome(status));
            }
            if begin.elapsed() >= program.timeout {
                return Err(HypervisorError::Late(program.timeout));
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE.1);
        }
    }

    /// Has the guest flush its file systems and hold writes back, if it has an agent.
    pub(crate) async fn freeze(&self) -> Result<(), HypervisorError> {
        if self.activity().await? == Activity::Running && self.ask_agent(GuestPing {}).await.is_ok() {
            self.folder().set_mark(FROZEN, true)?;
            if let Err(error) = self.ask_agent(GuestFsfreezeFreeze {}).await {
                warn!(guest = ?self.folder(), %error, "cannot freeze file systems; the copy is crash-consistent");
            }
        }
        Ok(())
    }

    /// Ends that, also if an earlier process has begun it. If the agent is silent, the next call tries again.
    pub(crate) async fn thaw(&self) {
        if self.folder().has_mark(FROZEN).unwrap_or(true)
            && matches!(self.ask_agent(GuestFsfreezeThaw {}).await, Ok(_) | Err(HypervisorError::Unable(..)))
        {
            drop(self.folder().set_mark(FROZEN, false));
        }
    }

    /// Corrects the guest's clock after a pause, if it has an agent.
    pub(crate) async fn set_clock(&self) {
        let time = i64::try_from(OffsetDateTime::now_utc().unix_timestamp_nanos()).ok();
        match timeout(CLOCK_TIMEOUT, self.ask_agent(GuestSetTime { time })).await {
            Ok(Ok(_) | Err(HypervisorError::NoAgent)) => {}
            Ok(Err(error)) => warn!(guest = ?self.folder(), %error, "cannot set the guest's clock"),
            Err(_elapsed) => warn!(guest = ?self.folder(), "the guest agent did not confirm the new time"),
        }
    }

    async fn ask_agent<C: Command>(&self, command: C) -> Result<C::Ok, HypervisorError> {
        let _turn = self.turn().await;
        // QEMU knows whether somebody in the guest has opened the other end.
        let ends = self.monitor().ask(QueryChardev {}).await?;
        if !ends.iter().any(|end| end.label == AGENT && end.frontend_open) {
            return Err(HypervisorError::NoAgent);
        }
        let answered = async {
            let mut wire = Wire::new(self.folder().connect(AGENT).await?, LINE_BYTES_MAX);
            exchange(&mut wire, command, rand::random::<u32>().into()).await
        };
        timeout(ANSWERS_WITHIN, answered).await.unwrap_or(Err(HypervisorError::NoAgent))
    }
}

/// Asks the agent, once it has repeated a number.
async fn exchange<C: Command>(wire: &mut Wire, command: C, number: i64) -> Result<C::Ok, HypervisorError> {
    wire.send(&wire::line(GuestSync { id: number })?, None).await?;
    // Before that come answers to others, and complaints about what they have said by half.
    while !matches!(wire::answer::<GuestSync>(&wire.next().await?), Ok(Ok(said)) if said == number) {}
    wire.send(&wire::line(command)?, None).await?;
    wire::answer::<C>(&wire.next().await?)?.map_err(|error| HypervisorError::Unable(C::NAME, error))
}

fn outcome(status: ProcessStatus) -> Outcome {
    let code = status.exitcode.or_else(|| Some(BY_SIGNAL + status.signal?)).unwrap_or_default();
    let is_cut = [status.out_truncated, status.err_truncated].contains(&Some(true));
    Outcome {
        exit_code: i32::try_from(code).unwrap_or(i32::MAX),
        output: status.out_data.into(),
        error_output: status.err_data.into(),
        is_cut,
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncWriteExt as _, net::UnixStream};

    use super::*;

    #[tokio::test]
    async fn answers_to_others_are_passed_over() {
        let (near, mut agent) = UnixStream::pair().unwrap();
        let said =
            b"{\"return\": {\"pid\": 1}}\n{\"return\": 77}\n{\"return\": 78}\n{\"return\": {\"pid\": 9}}\n";
        agent.write_all(said).await.unwrap();
        let run = GuestExec {
            path: "true".to_owned(),
            arg: Vec::new(),
            input_data: Vec::new(),
            capture_output: false,
        };
        let mut wire = Wire::new(near, LINE_BYTES_MAX);
        assert_eq!(exchange(&mut wire, run, 78).await.unwrap().pid, 9);
    }

    #[test]
    fn outcome_is_as_shells_say_it() {
        for (said, expected) in [
            (
                r#"{"exited": true, "exitcode": 3, "out-data": "aGFsbG8K", "out-truncated": true}"#,
                (3, "hallo\n", true),
            ),
            (r#"{"exited": true, "signal": 9, "out-truncated": false}"#, (137, "", false)),
        ] {
            let Outcome { exit_code, output, is_cut, .. } = outcome(serde_json::from_str(said).unwrap());
            assert_eq!((exit_code, output.as_ref(), is_cut), (expected.0, expected.1.as_bytes(), expected.2));
        }
    }
}
