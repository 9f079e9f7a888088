//! Stores second factors, and checks them during a login.
//!
//! Using a code is a conditional write, so that two voters cannot both accept it.

use metadata_store::{Entity, StoreError, Version};
use photon_join_proto::{
    cloud::{self, ListSecondFactorsResponse, TotpSecret},
    login::{CODE_REQUIRED, LogInRequest, SETUP_REQUIRED},
};
use photon_projects::{
    layout::control::{LOGIN_POLICY, SECOND_FACTORS},
    users::User,
};
use photon_runtime::advice::{ErrorDetail, Reason};
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{
    Identity, edit_status,
    limiter::Key,
    provider::internal,
    require_password_user, store_status,
    totp::{self, SecondFactor},
};

const ATTEMPTS_MAX: usize = 8;

#[derive(Debug, Default, Serialize, Deserialize)]
struct LoginPolicy {
    requires_totp: bool,
}

impl Entity for LoginPolicy {
    const KIND: &'static str = "LoginPolicy";
    const SCHEMA: u32 = 1;
}

/// How a login with the right password continues.
pub(super) enum NextStep {
    /// The codes are empty unless this login has set up the second factor.
    Session {
        recovery_codes: Vec<String>,
    },
    Setup(TotpSecret),
}

pub(super) fn key(user_id: &str) -> String {
    format!("{SECOND_FACTORS}{user_id}")
}

/// Clients of earlier releases recognize the error by the start of its message.
fn next_step_error(reason: Reason, message: String) -> Status {
    ErrorDetail::default().with_reason(reason).status(tonic::Code::FailedPrecondition, message)
}

impl Identity {
    pub(super) async fn check_second_factor(
        &self,
        user: &User,
        request: &LogInRequest,
    ) -> Result<NextStep, Status> {
        let factor = self.get::<SecondFactor>(&key(&user.id)).await?.unwrap_or_default();
        let has_code = !request.code.trim().is_empty();
        let mut recovery_codes = Vec::new();
        if factor.is_enabled {
            if !has_code {
                let message = format!("{CODE_REQUIRED}: give your authenticator's code, or a recovery code");
                return Err(next_step_error(Reason::CodeRequired, message));
            }
            self.redeem_code(user, &request.code).await?;
        } else if factor.is_required || self.is_totp_required_of_all().await? {
            if request.begins_totp && !has_code {
                return self.begin_totp(user).await.map(NextStep::Setup);
            }
            if !has_code || factor.sealed_secret.is_empty() {
                let message = format!("{SETUP_REQUIRED}: this user must set up an authenticator");
                return Err(next_step_error(Reason::SetupRequired, message));
            }
            recovery_codes = self.confirm_totp(user, &request.code).await?;
        }
        Ok(NextStep::Session { recovery_codes })
    }

    /// The caller must have verified the password.
    pub(crate) async fn begin_totp(&self, user: &User) -> Result<TotpSecret, Status> {
        let secret = totp::new_secret();
        let sealed = self.sealing_keys()?.seal(&key(&user.id), &secret).map_err(internal)?;
        let update = self.update_factor(user, |factor| {
            if factor.is_enabled {
                return Err(Status::failed_precondition("the user has a second factor; turn it off first"));
            }
            factor.sealed_secret.clone_from(&sealed);
            Ok(())
        });
        update.await?;
        Ok(TotpSecret { uri: totp::uri(&user.name, &secret), secret })
    }

    /// Turns the second factor on, and returns the recovery codes.
    pub(crate) async fn confirm_totp(&self, user: &User, code: &str) -> Result<Vec<String>, Status> {
        let recovery_codes = totp::new_recovery_codes();
        let update = self.update_factor(user, |factor| {
            if factor.is_enabled || factor.sealed_secret.is_empty() {
                return Err(Status::failed_precondition("no setup of a second factor is in progress"));
            }
            self.redeem_totp(user, factor, code)?;
            factor.enable(&recovery_codes);
            Ok(())
        });
        self.0.limiter.run(vec![Key::OneTimeCode(user.id.clone())], update).await?;
        Ok(recovery_codes)
    }

    /// Uses up a one-time code or a recovery code.
    pub(crate) async fn redeem_code(&self, user: &User, code: &str) -> Result<(), Status> {
        let update = self.update_factor(user, |factor| {
            if !factor.is_enabled {
                return Err(Status::failed_precondition("the user has no second factor"));
            }
            if factor.redeem_recovery_code(code) { Ok(()) } else { self.redeem_totp(user, factor, code) }
        });
        self.0.limiter.run(vec![Key::OneTimeCode(user.id.clone())], update).await
    }

