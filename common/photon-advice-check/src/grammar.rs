//! Parses suggested commands, which may have placeholders, with a program's real definition.
//!
//! - `{name}`, `NAME` and `<NAME>` are values that the value parsers do not see.
//! - In place of a subcommand, or in an option's name, `{name}` stands for any that makes the command valid.
//! - A command without any value is a mention, and may lack required arguments. So may one with `…`, or with
//!   `{flag}` or `{option}`, behind which nothing is checked.

use std::{ffi::OsString, iter};

use clap::{
    Arg, ArgMatches, Command,
    builder::ValueParser,
    error::{ContextKind, ErrorKind},
    parser::ValueSource,
};

use crate::Rule;

#[derive(Debug)]
pub(crate) struct Grammar {
    /// The definition, with global options copied to all subcommands.
    root: Command,
    /// The same definition, in which every value is a string.
    untyped: Command,
    rule: Rule,
}

impl Grammar {
    pub(crate) fn new(mut root: Command, rule: Rule) -> Self {
        let untyped = without_value_parsers(root.clone());
        root = root.disable_help_subcommand(true);
        root.build();
        Self { root, untyped, rule }
    }

    pub(crate) fn name(&self) -> String {
        self.root.get_name().to_owned()
    }

    pub(crate) fn root(&self) -> &Command {
        &self.root
    }

    /// Returns the innermost subcommand that `args` start with.
    pub(crate) fn subcommand(&self, args: &[String]) -> &Command {
        let mut command = &self.root;
        for arg in args {
            let Some(child) = command.find_subcommand(arg) else { break };
            command = child;
        }
        command
    }

    /// Describes the problem, unless the program accepts `args`.
    pub(crate) fn check(&mut self, args: &[String]) -> Option<String> {
        let problem = self.parse(args.to_vec(), false).err()?;
        Some(format!("`{} {}`: {problem}", self.name(), args.join(" ")))
    }

    fn parse(&mut self, mut args: Vec<String>, mut is_partial: bool) -> Result<(), String> {
        is_partial |= args.iter().any(|arg| arg == "…" || arg == "...");
        args.retain(|arg| arg != "…" && arg != "...");
        if let Some(end) = args.iter().position(|arg| arg == "{flag}" || arg == "{option}") {
            args.truncate(end);
            is_partial = true;
        }
        let mut command = &self.root;
        let mut has_values = false;
        for (index, arg) in args.iter().enumerate().take_while(|(_, arg)| *arg != "--") {
            let is_option_value = index > 0 && args[index - 1].starts_with('-');
            let alternatives: Vec<_> = if let Some(child) = command.find_subcommand(arg) {
                command = child;
                continue;
            } else if let Some((prefix, suffix)) = option_pattern(arg) {
                let longs = command.get_arguments().flat_map(long_names);
                let matching = longs.filter(|long| long.starts_with(prefix) && long.ends_with(suffix));
                matching.map(|long| format!("--{long}")).collect()
            } else if arg.starts_with('{') && command.is_subcommand_required_set() && !is_option_value {
                is_partial = true;
                command.get_subcommands().map(|child| child.get_name().to_owned()).collect()
            } else {
                has_values |= !arg.starts_with("--");
                continue;
            };
            let is_valid = alternatives.into_iter().any(|alternative| {
                let mut candidate = args.clone();
                candidate[index] = alternative;
                self.parse(candidate, is_partial).is_ok()
            });
            return is_valid.then_some(()).ok_or_else(|| format!("nothing fits {arg}"));
        }
        self.parse_exactly(&args, is_partial || !has_values)
    }

