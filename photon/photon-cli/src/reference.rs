//! Generates the manual's list of commands, and checks that it is current.

use std::{env, fmt::Write as _, fs};

use clap::{Arg, Command};

use crate::convention;

const PAGE: &str = "../../docs/reference/commands.md";
const HEADER: &str = "# Commands

<!-- Generated: UPDATE_EXPECT=1 cargo xtask test --filter photon-cli::reference -->

A command's `--help` also has examples. See also the [conventions and exit codes](cli.md). All commands have these options:
";

fn add_sections(page: &mut String, path: &str, command: &Command, parent: &Command) {
    let is_top_level = path.split(' ').count() == 2;
    let is_inherited = |argument: &Arg| {
        parent.get_arguments().any(|other| other.is_global_set() && other.get_id() == argument.get_id())
    };
    if is_top_level || !command.is_subcommand_required_set() {
        let level = if is_top_level { "##" } else { "###" };
        let about = escape(&command.get_about().unwrap().to_string());
        writeln!(page, "\n{level} {path}\n\n{about}.").unwrap();
        add_arguments(page, command.get_arguments().filter(|argument| !is_inherited(argument)));
    }
    add_children(page, path, command);
}

fn add_children(page: &mut String, path: &str, command: &Command) {
    let is_listed = |child: &&Command| !child.is_hide_set() && child.get_name() != "help";
    for child in command.get_subcommands().filter(is_listed) {
        add_sections(page, &format!("{path} {}", child.get_name()), child, command);
    }
}

fn add_arguments<'a>(page: &mut String, arguments: impl Iterator<Item = &'a Arg>) {
    let listed = arguments.filter(|argument| !argument.is_hide_set() && argument.get_id() != "help");
    let items: String = listed.map(describe).collect();
    if !items.is_empty() {
        write!(page, "\n{items}").unwrap();
    }
}

fn describe(argument: &Arg) -> String {
    let mut sentences: Vec<_> =
        argument.get_help().map(|help| escape(&help.to_string())).into_iter().collect();
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let visible = values.iter().filter(|value| !value.is_hide_set());
        let names: Vec<_> = visible.map(|value| format!("`{}`", value.get_name())).collect();
        if !names.is_empty() && !argument.is_hide_possible_values_set() {
            sentences.push(format!("One of {}", names.join(", ")));
        }
        let default = argument.get_default_values().first().filter(|value| !value.is_empty());
        if let Some(default) = default.filter(|_| !argument.is_hide_default_value_set()) {
            sentences.push(format!("Default: `{}`", default.display()));
        }
    }
    if argument.is_required_set() && !argument.is_positional() {
        sentences.push("Required".to_owned());
    }
    let usage = argument.to_string().replace(['<', '>'], "");
    if sentences.is_empty() {
        format!("- `{usage}`\n")
    } else {
        format!("- `{usage}`: {}.\n", sentences.join(". "))
    }
}

/// Keeps Markdown from interpreting the text outside code spans.
fn escape(text: &str) -> String {
    let mut parts: Vec<_> = text.split('`').map(str::to_owned).collect();
    for part in parts.iter_mut().step_by(2) {
        *part = part.replace('*', "\\*").replace('<', "\\<");
    }
    parts.join("`")
}

#[test]
fn page_lists_every_command() {
    let mut command = convention::command();
    command.build();
    let mut page = HEADER.to_owned();
    add_arguments(&mut page, command.get_arguments().filter(|argument| argument.is_global_set()));
    add_children(&mut page, "photon", &command);
    if env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(PAGE, &page).unwrap();
    }
    let is_current = fs::read_to_string(PAGE).unwrap() == page;
    assert!(is_current, "{PAGE} is out of date; run this test with UPDATE_EXPECT=1");
}
