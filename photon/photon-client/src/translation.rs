//! Rewrites API errors in command-line terms: field names become options, and not-found errors point to the
//! matching `list` command. Also formats suggested commands so that they can be pasted into a shell.

use std::borrow::Cow;

use anyhow::{Context as _, Result};
use tonic::{Code, Response, Status};

/// Maps a service's API terms to its command-line terms.
#[derive(Debug)]
pub struct Translation {
    /// The service's subcommand of `photon`, such as `lb`.
    pub subcommand: &'static str,
    /// Each API field with the option or argument that sets it.
    pub fields: &'static [(&'static str, &'static str)],
    /// The entries of `fields` that an error about another field may mention, for example as a bound.
    pub referenced_fields: &'static [&'static str],
    /// The prefix of each not-found message, with the command that lists those resources.
    pub list_hints: &'static [(&'static str, &'static str)],
}

impl Translation {
    /// Returns the response's message. On failure, translates the status and adds `error_context` to it.
    pub fn check_response<T>(
        &self,
        response: Result<Response<T>, Status>,
        error_context: impl FnOnce() -> String,
    ) -> Result<T> {
        response.map(Response::into_inner).map_err(|status| self.explain(status)).with_context(error_context)
    }

    /// Rewrites an error status in command-line terms.
    pub fn explain(&self, status: Status) -> Status {
        let status = match self.translate_fields(status.message()) {
            Some(message) => Status::new(status.code(), message),
            None => status,
        };
        let matches_message = |(prefix, _): &&(&str, &str)| status.message().starts_with(prefix);
        match self.list_hints.iter().find(matches_message).filter(|_| status.code() == Code::NotFound) {
            Some((_, list)) => Status::not_found(format!("{}; see {list}", status.message())),
            None => status,
        }
    }

    /// Replaces field names with options in a validation error. Such an error starts with the field's path in
    /// the request: `pools[0].delay_ms: 50 is not accepted`.
    fn translate_fields(&self, message: &str) -> Option<String> {
        let (field_path, detail) = message.split_once(": ")?;
        let option = self.option(field_path.rsplit('.').next()?)?;
        let replacements =
            self.referenced_fields.iter().filter_map(|field| Some((*field, self.option(field)?)));
        let detail =
            replacements.fold(detail.to_owned(), |detail, (field, option)| detail.replace(field, option));
        Some(format!("{option}: {detail}"))
    }

    fn option(&self, field: &str) -> Option<&'static str> {
        self.fields.iter().find(|(name, _)| *name == field).map(|(_, option)| *option)
    }

    /// Formats a shell-quoted command line for this service, with `--project` if `project` is not empty.
    pub fn command(&self, project: &str, args: &[&str]) -> String {
        let project = if project.is_empty() { Vec::new() } else { vec!["--project", project] };
        let args = [&["photon", self.subcommand][..], args, &project[..]].concat();
        args.into_iter().map(shell_quote).collect::<Vec<_>>().join(" ")
    }
}

/// Quotes an argument for a shell if needed. Brackets are quoted because some shells treat them as globs.
pub fn shell_quote(arg: &str) -> Cow<'_, str> {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-_.:/".contains(character);
    if !arg.is_empty() && arg.chars().all(is_plain) {
        Cow::Borrowed(arg)
    } else {
        Cow::Owned(format!("'{}'", arg.replace('\'', r"'\''")))
    }
}

/// Returns `name`, or `id` if the resource has no name.
pub fn name_or_id(name: &str, id: &str) -> String {
    if name.is_empty() { id.to_owned() } else { name.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRANSLATION: Translation = Translation {
        subcommand: "lb",
        fields: &[("delay_ms", "--every"), ("timeout_ms", "--within"), ("protocol_port", "port")],
        referenced_fields: &["delay_ms"],
        list_hints: &[("there is no pool", "photon lb pool list")],
    };

    #[test]
    fn validation_errors_name_cli_options() {
        let translate =
            |message: &str| TRANSLATION.explain(Status::invalid_argument(message)).message().to_owned();
        assert_eq!(
            translate("pools[0].timeout_ms: 9 is not accepted; accepted: 1 to delay_ms, which is 5"),
            "--within: 9 is not accepted; accepted: 1 to --every, which is 5"
        );
        assert_eq!(
            translate("protocol_port: 80 is taken on all machines"),
            "port: 80 is taken on all machines"
        );
        assert_eq!(translate("weight: 300 is not accepted"), "weight: 300 is not accepted");
    }

    #[test]
    fn not_found_suggests_list_command() {
        let status = TRANSLATION.explain(Status::not_found("there is no pool \"wbe\" in the project"));
        assert_eq!(status.message(), "there is no pool \"wbe\" in the project; see photon lb pool list");
        let other = TRANSLATION.explain(Status::aborted("there is no pool any more"));
        assert_eq!((other.code(), other.message()), (Code::Aborted, "there is no pool any more"));
    }

    #[test]
    fn suggested_commands_are_shell_quoted() {
        assert_eq!(TRANSLATION.command("", &["show", "web"]), "photon lb show web");
        assert_eq!(
            TRANSLATION.command("shop", &["member", "remove", "Ada's", "[fd00::5]:80"]),
            r"photon lb member remove 'Ada'\''s' '[fd00::5]:80' --project shop"
        );
    }
}
