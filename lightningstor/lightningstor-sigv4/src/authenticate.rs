//! Parses a request's signature from its `Authorization` header or its presigned URL.

use time::{Duration, OffsetDateTime};

use crate::{
    AuthError, AuthType, Body, Claim, Digest, Endpoint, Fault, Payload, Request,
    claim::{ALGORITHM, SignatureParams},
    payload,
    query::Query,
    scope::parse_credential,
    signed_headers::SignedHeaders,
    timestamp,
};

/// The maximum clock skew, which also bounds how long a request can be replayed.
pub(crate) const SKEW_MAX: Duration = Duration::minutes(15);

/// The maximum lifetime of a presigned URL or a signed form.
pub(crate) const LIFETIME_MAX: Duration = Duration::days(7);

/// The sender of a request.
#[derive(Debug)]
pub enum Caller {
    /// The request is unsigned, so only the bucket's own permissions can grant access. The [`Body`] decodes
    /// its payload.
    Anonymous(Payload, Body),
    /// The request has a signature, which has not been verified yet.
    Signed(Box<Claim>),
}

/// Parses a request's credentials. Everything except the signature itself is checked here, so that an invalid
/// request costs no key lookup.
///
/// # Errors
/// If the credentials are malformed or expired, or a required header is missing, invalid or unsigned.
pub fn authenticate(
    request: &Request<'_>,
    endpoint: &Endpoint,
    now: OffsetDateTime,
) -> Result<Caller, AuthError> {
    match parse_claim(request, None, endpoint, now)? {
        Some(claim) => Ok(Caller::Signed(Box::new(claim))),
        None => anonymous(request),
    }
}

/// Like [`authenticate()`], for services other than S3. Their clients sign the payload's SHA-256 without
/// sending it in a header, so the caller must pass the whole payload, which needs no further check. Returns
/// `None` if the request is unsigned.
///
/// # Errors
/// As for [`authenticate()`].
pub fn authenticate_whole(
    request: &Request<'_>,
    payload: &[u8],
    endpoint: &Endpoint,
    now: OffsetDateTime,
) -> Result<Option<Claim>, AuthError> {
    parse_claim(request, Some(&Digest::of(payload).to_string()), endpoint, now)
}

/// If `payload_hash` is set, it takes the place of the `x-amz-content-sha256` header.
fn parse_claim(
    request: &Request<'_>,
    payload_hash: Option<&str>,
    endpoint: &Endpoint,
    now: OffsetDateTime,
) -> Result<Option<Claim>, AuthError> {
    let query = Query::parse(request.query)?;
    match (request.single_value("authorization")?, query.has_signature()) {
        (Some(_), true) => Err(AuthError::TwoWays),
        (Some(authorization), false) => {
            claim_from_header(request, (&query, payload_hash), authorization, endpoint, now).map(Some)
        }
        (None, true) => claim_from_query(request, (&query, payload_hash), endpoint, now).map(Some),
        (None, false) => Ok(None),
    }
}

fn anonymous(request: &Request<'_>) -> Result<Caller, AuthError> {
    let payload = Payload::without_seed(request)?;
    let body = Body::new(&payload, None);
    Ok(Caller::Anonymous(payload, body))
}

fn claim_from_header(
    request: &Request<'_>,
    (query, payload_hash): (&Query, Option<&str>),
    authorization: &str,
    endpoint: &Endpoint,
    now: OffsetDateTime,
) -> Result<Claim, AuthError> {
    let parts = parse_authorization(authorization)?;
    let signed_at = signing_time(request, parts.signed_headers)?;
    if (now - signed_at).abs() > SKEW_MAX {
        return Err(AuthError::Skewed { signed_at, now });
    }
    let params = parts.into_params(request, endpoint, signed_at)?;
    params.signed_headers.check_coverage(request)?;
    let declared = match payload_hash {
        Some(payload_hash) => payload_hash,
        None => request.single_value(payload::HEADER)?.unwrap_or_default(),
    };
    Claim::new(request, query, params, declared, Payload::parse(declared, request)?)
}

/// The three parts of an `Authorization` header.
pub(crate) struct Parts<'a> {
    credential: &'a str,
    signed_headers: SignedHeaders<'a>,
    signature: Digest,
}

impl<'a> Parts<'a> {
    pub(crate) fn into_params(
        self,
        request: &Request<'_>,
        endpoint: &Endpoint,
        signed_at: OffsetDateTime,
    ) -> Result<SignatureParams<'a>, AuthError> {
        let Self { credential, signed_headers, signature } = self;
        let (access_key, scope) =
            parse_credential(credential, endpoint, signed_at).map_err(malformed_header)?;
        let session_token = request.single_value("x-amz-security-token")?.map(str::to_owned);
        let auth_type = AuthType::Header;
        Ok(SignatureParams {
            auth_type,
            access_key,
            scope,
            signed_at,
            signed_headers,
            signature,
            session_token,
        })
    }
}

fn malformed_header(fault: Fault) -> AuthError {
    AuthError::Malformed { auth: AuthType::Header, fault }
}

fn malformed_query(fault: Fault) -> AuthError {
    AuthError::Malformed { auth: AuthType::Link, fault }
}

