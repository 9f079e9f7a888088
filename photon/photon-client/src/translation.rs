//! Rewrites API errors in command-line terms: field names become options, and not-found errors point to the
//! matching `list` command. Also formats suggested commands so that they can be pasted into a shell.

use std::{collections::BTreeSet, sync::OnceLock};

use anyhow::{Context as _, Result};
pub use photon_runtime::advice::shell_quote;
use photon_runtime::advice::{ErrorDetail, reworded};
use tonic::{Response, Status};

static COMMAND_OPTIONS: OnceLock<BTreeSet<String>> = OnceLock::new();

/// Sets the options of the running command, such as `--mtu`. Errors then name no other option.
pub fn set_command_options(options: BTreeSet<String>) {
    COMMAND_OPTIONS.get_or_init(|| options);
}

/// Maps a service's API terms to its command-line terms.
#[derive(Debug)]
pub struct Translation {
    /// The service's subcommand of `photon`, such as `lb`.
    pub subcommand: &'static str,
    /// Each API field with the option or argument that sets it.
    pub fields: &'static [(&'static str, &'static str)],
    /// The entries of `fields` that an error about another field may mention, for example as a bound.
    pub referenced_fields: &'static [&'static str],
    /// Each kind of resource that can be missing, with the command that lists it.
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

    /// Rewrites an error status in command-line terms. Only its detail decides how, and never its wording.
    pub fn explain(&self, status: Status) -> Status {
        let detail = ErrorDetail::of(&status);
        if let Some(message) = self.translate_fields(&detail, status.message(), COMMAND_OPTIONS.get()) {
            return reworded(&status, message);
        }
        match self.list_hints.iter().find(|(kind, _)| *kind == detail.missing) {
            Some((_, list)) => reworded(&status, format!("{}; see {list}", status.message())),
            None => status,
        }
    }

    /// Starts the message of a validation error with the invalid field's option, if the command has that option.
    fn translate_fields(
        &self,
        detail: &ErrorDetail,
        message: &str,
        command_options: Option<&BTreeSet<String>>,
    ) -> Option<String> {
        let exists = |name: &str| {
            let option = name.split(' ').next().unwrap_or_default();
            !option.starts_with("--") || command_options.is_none_or(|options| options.contains(option))
        };
        let option_of = |field: &str| {
            let entry = self.fields.iter().find(|(name, option)| *name == field && exists(option));
            entry.map(|(_, option)| *option)
        };
        let option = option_of(detail.field_names().next_back()?)?;
        let mut description =
            message.strip_prefix(&format!("{}: ", detail.field)).unwrap_or(message).to_owned();
        for field in self.referenced_fields {
            description = description.replace(field, option_of(field).unwrap_or(field));
        }
        Some(format!("{option}: {description}"))
    }

    /// Formats a shell-quoted command line for this service, with `--project` if `project` is not empty.
    pub fn command(&self, project: &str, args: &[&str]) -> String {
        let project = if project.is_empty() { Vec::new() } else { vec!["--project", project] };
        let args = [&["photon", self.subcommand][..], args, &project[..]].concat();
        args.into_iter().map(shell_quote).collect::<Vec<_>>().join(" ")
    }
}

/// Returns `name`, or `id` if the resource has no name.
pub fn name_or_id(name: &str, id: &str) -> String {
    if name.is_empty() { id.to_owned() } else { name.to_owned() }
}

#[cfg(test)]
mod tests {
    use photon_runtime::advice::{invalid_field, not_found};

    use super::*;

    const TRANSLATION: Translation = Translation {
        subcommand: "lb",
        fields: &[("delay_ms", "--every"), ("timeout_ms", "--within"), ("protocol_port", "port")],
        referenced_fields: &["delay_ms"],
        list_hints: &[("pool", "photon lb pool list")],
    };

    fn explain(status: Status) -> String {
        TRANSLATION.explain(status).message().to_owned()
    }

    #[test]
    fn validation_errors_name_cli_options() {
        assert_eq!(
            explain(invalid_field("pools[0].timeout_ms", "9 is not accepted; accepted: 1 to delay_ms")),
            "--within: 9 is not accepted; accepted: 1 to --every"
        );
        assert_eq!(explain(invalid_field("protocol_port", "80 is taken")), "port: 80 is taken");
        assert_eq!(explain(invalid_field("weight", "300 is not accepted")), "weight: 300 is not accepted");
    }

    #[test]
    fn wording_decides_nothing() {
        let invalid = reworded(&invalid_field("pools[0].timeout_ms", "9"), "Nine is too long.");
        assert_eq!(explain(invalid), "--within: Nine is too long.");
        assert_eq!(explain(not_found("pool", "Unknown: wbe")), "Unknown: wbe; see photon lb pool list");

        for message in ["timeout_ms: 9 is not accepted", "there is no pool \"wbe\""] {
            assert_eq!(explain(Status::not_found(message)), message);
        }
    }

    #[test]
    fn only_options_of_the_running_command_are_named() {
        let detail = ErrorDetail::for_field("timeout_ms");
        let translate = |option: &str| {
            let options = BTreeSet::from([option.to_owned()]);
            TRANSLATION.translate_fields(&detail, "timeout_ms: above delay_ms", Some(&options))
        };

        assert_eq!(translate("--within").as_deref(), Some("--within: above delay_ms"));
        assert_eq!(translate("--every"), None);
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
