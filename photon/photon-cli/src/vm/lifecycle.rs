//! The options for an instance's start order and shutdown.

use clap::Args;

use super::parse_duration;

/// Options of `launch` and `update`.
#[derive(Debug, Args)]
pub(super) struct Timing {
    /// How long the guest may take to shut down, also when its node reboots. Default: 60s.
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    pub(super) shutdown_timeout: Option<u32>,
    /// Start position after a reboot of its node; instances shut down in reverse. 0, the default, starts last.
    #[arg(long, value_name = "NUMBER")]
    pub(super) start_order: Option<u32>,
    /// How long instances with a later start order wait after this one has started.
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    pub(super) start_delay: Option<u32>,
}

fn seconds(text: &str) -> Result<u32, &'static str> {
    let duration = parse_duration(text)?;
    Ok(u32::try_from(duration.as_secs()).unwrap_or(u32::MAX))
}
