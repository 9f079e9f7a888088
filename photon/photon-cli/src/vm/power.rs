//! `photon vm start`, `stop`, `restart`, `pause` and `resume`: change an instance's power state.

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use plasmavmc_proto::v1::{
    PauseInstanceRequest, RestartInstanceRequest, ResumeInstanceRequest, StartInstanceRequest,
    StopInstanceRequest,
};

use super::{
    Session, check_response, instance,
    operation::{self, Wait},
    parse_duration,
};

const STOP_EXAMPLES: &str = "Examples:
  photon vm stop web
  photon vm stop web --timeout 5m
  photon vm stop web --now";

/// The instance to act on.
#[derive(Debug, Args)]
pub(super) struct TargetArgs {
    /// Instance name or ID.
    pub(super) instance: String,
    #[command(flatten)]
    pub(super) wait: Wait,
}

/// An instance and its shutdown options.
#[derive(Debug, Args)]
pub(super) struct ShutdownArgs {
    #[command(flatten)]
    pub(super) target: TargetArgs,
    /// Power off without a guest shutdown. Data not yet written to disk is lost.
    #[arg(long)]
    now: bool,
    /// Graceful shutdown timeout before a forced power-off. Default: that of `photon vm update --shutdown-timeout`.
    #[arg(long, alias = "patience", value_name = "DURATION", value_parser = parse_duration, conflicts_with = "now")]
    timeout: Option<Duration>,
}

/// Power subcommands.
#[derive(Debug, Subcommand)]
pub(super) enum PowerCommand {
    /// Start a stopped instance.
    Start(TargetArgs),
    /// Shut down an instance gracefully, forcing it off after the timeout.
    #[command(after_help = STOP_EXAMPLES)]
    Stop(ShutdownArgs),
    /// Shut down an instance as `stop` does, then start it.
    Restart(ShutdownArgs),
    /// Pause an instance's vCPUs, keeping its memory. Continue with `resume`.
    Pause(TargetArgs),
    /// Resume a paused instance.
    Resume(TargetArgs),
}

impl ShutdownArgs {
    /// Returns the graceful shutdown timeout in seconds, or `None` for the server's default.
    pub(super) fn shutdown_timeout_s(&self) -> Option<u32> {
        let seconds = self.timeout.map(|timeout| u32::try_from(timeout.as_secs()).unwrap_or(u32::MAX));
        if self.now { Some(0) } else { seconds }
    }
}

impl PowerCommand {
    fn target(&self) -> &TargetArgs {
        match self {
            Self::Start(target) | Self::Pause(target) | Self::Resume(target) => target,
            Self::Stop(shutdown) | Self::Restart(shutdown) => &shutdown.target,
        }
    }

    /// Returns the text that follows "instance NAME" in this command's error message.
    fn failure_text(&self) -> &'static str {
        match self {
            Self::Start(_) | Self::Resume(_) => "is not running",
            Self::Stop(_) => "is not off",
            Self::Restart(_) => "was not restarted",
            Self::Pause(_) => "is not paused",
        }
    }
}

/// Runs a power subcommand and waits for it to take effect.
pub(super) async fn run(command: PowerCommand, session: &Session) -> Result<()> {
    let TargetArgs { instance: name_or_id, wait } = command.target();
    let project = session.project();
    let instance = name_or_id.clone();
    let mut instances = session.client.instances();
    let response = match &command {
        PowerCommand::Start(_) => {
            instances.start_instance(session.request(StartInstanceRequest { project, instance })).await
        }
        PowerCommand::Pause(_) => {
            let request = PauseInstanceRequest { project, instance };
            session.announce("Instances/PauseInstance", &request).await;
            instances.pause_instance(session.request(request)).await
        }
        PowerCommand::Resume(_) => {
            instances.resume_instance(session.request(ResumeInstanceRequest { project, instance })).await
        }
        PowerCommand::Stop(shutdown) => {
            let request =
                StopInstanceRequest { project, instance, patience_s: shutdown.shutdown_timeout_s() };
            session.announce("Instances/StopInstance", &request).await;
            instances.stop_instance(session.request(request)).await
        }
        PowerCommand::Restart(shutdown) => {
            let request =
                RestartInstanceRequest { project, instance, patience_s: shutdown.shutdown_timeout_s() };
            session.announce("Instances/RestartInstance", &request).await;
            instances.restart_instance(session.request(request)).await
        }
    };
    let error_context = || format!("instance {name_or_id} {}", command.failure_text());
    let result = operation::wait_until_done(check_response(response, error_context)?, wait, session).await;
    instance::print(result.with_context(error_context)?, session).await
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        shutdown: ShutdownArgs,
    }

    #[test]
    fn shutdown_timeout_follows_flags() {
        let parse_timeout_s = |args: &str| {
            let cli = TestCli::try_parse_from(["stop"].into_iter().chain(args.split(' ')));
            cli.map(|cli| cli.shutdown.shutdown_timeout_s()).map_err(drop)
        };
        for (args, expected) in [
            ("web", Ok(None)),
            ("web --now", Ok(Some(0))),
            ("web --timeout 90s", Ok(Some(90))),
            ("web --timeout 2m", Ok(Some(120))),
            ("web --now --timeout 90s", Err(())),
            ("web --timeout 90", Err(())),
        ] {
            assert_eq!(parse_timeout_s(args), expected, "{args}");
        }
    }
}
