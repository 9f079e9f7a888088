//! Exit codes and hints for errors of `photon`. All CLIs share the format ([`photon_runtime::operator`]).

use std::process::ExitCode;

use flaredb_client::commands::Failure;
use photon_client::failure::{exit_code, find_cause};
pub(crate) use photon_runtime::operator::{Misuse, usage};
use photon_runtime::{
    advice::{ErrorDetail, FixKind, reworded, shell_quote},
    operator::Exit,
};
use tonic::{Code, Status};

use crate::selection::{self, hint};

/// Some processes are not ready. Returned after the status table is printed, and exits with code 5.
#[derive(Debug, thiserror::Error)]
#[error("{not_ready} of {total} processes are not ready")]
pub(crate) struct Unhealthy {
    pub(crate) not_ready: usize,
    pub(crate) total: usize,
}

/// A program, such as one in a guest, exited with this code. `photon` exits with the same code and prints nothing more.
#[derive(Debug, thiserror::Error)]
#[error("it exited with {0}")]
pub(crate) struct ProgramExit(pub(crate) i32);

/// Prints the whole chain of an error with what to do next, and picks the exit code.
pub(crate) fn report(error: &anyhow::Error, is_dns_command: bool) -> ExitCode {
    if let Some(ProgramExit(code)) = find_cause(error) {
        return u8::try_from(*code).unwrap_or(u8::MAX).into();
    }
    let exit = match find_cause::<Failure>(error) {
        Some(failure) => failure.exit(),
        None if find_cause::<Unhealthy>(error).is_some() => Exit::Unavailable,
        None => exit_code(error),
    };
    let next = suggest_fix(error).or_else(|| next_step(error, is_dns_command).map(hint::qualify));
    let qualified = selection::project().and_then(|_| qualify(error));
    photon_runtime::operator::report(qualified.as_ref().unwrap_or(error).as_ref(), next.as_deref(), exit)
}

/// Copies an error's chain, with the selected project in each suggested command.
fn qualify(error: &anyhow::Error) -> Option<anyhow::Error> {
    let mut copy: Option<anyhow::Error> = None;
    for cause in error.chain().rev() {
        let status = cause.downcast_ref::<Status>();
        let text = status.map_or_else(|| cause.to_string(), |status| status.message().to_owned());
        let message = hint::qualify(&text);
        copy = Some(match (status, copy) {
            // A clone keeps the transport error, from which the status is described.
            (Some(status), _) if message == text => status.clone().into(),
            (Some(status), _) => reworded(status, message).into(),
            (None, Some(source)) => source.context(message),
            (None, None) => anyhow::Error::msg(message),
        });
    }
    copy
}

/// Formats the error's fix, for the kinds whose command the server's message does not have.
fn suggest_fix(error: &anyhow::Error) -> Option<String> {
    let fix = ErrorDetail::of(find_cause(error)?).fix?;
    let purpose = match fix.known_kind()? {
        FixKind::DeletePolicy => "change or delete the policy",
        FixKind::DeleteAccessRule => "change or delete the access rule",
        FixKind::SetPool | FixKind::SetCertificate => "give the listener another one",
        FixKind::RemoveSniCertificate => "remove it from the listener",
        FixKind::SetSecurityGroup => "give the port another one",
        FixKind::CreateSubnet => "for more addresses",
        FixKind::CreateGateway => "a floating IP needs a router",
        _ => return None,
    };
    // The arguments are users' text, in which `hint::qualify` could find further commands.
    let project = match hint::project().as_str() {
        "" => String::new(),
        name => format!(" --project {}", shell_quote(name)),
    };
    Some(format!("{purpose}: {fix}{project}"))
}

/// The context of an error after a command has waited for a guest in vain.
#[derive(Debug)]
pub(crate) struct GuestSilent {
    pub(crate) wait_s: u16,
}

impl std::fmt::Display for GuestSilent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the guest did not answer within {} s", self.wait_s)
    }
}

fn next_step(error: &anyhow::Error, is_dns_command: bool) -> Option<&'static str> {
    let status = find_cause::<Status>(error)?;
    Some(match status.code() {
        Code::Unauthenticated if crate::login::session::is_in_use() => {
            "your session has ended; log in again: photon login --user NAME, or photon login --oidc"
        }
        Code::PermissionDenied if crate::login::session::is_in_use() => "see your roles: photon whoami",
        Code::Unauthenticated => "check the token of your context: photon context show",
        Code::PermissionDenied => {
            "ask an operator with the admin role, or use another context: photon context use NAME"
        }
        Code::Unavailable if error.is::<GuestSilent>() => {
            "see whether it is still booting: photon vm logs INSTANCE; to give it more time: photon vm ssh INSTANCE --wait 10m"
        }
        Code::Unavailable => "see which process is not ready and why: photon status",
        Code::DeadlineExceeded | Code::Cancelled => {
            "the change may or may not have happened: check before you retry"
        }
        Code::Unknown => "the outcome is unknown: check before you retry",
        // Only `Aborted` means a concurrent change. Other conflicts carry their own advice.
        Code::Aborted => "it was changed concurrently: show it again, then decide",
        Code::NotFound if ErrorDetail::of(status).missing == "project" => selection::origin()?,
        // Some errors already name the `photon` command to run.
        Code::NotFound if is_dns_command && !status.message().contains("photon ") => {
            "list them with: photon dns zone list"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;
    use photon_runtime::advice::Fix;

    use super::*;

    fn wrap_status(status: Status) -> anyhow::Error {
        Err::<(), _>(status).context("zone example.org. was not created").unwrap_err()
    }

    #[test]
    fn fix_is_suggested_whatever_the_wording() {
        let suggestion = |fix: Fix| {
            let status = ErrorDetail::default().with_fix(fix).status(Code::FailedPrecondition, "reworded");
            suggest_fix(&wrap_status(status))
        };

        assert_eq!(
            suggestion(FixKind::SetPool.fix().with("listener", "Ada's")).as_deref(),
            Some(r"give the listener another one: photon lb listener update 'Ada'\''s' --pool POOL")
        );
        assert_eq!(suggestion(Fix::from_parts("from_a_later_release".to_owned(), [])), None);
    }

    #[test]
    fn concurrency_hint_only_for_aborted() {
        let next = |status| next_step(&wrap_status(status), false);
        assert_eq!(next(Status::failed_precondition("www.example.org. A exists already")), None);
        let conflict_hint = next(Status::aborted("expected version 3, found 4"));
        assert!(conflict_hint.is_some_and(|next| next.starts_with("it was changed concurrently")));
    }

    #[test]
    fn dns_hint_is_omitted_for_other_services() {
        let next = |message: &str| next_step(&wrap_status(Status::not_found(message)), true);
        assert!(next("example.org.: does not exist").is_some_and(|next| next.contains("dns")));
        assert_eq!(next("there is no disk \"7\"; `photon storage disk list` shows all"), None);
        assert_eq!(next_step(&wrap_status(Status::not_found("there is no key")), false), None);
    }
}
