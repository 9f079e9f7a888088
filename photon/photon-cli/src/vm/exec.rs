//! `photon vm exec`: runs a program in a guest and exits with its status.

use std::{
    cell::Cell,
    io::{Read as _, Write as _, stderr, stdin},
    time::Duration,
};

use anyhow::{Context as _, Result};
use clap::Args;
use photon_runtime::{
    advice::Reason,
    operator::with_progress,
    output::{Output, line, remark},
};
use plasmavmc_proto::v1::{RunProgramRequest, RunProgramResponse};
use serde::Serialize;
use tokio::time::{Instant, sleep};
use tonic::{Code, Response, Status};

use super::{Session, check_response, parse_duration};
use crate::{failure::ProgramExit, terminal::Filter};

const AGENT_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Arguments of `photon vm exec`.
#[derive(Debug, Args)]
pub(super) struct Exec {
    /// Instance name or ID.
    instance: String,
    /// Command timeout, up to 1h.
    #[arg(long, alias = "patience", value_name = "DURATION", value_parser = parse_duration, default_value = "60s")]
    timeout: Duration,
    /// How long to wait for the guest agent, which starts at boot.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "60s")]
    wait: Duration,
    /// Pass stdin to the command.
    #[arg(long)]
    stdin: bool,
    /// Command and arguments.
    #[arg(required = true, trailing_var_arg = true, value_name = "PROGRAM")]
    argv: Vec<String>,
}

/// A program's exit code and output, with the API's field names.
#[derive(Debug, Serialize)]
struct ExecOutput {
    exit_code: i32,
    output: String,
    error_output: String,
    is_cut: bool,
}

impl From<RunProgramResponse> for ExecOutput {
    fn from(RunProgramResponse { exit_code, output, error_output, is_cut }: RunProgramResponse) -> Self {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        Self { exit_code, output: text(output), error_output: text(error_output), is_cut }
    }
}

/// Runs a program and prints its output. Fails with [`ProgramExit`] if its exit code is not 0.
pub(super) async fn run(args: Exec, session: &Session) -> Result<()> {
    let Exec { instance, timeout, wait, stdin: has_input, argv } = args;
    let mut input = Vec::new();
    if has_input {
        stdin().lock().read_to_end(&mut input).context("stdin cannot be read")?;
    }
    let program = argv.first().cloned().unwrap_or_default();
    let timeout_s = u32::try_from(timeout.as_secs()).unwrap_or(u32::MAX);
    let request = RunProgramRequest {
        project: session.project(),
        instance: instance.clone(),
        words: argv,
        input,
        timeout_s,
    };
    let result = run_with_agent_retry(request, timeout, wait, session).await;
    let response = check_response(result, || format!("{program} did not run in instance {instance}"))?;
    let exit_code = response.exit_code;
    let is_truncated = response.is_cut;
    print(response, session.output)?;
    if is_truncated {
        remark("the rest of its output was truncated");
    }
    if exit_code == 0 { Ok(()) } else { Err(ProgramExit(exit_code).into()) }
}

/// Runs the program through the guest agent, retrying for up to `wait` until the agent is available.
async fn run_with_agent_retry(
    request: RunProgramRequest,
    timeout: Duration,
    wait: Duration,
    session: &Session,
) -> Result<Response<RunProgramResponse>, Status> {
    let deadline = Instant::now() + wait;
    let is_booting = Cell::new(false);
    let attempts = async {
        loop {
            let request = session.client.request_with_extra_time(request.clone(), timeout);
            match session.client.consoles().run_program(request).await {
                Err(status) if has_no_agent(&status) && Instant::now() < deadline => is_booting.set(true),
                result => return result,
            }
            sleep(AGENT_RETRY_INTERVAL).await;
        }
    };
    let progress_message = || if is_booting.get() { "waiting for the guest's agent" } else { "" }.to_owned();
    with_progress(attempts, progress_message).await
}

/// Whether the request failed because the guest agent did not respond. An earlier release sends no reason.
fn has_no_agent(status: &Status) -> bool {
    Reason::AgentNotResponding.explains(status)
        || (status.code() == Code::FailedPrecondition && status.message().contains("agent"))
}

fn print(response: RunProgramResponse, output: Output) -> Result<()> {
    if matches!(output, Output::Json) {
        return Ok(line(&serde_json::to_string_pretty(&ExecOutput::from(response))?)?);
    }
    // If stderr is closed, the error cannot be reported anyway.
    drop(stderr().lock().write_all(&Filter::new(&stderr()).apply(&response.error_output)));
    Ok(Filter::for_stdout().print(&response.output)?)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        exec: Exec,
    }

    #[test]
    fn options_after_program_are_passed_through() {
        for command_line in
            ["web -- ls -l --stdin /", "web ls -l --stdin /", "web --wait 5m -- ls -l --stdin /"]
        {
            let cli = TestCli::try_parse_from(["exec"].into_iter().chain(command_line.split(' ')));
            let Exec { instance, argv: program, stdin, .. } = cli.unwrap().exec;
            assert_eq!(
                (instance.as_str(), program.join(" ").as_str()),
                ("web", "ls -l --stdin /"),
                "{command_line}"
            );
            assert!(!stdin, "{command_line}");
        }
        assert!(TestCli::try_parse_from(["exec", "web"]).is_err());
    }

    #[test]
    fn only_missing_agent_is_retried() {
        assert!(has_no_agent(&Status::failed_precondition("the guest has no agent that answers")));
        assert!(!has_no_agent(&Status::failed_precondition("the instance is off")));
        assert!(!has_no_agent(&Status::not_found("there is no instance \"agent\"")));
    }
}
