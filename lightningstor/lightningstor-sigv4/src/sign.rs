//! The client side: signs requests and presigns URLs.

use std::fmt;

use time::OffsetDateTime;

use crate::{
    AuthError, AuthType, Endpoint, Fault, Request, Scope, SigningKey,
    authenticate::LIFETIME_MAX,
    canonical,
    claim::{ALGORITHM, string_to_sign},
    payload,
    query::Query,
    signed_headers::SignedHeaders,
    timestamp, uri,
};

/// The credentials, endpoint and time for signing a request.
#[derive(Clone, Copy)]
pub struct Signer<'a> {
    /// The access key ID.
    pub access_key: &'a str,
    /// The secret access key.
    pub secret_key: &'a str,
    /// The session token, for temporary credentials.
    pub session_token: Option<&'a str>,
    /// The region and service that the request is sent to.
    pub endpoint: &'a Endpoint,
    /// The signing time.
    pub now: OffsetDateTime,
}

impl Signer<'_> {
    /// Returns the headers to add to a request in order to sign it. All of `request`'s headers are signed, so
    /// omit any that may change in transit. `payload` is the body's SHA-256 in hexadecimal,
    /// `UNSIGNED-PAYLOAD`, or a `STREAMING-*` value.
    ///
    /// # Errors
    /// [`AuthError::Uri`] if the path or query has invalid percent-encoding.
    pub fn sign_headers(
        &self,
        request: &Request<'_>,
        payload: &str,
    ) -> Result<Vec<(&'static str, String)>, AuthError> {
        let mut added =
            vec![("x-amz-date", timestamp::print(self.now)), (payload::HEADER, payload.to_owned())];
        added.extend(self.session_token.map(|token| ("x-amz-security-token", token.to_owned())));
        let mut headers = request.headers.to_vec();
        headers.extend(added.iter().map(|(name, value)| (*name, value.as_bytes())));
        let names = signed_header_list(&headers);
        let query = Query::parse(request.query)?;
        let signature =
            self.signature(&Request { headers: &headers, ..*request }, &query, &names, payload)?;
        let credential = self.credential();
        let authorization =
            format!("{ALGORITHM} Credential={credential}, SignedHeaders={names}, Signature={signature}");
        added.push(("authorization", authorization));
        Ok(added)
    }

    /// Returns the query of a presigned URL for `request`, valid for `lifetime_s` seconds. The URL must be
    /// used with `request`'s headers, and without additional headers that would need signing.
    ///
    /// # Errors
    /// [`AuthError::Uri`] for invalid percent-encoding, and [`AuthError::Malformed`] if the lifetime is zero
    /// or exceeds seven days.
    pub fn sign_query(&self, request: &Request<'_>, lifetime_s: u32) -> Result<String, AuthError> {
        if lifetime_s == 0 || i64::from(lifetime_s) > LIFETIME_MAX.whole_seconds() {
            let fault = Fault::Expires { found: lifetime_s.to_string() };
            return Err(AuthError::Malformed { auth: AuthType::Link, fault });
        }
        let names = signed_header_list(request.headers);
        let mut query = request.query.to_owned();
        let credential = self.credential();
        let date = timestamp::print(self.now);
        let lifetime = lifetime_s.to_string();
        let parameters: [(&str, &str); 5] = [
            ("Algorithm", ALGORITHM),
            ("Credential", &credential),
            ("Date", &date),
            ("Expires", &lifetime),
            ("SignedHeaders", &names),
        ];
        for (name, value) in
            parameters.into_iter().chain(self.session_token.map(|token| ("Security-Token", token)))
        {
            let separator = if query.is_empty() { "" } else { "&" };
            query.push_str(&format!("{separator}X-Amz-{name}={}", uri::encode_value(value)));
        }
        let signature = self.signature(request, &Query::parse(&query)?, &names, payload::UNSIGNED)?;
        Ok(format!("{query}&X-Amz-Signature={signature}"))
    }

    fn scope(&self) -> Scope {
        Scope::new(self.endpoint, self.now)
    }

    fn credential(&self) -> String {
        format!("{}/{}", self.access_key, self.scope())
    }

    fn signature(
        &self,
        request: &Request<'_>,
        query: &Query,
        names: &str,
        payload: &str,
    ) -> Result<String, AuthError> {
        let canonical = canonical::request(
            request,
            query,
            SignedHeaders::new(names),
            payload,
            canonical::Tabs::Preserved,
        )?;
        let scope = self.scope();
        let text = string_to_sign(self.now, &scope, &canonical);
        Ok(SigningKey::derive(self.secret_key, &scope).sign(&text).to_string())
    }
}

/// Omits the secrets.
impl fmt::Debug for Signer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signer").field("access_key", &self.access_key).finish_non_exhaustive()
    }
}

/// Formats the header names as a `SignedHeaders` list.
fn signed_header_list(headers: &[(&str, &[u8])]) -> String {
    let mut names: Vec<_> = headers.iter().map(|(name, _)| name.to_ascii_lowercase()).collect();
    names.sort_unstable();
    names.dedup();
    names.join(";")
}