/// Parses `AWS4-HMAC-SHA256 Credential=…, SignedHeaders=…, Signature=…`. The spaces after the commas are
/// optional.
pub(crate) fn parse_authorization(text: &str) -> Result<Parts<'_>, AuthError> {
    let (algorithm, rest) = text.split_once(' ').unwrap_or((text, ""));
    if algorithm != ALGORITHM {
        return Err(AuthError::Algorithm { found: algorithm.to_owned() });
    }
    let names = ["Credential", "SignedHeaders", "Signature"];
    let mut values = [None; 3];
    for part in rest.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        let index = names.iter().position(|known| *known == name);
        let index = index.ok_or_else(|| malformed_header(Fault::Part { found: part.to_owned() }))?;
        if values[index].replace(value).is_some() {
            return Err(malformed_header(Fault::Repeated(names[index])));
        }
    }
    let required = |index: usize| values[index].ok_or_else(|| malformed_header(Fault::Missing(names[index])));
    Ok(Parts {
        credential: required(0)?,
        signed_headers: SignedHeaders::parse(required(1)?).map_err(malformed_header)?,
        signature: Digest::parse(required(2)?).ok_or_else(|| malformed_header(Fault::Signature))?,
    })
}

/// The signing time from `x-amz-date`, or else from `Date`, which must then be signed.
fn signing_time(request: &Request<'_>, signed: SignedHeaders<'_>) -> Result<OffsetDateTime, AuthError> {
    if let Some(date) = request.single_value("x-amz-date")? {
        return timestamp::parse(date).ok_or(AuthError::NoDate);
    }
    let date = request.single_value("date")?.and_then(timestamp::parse_http).ok_or(AuthError::NoDate)?;
    if signed.contains("date") {
        Ok(date)
    } else {
        Err(AuthError::Unsigned { names: vec!["date".to_owned()] })
    }
}

fn claim_from_query(
    request: &Request<'_>,
    (query, payload_hash): (&Query, Option<&str>),
    endpoint: &Endpoint,
    now: OffsetDateTime,
) -> Result<Claim, AuthError> {
    if query.lacks_v4_parameters() {
        return Err(AuthError::Algorithm { found: "AWSAccessKeyId".to_owned() });
    }
    let algorithm = query.required("X-Amz-Algorithm").map_err(malformed_query)?;
    if algorithm != ALGORITHM {
        return Err(AuthError::Algorithm { found: algorithm });
    }
    let signed_headers = query.required("X-Amz-SignedHeaders").map_err(malformed_query)?;
    let params = parse_presigned_params(query, &signed_headers, endpoint).map_err(malformed_query)?;
    check_url_expiry(query, params.signed_at, now)?;
    params.signed_headers.check_coverage(request)?;
    // A presigned URL may carry this header in its query.
    let in_query = query.single_value("X-Amz-Content-Sha256").map_err(malformed_query)?;
    let sent_hash = request.single_value(payload::HEADER)?.or(in_query.as_deref());
    let declared = payload_hash.or(sent_hash).unwrap_or(payload::UNSIGNED);
    Claim::new(request, query, params, declared, Payload::parse(declared, request)?)
}

/// Parses the signature parameters of a presigned URL.
pub(crate) fn parse_presigned_params<'a>(
    query: &Query,
    signed_headers: &'a str,
    endpoint: &Endpoint,
) -> Result<SignatureParams<'a>, Fault> {
    let date = query.required("X-Amz-Date")?;
    let signed_at = timestamp::parse(&date).ok_or(Fault::Time { found: date })?;
    let (access_key, scope) = parse_credential(&query.required("X-Amz-Credential")?, endpoint, signed_at)?;
    Ok(SignatureParams {
        auth_type: AuthType::Link,
        access_key,
        scope,
        signed_at,
        signed_headers: SignedHeaders::parse(signed_headers)?,
        signature: Digest::parse(&query.required("X-Amz-Signature")?).ok_or(Fault::Signature)?,
        session_token: query.single_value("X-Amz-Security-Token")?,
    })
}

fn check_url_expiry(query: &Query, signed_at: OffsetDateTime, now: OffsetDateTime) -> Result<(), AuthError> {
    let found = query.required("X-Amz-Expires").map_err(malformed_query)?;
    let lifetime = parse_lifetime(&found).ok_or_else(|| malformed_query(Fault::Expires { found }))?;
    check_validity_period(signed_at, lifetime, now)
}

/// Parses `X-Amz-Expires`: whole seconds, from one second to seven days.
fn parse_lifetime(text: &str) -> Option<Duration> {
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    let lifetime = text.parse().ok().filter(|_| is_digits).map(Duration::seconds)?;
    (lifetime.is_positive() && lifetime <= LIFETIME_MAX).then_some(lifetime)
}

/// Checks that a signature has not expired, and is not dated further in the future than the allowed skew.
pub(crate) fn check_validity_period(
    signed_at: OffsetDateTime,
    lifetime: Duration,
    now: OffsetDateTime,
) -> Result<(), AuthError> {
    let age = now - signed_at;
    if age < -SKEW_MAX {
        return Err(AuthError::NotYet { at: signed_at });
    }
    if age > lifetime { Err(AuthError::Expired { at: signed_at.saturating_add(lifetime) }) } else { Ok(()) }
}
