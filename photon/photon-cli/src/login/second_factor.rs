//! Completes a login that needs a one-time code, or the setup of an authenticator.

use std::time::Duration;

use anyhow::Result;
use photon_cluster::login::{
    CODE_REQUIRED, LogInRequest, NewSession, SETUP_REQUIRED, logins_client::LoginsClient,
};
use photon_runtime::advice::Reason;
use tonic::transport::Channel;

use super::{password, session::without_hint};
use crate::{connect::request, output::remark};

pub(crate) const RECOVERY_NOTE: &str =
    "Each of these recovery codes replaces the authenticator for one login. They are shown only once.";

pub(super) async fn log_in(
    client: &mut LoginsClient<Channel>,
    message: LogInRequest,
    timeout: Duration,
) -> Result<NewSession> {
    // An earlier release sends no reason.
    let has = |status: &tonic::Status, reason: Reason, prefix: &str| {
        reason.explains(status) || status.message().starts_with(prefix)
    };
    let code = match client.log_in(request(message.clone(), timeout)).await {
        Err(status) if has(&status, Reason::CodeRequired, CODE_REQUIRED) => read_code()?,
        Err(status) if has(&status, Reason::SetupRequired, SETUP_REQUIRED) => {
            remark("This user needs a second factor.");
            let setup = request(LogInRequest { begins_totp: true, ..message.clone() }, timeout);
            let setup = client.log_in(setup).await.map_err(without_hint)?.into_inner();
            read_first_code(&setup.totp_secret, &setup.totp_uri)?
        }
        response => return Ok(response.map_err(without_hint)?.into_inner()),
    };
    let response = client.log_in(request(LogInRequest { code, ..message }, timeout)).await;
    let session = response.map_err(without_hint)?.into_inner();
    if !session.recovery_codes.is_empty() {
        remark(&format!("{RECOVERY_NOTE}\n{}", session.recovery_codes.join("\n")));
    }
    Ok(session)
}

pub(crate) fn read_code() -> Result<String> {
    password::read_secret("One-time code or recovery code", "one-time code")
}

/// Shows a new secret, and reads the code that confirms it.
pub(crate) fn read_first_code(secret: &str, uri: &str) -> Result<String> {
    remark(&format!("Add the key {secret} to your authenticator, or open:\n{uri}"));
    password::read_secret("Code from the authenticator", "one-time code")
}
