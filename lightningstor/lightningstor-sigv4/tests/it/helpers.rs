//! Test helpers: requests parsed from text, and a verifier that knows one access key.

use lightningstor_sigv4::{
    AuthError, Body, BodyError, Caller, Code, Endpoint, Received, Request, Signer, SigningKey, authenticate,
};
use time::{Date, Month, OffsetDateTime, Time};

/// The credentials of AWS's examples.
pub(crate) const ACCESS_KEY: &str = "AKIAIOSFODNN7EXAMPLE";
pub(crate) const SECRET_KEY: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";

/// The time of AWS's examples: 20130524T000000Z.
pub(crate) fn may_24() -> OffsetDateTime {
    OffsetDateTime::new_utc(Date::from_calendar_date(2013, Month::May, 24).unwrap(), Time::MIDNIGHT)
}

pub(crate) fn endpoint() -> Endpoint {
    Endpoint::s3("us-east-1")
}

pub(crate) fn key(access_key: &str, scope: &lightningstor_sigv4::Scope) -> SigningKey {
    SigningKey::derive(if access_key == ACCESS_KEY { SECRET_KEY } else { "another secret" }, scope)
}

#[derive(Clone, Debug)]
pub(crate) struct TestRequest {
    pub(crate) method: String,
    pub(crate) path: String,
    pub(crate) query: String,
    pub(crate) headers: Vec<(String, String)>,
}

impl TestRequest {
    /// Parses `GET /path?query`, followed by one line per header.
    pub(crate) fn parse(text: &str) -> Self {
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let (method, target) = lines.next().unwrap().split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let headers = lines.map(|line| line.split_once(": ").unwrap());
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Self { method: method.to_owned(), path: path.to_owned(), query: query.to_owned(), headers }
    }

    pub(crate) fn with_request<T>(&self, read: impl FnOnce(&Request<'_>) -> T) -> T {
        let headers: Vec<_> =
            self.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        read(&Request { method: &self.method, path: &self.path, query: &self.query, headers: &headers })
    }

    /// Adds an `Authorization` header, using this crate's signer.
    pub(crate) fn signed(mut self, payload: &str) -> Self {
        let added = self.with_request(|request| signer(&endpoint()).sign_headers(request, payload)).unwrap();
        self.headers.extend(added.into_iter().map(|(name, value)| (name.to_owned(), value)));
        self
    }

    /// Presigns the request with this crate's signer.
    pub(crate) fn presigned(mut self, lifetime_s: u32) -> Self {
        self.query =
            self.with_request(|request| signer(&endpoint()).sign_query(request, lifetime_s)).unwrap();
        self
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str()).unwrap()
    }
}

pub(crate) fn signer(endpoint: &Endpoint) -> Signer<'_> {
    Signer { access_key: ACCESS_KEY, secret_key: SECRET_KEY, session_token: None, endpoint, now: may_24() }
}

/// An authentication or payload error.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) code: Code,
    #[expect(dead_code, reason = "only printed when a test fails")]
    pub(crate) text: String,
}

impl From<AuthError> for Rejection {
    fn from(error: AuthError) -> Self {
        Self { code: error.code(), text: error.to_string() }
    }
}

impl From<BodyError> for Rejection {
    fn from(error: BodyError) -> Self {
        Self { code: error.code(), text: error.to_string() }
    }
}

/// Authenticates a request and returns its payload decoder.
pub(crate) fn check(test_request: &TestRequest, now: OffsetDateTime) -> Result<Body, Rejection> {
    test_request.with_request(|request| match authenticate(request, &endpoint(), now)? {
        Caller::Anonymous(_, body) => Ok(body),
        Caller::Signed(claim) => Ok(claim.verify(&key(claim.access_key(), claim.scope()))?),
    })
}

/// Authenticates a request and decodes its body, which is fed in pieces of `piece_bytes`.
pub(crate) fn receive(
    test_request: &TestRequest,
    now: OffsetDateTime,
    body: &[u8],
    piece_bytes: usize,
) -> Result<(Vec<u8>, Received), Rejection> {
    let mut reader = check(test_request, now)?;
    let mut data = Vec::new();
    for mut piece in body.chunks(piece_bytes) {
        while let Some(part) = reader.decode(&mut piece)? {
            data.extend_from_slice(part);
        }
    }
    Ok((data, reader.finish()?))
}