    pub(crate) async fn remove_totp(&self, user: &User) -> Result<(), Status> {
        self.update_factor(user, |factor| {
            factor.clear();
            Ok(())
        })
        .await
    }

    /// Sets the rule for one user or for all. The sessions that now lack a second factor end, except for the
    /// one with the hash `kept_sha256`.
    pub(crate) async fn require_totp(
        &self,
        user: Option<User>,
        is_required: bool,
        kept_sha256: Option<&str>,
    ) -> Result<(), Status> {
        if is_required {
            user.iter().try_for_each(require_password_user)?;
            self.require_user_credentials("a second factor").await?;
        }
        let users = if let Some(user) = user {
            if !is_required && self.is_totp_required_of_all().await? {
                return Err(Status::failed_precondition(
                    "all users need a second factor; change that rule first",
                ));
            }
            let update = self.update_factor(&user, |factor| {
                factor.is_required = is_required;
                Ok(())
            });
            update.await?;
            vec![user]
        } else {
            self.put(LOGIN_POLICY.to_owned(), &LoginPolicy { requires_totp: is_required }).await?;
            let users = self.0.editor.users().await.map_err(edit_status)?;
            users.into_iter().filter(|user| user.oidc.is_none() && !user.sessions.is_empty()).collect()
        };
        for user in users.iter().filter(|_| is_required) {
            if !self.get::<SecondFactor>(&key(&user.id)).await?.unwrap_or_default().is_enabled {
                self.0.editor.note_password_change(&user.id, kept_sha256).await.map_err(edit_status)?;
            }
        }
        Ok(())
    }

    /// Lists one user's second factor, or all if `user_id` is empty.
    pub(crate) async fn second_factors(&self, user_id: &str) -> Result<ListSecondFactorsResponse, Status> {
        let records = match user_id {
            "" => self.0.store.stream_under(SECOND_FACTORS).try_collect().await,
            _ => self.0.store.get(&key(user_id), Version::ABSENT).await.map(Vec::from_iter),
        };
        let mut second_factors = Vec::new();
        for record in records.map_err(store_status)? {
            let factor: SecondFactor = record.decode().map_err(store_status)?;
            second_factors.push(cloud::SecondFactor {
                user_id: record.key[SECOND_FACTORS.len()..].to_owned(),
                is_enabled: factor.is_enabled,
                is_required: factor.is_required,
                recovery_codes_left: u32::try_from(factor.recovery_hashes.len()).unwrap_or_default(),
            });
        }
        Ok(ListSecondFactorsResponse {
            second_factors,
            is_required_of_all: self.is_totp_required_of_all().await?,
        })
    }

    async fn is_totp_required_of_all(&self) -> Result<bool, Status> {
        Ok(self.get::<LoginPolicy>(LOGIN_POLICY).await?.unwrap_or_default().requires_totp)
    }

    fn redeem_totp(&self, user: &User, factor: &mut SecondFactor, code: &str) -> Result<(), Status> {
        let secret = self.sealing_keys()?.open(&key(&user.id), &factor.sealed_secret).map_err(internal)?;
        if factor.redeem_totp(secret.expose(), code, photon_records::unix_ms() / 1_000) {
            return Ok(());
        }
        Err(Status::permission_denied(
            "the code is wrong or was used, or the authenticator's clock differs from the cloud's",
        ))
    }

    async fn update_factor(
        &self,
        user: &User,
        edit: impl Fn(&mut SecondFactor) -> Result<(), Status>,
    ) -> Result<(), Status> {
        let key = key(&user.id);
        for _attempt in 0..ATTEMPTS_MAX {
            let record = self.0.store.get(&key, Version::ABSENT).await.map_err(store_status)?;
            let version = record.as_ref().map_or(Version::ABSENT, |record| record.version);
            let factor = record.map(|record| record.decode()).transpose().map_err(store_status)?;
            let mut factor: SecondFactor = factor.unwrap_or_default();
            edit(&mut factor)?;
            let value = metadata_store::encode(&factor).map_err(store_status)?;
            match self.0.store.compare_and_set(&key, version, value).await {
                Err(StoreError::Conflict(_)) => {}
                result => return result.map(drop).map_err(store_status),
            }
        }
        Err(Status::aborted("the second factor is changing too often; try again"))
    }
}
