//! A minimal S3 client that signs requests and leaves connection lifetimes to the caller.
//!
//! It never retries, so the caller sees the outcome of every request.

mod connection;
mod write_id;

use anyhow::{Context as _, Result};
use lightningstor_sigv4::{Endpoint, Request, Signer};
use serde::Deserialize;
use time::OffsetDateTime;
pub(crate) use xtask::peer_stores::install as install_peer_stores;

pub(crate) use self::{
    connection::{Connection, HttpResponse},
    write_id::{WRITE_ID_HEADER, data, parse_listing, verified_write_id},
};
use crate::cloud::Cloud;

/// The payload hash for a request whose body is not signed.
pub(crate) const UNSIGNED: &str = "UNSIGNED-PAYLOAD";

/// An access key with its endpoint and region, as printed by `photon storage key create`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Key {
    /// For example, `http://127.0.0.1:9000`.
    pub(crate) endpoint: String,
    pub(crate) region: String,
    pub(crate) access_key: String,
    pub(crate) secret_key: String,
}

/// An unsigned S3 request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct S3Request<'a> {
    pub(crate) method: &'a str,
    /// Must be percent-encoded, like `query`.
    pub(crate) path: &'a str,
    pub(crate) query: &'a str,
    /// Names must be lowercase.
    pub(crate) headers: &'a [(&'a str, &'a str)],
    pub(crate) data: &'a [u8],
}

impl<'a> S3Request<'a> {
    /// Creates a request without a query, headers or body.
    pub(crate) fn new(method: &'a str, path: &'a str) -> Self {
        Self { method, path, query: "", headers: &[], data: &[] }
    }
}

impl Key {
    /// Creates an access key in `cloud`.
    pub(crate) fn create(cloud: &Cloud) -> Result<Self> {
        let json = cloud.photon(&["--output", "json", "storage", "key", "create", "--comment", "tests"])?;
        serde_json::from_str(&json).with_context(|| json.clone())
    }

    pub(crate) fn with_endpoint(&self, endpoint: String) -> Self {
        Self { endpoint, ..self.clone() }
    }

    /// Connects to the endpoint. After an error here, no request has been sent.
    pub(crate) async fn connect(&self) -> Result<Connection> {
        Connection::open(self.host()).await
    }

    /// Sends one request and closes the connection. After an error, the request's outcome is unknown.
    pub(crate) async fn send_once(
        &self,
        mut connection: Connection,
        request: &S3Request<'_>,
    ) -> Result<HttpResponse> {
        connection.request(self, request).await
    }

    /// Returns the signed request head, which is valid for 15 minutes. `bytes` and `hash` are declared as the
    /// body's length and hash, whatever is actually sent. All given headers are signed.
    pub(crate) fn sign(&self, request: &S3Request<'_>, bytes: usize, hash: &str) -> Result<String> {
        let S3Request { method, path, query, headers, .. } = *request;
        let host = self.host();
        let endpoint = Endpoint::s3(&self.region);
        let signer = Signer {
            access_key: &self.access_key,
            secret_key: &self.secret_key,
            session_token: None,
            endpoint: &endpoint,
            now: OffsetDateTime::now_utc(),
        };
        let mut signed = vec![("host", host.as_bytes())];
        signed.extend(headers.iter().map(|(name, value)| (*name, value.as_bytes())));
        let auth_headers = signer.sign_headers(&Request { method, path, query, headers: &signed }, hash)?;
        let user_headers = headers.iter().copied();
        let header_lines =
            user_headers.chain(auth_headers.iter().map(|(name, value)| (*name, value.as_str())));
        let header_lines: String = header_lines.map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let separator = if query.is_empty() { "" } else { "?" };
        Ok(format!(
            "{method} {path}{separator}{query} HTTP/1.1\r\nhost: {host}\r\ncontent-length: {bytes}\r\n{header_lines}\r\n"
        ))
    }

    fn host(&self) -> &str {
        self.endpoint.trim_start_matches("http://")
    }
}

#[cfg(test)]
mod tests {
    use lightningstor_sigv4::{Caller, Digest, SigningKey, authenticate};

    use super::*;

    #[test]
    fn signed_request_passes_verification() {
        let text = |text: &str| text.to_owned();
        let key = Key {
            endpoint: text("http://127.0.0.1:9000"),
            region: text("us-east-1"),
            access_key: text("AK"),
            secret_key: text("secret"),
        };
        let headers = [("if-none-match", "*"), (WRITE_ID_HEADER, "3-17")];
        let unsigned = S3Request { query: "list-type=2", headers: &headers, ..S3Request::new("PUT", "/b/k") };
        let head = key.sign(&unsigned, 1, &Digest::of(b"x").to_string()).unwrap();
        let mut lines = head.strip_suffix("\r\n\r\n").unwrap().split("\r\n");
        assert_eq!(lines.next(), Some("PUT /b/k?list-type=2 HTTP/1.1"));
        let headers: Vec<_> = lines.map(|line| line.split_once(": ").unwrap()).collect();
        let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_bytes())).collect();
        let request = Request { method: "PUT", path: "/b/k", query: "list-type=2", headers: &headers };
        let caller = authenticate(&request, &Endpoint::s3("us-east-1"), OffsetDateTime::now_utc()).unwrap();
        let Caller::Signed(claim) = caller else { panic!("the request was treated as anonymous") };
        let mut body = claim.verify(&SigningKey::derive("secret", claim.scope())).unwrap();
        assert_eq!(body.decode(&mut &b"x"[..]).unwrap(), Some(&b"x"[..]));
        body.finish().unwrap();
    }
}
