//! `photon vm start`, `stop`, `restart`, `pause` and `resume`: what an instance's processors do.

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use plasmavmc_proto::v1::{
    PauseInstanceRequest, RestartInstanceRequest, ResumeInstanceRequest, StartInstanceRequest,
    StopInstanceRequest,
};

use super::{
    Session, answer, instance,
    operation::{self, Wait},
    span,
};

const STOP_EXAMPLES: &str = "Examples:
  photon vm stop web
  photon vm stop web --patience 5m
  photon vm stop web --now";

/// Which instance is meant.
#[derive(Debug, Args)]
pub(super) struct Which {
    /// Instance name or ID.
    pub(super) instance: String,
    #[command(flatten)]
    pub(super) wait: Wait,
}

/// An instance and its shutdown options.
#[derive(Debug, Args)]
pub(super) struct WhichEnds {
    #[command(flatten)]
    pub(super) which: Which,
    /// Power off without a guest shutdown. Data not yet written to disk is lost.
    #[arg(long)]
    now: bool,
    /// Graceful shutdown timeout before a forced power-off. Default: 60s.
    #[arg(long, value_name = "TIME", value_parser = span, conflicts_with = "now")]
    patience: Option<Duration>,
}

/// Power subcommands.
#[derive(Debug, Subcommand)]
pub(super) enum Order {
    /// Start a stopped instance.
    Start(Which),
    /// Shut down an instance gracefully, forcing it off after the timeout.
    #[command(after_help = STOP_EXAMPLES)]
    Stop(WhichEnds),
    /// Shut down an instance as `stop` does, then start it.
    Restart(WhichEnds),
    /// Pause an instance's vCPUs, keeping its memory. Continue with `resume`.
    Pause(Which),
    /// Resume a paused instance.
    Resume(Which),
}

impl WhichEnds {
    /// As the API has it. `None`: what is usual.
    pub(super) fn patience_s(&self) -> Option<u32> {
        let given = self.patience.map(|patience| u32::try_from(patience.as_secs()).unwrap_or(u32::MAX));
        if self.now { Some(0) } else { given }
    }
}

impl Order {
    fn which(&self) -> &Which {
        match self {
            Self::Start(which) | Self::Pause(which) | Self::Resume(which) => which,
            Self::Stop(ends) | Self::Restart(ends) => &ends.which,
        }
    }

    /// What is so if it fails.
    fn failure(&self) -> &'static str {
        match self {
            Self::Start(_) | Self::Resume(_) => "does not run",
            Self::Stop(_) => "is not off",
            Self::Restart(_) => "was not restarted",
            Self::Pause(_) => "is not paused",
        }
    }
}

/// Gives an order, and waits until it is carried out.
///
/// # Errors
/// The call's status, or why it is not done, under a sentence that says what is not so.
pub(super) async fn run(order: Order, session: &Session) -> Result<()> {
    let Which { instance: named, wait } = order.which();
    let (project, instance, mut instances) = (session.project(), named.clone(), session.client.instances());
    let begun = match &order {
        Order::Start(_) => {
            instances.start_instance(session.request(StartInstanceRequest { project, instance })).await
        }
        Order::Pause(_) => {
            instances.pause_instance(session.request(PauseInstanceRequest { project, instance })).await
        }
        Order::Resume(_) => {
            instances.resume_instance(session.request(ResumeInstanceRequest { project, instance })).await
        }
        Order::Stop(ends) => {
            let request = StopInstanceRequest { project, instance, patience_s: ends.patience_s() };
            instances.stop_instance(session.request(request)).await
        }
        Order::Restart(ends) => {
            let request = RestartInstanceRequest { project, instance, patience_s: ends.patience_s() };
            instances.restart_instance(session.request(request)).await
        }
    };
    let failed = || format!("instance {named} {}", order.failure());
    let done = operation::until_done(answer(begun, failed)?, wait, session).await;
    instance::print(done.with_context(failed)?, session).await
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Typed {
        #[command(flatten)]
        ends: WhichEnds,
    }

    #[test]
    fn guest_gets_the_time_that_was_typed() {
        let patience_s = |words: &str| {
            let typed = Typed::try_parse_from(["stop"].into_iter().chain(words.split(' ')));
            typed.map(|typed| typed.ends.patience_s()).map_err(drop)
        };
        for (words, expected) in [
            ("web", Ok(None)),
            ("web --now", Ok(Some(0))),
            ("web --patience 90s", Ok(Some(90))),
            ("web --patience 2m", Ok(Some(120))),
            ("web --now --patience 90s", Err(())),
            ("web --patience 90", Err(())),
        ] {
            assert_eq!(patience_s(words), expected, "{words}");
        }
    }
}
