//! Checks the options that messages name without a command.

use std::collections::HashSet;

use clap::Command;

use crate::{
    Finding,
    grammar::{Grammar, all_commands, has_option, help_texts},
    items::Items,
    lexer::{Token, leaves},
    reach::{self, is_prose, subcommand_at},
    source::{Source, clients_of},
    suggestion,
};

/// Returns the options of `text` that are not global, and belong to none of the commands that it names.
fn unexplained_options<'t>(grammar: &Grammar, text: &'t str) -> Vec<&'t str> {
    let mut options = suggestion::lone_options(text);
    options.retain(|option| !has_option(grammar.root(), option));
    if !options.is_empty() {
        for suggestion in suggestion::find(&grammar.name(), text) {
            let command = grammar.subcommand(&suggestion.args);
            options.retain(|option| !has_option(command, option));
        }
    }
    options
}

/// An option in a help text must exist in the command, or for a group in one of its commands.
pub(crate) fn check_help(grammar: &Grammar) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, command) in all_commands(grammar.root()) {
        for text in help_texts(&path, command) {
            for option in unexplained_options(grammar, &text) {
                if !all_commands(command).iter().any(|(_, command)| has_option(command, option)) {
                    let problem = format!("--{option} is not an option of this command");
                    findings.push(Finding { place: path.clone(), problem, detail: "help".to_owned() });
                }
            }
        }
    }
    findings
}

/// An option in the program's own messages must exist in every command that reaches the message.
pub(crate) fn check_client(grammar: &Grammar, sources: &[Source<'_>]) -> Vec<Finding> {
    let root = grammar.root();
    let program = root.get_name();
    let items = Items::new(sources.iter().filter(|source| clients_of(source.path).contains(&program)));
    let help: HashSet<_> =
        all_commands(root).iter().flat_map(|(path, command)| help_texts(path, command)).collect();
    let mut findings = Vec::new();
    for message in reach::find_messages(root, &items) {
        let is_shared = clients_of(message.path).len() > 1;
        let mut report = |problem, detail: &str| {
            findings.push(Finding { place: message.path.to_owned(), problem, detail: detail.to_owned() });
        };
        for option in unexplained_options(grammar, message.text) {
            if message.commands.is_empty() && !is_shared && !help.contains(message.text) {
                report(format!("no command was found that prints --{option}"), message.text);
            }
            for (path, chain) in &message.commands {
                for (suffix, command) in all_commands(subcommand_at(root, path)) {
                    if is_runnable(command) && !has_option(command, option) {
                        let words = [program].into_iter().chain(path.iter().map(String::as_str));
                        let words: Vec<_> = words.chain(suffix.split(' ').skip(1)).collect();
                        report(format!("--{option} is not an option of `{}`", words.join(" ")), chain);
                    }
                }
            }
        }
    }
    findings
}

fn is_runnable(command: &Command) -> bool {
    !command.is_subcommand_required_set()
}

/// A message outside the command-line programs must name the command of each option.
pub(crate) fn check_servers(grammar: &Grammar, sources: &[Source<'_>]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for source in sources.iter().filter(|source| clients_of(source.path).is_empty()) {
        for token in leaves(&source.tokens) {
            let Token::Text(text, offset) = token else { continue };
            for option in unexplained_options(grammar, text).into_iter().filter(|_| is_prose(text)) {
                findings.push(Finding {
                    place: source.path.to_owned(),
                    problem: format!(
                        "--{option} needs its command, because any client may print the message"
                    ),
                    detail: source.describe_line(*offset),
                });
            }
        }
    }
    findings
}
