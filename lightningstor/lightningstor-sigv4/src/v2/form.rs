//! POST forms. As in Version 4, the signature covers a policy, which must cover every field.

use std::{fmt, ops::RangeInclusive};

use time::OffsetDateTime;

use super::{ACCESS_KEY, Credentials, Key, SIGNATURE, V2Error, check_expiry};
use crate::{
    AuthError, AuthType, Form, Request,
    form::{SIGNATURE_FIELDS, SIGNATURE_FIELDS_V2, check_request},
    policy,
    signed_headers::SignedHeaders,
};

/// A form's parsed but unverified signature.
pub struct FormClaim<'a> {
    form: Form<'a>,
    credentials: Credentials,
    session_token: Option<&'a str>,
    policy: &'a str,
    now: OffsetDateTime,
}

/// A form that meets its signed policy.
#[derive(Debug)]
#[non_exhaustive]
pub struct VerifiedForm {
    /// The allowed file sizes, which the caller must enforce while it reads the file.
    pub size_range: RangeInclusive<u64>,
    /// Seven days before the expiry. It stands in for the signing time.
    pub valid_from: OffsetDateTime,
}

/// Whether a form has a field of a Version 2 signature.
pub fn is_form(form: Form<'_>) -> bool {
    form.has_any(&SIGNATURE_FIELDS_V2)
}

/// Parses a form's credentials.
///
/// # Errors
/// As for [`crate::authenticate_form`], and if the form also has a field of a Version 4 signature.
pub fn authenticate_form<'a>(
    request: &Request<'_>,
    form: Form<'a>,
    now: OffsetDateTime,
) -> Result<FormClaim<'a>, V2Error> {
    check_request(request, form)?;
    if form.has_any(&SIGNATURE_FIELDS) {
        return Err(AuthError::TwoWays.into());
    }
    // The policy fixes the bucket, so `Host` counts as signed.
    SignedHeaders::new("host").check_coverage(request)?;
    let malformed = |fault| AuthError::Malformed { auth: AuthType::Form, fault };
    let field = |name| form.single_value(name).map_err(malformed);
    Ok(FormClaim {
        form,
        credentials: Credentials::parse(field(ACCESS_KEY)?, field(SIGNATURE)?)?,
        session_token: form.session_token().map_err(malformed)?,
        policy: field("policy")?,
        now,
    })
}

impl FormClaim<'_> {
    /// The ID of the access key that the form claims to be signed with.
    pub fn access_key(&self) -> &str {
        &self.credentials.access_key
    }

    /// See [`Claim::session_token`](crate::Claim::session_token).
    pub fn session_token(&self) -> Option<&str> {
        self.session_token
    }

    /// Verifies the signature, then checks the form against its policy.
    ///
    /// # Errors
    /// [`V2Error::Signature`], [`V2Error::Lifetime`] or [`AuthError::Policy`].
    pub fn verify(&self, key: &Key) -> Result<VerifiedForm, V2Error> {
        self.credentials.verify(key, self.policy)?;
        let limits = policy::check(self.policy, self.form, self.now).map_err(AuthError::from)?;
        let valid_from = check_expiry(limits.expires_at, self.now)?;
        Ok(VerifiedForm { size_range: limits.size_range, valid_from })
    }
}

/// Omits the session token and the policy, which may contain encryption keys.
impl fmt::Debug for FormClaim<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FormClaim").field("credentials", &self.credentials).finish_non_exhaustive()
    }
}
