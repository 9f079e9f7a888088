//! Checks the advice in the product's messages against the definitions of `photon`, `flaredb` and `chainfire`.
//! Each of them runs a [`Checker`] in a test. This crate is internal.
//!
//! # Rules
//! - Every suggested command parses. The checker reads all string literals outside tests, the word lists of
//!   `command(&[…])`, the help texts and the console's pages.
//! - An option that a command-line program names alone exists in every command that reaches the message.
//! - A server names an option only with its command, because it cannot know which client prints the message.
//!
//! The analysis knows names and no types. `exceptions.txt` lists its false alarms, each with a reason.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod commands;
mod console;
mod grammar;
mod items;
mod lexer;
mod options;
mod reach;
mod source;
mod suggestion;
#[cfg(test)]
mod tests;

use std::{ffi::OsString, fs, path::Path};

use clap::{ArgMatches, Command};

use crate::grammar::Grammar;

/// Relative to the workspace.
const EXCEPTIONS: &str = "common/photon-advice-check/exceptions.txt";

/// A rule that a program applies to its arguments after parsing them.
pub type Rule = fn(&Command, &ArgMatches, &[OsString]) -> Result<(), String>;

/// A piece of wrong advice.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    /// A file, relative to the workspace, or the command whose help has the advice.
    place: String,
    problem: String,
    /// The line, or for an option the chain of calls that leads to it.
    detail: String,
}

/// Checks the advice about one program.
#[derive(Debug)]
pub struct Checker {
    grammar: Grammar,
}

impl Checker {
    /// Creates a checker for the program with this definition.
    pub fn new(command: Command) -> Self {
        Self::with_rule(command, |_, _, _| Ok(()))
    }

    /// Like [`Self::new`]. Suggested commands must also pass `rule`.
    pub fn with_rule(command: Command, rule: Rule) -> Self {
        Self { grammar: Grammar::new(command, rule) }
    }

    /// Returns a line for each command in `message` that the program refuses.
    pub fn check_message(&mut self, message: &str) -> Vec<String> {
        commands::check_text(&mut self.grammar, message)
    }

    /// Returns a line for each piece of wrong advice in the workspace at `root`, and for each unused exception.
    pub fn check_workspace(&mut self, root: &Path) -> Vec<String> {
        let program = self.grammar.name();
        let files = source::load(root, &program);
        let sources: Vec<_> = files.iter().map(source::Source::new).collect();
        let mut findings = commands::check_sources(&mut self.grammar, &sources);
        findings.extend(commands::check_help(&mut self.grammar));
        findings.extend(options::check_help(&self.grammar));
        findings.extend(options::check_client(&self.grammar, &sources));
        if program == "photon" {
            findings.extend(options::check_servers(&self.grammar, &sources));
            findings.extend(console::check(&mut self.grammar, root));
        }
        findings.sort();
        findings.dedup_by(|a, b| a.place == b.place && a.problem == b.problem);
        apply_exceptions(&findings, &fs::read_to_string(root.join(EXCEPTIONS)).unwrap(), &program)
    }

    /// Fails the test if [`Self::check_workspace`] finds anything. Tests run in their package's directory.
    #[track_caller]
    pub fn assert_workspace(mut self) {
        let problems = self.check_workspace(Path::new("../.."));
        assert!(
            problems.is_empty(),
            "correct this advice, or list a false alarm in {EXCEPTIONS}:\n{}",
            problems.join("\n")
        );
    }
}

fn apply_exceptions(findings: &[Finding], exceptions: &str, program: &str) -> Vec<String> {
    let header = format!("[{program}]");
    let section = exceptions.lines().skip_while(|line| *line != header).skip(1);
    let entries = section.take_while(|line| !line.starts_with('[')).filter(|line| !line.starts_with('#'));
    let entries: Vec<_> = entries.filter_map(|line| line.split_once(": ")).collect();
    let covers = |(place, fragment): &(&str, &str), finding: &Finding| {
        finding.place == *place && (*fragment == "*" || finding.problem.contains(fragment))
    };

    let mut lines = Vec::new();
    for finding in findings {
        if !entries.iter().any(|entry| covers(entry, finding)) {
            lines.push(format!("{}: {} ({})", finding.place, finding.problem, finding.detail));
        }
    }
    for entry in &entries {
        if !findings.iter().any(|finding| covers(entry, finding)) {
            lines.push(format!("remove the unused exception {}: {}", entry.0, entry.1));
        }
    }
    lines
}