    fn parse_exactly(&mut self, args: &[String], is_partial: bool) -> Result<(), String> {
        let line: Vec<OsString> = iter::once(self.name()).chain(args.to_vec()).map(OsString::from).collect();
        let error = match self.untyped.try_get_matches_from_mut(&line) {
            Ok(matches) => {
                check_values(&self.root, &matches)?;
                return (self.rule)(&self.root, &matches, &line);
            }
            Err(error) => error,
        };
        let is_incomplete = matches!(
            error.kind(),
            ErrorKind::MissingRequiredArgument
                | ErrorKind::MissingSubcommand
                | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
                // Only a missing value, since every string is valid.
                | ErrorKind::InvalidValue
        );
        if !error.use_stderr() || (is_incomplete && is_partial) {
            return Ok(());
        }
        let culprit =
            error.get(ContextKind::InvalidArg).or_else(|| error.get(ContextKind::InvalidSubcommand));
        let reason = error.kind().as_str().unwrap_or("a subcommand is missing");
        Err(culprit.map_or_else(|| reason.to_owned(), |culprit| format!("{reason}: {culprit}")))
    }
}

pub(crate) fn has_option(command: &Command, name: &str) -> bool {
    command.get_arguments().flat_map(long_names).any(|long| long == name)
}

fn long_names(arg: &Arg) -> impl Iterator<Item = &str> {
    arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default())
}

/// Splits an option such as `--dns-{kind}` around the placeholder in its name.
fn option_pattern(arg: &str) -> Option<(&str, &str)> {
    let name = arg.strip_prefix("--")?.split('=').next()?;
    let (prefix, rest) = name.split_once('{')?;
    Some((prefix, rest.rsplit_once('}')?.1))
}

fn without_value_parsers(command: Command) -> Command {
    let untype = |arg: Arg| match arg.get_action().takes_values() {
        true => arg.value_parser(ValueParser::string()),
        false => arg,
    };
    command.mut_args(untype).mut_subcommands(without_value_parsers)
}

fn is_placeholder(value: &str) -> bool {
    let is_upper_case = |word: &str| word.len() > 1 && word.bytes().all(|byte| byte.is_ascii_uppercase());
    value.contains(['{', '<'])
        || value.contains("...")
        || value.split(|c: char| !c.is_alphanumeric()).any(is_upper_case)
}

/// Passes each value that is not a placeholder to its argument's parser.
fn check_values(command: &Command, matches: &ArgMatches) -> Result<(), String> {
    for id in matches.ids().map(clap::Id::as_str) {
        let Some(arg) = command.get_arguments().find(|arg| arg.get_id() == id) else { continue };
        if !arg.get_action().takes_values() || matches.value_source(id) != Some(ValueSource::CommandLine) {
            continue;
        }
        let values = matches.get_raw(id).unwrap_or_default().map(|value| value.to_str().unwrap());
        for value in values.filter(|value| !is_placeholder(value)) {
            let parser = arg.get_value_parser().clone();
            let probe = Arg::new("value").value_parser(parser).ignore_case(arg.is_ignore_case_set());
            if Command::new("probe").arg(probe).try_get_matches_from(["probe", "--", value]).is_err() {
                return Err(format!("{value:?} is not a valid {arg}"));
            }
        }
    }
    match matches.subcommand() {
        Some((name, matches)) => check_values(command.find_subcommand(name).unwrap(), matches),
        None => Ok(()),
    }
}

/// Returns each command and group with the words that invoke it. A group precedes its subcommands.
pub(crate) fn all_commands(root: &Command) -> Vec<(String, &Command)> {
    let mut commands = vec![(root.get_name().to_owned(), root)];
    let mut next = 0;
    while let Some((path, command)) = commands.get(next).cloned() {
        commands
            .extend(command.get_subcommands().map(|child| (format!("{path} {}", child.get_name()), child)));
        next += 1;
    }
    commands
}

/// Returns the texts of the command's help, without those of the global options that it inherits.
pub(crate) fn help_texts(path: &str, command: &Command) -> Vec<String> {
    let mut texts = vec![command.get_about(), command.get_long_about(), command.get_after_help()];
    texts.push(command.get_after_long_help());
    let own = command.get_arguments().filter(|arg| !arg.is_global_set() || !path.contains(' '));
    texts.extend(own.flat_map(|arg| [arg.get_help(), arg.get_long_help()]));
    texts.into_iter().flatten().map(ToString::to_string).collect()
}
