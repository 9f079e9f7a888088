//! `photon vm exec`: runs a program in a guest, and ends as that does.

use std::{
    cell::Cell,
    io::{Read as _, Write as _, stderr, stdin},
    time::Duration,
};

use anyhow::{Context as _, Result};
use clap::Args;
use photon_runtime::{
    operator::told,
    output::{Output, bytes, line, remark},
};
use plasmavmc_proto::v1::{RunProgramRequest, RunProgramResponse};
use serde::Serialize;
use tokio::time::{Instant, sleep};
use tonic::{Code, Response, Status};

use super::{Session, answer, span};
use crate::failure::Ended;

const ASK_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// A program, and where it runs.
#[derive(Debug, Args)]
pub(super) struct Exec {
    /// Instance name or ID.
    instance: String,
    /// Command timeout, up to 1h.
    #[arg(long, value_name = "TIME", value_parser = span, default_value = "60s")]
    patience: Duration,
    /// How long to wait for the guest agent, which starts at boot.
    #[arg(long, value_name = "TIME", value_parser = span, default_value = "60s")]
    wait: Duration,
    /// Pass stdin to the command.
    #[arg(long)]
    stdin: bool,
    /// Command and arguments.
    #[arg(required = true, trailing_var_arg = true, value_name = "PROGRAM")]
    words: Vec<String>,
}

/// How a program has ended, as the API has it.
#[derive(Debug, Serialize)]
struct Ending {
    exit_code: i32,
    output: String,
    error_output: String,
    is_cut: bool,
}

impl From<RunProgramResponse> for Ending {
    fn from(RunProgramResponse { exit_code, output, error_output, is_cut }: RunProgramResponse) -> Self {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        Self { exit_code, output: text(output), error_output: text(error_output), is_cut }
    }
}

/// Runs a program, and prints what it prints.
///
/// # Errors
/// [`Ended`] when it ends with another code than 0.
pub(super) async fn run(wanted: Exec, session: &Session) -> Result<()> {
    let Exec { instance, patience, wait, stdin: has_input, words } = wanted;
    let mut input = Vec::new();
    if has_input {
        stdin().lock().read_to_end(&mut input).context("stdin cannot be read")?;
    }
    let program = words.first().cloned().unwrap_or_default();
    let timeout_s = u32::try_from(patience.as_secs()).unwrap_or(u32::MAX);
    let request =
        RunProgramRequest { project: session.project(), instance: instance.clone(), words, input, timeout_s };
    let ended = answer(ask(request, patience, wait, session).await, || {
        format!("{program} did not run in instance {instance}")
    })?;
    let (exit_code, is_cut) = (ended.exit_code, ended.is_cut);
    print(ended, session.output)?;
    if is_cut {
        remark("the rest of its output was truncated");
    }
    if exit_code == 0 { Ok(()) } else { Err(Ended(exit_code).into()) }
}

/// Asks the guest's agent, as soon as there is one.
async fn ask(
    request: RunProgramRequest,
    patience: Duration,
    wait: Duration,
    session: &Session,
) -> Result<Response<RunProgramResponse>, Status> {
    let (until, is_booting) = (Instant::now() + wait, Cell::new(false));
    let asked = async {
        loop {
            let request = session.client.patient_request(request.clone(), patience);
            match session.client.consoles().run_program(request).await {
                Err(status) if has_no_agent(&status) && Instant::now() < until => is_booting.set(true),
                answered => return answered,
            }
            sleep(ASK_AGAIN_AFTER).await;
        }
    };
    let words = || if is_booting.get() { "waiting for the guest's agent" } else { "" }.to_owned();
    told(asked, words).await
}

/// Whether the program has not run because nobody in the guest has answered.
fn has_no_agent(status: &Status) -> bool {
    status.code() == Code::FailedPrecondition && status.message().contains("agent")
}

fn print(ended: RunProgramResponse, output: Output) -> Result<()> {
    if matches!(output, Output::Json) {
        return Ok(line(&serde_json::to_string_pretty(&Ending::from(ended))?)?);
    }
    // A closed stderr leaves nobody to tell.
    drop(stderr().lock().write_all(&ended.error_output));
    Ok(bytes(&ended.output)?)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Typed {
        #[command(flatten)]
        exec: Exec,
    }

    #[test]
    fn program_keeps_its_own_options() {
        for words in ["web -- ls -l --stdin /", "web ls -l --stdin /", "web --wait 5m -- ls -l --stdin /"] {
            let typed = Typed::try_parse_from(["exec"].into_iter().chain(words.split(' ')));
            let Exec { instance, words: program, stdin, .. } = typed.unwrap().exec;
            assert_eq!(
                (instance.as_str(), program.join(" ").as_str()),
                ("web", "ls -l --stdin /"),
                "{words}"
            );
            assert!(!stdin, "{words}");
        }
        assert!(Typed::try_parse_from(["exec", "web"]).is_err());
    }

    #[test]
    fn only_an_agent_is_waited_for() {
        assert!(has_no_agent(&Status::failed_precondition("the guest has no agent that answers")));
        assert!(!has_no_agent(&Status::failed_precondition("the instance is off")));
        assert!(!has_no_agent(&Status::not_found("there is no instance \"agent\"")));
    }
}
