//! The question before a removal, which names the project.
//!
//! A command that knows the consequences declares `--yes` and calls [`confirm`]. Any other removing command
//! gets the option here, and a question made from its description and arguments. A list of interruptions
//! precedes the question.

use std::{
    io::{IsTerminal as _, stderr, stdin},
    sync::OnceLock,
};

use clap::{Arg, ArgAction, Command};
use photon_client::{
    interruptions::{Announcer, Outage, Service},
    reporter::Reporter,
};
use photon_runtime::operator::{self, Misuse, NonInteractive};

use crate::{
    convention::verbs::{self, Effect},
    invocation::Invocation,
    selection,
};

const ADDED_YES: &str = "added_yes";
/// The commands that call [`ask_deferred`] once they have listed their interruptions.
const DEFERRING: [&str; 4] =
    ["dns record delete", "lb member remove", "net address-group remove", "net group disallow"];

static DEFERRED: OnceLock<String> = OnceLock::new();

pub(crate) fn is_interactive() -> bool {
    stdin().is_terminal() && stderr().is_terminal()
}

/// Like [`operator::confirm`], and names the project.
pub(crate) fn confirm(action: &str, yes: bool, non_interactive: NonInteractive) -> Result<(), Misuse> {
    if yes || !is_interactive() {
        return operator::confirm(action, yes, non_interactive);
    }
    operator::confirm(&with_project(action), yes, non_interactive)
}

/// Puts the project before a question, unless the command concerns the whole cloud.
pub(crate) fn with_project(question: &str) -> String {
    match selection::describe() {
        Some(project) => format!("[{project}] {question}"),
        None => question.to_owned(),
    }
}

pub(crate) fn add_yes_options(command: Command) -> Command {
    let removes = verbs::effect(command.get_name()) == Some(Effect::Removes);
    if removes && command.get_arguments().all(|arg| arg.get_long() != Some("yes")) {
        return command
            .arg(Arg::new(ADDED_YES).long("yes").action(ArgAction::SetTrue).help("Skip confirmation"));
    }
    command.mut_subcommands(add_yes_options)
}

/// Whether the command may ask a question.
pub(crate) fn is_expected(invocation: &Invocation<'_>) -> bool {
    let is_omitted = |id| invocation.argument(id).is_some() && !invocation.has(id);
    is_interactive() && (is_omitted("yes") || is_omitted(ADDED_YES))
}

/// Asks for a command that has no question of its own.
pub(crate) fn ask_for(invocation: &Invocation<'_>) -> Result<(), Misuse> {
    if invocation.argument(ADDED_YES).is_none() {
        return Ok(());
    }
    let about = invocation.command.get_about().map(ToString::to_string).unwrap_or_default();
    let summary = about.split(['.', ',']).next().unwrap_or_default();
    let mut subjects = invocation.positional_values();
    for option in invocation.command.get_opts().filter(|option| !option.is_global_set()) {
        if let Some((long, value)) = option.get_long().zip(invocation.value(option.get_id().as_str())) {
            subjects.push(format!("--{long} {value}"));
        }
    }
    let separator = if subjects.is_empty() { "" } else { ": " };
    let action = format!("{summary}{separator}{}.", subjects.join(" "));
    let yes = invocation.has(ADDED_YES);
    if !yes && DEFERRING.contains(&invocation.path.as_str()) {
        DEFERRED.get_or_init(|| action);
        return Ok(());
    }
    confirm(&action, yes, NonInteractive::Done)
}

/// Asks the question that [`ask_for`] has put off, if there is one.
pub(crate) fn ask_deferred() -> Result<(), Misuse> {
    DEFERRED.get().map_or(Ok(()), |action| confirm(action, false, NonInteractive::Done))
}

/// Prints what a call to FlashDNS will interrupt.
pub(crate) async fn announce_dns_call(announcer: &Announcer, method: &str, request: &impl prost::Message) {
    let calls = vec![Service::FlashDns.call(method, request)];
    let project = selection::project().unwrap_or_default();
    Box::pin(announcer.announce(vec![calls.into()], &project, &Reporter::Terminal)).await;
}

/// Prints the sites that serve a bucket.
pub(crate) async fn announce_bucket_deletion(announcer: &Announcer, name: &str) {
    let outage = Outage::deletion("bucket", name);
    let project = selection::project().unwrap_or_default();
    Box::pin(announcer.announce(vec![outage.into()], &project, &Reporter::Terminal)).await;
}
