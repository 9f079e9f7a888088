//! `photon vm exec`: runs a program in a guest and exits with its status.
//!
//! A program is never run twice: the request is repeated only if the server reports that it found no agent to
//! send the program to. An error says that the program did not run only if that is certain.

use std::{
    cell::Cell,
    io::{Read as _, Write as _, stderr, stdin},
    time::Duration,
};

use anyhow::{Context as _, Error, Result};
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

use super::{Session, check_response, instance, parse_duration};
use crate::{
    failure::{Misuse, ProgramExit},
    terminal::Filter,
};

const AGENT_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The highest `server.message_bytes_max` that a server can have.
const INPUT_BYTES_MAX: u64 = 64 << 20;
/// Release 0.4.0 reports these as `FAILED_PRECONDITION` without a reason, also after the program has started.
const AMBIGUOUS_MESSAGES: [&str; 3] =
    ["agent is not responding", "refuses guest-exec-status", "is still running"];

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
        let mut reader = stdin().lock().take(INPUT_BYTES_MAX);
        reader.read_to_end(&mut input).context("stdin cannot be read")?;
        if reader.limit() == 0 {
            return Err(input_too_large(&instance, session));
        }
    }
    let program = argv.first().cloned().unwrap_or_default();
    let not_started = || format!("{program} did not run in instance {instance}");
    // Rejects invalid credentials now. Later, the same error can mean that they expired while the program ran.
    instance::find(&instance, session).await.with_context(not_started)?;
    let timeout_s = u32::try_from(timeout.as_secs()).unwrap_or(u32::MAX);
    let request = RunProgramRequest {
        project: session.project(),
        instance: instance.clone(),
        words: argv,
        input,
        timeout_s,
    };
    let result = run_with_agent_retry(request, timeout, wait, session).await;
    let context = match &result {
        // gRPC's code for a message above the limit.
        Err(status) if has_input && status.code() == Code::OutOfRange => {
            return Err(input_too_large(&instance, session));
        }
        Err(status) if did_not_start(status) => not_started(),
        _ => format!(
            "the outcome of {program} in instance {instance} is unknown; check before you run it again"
        ),
    };
    let response = check_response(result, || context)?;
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

/// Whether the server found no agent to send the program to.
fn has_no_agent(status: &Status) -> bool {
    Reason::AgentNotResponding.explains(status)
}

/// Whether the error proves that the program was not started.
fn did_not_start(status: &Status) -> bool {
    if photon_dial::is_local(status) {
        return photon_dial::was_not_sent(status);
    }
    match status.code() {
        Code::InvalidArgument | Code::NotFound | Code::PermissionDenied | Code::ResourceExhausted => true,
        Code::FailedPrecondition => {
            has_no_agent(status) || !AMBIGUOUS_MESSAGES.iter().any(|text| status.message().contains(text))
        }
        _ => false,
    }
}

fn input_too_large(instance: &str, session: &Session) -> Error {
    let ssh = session.command(&["ssh", instance]);
    let message = format!(
        "the input is too large, so the program did not run: by default, it must be less than 16 MiB; \
         send more through: {ssh}"
    );
    Misuse(message).into()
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
    use std::io;

    use clap::Parser;
    use photon_runtime::advice::ErrorDetail;
    use tonic::ConnectError;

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

    const NO_AGENT: &str =
        "the guest agent is not responding; install and start qemu-guest-agent in the guest";

    fn missing_agent() -> Status {
        ErrorDetail::default()
            .with_reason(Reason::AgentNotResponding)
            .status(Code::FailedPrecondition, NO_AGENT)
    }

    #[test]
    fn only_missing_agent_is_retried() {
        assert!(has_no_agent(&missing_agent()));
        // Release 0.4.0 also sends this if the agent restarts while the program runs.
        assert!(!has_no_agent(&Status::failed_precondition(NO_AGENT)));
    }

    #[test]
    fn only_refusals_prove_that_the_program_did_not_start() {
        let refused = ConnectError(Box::new(io::Error::from(io::ErrorKind::ConnectionRefused)));
        for (status, expected) in [
            (missing_agent(), true),
            (Status::failed_precondition("instance web is not running"), true),
            (Status::failed_precondition("the guest's agent refuses guest-exec: no such file"), true),
            (Status::resource_exhausted("64 exec calls"), true),
            (Status::from_error(Box::new(refused)), true),
            (Status::from_error(Box::new(io::Error::from(io::ErrorKind::ConnectionReset))), false),
            (Status::unknown("the program may have run"), false),
            (Status::deadline_exceeded(""), false),
            (Status::cancelled(""), false),
            (Status::unauthenticated("the session has expired"), false),
            // From release 0.4.0.
            (Status::unavailable("the guest has exited"), false),
            (Status::failed_precondition(NO_AGENT), false),
            (Status::failed_precondition("the guest's agent refuses guest-exec-status: no such pid"), false),
            (Status::failed_precondition("the program is still running after 60 s"), false),
        ] {
            assert_eq!(did_not_start(&status), expected, "{status}");
        }
    }
}
