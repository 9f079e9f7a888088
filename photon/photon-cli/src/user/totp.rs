//! `photon user totp`: an authenticator as the second factor of a password.

use std::collections::HashSet;

use anyhow::Result;
use clap::Subcommand;
use photon_cluster::cloud::{
    BeginTotpRequest, Empty, RequireTotpRequest, TotpCodeRequest, UserRequest,
    second_factors_client::SecondFactorsClient,
};
use tonic::Code;

use super::{UserRow, Voter};
use crate::{
    login::{password, second_factor, session::without_hint},
    outcome::report,
    output::{Output, line, remark},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Set up an authenticator for your own logins, and print recovery codes once.
    Enable,
    /// Stop using your authenticator. Asks for its code or a recovery code.
    Disable,
    /// Make users set up an authenticator at their next login, and end their sessions until then.
    Require {
        /// User name or ID.
        #[arg(required_unless_present = "all")]
        user: Option<String>,
        /// All users with a password, including later ones.
        #[arg(long, conflicts_with = "user")]
        all: bool,
        /// Stop requiring it.
        #[arg(long)]
        off: bool,
    },
    /// Delete a user's second factor and recovery codes. Ends the user's sessions.
    Reset {
        /// User name or ID.
        user: String,
    },
}

pub(super) async fn run(voter: &Voter, command: Command, output: Output) -> Result<()> {
    let mut client = SecondFactorsClient::new(voter.channel.clone());
    match command {
        Command::Enable => {
            let message = BeginTotpRequest { password: password::read("Password")? };
            let totp = client.begin_totp(voter.request(message)).await.map_err(without_hint)?.into_inner();
            let message = TotpCodeRequest { code: second_factor::read_first_code(&totp.secret, &totp.uri)? };
            let response = client.confirm_totp(voter.request(message)).await.map_err(without_hint)?;
            let codes = response.into_inner().recovery_codes;
            remark(second_factor::RECOVERY_NOTE);
            match output {
                Output::Table => line(&codes.join("\n"))?,
                Output::Json => line(&format!("{:#}", serde_json::json!({ "recovery_codes": codes })))?,
            }
        }
        Command::Disable => {
            let message = TotpCodeRequest { code: second_factor::read_code()? };
            client.remove_totp(voter.request(message)).await.map_err(without_hint)?;
            report("removed your second factor")?;
        }
        Command::Require { user, all, off } => {
            let subject = user.as_deref().unwrap_or("all users with a password");
            let result =
                format!("a second factor is {} required of {subject}", if off { "no longer" } else { "now" });
            let message =
                RequireTotpRequest { user: user.unwrap_or_default(), all_users: all, is_required: !off };
            client.require_totp(voter.request(message)).await?;
            report(&result)?;
        }
        Command::Reset { user } => {
            client.reset_totp(voter.request(UserRequest { user: user.clone() })).await?;
            report(&format!("removed the second factor of {user}"))?;
        }
    }
    Ok(())
}

/// Adds the second factor to each user who has a password.
pub(super) async fn annotate(voter: &Voter, users: &mut [UserRow]) -> Result<()> {
    let mut client = SecondFactorsClient::new(voter.channel.clone());
    let list = match client.list_second_factors(voter.request(Empty {})).await {
        Err(status) if status.code() == Code::Unimplemented => return Ok(()),
        response => response?.into_inner(),
    };
    let factors = || list.second_factors.iter();
    let enabled: HashSet<_> =
        factors().filter(|factor| factor.is_enabled).map(|factor| &factor.user_id).collect();
    let required: HashSet<_> =
        factors().filter(|factor| factor.is_required).map(|factor| &factor.user_id).collect();
    for user in users.iter_mut().filter(|user| user.issuer.is_none()) {
        user.has_totp = Some(enabled.contains(&user.id));
        user.needs_totp = Some(list.is_required_of_all || required.contains(&user.id));
    }
    Ok(())
}
