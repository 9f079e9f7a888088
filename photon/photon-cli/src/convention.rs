//! The rules that all commands share, as `docs/reference/cli.md` states them. `tests` walks every command.

mod aliases;
pub(crate) mod duration;
#[cfg(test)]
mod fixes;
mod help;
pub(crate) mod json;
#[cfg(test)]
mod tests;
pub(crate) mod verbs;

use clap::{Command, CommandFactory as _};

use crate::{cli::Cli, question};

/// Returns the complete definition of the command line.
pub(crate) fn command() -> Command {
    aliases::add(documented_command())
}

/// Like [`command`], without the common aliases.
pub(crate) fn documented_command() -> Command {
    help::group_by_task(question::add_yes_options(Cli::command()))
}
