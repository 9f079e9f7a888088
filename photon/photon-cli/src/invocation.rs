//! The parsed command line, as the rules that apply to all commands see it.

use std::collections::BTreeSet;

use clap::{Arg, ArgMatches, Command, parser::ValueSource};

use crate::convention::verbs::{self, Effect};

/// The innermost subcommand and its arguments.
pub(crate) struct Invocation<'a> {
    /// The documented names of the subcommands, such as `vm volume delete`.
    pub(crate) path: String,
    pub(crate) command: &'a Command,
    matches: &'a ArgMatches,
}

impl<'a> Invocation<'a> {
    pub(crate) fn new(mut command: &'a Command, mut matches: &'a ArgMatches) -> Self {
        let mut names = Vec::new();
        while let Some((name, child_matches)) = matches.subcommand()
            && let Some(child) = command.find_subcommand(name)
        {
            names.push(name);
            command = child;
            matches = child_matches;
        }
        Self { path: names.join(" "), command, matches }
    }

    pub(crate) fn is_read(&self) -> bool {
        verbs::effect(self.command.get_name()) == Some(Effect::Reads)
    }

    /// The long options that the subcommand accepts, with their dashes.
    pub(crate) fn options(&self) -> BTreeSet<String> {
        self.command.get_arguments().filter_map(Arg::get_long).map(|long| format!("--{long}")).collect()
    }

    pub(crate) fn argument(&self, id: &str) -> Option<&'a Arg> {
        self.command.get_arguments().find(|arg| arg.get_id() == id)
    }

    /// Whether the command line has this argument. A default does not count.
    pub(crate) fn has(&self, id: &str) -> bool {
        self.argument(id).is_some() && self.matches.value_source(id) == Some(ValueSource::CommandLine)
    }

    /// Returns the argument as typed. Several values are separated by spaces.
    pub(crate) fn value(&self, id: &str) -> Option<String> {
        let values = self.has(id).then(|| self.matches.get_raw(id))??;
        Some(values.map(|value| value.to_string_lossy()).collect::<Vec<_>>().join(" "))
    }

    pub(crate) fn positional_values(&self) -> Vec<String> {
        self.command.get_positionals().filter_map(|arg| self.value(arg.get_id().as_str())).collect()
    }
}

/// Whether `path` is one of `commands`, or a subcommand of one.
pub(crate) fn is_under(path: &str, commands: &[&str]) -> bool {
    let mut suffixes = commands.iter().filter_map(|command| path.strip_prefix(command));
    suffixes.any(|suffix| suffix.is_empty() || suffix.starts_with(' '))
}
