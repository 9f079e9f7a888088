//! Authenticates HTML form uploads. The signature covers a policy that restricts the form's contents
//! ("Browser-based uploads using POST" in the S3 API reference).

use std::{fmt, ops::RangeInclusive};

use time::OffsetDateTime;

use crate::{
    AuthError, AuthType, Digest, Endpoint, Fault, Mismatch, Request, Scope, SigningKey,
    authenticate::{LIFETIME_MAX, check_validity_period},
    claim::ALGORITHM,
    policy,
    scope::parse_credential,
    signed_headers::SignedHeaders,
    timestamp,
};

/// The maximum total size of the field names and values before the file. The form parser should stop at this
/// limit too.
pub const FORM_BYTES_MAX: usize = 20 * 1024;

/// A form's signature fields, other than the policy.
pub(crate) const SIGNATURE_FIELDS: [&str; 4] =
    ["x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-signature"];

/// The signature fields of Signature Version 2.
pub(crate) const SIGNATURE_FIELDS_V2: [&str; 2] = ["awsaccesskeyid", "signature"];

/// A received POST form.
#[derive(Clone, Copy)]
pub struct Form<'a> {
    /// The bucket that the request is for.
    pub bucket: &'a str,
    /// The names and values of the fields before the file, with `${filename}` substituted. Fields after the
    /// file are not included.
    pub fields: &'a [(&'a str, &'a str)],
}

impl<'a> Form<'a> {
    /// All values of a field. The name is case-insensitive.
    pub(crate) fn values(self, name: &str) -> impl Iterator<Item = &'a str> {
        self.fields.iter().filter(move |(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
    }

    pub(crate) fn single_value(self, name: &'static str) -> Result<&'a str, Fault> {
        let mut values = self.values(name);
        let value = values.next().ok_or(Fault::Missing(name))?;
        if values.next().is_some() { Err(Fault::Repeated(name)) } else { Ok(value) }
    }

    pub(crate) fn session_token(self) -> Result<Option<&'a str>, Fault> {
        let name = "x-amz-security-token";
        self.has_any(&[name]).then(|| self.single_value(name)).transpose()
    }

    pub(crate) fn has_any(self, names: &[&str]) -> bool {
        names.iter().any(|name| self.values(name).next().is_some())
    }
}

/// Omits the field values, which may include encryption keys.
impl fmt::Debug for Form<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Form").field("bucket", &self.bucket).finish_non_exhaustive()
    }
}

/// A form's parsed but unverified signature.
#[derive(Debug)]
pub struct FormClaim<'a> {
    form: Form<'a>,
    access_key: String,
    scope: Scope,
    session_token: Option<&'a str>,
    signed_at: OffsetDateTime,
    now: OffsetDateTime,
    policy: &'a str,
    signature: Digest,
}

/// Parses a form's credentials. Returns `None` if the form is unsigned, in which case only the bucket's own
/// permissions can grant access.
///
/// The fields alone define the upload. Headers and query parameters may not add to them.
///
/// # Errors
/// If the fields are too large, the credentials are malformed or expired, or the request has a query, an
/// `Authorization` header or a header that would need signing.
pub fn authenticate_form<'a>(
    request: &Request<'_>,
    form: Form<'a>,
    endpoint: &Endpoint,
    now: OffsetDateTime,
) -> Result<Option<FormClaim<'a>>, AuthError> {
    check_request(request, form)?;
    if form.has_any(&SIGNATURE_FIELDS_V2) {
        return Err(AuthError::Algorithm { found: "AWSAccessKeyId".to_owned() });
    }
    if !form.has_any(&SIGNATURE_FIELDS) {
        return Ok(None);
    }
    // Treat `Host` as signed: signing it serves to fix the bucket, and the policy already does that.
    SignedHeaders::new("host").check_coverage(request)?;
    let malformed = |fault| AuthError::Malformed { auth: AuthType::Form, fault };
    let algorithm = form.single_value("x-amz-algorithm").map_err(malformed)?;
    if algorithm != ALGORITHM {
        return Err(AuthError::Algorithm { found: algorithm.to_owned() });
    }
    let claim = parse_claim(form, endpoint, now).map_err(malformed)?;
    check_validity_period(claim.signed_at, LIFETIME_MAX, now)?;
    Ok(Some(claim))
}

/// The checks that apply to every form, whatever its signature.
pub(crate) fn check_request(request: &Request<'_>, form: Form<'_>) -> Result<(), AuthError> {
    let found = form.fields.iter().map(|(name, value)| name.len() + value.len()).sum();
    if found > FORM_BYTES_MAX {
        return Err(AuthError::FormSize { found });
    }
    if request.values("authorization").next().is_some() {
        return Err(AuthError::TwoWays);
    }
    // A POST with a query is a different operation.
    if !request.query.is_empty() {
        return Err(AuthError::FormQuery);
    }
    Ok(())
}

fn parse_claim<'a>(form: Form<'a>, endpoint: &Endpoint, now: OffsetDateTime) -> Result<FormClaim<'a>, Fault> {
    let date = form.single_value("x-amz-date")?;
    let signed_at = timestamp::parse(date).ok_or_else(|| Fault::Time { found: date.to_owned() })?;
    let (access_key, scope) = parse_credential(form.single_value("x-amz-credential")?, endpoint, signed_at)?;
    let signature = Digest::parse(form.single_value("x-amz-signature")?).ok_or(Fault::Signature)?;
    let session_token = form.session_token()?;
    let policy = form.single_value("policy")?;
    Ok(FormClaim { form, access_key, scope, session_token, signed_at, now, policy, signature })
}

impl FormClaim<'_> {
    /// The ID of the access key that the form claims to be signed with.
    pub fn access_key(&self) -> &str {
        &self.access_key
    }

    /// The scope for deriving the signing key.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// See [`Claim::session_token`](crate::Claim::session_token).
    pub fn session_token(&self) -> Option<&str> {
        self.session_token
    }

    /// The signing time, by the signer's clock.
    pub fn signed_at(&self) -> OffsetDateTime {
        self.signed_at
    }

    /// Verifies the signature, then checks the form against its policy. Returns the allowed file size range,
    /// which the caller must enforce while it reads the file.
    ///
    /// # Errors
    /// [`AuthError::Signature`] or [`AuthError::Policy`].
    pub fn verify(&self, key: &SigningKey) -> Result<RangeInclusive<u64>, AuthError> {
        if !key.verify(self.policy, &self.signature) {
            let mismatch =
                Mismatch { string_to_sign: self.policy.to_owned(), canonical_request: String::new() };
            return Err(AuthError::Signature(Box::new(mismatch)));
        }
        Ok(policy::check(self.policy, self.form, self.now)?.size_range)
    }
}
