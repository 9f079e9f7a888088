//! Options shared by all mutating commands.

use clap::{Args, ValueEnum};

/// What can be changed about everything that has a name and can be turned off.
#[derive(Debug, Args)]
pub(crate) struct Change {
    #[command(flatten)]
    pub(crate) naming: Naming,
    /// Enable or disable the resource.
    #[arg(long, value_enum)]
    pub(crate) state: Option<State>,
    #[command(flatten)]
    pub(crate) terms: Terms,
}

/// What something is called.
#[derive(Debug, Args)]
pub(crate) struct Naming {
    /// New name.
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Description.
    #[arg(long, value_name = "TEXT")]
    pub(crate) description: Option<String>,
}

/// Under which condition something is changed, and what is waited for.
#[derive(Debug, Args)]
pub(crate) struct Terms {
    /// Only if the resource is still at this version, as shown by `--output json`.
    #[arg(long, value_name = "VERSION", default_value_t = 0, hide_default_value = true)]
    pub(crate) if_version: u64,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

/// Whether to wait.
#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// Do not wait for all nodes to apply the change.
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// Whether something is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum State {
    /// Enabled.
    On,
    /// Disabled; the configuration is kept.
    Off,
}

impl State {
    /// As the API has it.
    pub(crate) fn admin_state_up(self) -> bool {
        self == Self::On
    }
}

/// The same as it is typed, for tables.
pub(crate) fn state(admin_state_up: bool) -> String {
    if admin_state_up { "on" } else { "off" }.to_owned()
}
