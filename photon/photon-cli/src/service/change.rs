//! Options shared by all mutating commands.

use clap::{Args, ValueEnum};

/// Update options for resources that have a name and an administrative state.
#[derive(Debug, Args)]
pub(crate) struct Change {
    #[command(flatten)]
    pub(crate) naming: NameArgs,
    /// Enable or disable the resource.
    #[arg(long, value_enum)]
    pub(crate) state: Option<State>,
    #[command(flatten)]
    pub(crate) write_options: WriteOptions,
}

/// Options that change a resource's name and description.
#[derive(Debug, Args)]
pub(crate) struct NameArgs {
    /// New name.
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Description.
    #[arg(long, value_name = "TEXT")]
    pub(crate) description: Option<String>,
}

/// The version precondition of a change, and whether to wait for the change to apply.
#[derive(Debug, Args)]
pub(crate) struct WriteOptions {
    /// Only if the resource is still at this version, as shown by `--output json`.
    #[arg(long, value_name = "VERSION", default_value_t = 0, hide_default_value = true)]
    pub(crate) if_version: u64,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

/// Whether to wait for all nodes to apply a change.
#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// Do not wait for all nodes to apply the change.
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// The administrative state of a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum State {
    /// Enabled.
    On,
    /// Disabled; the configuration is kept.
    Off,
}

impl State {
    /// Returns the value of the API's `admin_state_up` field.
    pub(crate) fn admin_state_up(self) -> bool {
        self == Self::On
    }
}

/// Formats `admin_state_up` for tables, as `on` or `off`.
pub(crate) fn state(admin_state_up: bool) -> String {
    if admin_state_up { "on" } else { "off" }.to_owned()
}
